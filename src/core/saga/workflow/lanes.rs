//! Bulkheads and fair scheduling: decides which waiting step is called next.
//!
//! Each step of a plan has a *lane*: a queue of the sagas that wait to call it, with limits of its own. Lanes take turns. By default a
//! lane takes a place only while it holds fewer than are free. So a hung service occupies half of the places, and a second one half
//! of the rest. One place is reserved for each lane without a call, so that many hung services stop no other one.
//!
//! Under overload, a queue in strict order would call each step just before its saga's deadline. Each call would then need a
//! compensation, and no saga would complete. So a first call is *late* once it has queued for half of the time that its saga had left.
//! Once a saga of the lane has missed its deadline, late calls go behind all others, until the lane is empty. Before that the order is
//! strict, so a batch that fits its deadline completes, also beside new sagas.
//!
//! A *suspect* is a step that was running at several restarts, and may have caused them. Few suspects run at once, so that the
//! others do not reach the limit of restarts with the one that crashes. That exclusion ends after a *probation*, or one slow
//! suspect would hold up all others.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use core::time::Duration;

use super::{CallRate, Config, WallTime, Work, Workflow};
use crate::saga::{Cause, SagaId, StepId};

/// The most suspects that run at once. One more restart moves only these towards running alone.
const SUSPECTS_AT_ONCE: usize = 32;
/// A suspect with no more restarts left than this runs without other suspects.
const RESTARTS_ALONE: u16 = 2;
const PROBATION: Duration = Duration::from_secs(10);
/// The probation of a suspect that the next restart would fail.
const LAST_PROBATION: Duration = Duration::from_secs(60);

type Key = (SagaId, StepId);

/// Names a lane by its step in the latest version that has it. All versions share the lane, because they call the same service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LaneId {
    /// The index of the plan in the configuration.
    pub plan: usize,
    /// The step of that plan.
    pub step: StepId,
}

impl LaneId {
    /// The lane of a step of `saga`.
    #[must_use]
    pub fn of(config: &Config, saga: &Workflow, step: StepId) -> Option<Self> {
        Self::named(config, &saga.outline.name, saga.outline.steps.get(usize::from(step.0))?)
    }

    /// The lanes of all plans.
    #[must_use]
    pub fn all(config: &Config) -> BTreeSet<Self> {
        Lanes::new(config).lanes.into_keys().collect()
    }

    fn named(config: &Config, saga: &str, step: &str) -> Option<Self> {
        let versions = config.plans.iter().enumerate().filter(|(_, plan)| *plan.outline.name == *saga);
        let lanes = versions.filter_map(|(at, plan)| {
            let (step, _) = plan.origin_of(step)?;
            (plan.work(step)? == Work::Call).then_some((plan.definition.version(), Self { plan: at, step }))
        });
        lanes.max().map(|(_, lane)| lane)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Lanes {
    lanes: BTreeMap<LaneId, Lane>,
    /// The lanes in which a step waits. The one that was served last is at the back.
    turns: VecDeque<LaneId>,
    /// The calls without an answer.
    running: BTreeMap<Key, LaneId>,
    /// The number of lanes that have such a call.
    busy_lanes: usize,
    probations: BTreeMap<Key, Probation>,
    /// Whether the steps that run at most once wait, with their compensations.
    pub(super) holds_single_calls: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Lane {
    concurrency: Option<usize>,
    rate: Option<CallRate>,
    /// The waiting steps, in the order of their arrival. An entry may be outdated.
    ready: VecDeque<Waiting>,
    /// The steps that were late when they reached the front of `ready`.
    late: VecDeque<Waiting>,
    /// Whether one of its sagas has missed its deadline since the lane was last empty.
    is_overloaded: bool,
    suspects: VecDeque<Waiting>,
    calls: usize,
    /// Whether its step runs at most once in any version.
    is_at_most_once: bool,
    /// Whether its new calls wait for a hand-over.
    is_held: bool,
    /// The number of sagas that retry its step.
    retrying: usize,
    /// The times of the last calls: as many as the rate allows in one period.
    recent: VecDeque<WallTime>,
    /// The calls that may still wait for the disk or for a thread. They count against the rate, because all may begin at once.
    undated: BTreeSet<Key>,
}

/// A step that waits for a place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Waiting {
    pub(super) key: Key,
    /// For a suspect, the restarts until it fails.
    restarts_left: Option<u16>,
    urgency: Option<Urgency>,
}

/// When a waiting step becomes late, and when its saga gives it up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Urgency {
    pub(super) late_at: WallTime,
    pub(super) deadline: WallTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Probation {
    /// The most suspects that may run meanwhile.
    limit: usize,
    ends_at: WallTime,
}

impl Lanes {
    pub(super) fn new(config: &Config) -> Self {
        let mut lanes = BTreeMap::new();
        for (at, plan) in config.plans.iter().enumerate() {
            for (step, defined) in (0..).map(StepId).zip(plan.steps()) {
                let id = LaneId { plan: at, step };
                // The items of an old version need its lane, even if the latest version has that step only once.
                let names = [Arc::clone(&defined.name), defined.name_of(0)];
                if names.iter().any(|name| LaneId::named(config, &plan.outline.name, name) == Some(id)) {
                    lanes.insert(
                        id,
                        Lane { concurrency: defined.concurrency, rate: defined.rate, ..Lane::default() },
                    );
                }
            }
        }
        for plan in &config.plans {
            let single = plan.steps().iter().filter(|step| step.is_at_most_once);
            let names = single
                .map(|step| if step.items.is_some() { step.name_of(0) } else { Arc::clone(&step.name) });
            for id in names.filter_map(|name| LaneId::named(config, &plan.outline.name, &name)) {
                lanes.entry(id).and_modify(|lane| lane.is_at_most_once = true);
            }
        }
        Self { lanes, ..Self::default() }
    }

    pub(super) fn retrying(&self) -> impl Iterator<Item = (LaneId, usize)> {
        self.lanes.iter().map(|(id, lane)| (*id, lane.retrying))
    }

    pub(super) fn add_retrying(&mut self, id: LaneId, sagas: isize) {
        self.lanes.entry(id).and_modify(|lane| lane.retrying = lane.retrying.saturating_add_signed(sagas));
    }

    /// Withholds the new calls of exactly these lanes.
    pub(super) fn hold(&mut self, held: &[LaneId]) {
        for (id, lane) in &mut self.lanes {
            lane.is_held = held.contains(id);
        }
    }

    pub(super) fn is_held(&self, id: LaneId) -> bool {
        self.lanes.get(&id).is_some_and(|lane| lane.is_held)
    }

    pub(super) fn runs_call_in(&self, id: LaneId) -> bool {
        self.lanes.get(&id).is_some_and(|lane| lane.calls > 0)
    }

    pub(super) fn runs_held_call(&self) -> bool {
        self.lanes.values().any(|lane| lane.is_held && lane.calls > 0)
    }

    pub(super) fn runs_held_single_call(&self) -> bool {
        self.lanes.values().any(|lane| lane.is_held && lane.calls > 0 && lane.is_at_most_once)
    }

    /// The calls without an answer.
    pub(super) fn running(&self) -> impl ExactSizeIterator<Item = Key> {
        self.running.keys().copied()
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = Key> {
        let lanes = self.turns.iter().filter_map(|id| self.lanes.get(id));
        lanes
            .flat_map(|lane| lane.ready.iter().chain(&lane.late).chain(&lane.suspects))
            .map(|waiting| waiting.key)
    }

    pub(super) fn push(&mut self, config: &Config, saga: &Workflow, step: StepId, urgency: Option<Urgency>) {
        let Some(id) = LaneId::of(config, saga, step) else { return };
        let Some(lane) = self.lanes.get_mut(&id) else { return };
        let restarts = saga.step(step).map_or(0, |step| step.restarts);
        let is_suspect = restarts >= config.max_restarts.div_ceil(2);
        let restarts_left = is_suspect.then(|| config.max_restarts.saturating_sub(restarts));
        let waiting = Waiting { key: (saga.id, step), restarts_left, urgency };
        if lane.is_empty() {
            lane.is_overloaded = false;
            self.turns.push_back(id);
        }
        // A call may also leave the queue in time, but too late for the steps after it. Its compensation then arrives here.
        lane.is_overloaded |= saga.progress.cause == Some(Cause::DeadlineExceeded);
        match waiting.restarts_left {
            Some(_) => lane.suspects.push_back(waiting),
            None => lane.ready.push_back(waiting),
        }
    }

    /// Removes the step of a saga that leaves the table.
    pub(super) fn remove(&mut self, config: &Config, saga: &Workflow, step: StepId) {
        let Some(id) = LaneId::of(config, saga, step) else { return };
        let Some(lane) = self.lanes.get_mut(&id) else { return };
        for queue in [&mut lane.late, &mut lane.ready, &mut lane.suspects] {
            if let Some(at) = queue.iter().position(|waiting| waiting.key == (saga.id, step)) {
                let urgency = queue.remove(at).and_then(|waiting| waiting.urgency);
                lane.is_overloaded |= urgency.is_some_and(|it| Some(it.deadline) <= saga.ended_at);
                break;
            }
        }
        if lane.is_empty() {
            self.turns.retain(|other| *other != id);
        }
    }

    /// Removes the next step that all limits allow. If it is called, [`begin`](Self::begin) follows.
    pub(super) fn pop(&mut self, max_calls: usize, now: WallTime) -> Option<(LaneId, Waiting)> {
        self.probations.retain(|_, probation| probation.ends_at > now);
        let free = max_calls.checked_sub(self.running.len()).filter(|free| *free > 0)?;
        let share = if self.lanes.len() == 1 { max_calls } else { free };
        let reserved = self.lanes.len().saturating_sub(self.busy_lanes).min(max_calls / 2);
        let has_room = |lane: &Lane| (lane.calls == 0 || free > reserved) && lane.has_room(share, now);
        let mut max_suspects =
            self.probations.values().map(|probation| probation.limit).fold(usize::MAX, usize::min);
        let (turn, id, waiting) = self.turns.iter().enumerate().find_map(|(turn, id)| {
            let lane = self.lanes.get_mut(id).filter(|lane| has_room(lane))?;
            if lane.is_held || self.holds_single_calls && lane.is_at_most_once {
                return None;
            }
            // The limit also holds for later lanes. Otherwise their suspects could keep this one from ever running alone.
            if let Some(probation) = lane.suspects.front().and_then(|first| first.probation(now)) {
                max_suspects = max_suspects.min(probation.limit);
            }
            let suspect = if self.probations.len() < max_suspects { lane.suspects.pop_front() } else { None };
            Some((turn, *id, suspect.or_else(|| lane.pop(now))?))
        })?;
        self.turns.remove(turn);
        if self.lanes.get(&id).is_some_and(|lane| !lane.is_empty()) {
            self.turns.push_back(id);
        }
        Some((id, waiting))
    }

    pub(super) fn begin(&mut self, id: LaneId, waiting: Waiting, now: WallTime) {
        let Some(lane) = self.lanes.get_mut(&id) else { return };
        self.busy_lanes += usize::from(lane.calls == 0);
        lane.calls = lane.calls.saturating_add(1);
        if lane.rate.is_some() {
            lane.undated.insert(waiting.key);
        }
        self.running.insert(waiting.key, id);
        if let Some(probation) = waiting.probation(now) {
            self.probations.insert(waiting.key, probation);
        }
    }

    /// The call has begun by `now`.
    pub(super) fn date(&mut self, key: Key, now: WallTime) {
        let Some(lane) = self.running.get(&key).and_then(|id| self.lanes.get_mut(id)) else { return };
        if lane.undated.remove(&key) {
            lane.recent.push_back(now);
        }
        if lane.rate.is_some_and(|rate| lane.recent.len() > rate.calls) {
            lane.recent.pop_front();
        }
    }

    pub(super) fn end(&mut self, key: Key, now: WallTime) {
        self.date(key, now);
        self.probations.remove(&key);
        if let Some(lane) = self.running.remove(&key).and_then(|id| self.lanes.get_mut(&id)) {
            lane.calls = lane.calls.saturating_sub(1);
            self.busy_lanes = self.busy_lanes.saturating_sub(usize::from(lane.calls == 0));
        }
    }

    /// The next time at which a waiting step may be called without an answer to another call.
    pub(super) fn next_opening(&self, now: WallTime) -> Option<WallTime> {
        let rates = self.turns.iter().filter_map(|id| self.lanes.get(id)?.opens_at());
        let probations = self.probations.values().map(|probation| probation.ends_at);
        rates.chain(probations.filter(|_| !self.turns.is_empty())).filter(|at| *at > now).min()
    }

    /// The clock was set back to `now`.
    pub(super) fn set_back(&mut self, now: WallTime) {
        for called_at in self.lanes.values_mut().flat_map(|lane| &mut lane.recent) {
            *called_at = now.min(*called_at);
        }
        for probation in self.probations.values_mut() {
            probation.ends_at = now.after(PROBATION);
        }
    }
}

impl Lane {
    fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.late.is_empty() && self.suspects.is_empty()
    }

    /// Removes the oldest step. Under overload, that is a late one only if no other waits.
    fn pop(&mut self, now: WallTime) -> Option<Waiting> {
        while let Some(first) = self.ready.pop_front() {
            self.is_overloaded |= first.urgency.is_some_and(|it| it.deadline <= now);
            if !self.is_overloaded || first.urgency.is_none_or(|it| it.late_at > now) {
                return Some(first);
            }
            self.late.push_back(first);
        }
        self.late.pop_front()
    }

    fn has_room(&self, share: usize, now: WallTime) -> bool {
        self.calls < self.concurrency.unwrap_or(share) && self.opens_at().is_none_or(|at| at <= now)
    }

    /// The time from which the rate allows the next call.
    fn opens_at(&self) -> Option<WallTime> {
        let rate = self.rate?;
        let counted = self.recent.len() + self.undated.len();
        let oldest = self.recent.get(counted.checked_sub(rate.calls)?);
        Some(oldest.map_or(WallTime(u64::MAX), |at| at.after(rate.period)))
    }
}

impl Waiting {
    /// The probation of a suspect that is called at `now`.
    fn probation(self, now: WallTime) -> Option<Probation> {
        let left = self.restarts_left?;
        let limit = if left <= RESTARTS_ALONE { 1 } else { SUSPECTS_AT_ONCE };
        let length = if left <= 1 { LAST_PROBATION } else { PROBATION };
        Some(Probation { limit, ends_at: now.after(length) })
    }
}
