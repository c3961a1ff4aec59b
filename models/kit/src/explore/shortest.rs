//! Finds a shortest counterexample by breadth-first search, after the depth-first search has found a violation.

use std::sync::Arc;

use super::engine::shortest_path;
use super::model::AnyRules;
use super::search::successors_by_index;
use crate::check::{Progress, RunOptions, Violation};
use crate::spec::Spec;
use crate::trace::{Header, RecordedTrace};
use crate::world::Rules;

/// The shortest trace that violates the property which `path` violates at its end, or a minimised one if the
/// search for the shortest was stopped.
pub(super) fn shortest_violation<S: Spec>(
    rules: &Arc<Rules<S>>,
    path: &[u32],
    header: &Header,
    options: &RunOptions,
    progress: &Progress,
) -> Option<Violation> {
    let (origin, way) = successors_by_index(rules, path)?;
    let property = match way.last() {
        Some(last) => rules.violated(&last.next)?,
        None => rules.violated(rules.initial_worlds().get(origin)?)?,
    };
    let shortest = if progress.is_stopped() {
        None
    } else {
        let erased: Arc<dyn AnyRules> = rules.clone();
        shortest_path(&erased, property, options.max_memory_bytes)
            .and_then(|path| successors_by_index(rules, &path))
    };
    let is_shortest = shortest.is_some();
    let trace = match shortest {
        Some((origin, way)) => rules.path_to_trace(origin, &way).ok(),
        None => rules.path_to_trace(origin, &way).ok().map(|trace| rules.minimise(&trace, property)),
    };
    let Some(trace) = trace else {
        // The path could not be reproduced, but the property was violated all the same.
        let (steps, state) = (Vec::new(), String::new());
        return Some(Violation { property, steps, shortest: false, state, file: None });
    };
    let state =
        rules.replay(&trace, |_, _, _| ()).map(|world| rules.describe_world(&world)).unwrap_or_default();
    let steps = rules.render(&trace);
    let header = Header { property: Some(property.to_owned()), ..header.clone() };
    let file = rules.write(&RecordedTrace::new(header, trace)).ok();
    Some(Violation { property, steps, shortest: is_shortest, state, file })
}
