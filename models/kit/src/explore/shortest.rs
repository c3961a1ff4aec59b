//! Finds a shortest counterexample by breadth-first search, after the depth-first search has found a violation.

use std::sync::Arc;

use super::engine::shortest_path;
use super::search::follow;
use crate::check::{Progress, RunOptions, Violation};
use crate::erased::AnyRules;
use crate::trace::{Header, RecordedTrace};

/// The shortest trace that violates the property which `path` violates at its end, or a minimised one if the
/// search for the shortest was stopped.
pub(super) fn shortest_violation(
    rules: &Arc<dyn AnyRules>,
    path: &[u32],
    header: &Header,
    options: &RunOptions,
    progress: &Progress,
) -> Option<Violation> {
    let first = follow(&**rules, path)?;
    let property = rules.violated(&first.last)?;
    let shortest = if progress.is_stopped() {
        None
    } else {
        shortest_path(rules, property, options.max_memory_bytes).and_then(|path| follow(&**rules, &path))
    };
    let is_shortest = shortest.is_some();
    let trace = match shortest {
        Some(path) => rules.path_to_trace(path.origin, &path.moves).ok(),
        None => {
            rules.path_to_trace(first.origin, &first.moves).ok().map(|trace| rules.minimise(&trace, property))
        }
    };
    let Some(trace) = trace else {
        // The path could not be reproduced, but the property was violated all the same.
        let (steps, state) = (Vec::new(), String::new());
        return Some(Violation { property, steps, shortest: false, state, file: None });
    };
    let state = rules.last_world(&trace).map(|world| rules.describe_world(&world)).unwrap_or_default();
    let steps = rules.render(&trace);
    let header = Header { property: Some(property.to_owned()), ..header.clone() };
    let file = rules.write(&RecordedTrace::new(header, trace)).ok();
    Some(Violation { property, steps, shortest: is_shortest, state, file })
}
