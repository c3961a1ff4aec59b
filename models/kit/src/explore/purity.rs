//! Checks that the steps of a machine are deterministic.
//!
//! A search computes each step once, and caches it. If a step reads a clock or depends on the order of a `HashMap`, the search
//! explores only one of its results. So the first states are expanded again, each time under new rules with empty caches.

use std::collections::BTreeSet;

use super::search::follow;
use super::shortest::violation_at_end;
use crate::check::Violation;
use crate::erased::{AnyRules, AnyWorld};
use crate::trace::Header;
use crate::world::Withheld;

/// A property. A clock, a random number or the order of a `HashMap` violates it.
pub(super) const REPEATABLE: &str = "steps and properties are deterministic";

/// How many states are expanded again, in breadth-first order.
const STATES_MAX: usize = 1024;
/// A choice between two results survives this many repetitions with a probability of 1 in 65,536.
const REPETITIONS: usize = 16;

/// A state, with the indices that lead to it.
struct Reached {
    world: AnyWorld,
    path: Vec<u32>,
}

/// A shortest trace whose last step has another result when it is repeated, if there is one among the first states.
pub(super) fn impure_step(
    rules: &dyn AnyRules,
    new_rules: &dyn Fn() -> Box<dyn AnyRules>,
    header: &Header,
) -> Option<Violation> {
    let replicas: Vec<_> = (0..REPETITIONS).map(|_| new_rules()).collect();
    let initial = (0..).zip(rules.initial_worlds());
    let mut queue: Vec<_> = initial.map(|(origin, world)| Reached { world, path: vec![origin] }).collect();
    let mut seen: BTreeSet<_> = queue.iter().map(|reached| reached.world.fingerprint()).collect();
    for at in 0..STATES_MAX {
        let Reached { world, path } = queue.get(at)?;
        // As in the search, a violation ends a path.
        if rules.violated(world).is_some() {
            continue;
        }
        let mut path = path.clone();
        let expected = successors(rules, world);
        let difference =
            replicas.iter().find_map(|it| first_difference(&expected, &successors(&**it, world)));
        if let Some(index) = difference {
            // A repetition may only have added successors.
            path.extend(u32::try_from(index).ok().filter(|_| index < expected.len()));
            let trace = follow(rules, &path).and_then(|it| rules.path_to_trace(it.origin, &it.moves).ok());
            let is_shortest = true;
            return Some(violation_at_end(rules, REPEATABLE, trace, is_shortest, header));
        }
        for (index, world) in (0..).zip(expected) {
            if queue.len() < STATES_MAX && seen.insert(world.fingerprint()) {
                queue.push(Reached { world, path: [&path[..], &[index]].concat() });
            }
        }
    }
    None
}

fn successors(rules: &dyn AnyRules, world: &AnyWorld) -> Vec<AnyWorld> {
    let mut successors = Vec::new();
    rules.successors(world, &mut successors, &mut Withheld::new());
    successors
}

fn first_difference(expected: &[AnyWorld], found: &[AnyWorld]) -> Option<usize> {
    let fingerprint = |worlds: &[AnyWorld], at: usize| worlds.get(at).map(|it| it.fingerprint());
    (0..expected.len().max(found.len())).find(|at| fingerprint(expected, *at) != fingerprint(found, *at))
}
