//! Runs stateright's searches, and reads their verdicts.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use stateright::{Checker, HasDiscoveries, Model};

use super::counts::Count;
use super::guard::SymmetryGuard;
use super::model::{AnySuccessor, FoundWorld, SAFE, StaterightModel, Watch};
use super::{Explored, poll};
use crate::engine::{Progress, RunOptions};
use crate::erased::AnyRules;

/// The search for a shortest trace gives up after this many states. We then minimise the original trace
/// instead.
const SHORTEST_STATES: u64 = 20_000_000;
/// The search for a shortest trace also gives up after this time.
const SHORTEST_TIME: Duration = Duration::from_secs(120);

/// Explores everything within the rules by stateright's depth-first search.
pub(super) fn explore(
    rules: Arc<dyn AnyRules>,
    guard: Option<Arc<SymmetryGuard>>,
    options: &RunOptions,
    progress: &Progress,
) -> Explored {
    let (began, watch) = (Instant::now(), Arc::new(Watch::guarded_by(guard)));
    let model = StaterightModel::of(Arc::clone(&rules)).with_named_properties().watched(&watch);
    let mut checker =
        model.checker().threads(options.threads.max(1)).finish_when(HasDiscoveries::AnyFailures).spawn_dfs();
    let panicked = join(checker.handles(), &watch, &mut || {
        let unique = checker.unique_state_count() as u64;
        progress.states.store(checker.state_count() as u64, Ordering::Relaxed);
        progress.unique.store(unique, Ordering::Relaxed);
        progress.expanded.store(watch.counts.total().expanded, Ordering::Relaxed);
        progress.depth.store(checker.max_depth() as u64, Ordering::Relaxed);
        options.is_exceeded(began, unique) || progress.is_stopped()
    });
    let (counted, unique) = (watch.counts.total(), checker.unique_state_count() as u64);
    // Stateright does not tell us whether a run was cut short. It was complete only if every state found was
    // also expanded.
    let stopped = panicked || counted.expanded != unique;
    let coverage = rules.coverage();
    watch.is_finished.store(true, Ordering::Relaxed);
    let mut discoveries = checker.discoveries();
    let failure = checker.model().properties().into_iter().find_map(|property| {
        property.expectation.discovery_is_failure().then(|| discoveries.remove(property.name)).flatten()
    });
    let is_reached =
        |index| checker.model().sometimes_name(index).is_some_and(|name| discoveries.contains_key(name));
    Explored {
        counts: Count { expanded: unique, states: checker.state_count() as u64, ..counted },
        stopped,
        coverage,
        reached: (0..rules.properties().count()).map(is_reached).collect(),
        // If we cannot convert the path, use an empty one, so that the violation is still reported.
        violating_path: failure.map(|path| indices(&*rules, &path.into_vec()).unwrap_or_default()),
        usage: crate::usage::Usage::now(),
    }
}

/// The shortest path to a violation of `property`, if stateright's breadth-first search finds it in time and within `max_states`.
/// Also returns the number of states that the search has found.
pub(super) fn shortest_path(
    rules: &Arc<dyn AnyRules>,
    property: &'static str,
    max_states: u64,
    max_memory_bytes: Option<u64>,
    progress: &Progress,
) -> (Option<Vec<u32>>, u64) {
    let timeout = Some(SHORTEST_TIME);
    let max_states = Some(max_states.min(SHORTEST_STATES));
    let limits = RunOptions { timeout, max_states, max_memory_bytes, ..RunOptions::default() };
    let (began, watch) = (Instant::now(), Arc::new(Watch::default()));
    let model = StaterightModel::of(Arc::clone(rules)).targeting(property).watched(&watch);
    let mut checker = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs();
    let earlier = progress.states.load(Ordering::Relaxed);
    join(checker.handles(), &watch, &mut || {
        // Keep the progress counter moving. Once a check is past its timeout, the command line abandons it as
        // hung if its counters stop changing.
        progress.states.store(earlier + checker.state_count() as u64, Ordering::Relaxed);
        limits.is_exceeded(began, checker.unique_state_count() as u64)
    });
    let path = checker.discovery(SAFE).and_then(|path| indices(&**rules, &path.into_vec()));
    (path, checker.unique_state_count() as u64)
}

/// Waits for stateright's workers to exit, and tells them to stop as soon as `must_stop` returns true.
/// Returns whether one of them panicked.
fn join(workers: Vec<JoinHandle<()>>, watch: &Watch, must_stop: &mut dyn FnMut() -> bool) -> bool {
    poll(&mut || {
        watch.stop.fetch_or(must_stop(), Ordering::Relaxed);
        workers.iter().all(JoinHandle::is_finished)
    });
    // While `stop` is set, our model offers no actions. Clear it, because stateright reconstructs the path of
    // a discovery by generating the actions again.
    watch.stop.store(false, Ordering::Relaxed);
    workers.into_iter().map(JoinHandle::join).filter(Result::is_err).count() > 0
}

/// A path as the index of its initial world, followed by the index of each successor.
fn indices(rules: &dyn AnyRules, path: &[(FoundWorld, Option<AnySuccessor>)]) -> Option<Vec<u32>> {
    let (first, _) = path.first()?;
    let (origin, _) =
        (0..).zip(rules.initial_worlds()).find(|(_, world)| world.fingerprint() == first.fingerprint)?;
    let successors = path.iter().filter_map(|(_, next)| Some(next.as_ref()?.index));
    Some([origin].into_iter().chain(successors).collect())
}
