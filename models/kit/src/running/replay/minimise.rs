//! Minimises traces: removes the actions that a violation does not need (delta debugging).

use std::ops::Range;

use quorate::time::Time;

use super::event_grouping::{self, merge_position, move_item};
use super::{RecordedTrace, RecordedTraceOf, Trace, TraceOf};
use crate::erased::{AnyAction, AnyRules, AnyTrace, AnyWorld};
use crate::spec::Spec;
use crate::world::Rules;

/// An action, and its virtual time, where known.
type Timed = (Option<Time>, AnyAction);

/// Which requests a minimised trace may contain.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Requests {
    /// Only those that [`Spec::requests`] offers at that point of the trace.
    Offered,
    /// Any request. Used if the original trace does not stick to `Spec::requests` either, for example because
    /// a simulation generated its requests.
    Any,
}

/// The maximum number of actions that one pass of minimisation replays. After that, it returns the best trace
/// so far.
const TRIED_ACTIONS_MAX: usize = 20_000_000;
/// Only this many actions, from the start of the trace, are candidates for being moved into an earlier event.
const MOVED_ACTIONS_MAX: usize = 400;
/// The maximum number of candidates that `minimise_lasso` tries before it returns the best one so far.
const LASSO_TRIALS_MAX: usize = 20_000;

impl<S: Spec> Rules<S> {
    /// Removes actions from a trace until the property with this name is no longer violated if any single action is
    /// removed. The result is short, but not always the shortest. A trace that does not violate the property at its end
    /// is returned unchanged.
    ///
    /// If `Spec::requests` offers every request in the trace, that also holds for the result. Otherwise
    /// removing actions could, for example, make a client issue two concurrent calls, which would violate the
    /// property without any bug.
    #[must_use]
    pub fn minimise(&self, trace: &TraceOf<S>, name: &str) -> TraceOf<S> {
        self.erased().minimise(&AnyTrace::of::<S>(trace), name).typed::<S>()
    }

    /// Like [`minimise`](Self::minimise), but keeps the times of the remaining actions. A flush or inbox read that is
    /// moved gets the time of the action that it now follows.
    #[must_use]
    pub fn minimise_recorded(&self, recorded: &RecordedTraceOf<S>, name: &str) -> RecordedTraceOf<S> {
        self.erased().minimise_recorded(&RecordedTrace::of::<S>(recorded), name).into_typed::<S>()
    }

    /// Removes actions from an endless run, whose cycle begins at the action `from`, as long as it still violates its
    /// liveness property ([`verify_lasso`](Self::verify_lasso)). The remaining actions keep their times. Also returns
    /// whether each of them was tried on its own. A run that violates no property is returned unchanged.
    #[must_use]
    pub fn minimise_lasso(&self, recorded: &RecordedTraceOf<S>, from: usize) -> (RecordedTraceOf<S>, bool) {
        let (short, is_minimal) = self.erased().minimise_lasso(&RecordedTrace::of::<S>(recorded), from);
        (short.into_typed::<S>(), is_minimal)
    }

    /// Whether the trace violates the property with this name at its end, but no longer does if any single action is
    /// removed.
    #[must_use]
    pub fn is_minimal(&self, trace: &TraceOf<S>, name: &str) -> bool {
        self.erased().is_minimal(&AnyTrace::of::<S>(trace), name)
    }
}

impl dyn AnyRules {
    /// See [`Rules::minimise`].
    pub(crate) fn minimise(&self, trace: &AnyTrace, name: &str) -> AnyTrace {
        let timed = trace.actions.iter().map(|action| (None, action.clone())).collect();
        let actions =
            self.minimise_timed(trace.origin, timed, name).into_iter().map(|(_, action)| action).collect();
        Trace { origin: trace.origin, actions }
    }

    /// See [`Rules::minimise_recorded`].
    pub(crate) fn minimise_recorded(
        &self,
        recorded: &RecordedTrace<AnyAction>,
        name: &str,
    ) -> RecordedTrace<AnyAction> {
        let RecordedTrace { header, trace, times } = recorded;
        let timed = trace.actions.iter().enumerate();
        let timed = timed.map(|(at, action)| (times.get(at).copied().flatten(), action.clone())).collect();
        let (times, actions) = self.minimise_timed(trace.origin, timed, name).into_iter().unzip();
        let mut header = header.clone();
        header.property = Some(name.to_owned());
        RecordedTrace { header, trace: Trace { origin: trace.origin, actions }, times }
    }

    /// Removes the actions that the violation does not need. Then moves flushes and inbox reads next to the
    /// step that caused them, which makes the trace easier to read (see `event_grouping.rs`).
    fn minimise_timed(&self, origin: usize, timed: Vec<Timed>, name: &str) -> Vec<Timed> {
        let trace = |timed: &[Timed]| {
            let actions = timed.iter().map(|(_, action)| action.clone()).collect();
            Trace { origin, actions }
        };
        let fewer = |timed: Vec<Timed>| -> Vec<Timed> {
            let kept = self.needed_actions(&trace(&timed), name);
            kept.into_iter().filter_map(|at| timed.get(at).cloned()).collect()
        };
        let mut best = fewer(timed);
        let requests = self.requests_of(&trace(&best));
        for at in 0..best.len().min(MOVED_ACTIONS_MAX) {
            let Some(to) = merge_position(&best, at, |(_, action)| action) else { continue };
            let mut gathered = move_item(&best, at, to);
            let before = to.checked_sub(1).and_then(|before| gathered.get(before)).map(|(time, _)| *time);
            if let (Some((time, _)), Some(before)) = (gathered.get_mut(to), before) {
                *time = before;
            }
            let is_violated = self.ends_in_violation(&trace(&gathered), requests, name);
            if is_violated
                && event_grouping::count_events(&trace(&gathered).actions)
                    < event_grouping::count_events(&trace(&best).actions)
            {
                best = gathered;
            }
        }
        // After reordering, other actions may have become unnecessary.
        fewer(best)
    }

    /// See [`Rules::minimise_lasso`].
    pub(crate) fn minimise_lasso(
        &self,
        recorded: &RecordedTrace<AnyAction>,
        from: usize,
    ) -> (RecordedTrace<AnyAction>, bool) {
        let mut best = RecordedTrace { header: recorded.header.clone(), ..recorded.clone() };
        best.header.cycle_from = Some(from);
        let mut budget = LASSO_TRIALS_MAX;
        let mut chunk = best.trace.actions.len().div_ceil(2).max(1);
        loop {
            let (length, mut at) = (best.trace.actions.len(), 0);
            while at < best.trace.actions.len() {
                let left_out = at..at.saturating_add(chunk).min(best.trace.actions.len());
                let Some(left) = budget.checked_sub(1) else { return (best, false) };
                budget = left;
                let shorter = remove_actions(&best, &left_out);
                let turn = shorter.header.cycle_from.unwrap_or(from);
                match self.check_lasso(&shorter, turn) {
                    Ok(()) => best = shorter,
                    Err(_) => at = left_out.end,
                }
            }
            if chunk == 1 && best.trace.actions.len() == length {
                return (best, true);
            }
            chunk = chunk.div_ceil(2);
        }
    }

    /// See [`Rules::is_minimal`].
    pub(crate) fn is_minimal(&self, trace: &AnyTrace, name: &str) -> bool {
        let requests = self.requests_of(trace);
        let is_violated = |left_out: Option<usize>| {
            let kept = (0..trace.actions.len()).filter(|at| Some(*at) != left_out);
            let actions = kept.filter_map(|at| trace.actions.get(at).cloned()).collect();
            self.ends_in_violation(&Trace { origin: trace.origin, actions }, requests, name)
        };
        is_violated(None) && (0..trace.actions.len()).all(|at| !is_violated(Some(at)))
    }

    /// Runs delta debugging on `trace`, and returns the indices of the actions that the violation needs.
    /// Returns all indices if `trace` does not violate the property.
    fn needed_actions(&self, trace: &AnyTrace, name: &str) -> Vec<usize> {
        let mut budget = TRIED_ACTIONS_MAX;
        let requests = self.requests_of(trace);
        let all: Vec<usize> = (0..trace.actions.len()).collect();
        let Some(mut best) = self.replay_subset(trace, &all, 0..0, requests, name, &mut budget) else {
            return all;
        };
        let mut chunk = best.len().div_ceil(2).max(1);
        loop {
            let (length, mut from) = (best.len(), 0);
            while from < best.len() {
                let left_out = from..(from + chunk).min(best.len());
                match self.replay_subset(trace, &best, left_out, requests, name, &mut budget) {
                    Some(shorter) => best = shorter,
                    None => from += chunk,
                }
            }
            if budget == 0 || (chunk == 1 && best.len() == length) {
                return best;
            }
            chunk = chunk.div_ceil(2).min(best.len().max(1));
        }
    }

    /// Replays the actions of `trace` whose indices are in `places`, except for `places[left_out]`. Skips
    /// actions that are no longer possible, and stops at the violation. Returns the indices of the applied
    /// actions, or `None` if the property is not violated or `budget` runs out.
    fn replay_subset(
        &self,
        trace: &AnyTrace,
        places: &[usize],
        left_out: Range<usize>,
        requests: Requests,
        name: &str,
        budget: &mut usize,
    ) -> Option<Vec<usize>> {
        let mut world = self.initial_world(trace.origin)?;
        let mut taken = Vec::with_capacity(places.len());
        for (at, place) in places.iter().enumerate() {
            if self.violates_named(name, &world) {
                break;
            }
            if left_out.contains(&at) {
                continue;
            }
            *budget = budget.checked_sub(1)?;
            if let Some(next) = self.next_world(&world, trace.actions.get(*place)?, requests) {
                world = next;
                taken.push(*place);
            }
        }
        self.violates_named(name, &world).then_some(taken)
    }

    /// Decides which requests minimisation may keep: only offered ones, unless `trace` itself cannot be
    /// replayed under that restriction.
    fn requests_of(&self, trace: &AnyTrace) -> Requests {
        if self.world_after(trace, Requests::Offered).is_some() { Requests::Offered } else { Requests::Any }
    }

    fn ends_in_violation(&self, trace: &AnyTrace, requests: Requests, name: &str) -> bool {
        self.world_after(trace, requests).is_some_and(|world| self.violates_named(name, &world))
    }

    fn world_after(&self, trace: &AnyTrace, requests: Requests) -> Option<AnyWorld> {
        let origin = self.initial_world(trace.origin)?;
        trace.actions.iter().try_fold(origin, |world, action| self.next_world(&world, action, requests))
    }

    fn next_world(&self, world: &AnyWorld, action: &AnyAction, requests: Requests) -> Option<AnyWorld> {
        if requests == Requests::Offered && !self.is_offered(world, action) {
            return None;
        }
        self.apply_keeping_names(world, action).ok()
    }
}

/// Removes these actions, and adjusts the start of the cycle.
fn remove_actions<A: Clone>(recorded: &RecordedTrace<A>, left_out: &Range<usize>) -> RecordedTrace<A> {
    let RecordedTrace { header, trace, times } = recorded;
    let kept = || (0..trace.actions.len()).filter(|at| !left_out.contains(at));
    let mut header = header.clone();
    header.cycle_from = header.cycle_from.map(|from| kept().filter(|at| *at < from).count());
    RecordedTrace {
        header,
        trace: Trace {
            origin: trace.origin,
            actions: kept().filter_map(|at| trace.actions.get(at).cloned()).collect(),
        },
        times: kept().map(|at| times.get(at).copied().flatten()).collect(),
    }
}
