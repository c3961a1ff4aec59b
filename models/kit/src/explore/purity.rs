//! Checks that the steps of a machine are deterministic, and finds the violations among the first states.
//!
//! A search computes each step once, and caches it. If a step reads a clock or depends on the order of a `HashMap`, the search
//! explores only one of its results. So several replicas explore the first states, and must agree. Each has its own caches and
//! builds its own states: a clone would retain the order of a `HashMap` that a machine stores.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::Ordering;

use super::Explored;
use super::counts::Count;
use super::reached::ReachedProperties;
use super::search::follow;
use super::shortest::{untraced, violation_at_end};
use crate::engine::{POLL_STATES, Progress, RunOptions};
use crate::erased::{AnyRules, AnyWorld};
use crate::replay::Header;
use crate::report::Violation;
use crate::usage::Usage;
use crate::world::{SEARCH_LIMITS, Withheld};

/// A property. A clock, a random number or the order of a `HashMap` violates it.
pub(super) const REPEATABLE: &str = "steps and properties are deterministic";

/// How many states are expanded again, in breadth-first order.
const STATES_MAX: usize = 1024;
/// Many initial states must leave room for those that follow them.
const INITIAL_STATES_MAX: usize = STATES_MAX / 4;
/// A choice between two results survives this many repetitions with a probability of 1 in 65,536.
const REPETITIONS: usize = 16;

/// A state as each replica has built it, with the indices that lead to it.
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
    /// The check needs no search: one of the first states violates a property, or the check was stopped. The rules are those of
    /// the first replica, which know what its steps did.
    Ended(Box<dyn AnyRules>, Box<Explored>),
}

/// Why the replicas have not expanded all of the first states.
enum Interruption {
    /// They disagree on the state to which these indices lead.
    Divergent(Vec<u32>),
    /// They agree that this state violates a property. A depth-first search could descend for ever beside it.
    Violating(Vec<u32>),
    Stopped,
}

/// Expands the first states on several replicas, and evaluates the properties in each.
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

/// `counts` and `reached` receive what the first replica has explored.
fn compare_replicas(
    replicas: &[Box<dyn AnyRules>],
    counts: &mut Count,
    reached: &ReachedProperties,
    options: &RunOptions,
    progress: &Progress,
) -> Result<(), Interruption> {
    let mut frontier = Frontier::default();
    let mut initial = vec![replicas[0].initial_worlds()];
    // If the starts are too many for a search, no further replica needs to build them.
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
    /// Queues the states that follow `path`. Each replica has a list of them, and all lists must be equal.
    fn extend(&mut self, path: &[u32], lists: Vec<Vec<AnyWorld>>) -> Result<(), Vec<u32>> {
        let mut lists: Vec<_> = lists.into_iter().map(Vec::into_iter).collect();
        let states_max = if path.is_empty() { INITIAL_STATES_MAX } else { STATES_MAX };
        for index in 0.. {
            let copies: Vec<_> = lists.iter_mut().filter_map(Iterator::next).collect();
            let Some(fingerprint) = copies.first().map(|world| world.fingerprint()) else { break };
            // The first replica may lack the successor, so the trace ends before it.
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
    // Each replica has its own copy of each state, so large states can fill the memory before the search begins.
    if earlier % POLL_STATES + count >= POLL_STATES && options.lacks_memory() {
        return Err(Interruption::Stopped);
    }
    Ok(successors)
}
