//! Checks linearizability of registers whose values are each written once, without a search (Gibbons and Korach 1997,
//! section 4).
//!
//! A write and the reads of its value are a *cluster*, which must be contiguous in any order. A cluster must precede
//! another one if one of its operations returns before one of the other's is called. An order exists if no read returns
//! before its write is called, and no two clusters must precede each other. This takes `n log n`, however many
//! operations overlap.
//!
//! Let *first* be the earliest return in a cluster and *last* the latest call. Then A must precede B if A's
//! first is before B's last. The interval between the two times is the cluster's *zone*. It is a *forward*
//! zone if first is before last, which means that the register must hold the cluster's value throughout. Two
//! clusters conflict if both have forward zones that overlap, or if one's forward zone contains the other's
//! zone.

use super::object::{Access, Sequential};
use super::search::TaskOf;
use crate::hash::Map;

/// The result of `clusters`, the linearizability check that needs no search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Clusters {
    /// There is an order.
    Order,
    /// There is no order, because of these calls alone.
    Conflict(Vec<u32>),
    /// A value is written twice, or there are other operations than writes and reads.
    NotApplicable,
}

/// The beginning of time: before every call and return.
const BEGINNING: Moment = (0, Side::Before);

/// A time, and whether a call or a return happens at it.
type Moment = (u64, Side);

/// Orders events with the same timestamp. Calls sort before returns, so that such operations count as
/// overlapping, because we cannot tell which came first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    Before,
    Call,
    Return,
}

/// A write and the reads of its value.
struct Cluster {
    /// The write; `None` for the initial value.
    write: Option<u32>,
    written: Moment,
    /// The time of the earliest return in this cluster, if any, and the index of that call.
    first: (Option<Moment>, u32),
    /// The time of the latest call in this cluster, and its index.
    last: (Moment, u32),
    /// Whether the write certainly took effect, because it completed or its value was read. Other clusters
    /// are ignored.
    is_real: bool,
}

/// Checks linearizability by grouping `tasks` into clusters (see the module header), if they qualify.
pub(super) fn clusters<S: Sequential>(spec: &S, tasks: &[TaskOf<'_, S>]) -> Clusters {
    let Some((mut clusters, reads)) = writes(spec, tasks) else { return Clusters::NotApplicable };
    for (place, task) in reads {
        let Some(place) = place else { return Clusters::Conflict(vec![task.call]) };
        let Some(cluster) = clusters.get_mut(place) else { continue };
        let Some(returned) = task.returned else { continue };
        let (called, returned) = ((task.called, Side::Call), (returned, Side::Return));
        if cluster.write.is_some() && returned < cluster.written {
            return Clusters::Conflict([cluster.write, Some(task.call)].into_iter().flatten().collect());
        }
        cluster.is_real = true;
        if cluster.first.0.is_none_or(|first| returned < first) {
            cluster.first = (Some(returned), task.call);
        }
        if called > cluster.last.0 {
            cluster.last = (called, task.call);
        }
    }
    clusters.retain(|cluster| cluster.is_real);
    conflict(&clusters).map_or(Clusters::Order, Clusters::Conflict)
}

/// A read, with the index of the cluster whose value it returned. `None` if nobody wrote that value.
type ReadOf<'t, 'a, S> = (Option<usize>, &'t TaskOf<'a, S>);

/// Creates a cluster for each write, and returns them with the reads of known outcome. `None` if there are other
/// operations, or a value is written twice.
fn writes<'t, 'a, S: Sequential>(
    spec: &S,
    tasks: &'t [TaskOf<'a, S>],
) -> Option<(Vec<Cluster>, Vec<ReadOf<'t, 'a, S>>)> {
    let mut places: Map<S::State, usize> = Map::with_capacity_and_hasher(tasks.len() / 2, Default::default());
    let initial =
        Cluster { write: None, written: BEGINNING, first: (None, 0), last: (BEGINNING, 0), is_real: false };
    let mut clusters = vec![Cluster { first: (Some(BEGINNING), 0), ..initial }];
    places.insert(spec.initial(), 0);
    let mut reads = Vec::new();
    for task in tasks {
        match spec.access(task.operation, task.outcome)? {
            Access::Write(value) => {
                if places.insert(value, clusters.len()).is_some() {
                    return None;
                }
                let called = (task.called, Side::Call);
                clusters.push(Cluster {
                    write: Some(task.call),
                    written: called,
                    first: (task.returned.map(|at| (at, Side::Return)), task.call),
                    last: (called, task.call),
                    is_real: task.is_certain(),
                });
            }
            Access::Read(value) if task.is_certain() => reads.push((value, task)),
            Access::Read(_) | Access::UnknownRead => {}
        }
    }
    let placed = reads.into_iter().map(|(value, task)| (places.get(&value).copied(), task)).collect();
    Some((clusters, placed))
}

/// Looks for two clusters of which each must precede the other. Returns the calls that prove it.
fn conflict(clusters: &[Cluster]) -> Option<Vec<u32>> {
    let is_forward = |cluster: &&Cluster| cluster.first.0.is_some_and(|first| first < cluster.last.0);
    let mut forward: Vec<&Cluster> = clusters.iter().filter(is_forward).collect();
    forward.sort_by_key(|cluster| cluster.first.0);
    let overlapping = forward.windows(2).find_map(|pair| match pair {
        [one, other] if must_precede(other, one) => Some((*one, *other)),
        _ => None,
    });
    let inside = || {
        clusters.iter().filter(|cluster| !is_forward(cluster)).find_map(|cluster| {
            // We only get here if no forward zones overlap. So the only one that could contain this cluster's
            // zone is the last one that begins before it.
            let after = forward.partition_point(|other| must_precede(other, cluster));
            let around = forward.get(after.checked_sub(1)?)?;
            must_precede(cluster, around).then_some((*around, cluster))
        })
    };
    let (one, other) = overlapping.or_else(inside)?;
    let mut calls: Vec<u32> = [one, other].into_iter().flat_map(members).collect();
    calls.sort_unstable();
    calls.dedup();
    Some(calls)
}

/// Whether an operation of `one` returned before one of `other` was called.
fn must_precede(one: &Cluster, other: &Cluster) -> bool {
    one.first.0.is_some_and(|first| first < other.last.0)
}

/// The calls that prove where a cluster's zone lies: its write, its earliest return and its latest call.
fn members(cluster: &Cluster) -> impl Iterator<Item = u32> {
    let first = (cluster.first.0 != Some(BEGINNING)).then_some(cluster.first.1);
    let last = (cluster.last.0 != BEGINNING).then_some(cluster.last.1);
    [cluster.write, first, last].into_iter().flatten()
}
