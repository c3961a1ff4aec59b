//! Times the calls that are running, and fails those that get no answer.
//!
//! Timeouts run on the monotonic clock, so a jump of the wall clock fails no call. They are not recorded,
//! because a restart interrupts all calls anyway. A timeout is recorded like the answer `Returned::Failed`.
//!
//! **A timeout starts only once the application has received the call.** A call waits for an fsync, or on Raft
//! for a commit. If that time counted, a stalled disk would use up the attempts of a step whose function has
//! never run. We are not told when a notice is delivered, but notices keep their order. So when a call is still
//! unanswered after a hundredth of its timeout, we queue a `Notice::TimeWanted` behind it, and start the
//! timeout at the next `Command::Tick`. Most calls are answered earlier, and cost no such round trip.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Call, Engine, MAX_NAP, Notice, Returned};
use crate::machine::Context;
use crate::saga::{SagaId, StepId};
use crate::time::Time;

/// The timeout of one running call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct CallTimeout {
    length: Duration,
    stage: Stage,
    /// When the current stage needs attention.
    due_at: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    /// The call may still wait for the disk.
    Issued,
    /// A `TimeWanted` is queued behind the call, so the next `Tick` shows that the call has been delivered.
    Asked,
    /// The timeout runs, and ends at `due_at`.
    Started,
}

impl CallTimeout {
    pub(super) fn new(length: Duration, now: Time) -> Self {
        Self { length, stage: Stage::Issued, due_at: now.after(start_margin(length)) }
    }

    /// Starts the timeout, or starts it again.
    pub(super) fn start(&mut self, now: Time) {
        self.stage = Stage::Started;
        self.due_at = now.after(self.length);
    }

    pub(super) const fn due_at(self) -> Time {
        self.due_at
    }

    fn has_expired(self, now: Time) -> bool {
        self.stage == Stage::Started && self.due_at <= now
    }
}

/// How precisely we know the start of a timeout of this `length`.
pub(super) fn start_margin(length: Duration) -> Duration {
    (length / 100).min(MAX_NAP)
}

impl Engine {
    /// Called when the timer fires. Returns whether to ask for a `Tick`, to start or to end a timeout.
    pub(super) fn ask_about_calls(&mut self, now: Time) -> bool {
        if self.lanes.next_timeout.is_none_or(|at| at > now) {
            return false;
        }
        let mut needs_tick = false;
        for timeout in self.lanes.timeouts_mut().filter(|timeout| timeout.due_at <= now) {
            needs_tick = true;
            if timeout.stage == Stage::Issued {
                timeout.stage = Stage::Asked;
            }
        }
        // The calls that are due now wait for the tick. We ask again after `MAX_NAP`, in case it gets dropped.
        let next_check = |due_at| if due_at > now { due_at } else { now.after(MAX_NAP) };
        self.lanes.next_timeout = self.lanes.timeouts().map(|(_, timeout)| next_check(timeout.due_at)).min();
        needs_tick
    }

    /// Whether the next `Tick` starts a timeout. We must then ask for no tick that could overtake that call.
    pub(super) fn awaits_delivery(&self) -> bool {
        self.lanes.timeouts().any(|(_, timeout)| timeout.stage == Stage::Asked)
    }

    /// Handles `Command::Tick`. We fail calls at no other command, because after a pause of the event loop,
    /// answers that were given in time may still be queued behind that command.
    pub(super) fn time_calls(&mut self, cx: &mut impl Context<Self>) {
        if self.running_calls() == 0 {
            return;
        }
        let now = cx.now();
        for call @ (id, step, _) in self.expired_calls(now) {
            let has_timed_out = true;
            self.abandon_call((id, step), has_timed_out, cx);
            self.on_answer(call, Returned::Failed(Call::TIMED_OUT.into()), self.clock.now, cx);
        }
        for timeout in self.lanes.timeouts_mut().filter(|timeout| timeout.stage == Stage::Asked) {
            timeout.start(now);
        }
        self.lanes.next_timeout = self.lanes.timeouts().map(|(_, timeout)| timeout.due_at).min();
    }

    /// The saga, step and number of each call that a `Tick` at `now` fails.
    pub(crate) fn expired_calls(&self, now: Time) -> Vec<(SagaId, StepId, u32)> {
        let expired = self.lanes.timeouts().filter(|(_, timeout)| timeout.has_expired(now));
        let number = |id, step| Some(self.sagas.get(&id)?.state.step(step)?.calls);
        expired.filter_map(|((id, step), _)| Some((id, step, number(id, step)?))).collect()
    }

    /// Tells the application that we no longer wait for the running call of `step`. The notice must not
    /// overtake its `Notice::Call`, so it waits for the disk as that does.
    pub(super) fn abandon_call(
        &self,
        (id, step): (SagaId, StepId),
        has_timed_out: bool,
        cx: &mut impl Context<Self>,
    ) {
        let Some(saga) = self.sagas.get(&id).map(|saga| &saga.state) else { return };
        let Some(state) = saga.step(step) else { return };
        let Some(action) = state.running else { return };
        let call = Call { saga: Arc::clone(saga), step, action, number: state.calls };
        cx.notify(Notice::Abandon { call, has_timed_out });
    }
}
