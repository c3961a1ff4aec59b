//! Checks that the steps of a machine are deterministic.
//!
//! A search computes each step once, and caches it. If a step reads a clock or depends on the order of a `HashMap`, the search
//! explores only one of its results. So several replicas explore the first states, and must agree. Each has its own caches and
//! builds its own states: a clone would retain the order of a `HashMap` that a machine stores.

use std::collections::{BTreeSet, VecDeque};

use super::search::follow;
use super::shortest::{untraced, violation_at_end};
use crate::erased::{AnyRules, AnyWorld};
use crate::replay::Header;
use crate::report::Violation;
use crate::world::Withheld;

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

/// A shortest trace whose last step has another result when it is repeated, if there is one among the first states.
pub(super) fn impure_step(rules: &dyn AnyRules, header: &Header) -> Option<Violation> {
    let replicas: Vec<_> = (0..=REPETITIONS).map(|_| rules.with_empty_caches()).collect();
    let path = divergent_path(&replicas).err()?;
    let first = &*replicas[0];
    let Some(followed) = follow(first, &path) else { return Some(untraced(REPEATABLE)) };
    let trace = first.path_to_trace(followed.origin, &followed.moves).ok();
    let is_shortest = true;
    Some(violation_at_end(first, REPEATABLE, trace, is_shortest, header))
}

/// Fails with the indices that lead to the first state on which the replicas disagree.
fn divergent_path(replicas: &[Box<dyn AnyRules>]) -> Result<(), Vec<u32>> {
    let mut frontier = Frontier::default();
    frontier.extend(&[], replicas.iter().map(|rules| rules.initial_worlds()).collect())?;
    while let Some(Reached { copies, path }) = frontier.queue.pop_front() {
        let own = || replicas.iter().zip(&copies);
        let verdicts: BTreeSet<_> = own().map(|(rules, world)| rules.violated(world)).collect();
        if verdicts.len() > 1 {
            return Err(path);
        }
        // As in the search, a violation ends a path.
        if verdicts.contains(&None) {
            frontier.extend(&path, own().map(|(rules, world)| successors(&**rules, world)).collect())?;
        }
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

fn successors(rules: &dyn AnyRules, world: &AnyWorld) -> Vec<AnyWorld> {
    let mut successors = Vec::new();
    rules.successors(world, &mut successors, &mut Withheld::new());
    successors
}
