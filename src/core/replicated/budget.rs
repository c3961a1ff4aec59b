//! The budget of a step: a long run of entries or reads is spread over many steps, so that heartbeats leave in between.
//!
//! [`Timer::Work`] continues the run. During its first milliseconds a message of the node to itself does so as well: a fast
//! state machine then depends on no timer, however coarse the timers of the driver are.

use core::time::Duration;

use super::application::Application;
use super::{Message, Replica, Timer};
use crate::machine::Context;
use crate::time::{Delay, Time};

/// For how long a replica works before it lets timers and other nodes' messages in.
pub const TIME_SLICE: Duration = Duration::from_millis(5);
/// How often a replica checks whether a snapshot is copied.
pub(super) const COPY_POLL: Duration = Duration::from_millis(1);
/// New writes wait while the backlog is this many times `max_pending_requests`.
const BACKLOG_FACTOR: usize = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Budget {
    /// The calls of the state machine that this step may still make. 0 between steps.
    calls: usize,
    /// The start of the time slice, while [`Timer::Work`] is set.
    slice: Option<Time>,
    /// Whether a [`Message::Continue`] is on its way.
    is_continuing: bool,
}

impl Budget {
    pub(super) fn spend(&mut self) {
        self.calls = self.calls.saturating_sub(1);
    }
}

impl<S: Application> Replica<S> {
    /// During a run, other inputs make no calls: a burst of them would add up to one long step.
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

    /// Ends a step, and schedules the work that is left.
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

    /// Backpressure: writes that time out make room for new ones, so the backlog could grow without end.
    pub(super) fn is_overloaded(&self) -> bool {
        // Raft withholds committed entries from a database that is behind.
        let withheld =
            self.applier.external.as_ref().map(|_| self.raft().commit().0.saturating_sub(self.applied().0));
        let waiting =
            withheld.map_or(self.applier.backlog.len, |count| count.try_into().unwrap_or(usize::MAX));
        waiting / BACKLOG_FACTOR > self.config.max_pending_requests
    }
}
