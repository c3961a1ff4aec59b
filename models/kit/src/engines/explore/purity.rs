//! Checks that the steps of a machine are deterministic, by exploring the first states several times, breadth
//! first. As a side effect, it finds violations among those states.
//!
//! A search computes each step once and caches it. If a step reads the system clock or depends on the
//! iteration order of a `HashMap`, the search would explore only one of its possible results. So several
//! *replicas*, which are independent copies of the `Rules`, explore the first states and must agree. Each has
//! its own caches and builds its own states from scratch, because a cloned `HashMap` would keep its iteration
//! order.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::Ordering;

use super::Explored;
use super::counts::Count;
use super::reached::ReachedProperties;
use super::search::follow;
use super::shortest::{untraced, violation_at_end};
use crate::engine::{POLL_STATES, Progress, RunOptions};
use crate::erased::{AnyRules, AnyWorld};
use crate::gaps::REPEATABLE;
use crate::replay::Header;
use crate::report::Violation;
use crate::usage::Usage;
use crate::world::{SEARCH_LIMITS, Withheld};

/// How many states the determinism check explores, in breadth-first order.
const STATES_MAX: usize = 1024;
/// Limits the number of initial states, so that they don't use up `STATES_MAX` before any step is tested.
const INITIAL_STATES_MAX: usize = STATES_MAX / 4;
/// How often each step is repeated. A step with two equally likely results goes unnoticed with a probability
/// of 1 in 65,536.
const REPETITIONS: usize = 16;

/// One state, with a separate copy for each replica, and the successor indices that lead to it.
struct Reached {
    copies: Vec<AnyWorld>,
    path: Vec<u32>,
}

/// The result of repeating the first steps.
pub(super) enum Repeated {
    /// The replicas agree, and the search may begin.
    Pure,
    /// A shortest trace whose last step has another result when it is repeated.
    Impure(Violation),
    /// The full search can be skipped, because one of the first states violates a property or the check was
    /// stopped. Also holds the first replica's rules, which have the coverage counters for the report.
    Ended(Box<dyn AnyRules>, Box<Explored>),
}

/// Why the comparison of the replicas ended early.
enum Interruption {
    /// They disagree on the state to which these indices lead.
    Divergent(Vec<u32>),
    /// All replicas agree that the state at this path violates a property. We report it now, because a
    /// depth-first search might follow an infinite branch and never get there.
    Violating(Vec<u32>),
    Stopped,
}

/// Runs the determinism check: explores the first states on several independent copies of `rules`, and
/// compares their successors and the results of their properties.
pub(super) fn repeat_first_steps(
    rules: &dyn AnyRules,
    header: &Header,
    options: &RunOptions,
    progress: &Progress,
) -> Repeated {
    let mut replicas: Vec<_> = (0..=REPETITIONS).map(|_| rules.with_empty_caches()).collect();
    let first = &*replicas[0];
    let mut counts = Count::default();
    let reached = ReachedProperties::of(rules);
    let violating_path = match compare_replicas(&replicas, &mut counts, &reached, options, progress) {
        Ok(()) => return Repeated::Pure,
        Err(Interruption::Divergent(path)) => return Repeated::Impure(impure_step(first, &path, header)),
        Err(Interruption::Violating(path)) => Some(path),
        Err(Interruption::Stopped) => None,
    };
    let explored = Explored {
        counts,
        stopped: true,
        coverage: first.coverage(),
        reached: (0..rules.properties().count()).map(|index| reached.is_reached(index)).collect(),
        violating_path,
        usage: Usage::now(),
    };
    Repeated::Ended(replicas.swap_remove(0), Box::new(explored))
}

fn impure_step(rules: &dyn AnyRules, path: &[u32], header: &Header) -> Violation {
    let Some(followed) = follow(rules, path) else { return untraced(REPEATABLE) };
    let trace = rules.path_to_trace(followed.origin, &followed.moves).ok();
    let is_shortest = true;
    violation_at_end(rules, REPEATABLE, trace, is_shortest, header)
}

/// Runs the same breadth-first search on all `replicas` in lockstep, and fails at the first difference or
/// violation. `counts` and `reached` are updated from the first replica.
fn compare_replicas(
    replicas: &[Box<dyn AnyRules>],
    counts: &mut Count,
    reached: &ReachedProperties,
    options: &RunOptions,
    progress: &Progress,
) -> Result<(), Interruption> {
    let mut frontier = Frontier::default();
    let mut initial = vec![replicas[0].initial_worlds()];
    // If the `Start` steps have too many choices for a search, the check fails anyway. Report that now,
    // before the other replicas spend time on building the initial worlds.
    let is_refused =
        |world: &AnyWorld| world.violated_property().is_some_and(|it| SEARCH_LIMITS.contains(&it));
    if let Some((origin, _)) = (0..).zip(&initial[0]).find(|(_, world)| is_refused(world)) {
        return Err(Interruption::Violating(vec![origin]));
    }
    initial.extend(replicas[1..].iter().map(|rules| rules.initial_worlds()));
    frontier.extend(&[], initial).map_err(Interruption::Divergent)?;
    counts.states = frontier.queue.len() as u64;
    while let Some(Reached { copies, path }) = frontier.queue.pop_front() {
        let own = || replicas.iter().zip(&copies);
        let verdicts: BTreeSet<_> = own().map(|(rules, world)| rules.violated(world)).collect();
        if verdicts.len() > 1 {
            return Err(Interruption::Divergent(path));
        }
        if !verdicts.contains(&None) {
            return Err(Interruption::Violating(path));
        }
        if progress.is_stopped() {
            return Err(Interruption::Stopped);
        }
        let mut lists = vec![successors(&*replicas[0], &copies[0], &mut counts.withheld, options, progress)?];
        for (rules, world) in own().skip(1) {
            lists.push(successors(&**rules, world, &mut Withheld::new(), options, progress)?);
        }
        reached.note(&*replicas[0], &copies[0]);
        counts.count_expanded(u32::try_from(path.len() - 1).unwrap_or(u32::MAX));
        counts.states += lists[0].len() as u64;
        frontier.extend(&path, lists).map_err(Interruption::Divergent)?;
    }
    Ok(())
}

#[derive(Default)]
struct Frontier {
    queue: VecDeque<Reached>,
    /// The fingerprints of all states that were queued.
    seen: BTreeSet<u64>,
}

impl Frontier {
    /// Queues the successors of the state at `path`. `lists` has one list of them per replica. If the lists
    /// differ, returns the path to the difference.
    fn extend(&mut self, path: &[u32], lists: Vec<Vec<AnyWorld>>) -> Result<(), Vec<u32>> {
        let mut lists: Vec<_> = lists.into_iter().map(Vec::into_iter).collect();
        let states_max = if path.is_empty() { INITIAL_STATES_MAX } else { STATES_MAX };
        for index in 0.. {
            let copies: Vec<_> = lists.iter_mut().filter_map(Iterator::next).collect();
            let Some(fingerprint) = copies.first().map(|world| world.fingerprint()) else { break };
            // The replicas have different numbers of successors. The trace is replayed on the first replica,
            // which may not have this successor, so we end the path at the parent.
            if copies.len() < lists.len() {
                return Err(path.to_vec());
            }
            let path = [path, &[index]].concat();
            if copies.iter().any(|world| world.fingerprint() != fingerprint) {
                return Err(path);
            }
            if self.seen.len() < states_max && self.seen.insert(fingerprint) {
                self.queue.push_back(Reached { copies, path });
            }
        }
        Ok(())
    }
}

fn successors(
    rules: &dyn AnyRules,
    world: &AnyWorld,
    withheld: &mut Withheld,
    options: &RunOptions,
    progress: &Progress,
) -> Result<Vec<AnyWorld>, Interruption> {
    let mut successors = Vec::new();
    rules.successors(world, &mut successors, withheld);
    let count = successors.len() as u64;
    let earlier = progress.states.fetch_add(count, Ordering::Relaxed);
    // Check the memory every `POLL_STATES` states. Each replica has its own copy of each state, so large
    // states can exhaust it before the real search even begins.
    if earlier % POLL_STATES + count >= POLL_STATES && options.lacks_memory() {
        return Err(Interruption::Stopped);
    }
    Ok(successors)
}
