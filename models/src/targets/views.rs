//! Fuzzing of logical clocks and of the views of CRDTs, each against a plain reference.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use quorate::clock::{Actor, DottedVersion, LamportClock, VectorClock};
use quorate::crdt::{Crdt, ListFollower, Replica};
use quorate::id::NodeId;
use quorate_check::fuzz::{Outcome, one_of};
use quorate_check::spec::ensure;

use crate::crdt::indexed::{IndexOp, IndexedList};

const NODES: usize = 3;

/// The first byte selects the part.
///
/// # Errors
/// The violated property.
#[inline]
pub fn crdt_views(bytes: &[u8]) -> Outcome {
    one_of(bytes, &[clocks, follower, any_vector_clocks])
}

fn actor(node: usize) -> Actor {
    Actor { node: NodeId(node as u64), ..Actor::default() }
}

/// An event of a history, with its timestamps.
struct Stamped {
    /// The numbers of this event and of all that happened before it.
    causes: BTreeSet<usize>,
    version: DottedVersion,
    vector: VectorClock,
    lamport: u64,
}

/// Each event may receive a message from an earlier one. The clocks must agree with the relation happened-before.
fn clocks(bytes: &[u8]) -> Outcome {
    let mut nodes = vec![(BTreeSet::new(), VectorClock::default(), LamportClock::default()); NODES];
    let mut events = Vec::<Stamped>::new();
    for &[node, sender] in bytes.as_chunks().0.iter().take(24) {
        let node = usize::from(node) % NODES;
        let (causes, vector, lamport) = &mut nodes[node];
        if let Some(sent) = events.get(usize::from(sender) % (2 * events.len() + 1)) {
            causes.extend(sent.causes.iter().copied());
            vector.merge(&sent.vector);
            lamport.observe(sent.lamport);
        }
        causes.insert(events.len());
        let past = vector.clone();
        let version = DottedVersion { dot: vector.tick(actor(node)), past };
        let lamport = lamport.tick().ok_or("a Lamport clock is exhausted")?;
        events.push(Stamped { causes: causes.clone(), version, vector: vector.clone(), lamport });
    }
    for (late, second) in events.iter().enumerate() {
        for (early, first) in events[..late].iter().enumerate() {
            check_order(first, second, second.causes.contains(&early))?;
        }
    }
    Ok(events.len() as u64)
}

fn check_order(first: &Stamped, second: &Stamped, is_cause: bool) -> Result<(), &'static str> {
    let forward = first.vector.partial_cmp(&second.vector) == is_cause.then_some(Ordering::Less);
    let backward = second.vector.partial_cmp(&first.vector) == is_cause.then_some(Ordering::Greater);
    ensure(forward && backward, "vector clocks are ordered as their events")?;
    let is_known = second.vector.as_context().contains(first.version.dot);
    ensure(is_known == is_cause, "a vector clock contains exactly its causes")?;
    ensure(first.version.is_replaced_by(&second.version) == is_cause, "a version replaces its causes")?;
    ensure(first.version.is_concurrent(&second.version) != is_cause, "unrelated versions are concurrent")?;
    ensure(!is_cause || first.lamport < second.lamport, "a cause has a lower Lamport time")
}

/// A merge of any two clocks is their least upper bound.
fn any_vector_clocks(bytes: &[u8]) -> Outcome {
    let (left, right) = bytes.split_at(bytes.len().min(128) / 2);
    let draw = |bytes| arbitrary::Unstructured::new(bytes).arbitrary::<VectorClock>().unwrap_or_default();
    let clocks = [draw(left), draw(right)];
    let mut merged = clocks[0].clone();
    merged.merge(&clocks[1]);
    let mut highest = BTreeMap::new();
    for run in clocks.iter().flat_map(|clock| clock.as_context().runs()) {
        let last = highest.entry(run.actor).or_insert(0);
        *last = run.last.max(*last);
    }
    let is_least = highest.iter().all(|(actor, last)| merged.get(*actor) == *last);
    ensure(is_least && clocks.iter().all(|clock| *clock <= merged), "a merge has the maximum of each actor")?;
    ensure(merged.partial_cmp(&merged) == Some(Ordering::Equal), "a clock equals itself")?;
    Ok(highest.len() as u64)
}

/// Two replicas edit a list. The splices of a follower must turn its previous view into the current list.
fn follower(bytes: &[u8]) -> Outcome {
    let mut replicas = [0, 1].map(|node| Replica::resumed(actor(node), 0));
    let mut lists = [Crdt::<IndexedList<u8>>::default(), Crdt::default()];
    let mut follower = ListFollower::default();
    let mut view = Vec::new();
    let mut reports = 0;
    for (value, &[act, from, to]) in (0..100).zip(bytes.as_chunks().0) {
        let at = usize::from(act & 1);
        let len = lists[at].len();
        let [from, to] = [from, to].map(|index| usize::from(index) % len.max(1));
        let op = match act >> 1 & 7 {
            0 | 1 => IndexOp::Push(value),
            2 | 3 => IndexOp::Insert(from, value),
            4 => IndexOp::Remove(from),
            5 | 6 => IndexOp::Move { from, to },
            _ => {
                let other = lists[1 - at].clone();
                lists[at].merge(&other).expect("no state is pruned");
                continue;
            }
        };
        let is_applied = lists[at].apply(&mut replicas[at], op).is_ok();
        ensure(is_applied || len == 0, "an edit at a valid index is accepted")?;
        if act >> 6 == 0 {
            for splice in follower.follow(&lists[0]) {
                ensure(splice.range.end <= view.len(), "a splice lies within the view")?;
                view.splice(splice.range, splice.values);
            }
            ensure(view.iter().eq(lists[0].iter()), "the splices turn the old list into the new one")?;
            ensure(follower.follow(&lists[0]).is_empty(), "an unchanged list has no splices")?;
            reports += 1;
        }
    }
    Ok(reports)
}
