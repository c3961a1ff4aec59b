//! Finds a shortest counterexample by breadth-first search, after the depth-first search has found a violation.

use std::sync::Arc;

use super::engine::shortest_path;
use super::purity::REPEATABLE;
use super::search::follow;
use crate::engine::{Progress, RunOptions};
use crate::erased::{AnyRules, AnyTrace};
use crate::replay::{Header, RecordedTrace};
use crate::report::Violation;
use crate::world::Action;

/// The search without crashes may find this many times the states of the search with them. Its world may be infinite and correct.
const CRASHLESS_EFFORT: u64 = 8;
/// It may find this many states in any case.
const CRASHLESS_STATES_MIN: u64 = 20_000;
const NOT_REPRODUCED: &str = "this trace does not reproduce the violation: the spec claims a symmetry that its nodes lack, or a step is not pure";

/// The shortest trace that violates the property which `path` violates at its end, or a minimised one if the
/// search for the shortest has reached its limits. A check that was stopped has no time for either. A trace without crashes is
/// preferred, even if it is longer.
pub(super) fn shortest_violation(
    rules: &Arc<dyn AnyRules>,
    path: &[u32],
    header: &Header,
    options: &RunOptions,
    progress: &Progress,
) -> Violation {
    let repeated = follow(&**rules, path).and_then(|first| Some((rules.violated(&first.last)?, first)));
    let Some((property, first)) = repeated else {
        // The search has met a violation on this path, and its repetition has not.
        return untraced(REPEATABLE);
    };
    let search = |rules: &Arc<dyn AnyRules>, max_states| {
        if progress.is_stopped() {
            return (None, 0);
        }
        let (path, states) = shortest_path(rules, property, max_states, options.max_memory_bytes, progress);
        (path.and_then(|path| follow(&**rules, &path)), states)
    };
    let (mut shortest, states) = search(rules, u64::MAX);
    let is_shortest = shortest.is_some();
    // A crash syncs several records in one action, so it shortens traces whose bug does not need it.
    if let Some(path) = &shortest
        && path.moves.iter().any(|it| matches!(it.action, Action::Crash(..) | Action::WrongStart(..)))
        && let max_states = states.saturating_mul(CRASHLESS_EFFORT).max(CRASHLESS_STATES_MIN)
        && let (Some(crashless), _) = search(&rules.without_crashes().into(), max_states)
    {
        shortest = Some(crashless);
    }
    let trace = match shortest {
        Some(path) => rules.path_to_trace(path.origin, &path.moves).ok(),
        // Minimisation cannot be stopped, and the violation would be lost if the command line abandoned the check meanwhile.
        None if progress.is_stopped() => rules.path_to_trace(first.origin, &first.moves).ok(),
        None => {
            rules.path_to_trace(first.origin, &first.moves).ok().map(|trace| rules.minimise(&trace, property))
        }
    };
    violation_at_end(&**rules, property, trace, is_shortest, header)
}

/// Describes a trace that violates `property`. If its path could not be reproduced, the property was violated all the same.
pub(crate) fn violation_at_end(
    rules: &dyn AnyRules,
    property: &'static str,
    trace: Option<AnyTrace>,
    is_shortest: bool,
    header: &Header,
) -> Violation {
    let Some(trace) = trace else { return untraced(property) };
    let last = rules.last_world(&trace);
    let mut state = last.as_ref().map(|world| rules.describe_world(world)).unwrap_or_default();
    let is_listed = rules.properties().any(|(name, _)| name == property);
    if is_listed && last.is_none_or(|world| !rules.violates_named(property, &world)) {
        state = format!("{state}\n{NOT_REPRODUCED}");
    }
    // The steps do not show the choices of the first start, nor its pending records.
    if let Some(first) = rules.initial_world(trace.origin).filter(|_| trace.origin > 0) {
        state = format!(
            "{state}\nthe trace begins in another initial state than the first:\n{}",
            rules.describe_world(&first)
        );
    }
    let steps = rules.render(&trace);
    // A replay refuses a file that names a property which the spec does not list, such as determinism.
    let named = is_listed.then(|| property.to_owned());
    let header = Header { property: named, ..header.clone() };
    let file = rules.write(&RecordedTrace::new(header, trace)).ok();
    Violation { property, steps, shortest: is_shortest, state, file }
}

pub(super) const fn untraced(property: &'static str) -> Violation {
    Violation { property, steps: Vec::new(), shortest: false, state: String::new(), file: None }
}
