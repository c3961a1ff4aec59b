//! Leadership transfer that waits for the running steps: on request, or because the leader [yields](crate::on_raft::yielding).
//!
//! **A hand-over never interrupts a call that runs at most once.** Other calls get the time of a graceful stop. After that their
//! outcome is unknown, which costs no attempt and no restart.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Gateway, ReplicaNotice, Stop};
use crate::id::{NodeId, RequestId};
use crate::machine::{Context, Input, Release};
use crate::on_raft::yielding::{PAUSE, YIELD};
use crate::on_raft::{self, Notice};
use crate::raft::{self, Refusal, Term};
use crate::saga::workflow::lanes::LaneId;
use crate::saga::workflow::succession::Hold;
use crate::saga::workflow::{Engine, Returned};
use crate::saga::{Action, SagaId, StepId};
use crate::time::Time;

/// How long the calls of a step must only fail before the leader yields. It begins when a second saga fails.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
/// The longest pause between two yields of one replica for one step.
const PAUSE_MAX: Duration = PAUSE.saturating_mul(16);
/// How long a yield waits for the calls of failing steps, and again for those that run at most once.
/// It exceeds the default timeout of a step.
const YIELD_WAIT: Duration = Duration::from_secs(90);
/// The same for an operator, who waits for the reply.
const ORDER_WAIT: Duration = Duration::from_secs(30);
/// How long the last replies may delay the transfer. Raft brings their records to the successor in any case.
const COMMIT_WAIT: Duration = Duration::from_secs(1);

/// A step, or its compensation.
pub(super) type Callee = (LaneId, Action);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Handover {
    motive: Motive,
    stage: Stage,
    /// The end of the stage's time.
    until: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Motive {
    Failing(Callee),
    Order { id: RequestId, to: NodeId },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Stage {
    /// The calls of the failing steps finish. They may hang until their timeout, so no other step waits for them.
    FailingCalls,
    /// The calls that run at most once finish. That may take long, so all other steps continue.
    SingleCalls,
    OtherCalls,
    /// From here on, new requests wait for the successor.
    Commits,
    Transfer,
}

/// A service may be down for all replicas. The pause then doubles with each yield, or a long step of another saga would never finish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct LastYield {
    term: Term,
    pause: Duration,
    paused_until: Time,
}

impl LastYield {
    fn after(last: Option<&Self>, term: Term, now: Time) -> Self {
        let pause = match last {
            // The last transfer has failed.
            Some(last) if last.term == term && now < last.paused_until => last.pause,
            Some(last) if now < last.paused_until.after(PAUSE_MAX) => {
                PAUSE_MAX.min(last.pause.saturating_mul(2))
            }
            _ => PAUSE,
        };
        Self { term, pause, paused_until: now.after(pause) }
    }
}

impl Handover {
    pub(super) fn declines_requests(self) -> bool {
        self.stage >= Stage::Commits
    }

    const fn id(self) -> RequestId {
        if let Motive::Order { id, .. } = self.motive { id } else { YIELD }
    }
}

impl Gateway {
    /// Begins to yield once `callee` has only failed for too long, in [several sagas](super::failing). The engine has not had this result yet.
    pub(super) fn note_result(
        &mut self,
        (saga, step): (SagaId, StepId),
        callee: Callee,
        returned: &Returned,
        cx: &mut impl Context<Self>,
    ) {
        let Some(engine) = self.replica.node().machine().filter(|_| self.may_yield) else { return };
        let has_failed = match returned {
            Returned::Failed(_) => true,
            Returned::Done(_) | Returned::Refused(_) | Returned::Unstorable(_) => false,
            // A step that polls may have no other success for days. Its rare failures must not add up meanwhile.
            Returned::NotYet(_) => false,
            Returned::Unreadable { .. } | Returned::NotBegun(_) | Returned::Mistaken(_) => return,
        };
        let now = cx.now();
        let results = self.results.entry(callee).or_default();
        if has_failed {
            results.note_failure(saga, engine.is_first_attempt(saga, step));
            if !results.is_doubtful() {
                return;
            }
        } else {
            results.note_success();
            self.yields.remove(&callee);
        }
        let is_due = self.yielding.note(callee, has_failed, now) && results.is_failing();
        if let Some(handover) = self.handover {
            let is_held = callee.1 == Action::Do && engine.holds_lane(callee.0);
            let is_awaited = is_held || handover.motive == Motive::Failing(callee);
            if !has_failed && is_awaited && handover.stage <= Stage::SingleCalls {
                self.resume_calls(cx);
            }
        } else if is_due && self.stop == Stop::NotRequested && self.successor(callee, now).is_some() {
            self.begin_yield(callee, now);
        }
    }

    /// Holds the step of `callee`. One hung service may serve several steps, so it also holds the other failing ones that have running calls.
    /// A failing compensation holds nothing: its step may work.
    fn begin_yield(&mut self, callee: Callee, now: Time) {
        let Some(engine) = self.replica.node().machine() else { return };
        let failing =
            self.results.iter().filter(|((_, action), it)| *action == Action::Do && it.is_failing());
        let awaited = failing.filter(|(step, _)| **step == callee || engine.runs_call_in(step.0));
        let lanes: Vec<LaneId> = awaited.map(|((lane, _), _)| *lane).collect();
        let motive = Motive::Failing(callee);
        let until = now.after(self.yield_wait(now));
        self.handover = Some(Handover { motive, stage: Stage::FailingCalls, until });
        self.hold(Hold::Lanes(&lanes));
    }

    /// One very long call must not hold up all others of its kind again and again.
    fn yield_wait(&self, now: Time) -> Duration {
        if now < self.waits_again_at { Duration::ZERO } else { YIELD_WAIT }
    }

    pub(super) fn on_order(&mut self, id: RequestId, to: NodeId, cx: &mut impl Context<Self>) {
        let member = self.replica().raft().membership().get(to);
        let is_other_voter =
            to != self.me() && member.is_some_and(|member| member.status == raft::Status::Voter);
        if self.handover.is_some() || self.stop != Stop::NotRequested {
            self.refuse_order(id, Refusal::Transferring);
        } else if is_other_voter && self.replica().machine().is_some() {
            self.await_single_calls(Motive::Order { id, to }, cx.now().after(ORDER_WAIT));
        } else {
            // No step is affected, and Raft knows the answer.
            self.step_replica(Input::Request(on_raft::Request::TransferLeadership { id, to }), cx);
        }
    }

    fn await_single_calls(&mut self, motive: Motive, until: Time) {
        self.handover = Some(Handover { motive, stage: Stage::SingleCalls, until });
        self.hold(Hold::SingleCalls);
    }

    /// Ends the current stage if it is over, and returns whether it was.
    pub(super) fn continue_handover(&mut self, cx: &mut impl Context<Self>) -> bool {
        let Some(handover) = self.handover else { return false };
        let Some(engine) = self.replica().machine() else { return false };
        let now = cx.now();
        let is_late = now >= handover.until;
        let next = |stage, time| Some(Handover { stage, until: now.after(time), ..handover });
        match handover.stage {
            Stage::FailingCalls if !engine.runs_held_call() || is_late && !engine.runs_held_single_call() => {
                self.await_single_calls(handover.motive, now.after(self.yield_wait(now)));
            }
            Stage::SingleCalls if !engine.runs_single_call() => {
                self.hold(Hold::NewCalls);
                self.handover = next(Stage::OtherCalls, self.drain_time);
            }
            Stage::FailingCalls | Stage::SingleCalls if is_late => {
                if handover.id() == YIELD && now >= self.waits_again_at {
                    self.waits_again_at = now.after(PAUSE);
                }
                self.abandon_handover(Refusal::TimedOut);
                self.resume_calls(cx);
            }
            Stage::OtherCalls if engine.running_calls() == 0 => {
                self.handover = next(Stage::Commits, COMMIT_WAIT);
            }
            Stage::OtherCalls if is_late => {
                self.hold(Hold::AllCalls);
                self.handover = next(Stage::OtherCalls, super::TICK);
                self.tick_engine(cx);
            }
            Stage::Commits if is_late || self.replica().pending_steps() == 0 => self.transfer(handover, cx),
            _ => return false,
        }
        true
    }

    fn transfer(&mut self, handover: Handover, cx: &mut impl Context<Self>) {
        let to = match handover.motive {
            Motive::Order { to, .. } => to,
            Motive::Failing(callee) => {
                let Some(to) = self.successor(callee, cx.now()) else { return self.resume_calls(cx) };
                let term = self.replica().raft().term();
                self.yielding.transferring(term, to, cx.now());
                self.yields.insert(callee, LastYield::after(self.yields.get(&callee), term, cx.now()));
                to
            }
        };
        self.handover = Some(Handover { stage: Stage::Transfer, ..handover });
        self.step_replica(Input::Request(on_raft::Request::TransferLeadership { id: handover.id(), to }), cx);
    }

    /// Ends a hand-over with its leadership, or when Raft refuses the transfer.
    pub(super) fn follow_handover(&mut self, notice: &ReplicaNotice, cx: &mut impl Context<Self>) {
        match *notice {
            Notice::LeadershipLost { .. } => {
                self.yielding.forget_failures();
                self.results.clear();
                self.abandon_handover(Refusal::NotLeader { leader: self.other_leader() });
            }
            Notice::Refused { id, .. } if self.handover.is_some_and(|handover| handover.id() == id) => {
                self.resume_calls(cx);
            }
            _ => {}
        }
    }

    /// Leaves the engine as it is. Raft answers an order that has reached it.
    pub(super) fn abandon_handover(&mut self, reason: Refusal) {
        if let Some(Handover { motive: Motive::Order { id, .. }, stage, .. }) = self.handover.take()
            && stage < Stage::Transfer
        {
            self.refuse_order(id, reason);
        }
    }

    fn refuse_order(&mut self, id: RequestId, reason: Refusal) {
        self.notices.push_back((Notice::Refused { id, reason }, Release::Immediate));
    }

    fn resume_calls(&mut self, cx: &mut impl Context<Self>) {
        self.handover = None;
        self.hold(Hold::Nothing);
        self.tick_engine(cx);
    }

    fn hold(&mut self, hold: Hold<'_>) {
        if let Some(engine) = self.replica.machine_mut() {
            engine.hold(hold);
        }
    }

    fn successor(&self, callee: Callee, now: Time) -> Option<NodeId> {
        let raft = self.replica().raft();
        // During its own pause, the ring allows only the rest of a round of failed transfers.
        if self.yields.get(&callee).is_some_and(|last| now < last.paused_until)
            && !self.yielding.has_yielded(now)
        {
            return None;
        }
        self.yielding.target(raft.term(), &raft.successors(now), now)
    }

    /// Raft transfers the leadership to a higher priority at once. That too must wait for a call that runs at most once.
    pub(super) fn defer_priority<C>(&self, mut message: raft::Message<C>) -> raft::Message<C> {
        if let raft::Message::HeartbeatReply { priority, .. } = &mut message
            && *priority > self.replica().raft().config().priority
            && self.replica().machine().is_some_and(Engine::runs_single_call)
        {
            *priority = 0;
        }
        message
    }
}
