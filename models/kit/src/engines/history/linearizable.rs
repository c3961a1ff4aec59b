//! Checks linearizability, for each object separately.

use std::cell::Cell;

use super::call::{Call, History, Key};
use super::object::Sequential;
use super::search::{SearchResult, Task, TaskOf, search};
use super::shrink::shrink;
use super::verdict::{Undecided, Verdict, Violation, summarised};
use super::zones::{Clusters, clusters};
use crate::hash::Map;

/// The default budget of a search: the number of configurations that it tries for one object.
pub const BUDGET: u64 = 10_000_000;
/// When we shrink a violation, the search budget for testing one candidate set of calls. `BUDGET_EXPLANATION`
/// limits all candidates together.
const BUDGET_SMALLER: u64 = 50_000;
const BUDGET_EXPLANATION: u64 = 5_000_000;
/// `smallest_window` first tries to reproduce a violation with only this many of the calls before it.
const WINDOW: usize = 8;

const BECAUSE: &str =
    "no order of these calls explains their outcomes, whatever the effects of all other calls:";

/// A history of an object.
pub type HistoryOf<S> = History<<S as Sequential>::Operation, <S as Sequential>::Outcome>;

/// Checks that every operation can have taken effect at one moment between its call and its return, as if operations
/// were executed one after the other (Herlihy and Wing 1990).
///
/// Objects are checked separately: a history is linearizable if its part for each object is (Herlihy and Wing 1990,
/// theorem 1; Horn and Kroening 2015). `budget` is the number of configurations to try for each object.
pub fn linearizable<S: Sequential>(spec: &S, history: &HistoryOf<S>, budget: u64) -> Verdict {
    summarised::<S>("linearizability", history, || {
        let mut undecided = None;
        let Some(objects) = by_key(history) else {
            return Verdict::Undecided(Undecided::too_many_calls());
        };
        let mut tasks: Vec<TaskOf<'_, S>> = Vec::new();
        for (key, calls) in objects {
            tasks.clear();
            tasks.extend(calls.iter().filter_map(|at| task::<S>(history, *at)));
            match decide(spec, &tasks, &mut { budget }) {
                Decision::Explained => {}
                Decision::Unexplained { calls } => {
                    return Verdict::Violated(explanation(spec, &tasks, calls, BECAUSE));
                }
                Decision::TooLarge => {
                    undecided.get_or_insert_with(Undecided::too_much_overlap);
                }
                Decision::OutOfBudget => {
                    undecided.get_or_insert(Undecided::Budget { key: Some(key) });
                }
            }
        }
        undecided.map_or(Verdict::Holds, Verdict::Undecided)
    })
}

/// The calls of each object, ordered by key. `None` if there are more calls than fit 32 bits.
pub(super) fn by_key<O, R>(history: &History<O, R>) -> Option<Vec<(Key, Vec<u32>)>> {
    let calls = u32::try_from(history.calls().len()).ok()?;
    let mut places: Map<Key, usize> = Map::default();
    let mut objects: Vec<(Key, Vec<u32>)> = Vec::new();
    for (at, call) in (0..calls).zip(history.calls()) {
        let place = *places.entry(call.key).or_insert(objects.len());
        match objects.get_mut(place) {
            Some((_, calls)) => calls.push(at),
            None => objects.push((call.key, vec![at])),
        }
    }
    objects.sort_unstable_by_key(|(key, _)| *key);
    Some(objects)
}

/// Converts call number `at` of the history into a `Task`, the input of the search (see `search.rs`).
pub(super) fn task<S: Sequential>(history: &HistoryOf<S>, at: u32) -> Option<TaskOf<'_, S>> {
    history.calls().get(at as usize).map(|call: &Call<_, _>| Task {
        call: at,
        called: call.called,
        returned: call.returned().map(|(at, _)| at),
        optional: false,
        operation: &call.operation,
        outcome: call.returned().map(|(_, outcome)| outcome),
    })
}

/// Whether some order of the calls explains their outcomes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Explained,
    /// No order explains the outcomes. `calls` is a starting point for finding the calls responsible.
    Unexplained {
        calls: Cause,
    },
    OutOfBudget,
    TooLarge,
}

/// What a failed check knows about which calls cause the violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// These calls cannot be explained by themselves.
    Calls(Vec<u32>),
    /// The search got no further than this call: it found no order that includes it.
    Stuck(u32),
}

/// Decides whether `tasks` are linearizable. Uses the fast check of `zones.rs` if it applies, and the general
/// search otherwise.
pub(super) fn decide<S: Sequential>(spec: &S, tasks: &[TaskOf<'_, S>], budget: &mut u64) -> Decision {
    match clusters(spec, tasks) {
        Clusters::Order => return Decision::Explained,
        Clusters::Conflict(calls) => return Decision::Unexplained { calls: Cause::Calls(calls) },
        Clusters::NotApplicable => {}
    }
    match search(spec, tasks, budget) {
        SearchResult::Order => Decision::Explained,
        SearchResult::None { stuck } => Decision::Unexplained { calls: Cause::Stuck(stuck) },
        SearchResult::OutOfBudget => Decision::OutOfBudget,
        SearchResult::TooLarge => Decision::TooLarge,
    }
}

/// Shrinks a violation to a small set of calls that cannot be ordered by themselves (see `shrink.rs`).
pub(super) fn explanation<S: Sequential>(
    spec: &S,
    tasks: &[TaskOf<'_, S>],
    cause: Cause,
    reason: &'static str,
) -> Violation {
    let left = Cell::new(BUDGET_EXPLANATION);
    let explained = |calls: &[u32]| {
        let fewer = forget_all_but::<S>(tasks, calls);
        let granted = left.get().min(BUDGET_SMALLER);
        let mut budget = granted;
        let decision = decide(spec, &fewer, &mut budget);
        // Charge the configurations searched, plus a cost for building `fewer`. Otherwise many cheap tests of
        // a long history would never use up the budget.
        left.set(left.get().saturating_sub(granted - budget + fewer.len() as u64 / 8 + 1));
        match decision {
            Decision::Explained => Some(true),
            Decision::Unexplained { .. } => Some(false),
            Decision::OutOfBudget | Decision::TooLarge => None,
        }
    };
    let mut calls = match cause {
        Cause::Calls(calls) if explained(&calls) == Some(false) => calls,
        Cause::Calls(_) => returned_calls::<S>(tasks),
        Cause::Stuck(stuck) => smallest_window::<S>(tasks, stuck, explained),
    };
    let minimal = shrink(&mut calls, explained);
    calls.sort_unstable();
    let stuck = match search(spec, &forget_all_but::<S>(tasks, &calls), &mut { BUDGET_SMALLER }) {
        SearchResult::None { stuck } => Some(stuck as usize),
        _ => None,
    };
    Violation { reason, calls: calls.into_iter().map(|call| call as usize).collect(), stuck, minimal }
}

/// The calls that returned.
fn returned_calls<S: Sequential>(tasks: &[TaskOf<'_, S>]) -> Vec<u32> {
    tasks.iter().filter(|task| task.returned.is_some()).map(|task| task.call).collect()
}

/// Finds a small set of calls around `stuck` that already cannot be ordered. It consists of the calls in
/// progress when `stuck` returned, and a window of those that returned last up to then. The window doubles
/// until the violation shows.
fn smallest_window<S: Sequential>(
    tasks: &[TaskOf<'_, S>],
    stuck: u32,
    explained: impl Fn(&[u32]) -> Option<bool>,
) -> Vec<u32> {
    let end = tasks.iter().find(|task| task.call == stuck).and_then(|task| task.returned);
    let mut until: Vec<&TaskOf<'_, S>> =
        tasks.iter().filter(|task| task.returned.is_some() && Some(task.called) <= end).collect();
    until.sort_by_key(|task| task.returned);
    let open = until.iter().rev().take_while(|task| task.returned > end).count();
    let mut window = WINDOW;
    loop {
        let skipped = until.len().saturating_sub(window.saturating_add(open));
        let calls: Vec<u32> = until.iter().skip(skipped).map(|task| task.call).collect();
        match explained(&calls) {
            Some(false) => return calls,
            _ if skipped == 0 => return returned_calls::<S>(tasks),
            _ => window = window.saturating_mul(2),
        }
    }
}

/// Makes all tasks except `calls` optional and their outcomes unknown (see `shrink.rs`). Tasks that were
/// called after the last of `calls` returned cannot affect them, so they are removed.
fn forget_all_but<'a, S: Sequential>(tasks: &[TaskOf<'a, S>], calls: &[u32]) -> Vec<TaskOf<'a, S>> {
    let mut sorted = calls.to_vec();
    sorted.sort_unstable();
    let is_kept = |task: &TaskOf<'_, S>| sorted.binary_search(&task.call).is_ok();
    let end = tasks.iter().filter(|task| is_kept(task)).map(|task| task.returned).max().flatten();
    tasks
        .iter()
        .filter(|task| Some(task.called) <= end)
        .map(|task| if is_kept(task) { *task } else { Task { optional: true, outcome: None, ..*task } })
        .collect()
}
