//! Finds a shortest counterexample by breadth-first search, after the depth-first search has found a violation.

use std::sync::Arc;

use super::engine::shortest_path;
use super::search::follow;
use crate::engine::{Progress, RunOptions};
use crate::erased::{AnyRules, AnyTrace};
use crate::gaps::REPEATABLE;
use crate::replay::{Header, RecordedTrace};
use crate::report::Violation;
use crate::world::Action;

/// Limits the search for a trace without crashes to this multiple of the states that the search with crashes
/// needed. Without a limit it might never finish, because the bug may require a crash and the state space may
/// be infinite.
const CRASHLESS_EFFORT: u64 = 8;
/// The search for a trace without crashes is always allowed at least this many states.
const CRASHLESS_STATES_MIN: u64 = 20_000;
const NOT_REPRODUCED: &str = "this trace does not reproduce the violation: a step or a property is not pure";

/// Given a `path` that ends in a violation, finds the shortest trace that violates the same property. If that
/// search hits its limits, we minimise `path` instead. If the check has been stopped, we return `path` as it
/// is. A trace without crashes is preferred, even if it is longer.
pub(super) fn shortest_violation(
    rules: &Arc<dyn AnyRules>,
    path: &[u32],
    header: &Header,
    options: &RunOptions,
    progress: &Progress,
) -> Violation {
    let repeated = follow(&**rules, path).and_then(|first| Some((rules.violated(&first.last)?, first)));
    let Some((property, first)) = repeated else {
        // The search saw a violation on this path, but replaying the path does not, so some step is
        // nondeterministic.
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
    // A crash can make several records durable in one action, so the shortest trace often has one even if the
    // bug does not need it. That would mislead the reader, so look for a trace without crashes.
    if let Some(path) = &shortest
        && path.moves.iter().any(|it| matches!(it.action, Action::Crash(..) | Action::WrongStart(..)))
        && let max_states = states.saturating_mul(CRASHLESS_EFFORT).max(CRASHLESS_STATES_MIN)
        && let (Some(crashless), _) = search(&rules.without_crashes().into(), max_states)
    {
        shortest = Some(crashless);
    }
    let trace = match shortest {
        Some(path) => rules.path_to_trace(path.origin, &path.moves).ok(),
        // The check was stopped, so don't minimise. Minimisation cannot be interrupted, and if the command
        // line gave up on the check meanwhile, the violation would be lost.
        None if progress.is_stopped() => rules.path_to_trace(first.origin, &first.moves).ok(),
        None => {
            rules.path_to_trace(first.origin, &first.moves).ok().map(|trace| rules.minimise(&trace, property))
        }
    };
    violation_at_end(&**rules, property, trace, is_shortest, header)
}

/// Builds the `Violation` for a `trace` that violates `property`. `trace` is `None` if the path could not be
/// replayed. The violation is then reported without steps.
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
    // Initial worlds differ in the choices of the `Start` steps and in the records still pending. The steps
    // of the trace show neither, so print the initial world unless it is the default one.
    if let Some(first) = rules.initial_world(trace.origin).filter(|_| trace.origin > 0) {
        state = format!(
            "{state}\nthe trace begins in another initial state than the first:\n{}",
            rules.describe_world(&first)
        );
    }
    let steps = rules.render(&trace);
    // Put the property into the file's header only if the spec lists it. A replay rejects a file that names
    // an unknown property, such as our determinism check.
    let named = is_listed.then(|| property.to_owned());
    let header = Header { property: named, ..header.clone() };
    let file = rules.write(&RecordedTrace::new(header, trace)).ok();
    Violation { property, steps, shortest: is_shortest, state, file }
}

pub(super) const fn untraced(property: &'static str) -> Violation {
    Violation { property, steps: Vec::new(), shortest: false, state: String::new(), file: None }
}
