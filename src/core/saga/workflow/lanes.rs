//! Bulkheads and fair scheduling: decides which waiting step is called next.
//!
//! Each step of a plan has a *lane*: a queue of the sagas that are waiting to call that step, with its own
//! limits on concurrency and rate. Lanes are served round robin, and share the engine's `max_calls` slots. By
//! default a lane gets another slot only while it holds fewer slots than are still free. So a hung service
//! can occupy half of the slots, a second one half of the rest, and so on. In addition, we reserve one slot
//! for each lane without a running call, up to half of all slots, so that many hung services cannot starve a
//! healthy one.
//!
//! Under overload, a FIFO queue would call each step just before its saga's deadline. Every such call would
//! then have to be compensated, and no saga would complete. So we consider a step's first call *late* once it
//! has been queued for half of the time that its saga had left. When a saga in a lane misses its deadline,
//! the lane counts as overloaded until it is empty again, and serves late calls only if no others are
//! waiting. Until then the lane is strictly FIFO, so a batch that can meet its deadline completes even while
//! new sagas arrive.
//!
//! The calls of children queue by the age of their family (see `family.rs`), so that old parents finish before
//! new ones take the capacity. Once a family has had a call, its next one in the queue is never late. Otherwise
//! each family would get half of its children, and none would complete.
//!
//! A step that was woken (see `polling.rs`) goes before all of these. It has something to do, unlike the
//! many polls that may be queued.
//!
//! A *suspect* is a step that has been interrupted by at least half of `max_restarts` restarts, and so may be
//! what crashes the process. We run only a few suspects at a time. Otherwise the innocent ones would be
//! interrupted by every crash, and reach `max_restarts` together with the culprit. A running suspect counts
//! against that limit only for a fixed time, its *probation*, so that one slow suspect cannot hold up all
//! others.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use core::time::Duration;

use super::queue::{CallClass, CallQueue};
use super::timeouts::CallTimeout;
use super::{CallRate, Config, WallTime, Workflow};
use crate::saga::{Cause, SagaId, StepId};
use crate::time::Time;

/// The most suspects (steps that may be crashing the process) on probation at a time. The next crash then
/// counts a restart against only these, and not against the suspects that are still queued.
const SUSPECTS_AT_ONCE: usize = 32;
/// A suspect that is within this many restarts of `max_restarts` runs without any other suspect on probation.
const RESTARTS_ALONE: u16 = 2;
/// How long a running suspect counts against the limit on concurrent suspects.
const PROBATION: Duration = Duration::from_secs(10);
/// Replaces `PROBATION` for a suspect that would reach `max_restarts` with the next restart.
const LAST_PROBATION: Duration = Duration::from_secs(60);

type Key = (SagaId, StepId);

/// Identifies a lane, the queue for one step, by that step in the latest version of the plan that has it. All
/// versions share the lane, because they call the same service.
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
            plan.work(step)?.has_function().then_some((plan.definition.version(), Self { plan: at, step }))
        });
        lanes.max().map(|(_, lane)| lane)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Lanes {
    lanes: BTreeMap<LaneId, Lane>,
    /// The round-robin order of the lanes that have a step waiting. The lane that was served last is at the
    /// back.
    turns: VecDeque<LaneId>,
    /// The calls that are running, each with its lane and its timeout.
    running: BTreeMap<Key, (LaneId, CallTimeout)>,
    /// When to look at the timeouts in `running` again. `None` if no call is running. We do not raise it when
    /// a call is answered, because that would take a search, and would set the timer again for each answer.
    pub(super) next_timeout: Option<Time>,
    /// The number of lanes with at least one running call.
    busy_lanes: usize,
    probations: BTreeMap<Key, Probation>,
    /// Whether we make no new calls in the lanes of at-most-once steps, not even compensations. Set before a
    /// leadership transfer, which must not interrupt such a call.
    pub(super) holds_single_calls: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Lane {
    concurrency: Option<usize>,
    rate: Option<CallRate>,
    /// The waiting steps. A saga may have moved on since it was queued, so `call_ready_steps` checks each
    /// entry again.
    queue: CallQueue,
    /// Whether a saga in this lane has missed its deadline since the lane was last empty. If so, late calls
    /// go last.
    is_overloaded: bool,
    /// The root of the family whose call was last taken in time.
    last_root: Option<SagaId>,
    calls: usize,
    /// Whether any version of the plan declares this lane's step as at-most-once.
    is_at_most_once: bool,
    /// For metrics: the number of sagas in which this lane's step has failed and is being retried.
    retrying: usize,
    /// For the rate limit: the times at which the latest calls began, at most `rate.calls` of them.
    recent: VecDeque<WallTime>,
    /// The calls that we have issued, but whose function is not yet known to have begun. They may be waiting
    /// for an fsync or a thread, and could then all begin at the same moment, so each counts against the rate
    /// until we know its time.
    undated: BTreeSet<Key>,
}

/// A step that is queued in a lane, waiting to be called.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Waiting {
    pub(super) key: Key,
    /// Set if the step is a suspect (see the module header): how many more restarts it takes to reach
    /// `max_restarts`.
    restarts_left: Option<u16>,
    priority: Priority,
}

/// What decides the position of a call in its lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Priority {
    /// Lower ranks go first, and equal ones in the order of their arrival. The rank is the id of the next saga
    /// at the time when the call is queued or, for the first call of a child's step, the id of its `root`.
    pub(super) rank: SagaId,
    pub(super) root: Option<SagaId>,
    pub(super) urgency: Option<Urgency>,
}

/// For a queued call of a saga with a deadline: from when other calls may overtake it under overload
/// (`late_at`), and when the saga is compensated instead (`deadline`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Urgency {
    pub(super) late_at: WallTime,
    pub(super) deadline: WallTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Probation {
    /// The most suspects, including this one, that may be on probation until `ends_at`.
    limit: usize,
    ends_at: WallTime,
}

impl Lanes {
    pub(super) fn new(config: &Config) -> Self {
        let mut lanes = BTreeMap::new();
        for (at, plan) in config.plans.iter().enumerate() {
            for (step, defined) in (0..).map(StepId).zip(plan.steps()) {
                let id = LaneId { plan: at, step };
                // This step gets a lane if its plain name or the name of an item (`name[0]`) resolves to it.
                // So an old version in which the step has items keeps its own lane, even if the latest
                // version has the step without items.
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
            let single = plan.steps().iter().filter(|step| step.has_single_call());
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

    /// The saga and the step of each call that has not been answered yet.
    pub(super) fn running(&self) -> impl ExactSizeIterator<Item = Key> {
        self.running.keys().copied()
    }

    pub(super) fn timeouts(&self) -> impl Iterator<Item = (Key, &CallTimeout)> {
        self.running.iter().map(|(key, (_, timeout))| (*key, timeout))
    }

    pub(super) fn timeouts_mut(&mut self) -> impl Iterator<Item = &mut CallTimeout> {
        self.running.values_mut().map(|(_, timeout)| timeout)
    }

    /// Starts the timeout of a call again. That can only postpone it, so `next_timeout` stays valid.
    pub(super) fn restart_timeout(&mut self, key: Key, now: Time) {
        self.running.entry(key).and_modify(|(_, timeout)| timeout.start(now));
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = Key> {
        let lanes = self.turns.iter().filter_map(|id| self.lanes.get(id));
        lanes.flat_map(|lane| lane.queue.keys())
    }

    pub(super) fn push(&mut self, config: &Config, saga: &Workflow, step: StepId, priority: Priority) {
        let Some(id) = LaneId::of(config, saga, step) else { return };
        let Some(lane) = self.lanes.get_mut(&id) else { return };
        let restarts = saga.step(step).map_or(0, |step| step.restarts);
        let is_suspect = restarts >= config.max_restarts.div_ceil(2);
        let restarts_left = is_suspect.then(|| config.max_restarts.saturating_sub(restarts));
        let waiting = Waiting { key: (saga.id, step), restarts_left, priority };
        if lane.is_empty() {
            lane.is_overloaded = false;
            self.turns.push_back(id);
        }
        // A call may leave this queue in time, but too late for the saga's later steps. We notice that only
        // when the saga has missed its deadline and queues its compensation here, so that counts as overload
        // too.
        lane.is_overloaded |= saga.progress.cause == Some(Cause::DeadlineExceeded);
        let class = match restarts_left {
            Some(_) => CallClass::Suspect,
            None if saga.is_woken(step) => CallClass::Woken,
            None => CallClass::Ready,
        };
        lane.queue.push(class, priority.rank, waiting);
    }

    /// Moves a queued step that has been woken ahead of the others.
    pub(super) fn promote(&mut self, config: &Config, saga: &Workflow, step: StepId) {
        let Some(lane) = LaneId::of(config, saga, step).and_then(|id| self.lanes.get_mut(&id)) else {
            return;
        };
        if matches!(lane.queue.class_of((saga.id, step)), Some(CallClass::Ready | CallClass::Late))
            && let Some(waiting) = lane.queue.remove((saga.id, step))
        {
            lane.queue.push(CallClass::Woken, waiting.priority.rank, waiting);
        }
    }

    /// Takes a queued step out of its lane, because its saga is being archived or forgotten.
    pub(super) fn remove(&mut self, config: &Config, saga: &Workflow, step: StepId) {
        let Some(id) = LaneId::of(config, saga, step) else { return };
        let Some(lane) = self.lanes.get_mut(&id) else { return };
        let urgency = lane.queue.remove((saga.id, step)).and_then(|waiting| waiting.priority.urgency);
        lane.is_overloaded |= urgency.is_some_and(|it| Some(it.deadline) <= saga.ended_at);
        if lane.is_empty() {
            self.turns.retain(|other| *other != id);
        }
    }

    /// Dequeues the next step that all limits allow us to call, taking the lanes in turn. If the caller does
    /// call it, it must report that with [`begin`](Self::begin).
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
            if self.holds_single_calls && lane.is_at_most_once {
                return None;
            }
            // Apply this suspect's limit to the remaining lanes too, even if it cannot start now. Otherwise
            // they could keep starting suspects, and one that must run alone would starve.
            if let Some(probation) =
                lane.queue.first(CallClass::Suspect).and_then(|first| first.probation(now))
            {
                max_suspects = max_suspects.min(probation.limit);
            }
            let suspect =
                if self.probations.len() < max_suspects { lane.queue.pop(CallClass::Suspect) } else { None };
            Some((turn, *id, suspect.or_else(|| lane.pop(now))?))
        })?;
        self.turns.remove(turn);
        if self.lanes.get(&id).is_some_and(|lane| !lane.is_empty()) {
            self.turns.push_back(id);
        }
        Some((id, waiting))
    }

    pub(super) fn begin(&mut self, id: LaneId, waiting: Waiting, timeout: CallTimeout, now: WallTime) {
        let Some(lane) = self.lanes.get_mut(&id) else { return };
        self.busy_lanes += usize::from(lane.calls == 0);
        lane.calls = lane.calls.saturating_add(1);
        if lane.rate.is_some() {
            lane.undated.insert(waiting.key);
        }
        self.running.insert(waiting.key, (id, timeout));
        self.next_timeout = Some(self.next_timeout.map_or(timeout.due_at(), |at| at.min(timeout.due_at())));
        if let Some(probation) = waiting.probation(now) {
            self.probations.insert(waiting.key, probation);
        }
    }

    /// Notes that the function of a call has begun, at the latest at `now`. The rate limit counts the call
    /// from that time.
    pub(super) fn date(&mut self, key: Key, now: WallTime) {
        let Some(lane) = self.running.get(&key).and_then(|(id, _)| self.lanes.get_mut(id)) else { return };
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
        if let Some(lane) = self.running.remove(&key).and_then(|(id, _)| self.lanes.get_mut(&id)) {
            lane.calls = lane.calls.saturating_sub(1);
            self.busy_lanes = self.busy_lanes.saturating_sub(usize::from(lane.calls == 0));
        }
        if self.running.is_empty() {
            self.next_timeout = None;
        }
    }

    /// The next time at which a queued step may become callable just because time passes: a rate limit allows
    /// another call, or a suspect's probation ends.
    pub(super) fn next_opening(&self, now: WallTime) -> Option<WallTime> {
        let rates = self.turns.iter().filter_map(|id| self.lanes.get(id)?.opens_at());
        let probations = self.probations.values().map(|probation| probation.ends_at);
        rates.chain(probations.filter(|_| !self.turns.is_empty())).filter(|at| *at > now).min()
    }

    /// Adjusts the rate limits and probations after the clock was set back to `now`, so that they do not wait
    /// for times that are now far in the future.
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
        self.queue.is_empty()
    }

    /// Dequeues a woken step, or else the oldest one. If the lane is overloaded, steps that are past their
    /// `late_at` become late, and are returned only when no other step is waiting.
    fn pop(&mut self, now: WallTime) -> Option<Waiting> {
        if let Some(woken) = self.queue.pop(CallClass::Woken) {
            return Some(woken);
        }
        while let Some(first) = self.queue.pop(CallClass::Ready) {
            let Priority { rank, root, urgency } = first.priority;
            self.is_overloaded |= urgency.is_some_and(|it| it.deadline <= now);
            let has_begun = root.is_some() && root == self.last_root;
            if !self.is_overloaded || has_begun || urgency.is_none_or(|it| it.late_at > now) {
                self.last_root = root;
                return Some(first);
            }
            self.queue.push(CallClass::Late, rank, first);
        }
        self.queue.pop(CallClass::Late)
    }

    fn has_room(&self, share: usize, now: WallTime) -> bool {
        self.calls < self.concurrency.unwrap_or(share) && self.opens_at().is_none_or(|at| at <= now)
    }

    /// The earliest time at which the rate limit allows another call, which may be in the past. `None` if the
    /// lane has no rate limit, or has made fewer than `rate.calls` calls. If the limit is used up by calls
    /// that have not begun yet, we cannot know that time, and return the maximum.
    fn opens_at(&self) -> Option<WallTime> {
        let rate = self.rate?;
        let counted = self.recent.len() + self.undated.len();
        let oldest = self.recent.get(counted.checked_sub(rate.calls)?);
        Some(oldest.map_or(WallTime(u64::MAX), |at| at.after(rate.period)))
    }
}

impl Waiting {
    /// If this step is a suspect, the limit that calling it at `now` puts on other suspects, and for how
    /// long. The closer it is to `max_restarts`, the stricter the limit.
    fn probation(self, now: WallTime) -> Option<Probation> {
        let left = self.restarts_left?;
        let limit = if left <= RESTARTS_ALONE { 1 } else { SUSPECTS_AT_ONCE };
        let length = if left <= 1 { LAST_PROBATION } else { PROBATION };
        Some(Probation { limit, ends_at: now.after(length) })
    }
}
