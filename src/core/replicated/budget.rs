//! Limits how often one step calls the state machine. A long run of entries or reads is spread over many
//! steps, so that the node can send heartbeats in between.
//!
//! If work is left at the end of a step, we set [`Timer::Work`] to continue it. A driver's timers may be
//! coarse, which would throttle a fast state machine. So for the first `TIME_SLICE` we also continue by
//! sending `Message::Continue` to ourselves.

use core::time::Duration;

use super::application::Application;
use super::{Message, Replica, Timer};
use crate::machine::Context;
use crate::time::{Delay, Time};

/// For how long a replica works before it lets timers and other nodes' messages in.
pub const TIME_SLICE: Duration = Duration::from_millis(5);
/// How often we poll whether the state machine has finished copying its state for a snapshot.
pub(super) const COPY_POLL: Duration = Duration::from_millis(1);
/// New writes wait while the backlog is this many times `max_pending_requests`.
const BACKLOG_FACTOR: usize = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Budget {
    /// The calls of the state machine that this step may still make. 0 between steps.
    calls: usize,
    /// The start of the time slice, while [`Timer::Work`] is set.
    slice: Option<Time>,
    /// Whether a [`Message::Continue`] is in flight.
    is_continuing: bool,
}

impl Budget {
    pub(super) fn spend(&mut self) {
        self.calls = self.calls.saturating_sub(1);
    }
}

impl<S: Application> Replica<S> {
    /// Grants this step its calls of the state machine. While work is left over from earlier steps, only
    /// `Timer::Work` and `Message::Continue` get a budget. Otherwise a burst of other inputs would each use a
    /// full budget, and block the node as one long step would.
    pub(super) fn open_budget(&mut self) {
        self.budget.calls = if self.budget.slice.is_none() { self.config.max_calls_per_step } else { 0 };
    }

    pub(super) fn on_work_timeout(&mut self) {
        self.budget.slice = None;
        self.open_budget();
    }

    pub(super) fn on_continue(&mut self, now: Time) {
        self.budget.is_continuing = false;
        if self.is_within_slice(now) {
            self.budget.calls = self.config.max_calls_per_step;
        }
    }

    /// Called at the end of each step. Schedules another step if entries or reads are left.
    pub(super) fn close_budget(&mut self, cx: &mut impl Context<Self>) {
        self.budget.calls = 0;
        if !self.has_work() {
            if self.budget.slice.take().is_some() {
                cx.cancel_timer(Timer::Work);
            }
            return;
        }
        let is_copying = self.state().is_copying_snapshot();
        if self.budget.slice.is_none() {
            self.budget.slice = Some(cx.now());
            cx.set_timer(Timer::Work, Delay::exactly(if is_copying { COPY_POLL } else { Duration::ZERO }));
        }
        if !is_copying && !self.budget.is_continuing && self.is_within_slice(cx.now()) {
            self.budget.is_continuing = true;
            cx.send(self.raft().id(), Message::Continue);
        }
    }

    fn is_within_slice(&self, now: Time) -> bool {
        self.budget.slice.is_some_and(|start| now.since(start) < TIME_SLICE)
    }

    pub(super) fn may_call(&self) -> bool {
        self.budget.calls > 0 && !self.state().is_copying_snapshot()
    }

    /// Whether work waits for [`Timer::Work`].
    pub(crate) fn has_work(&self) -> bool {
        self.halt.is_none() && (self.applier.has_work() || self.ready_read().is_some())
    }

    /// Whether so many committed entries wait to be applied that we must stop sending writes.
    /// `max_pending_requests` alone does not bound the backlog, because a write that times out frees its slot
    /// while its entry stays in the log.
    pub(super) fn is_overloaded(&self) -> bool {
        // With a state on disk, Raft stops delivering entries while the database is behind, so the backlog
        // stays short. Measure the distance to the commit index instead.
        let withheld =
            self.applier.external.as_ref().map(|_| self.raft().commit().0.saturating_sub(self.applied().0));
        let waiting =
            withheld.map_or(self.applier.backlog.len, |count| count.try_into().unwrap_or(usize::MAX));
        waiting / BACKLOG_FACTOR > self.config.max_pending_requests
    }
}
