//! A *hand-over* is a leadership transfer that takes care of the running calls. It happens on an operator's
//! request (an *order*), or because the leader [yields](crate::on_raft::adapter::yielding): a step keeps failing here,
//! and may work from another node.
//!
//! **A hand-over never interrupts a step that runs at most once**, because the next leader could not retry
//! it. Any other call that it interrupts has an unknown outcome, and the next leader retries it, which counts
//! neither as a failed attempt nor as a restart.
//!
//! An order holds back new calls, and gives the running ones as much time as a graceful stop. **A yield holds
//! back no call**, because nobody has asked for it, and sagas that do not need the failing step would miss
//! their deadlines. It waits for an *opportunity*, and then transfers the leadership immediately. At first
//! that is a moment without any running call. After the time of a graceful stop, it is any moment without an
//! at-most-once call.

use alloc::sync::Arc;
use core::time::Duration;

use super::{Gateway, ReplicaNotice, Stop};
use crate::id::{NodeId, RequestId};
use crate::machine::{Context, Input, Release};
use crate::on_raft::adapter::yielding::{PAUSE, YIELD};
use crate::on_raft::{self, Notice};
use crate::raft::{self, Refusal, Term};
use crate::saga::workflow::lanes::LaneId;
use crate::saga::workflow::succession::Hold;
use crate::saga::workflow::{Engine, Plan, Returned};
use crate::saga::{Action, SagaId, StepId};
use crate::time::Time;

/// How long a step must keep failing, without any success, before the leader gives up its leadership. The
/// time counts from the failure of a second saga.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
/// The cap for the backoff between two leadership transfers that this node makes for the same failing step.
const PAUSE_MAX: Duration = PAUSE.saturating_mul(16);
/// How long a transfer that an operator has requested waits for running at-most-once calls.
const ORDER_WAIT: Duration = Duration::from_secs(30);
/// How long we delay the transfer for the engine's last records to commit, so that we can still send their
/// replies. The records are safe either way, because Raft replicates them to the new leader before it
/// transfers.
const COMMIT_WAIT: Duration = Duration::from_secs(1);

/// Identifies the function that a call runs: a step (by its lane, the queue that all sagas share), and
/// whether it is done or undone.
pub(super) type Callee = (LaneId, Action);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Handover {
    motive: Motive,
    stage: Stage,
    /// The time limit of the current `stage`.
    until: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Motive {
    Failing(Callee),
    Order { id: RequestId, to: NodeId },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Stage {
    /// Only in a yield: all steps continue, until there is an opportunity (see the module header).
    Opportunity {
        is_reported: bool,
    },
    /// Make no new calls of at-most-once steps, and wait for their running ones. That may take long, so other
    /// steps still continue. A yield is in this stage only while the engine takes the last such answer.
    SingleCalls,
    /// Make no new calls at all. An order waits up to `drain_time` for the running ones, and a yield does not
    /// wait.
    OtherCalls,
    /// Wait for the engine's last records to commit. From this stage on we decline new requests, so they are
    /// retried at the next leader.
    Commits,
    Transfer,
}

/// The backoff between leadership transfers for one failing step. The step's service may be down for all
/// replicas, so we double the pause with each transfer. Otherwise the transfers could keep interrupting a
/// long step of another saga, which would never finish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct LastYield {
    term: Term,
    pause: Duration,
    paused_until: Time,
}

impl LastYield {
    fn after(last: Option<&Self>, term: Term, now: Time) -> Self {
        let pause = match last {
            // We still lead in the same term, so the last transfer failed and we are trying another node.
            // Don't double the pause for that.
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

    const fn awaits_opportunity(self) -> bool {
        matches!(self.stage, Stage::Opportunity { .. })
    }

    const fn id(self) -> RequestId {
        if let Motive::Order { id, .. } = self.motive { id } else { YIELD }
    }
}

impl Gateway {
    /// Notes the result of a call, before the engine receives it. Starts a leadership transfer if `callee`
    /// has failed in [several sagas](super::failing) and has had no success for `PATIENCE`. A success
    /// calls off a yield that still waits for its opportunity.
    pub(super) fn note_result(
        &mut self,
        (saga, step): (SagaId, StepId),
        callee: Callee,
        returned: &Returned,
        now: Time,
    ) {
        let Some(engine) = self.replica.node().machine().filter(|_| self.may_yield) else { return };
        let has_failed = match returned {
            // An open breaker hides the failures of a broken route behind `NotSent`.
            Returned::Failed(_) | Returned::NotSent(_) => true,
            Returned::Done(_) | Returned::Child { .. } | Returned::Refused(_) | Returned::Unstorable(_) => {
                false
            }
            // Count "not yet" as a success. A polling step may have no other success for days, and its
            // occasional failures must not add up to a leadership transfer.
            Returned::NotYet(_) => false,
            Returned::Unreadable { .. } | Returned::NotBegun(_) | Returned::Mistaken(_) => return,
        };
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
        let motive = Motive::Failing(callee);
        if !has_failed {
            self.handover.take_if(|handover| handover.motive == motive && handover.awaits_opportunity());
        } else if is_due && self.handover.is_none() && self.stop == Stop::NotRequested {
            let stage = Stage::Opportunity { is_reported: false };
            let until = now.after(self.drain_time);
            self.handover = self.successor(callee, now).map(|_| Handover { motive, stage, until });
        }
    }

    /// Goes on with a waiting yield if the call `answered`, whose answer the engine is about to receive, is
    /// the last at-most-once call. The engine would start the next queued one in the same request, so we would
    /// never see a moment without such a call.
    pub(super) fn seize_opportunity(&mut self, answered: (SagaId, StepId), now: Time) {
        let Some(handover) = self.handover.filter(|it| it.awaits_opportunity() && now >= it.until) else {
            return;
        };
        let Motive::Failing(callee) = handover.motive else { return };
        let is_last =
            |engine: &Engine| engine.single_calls().map(|(saga, step)| (saga.id, step)).eq([answered]);
        if self.replica().machine().is_some_and(is_last) && self.successor(callee, now).is_some() {
            self.handover =
                Some(Handover { stage: Stage::SingleCalls, until: now.after(COMMIT_WAIT), ..handover });
            self.hold(Hold::SingleCalls);
        }
    }

    pub(super) fn on_order(&mut self, id: RequestId, to: NodeId, cx: &mut impl Context<Self>) {
        let member = self.replica().raft().membership().get(to);
        let is_other_voter =
            to != self.me() && member.is_some_and(|member| member.status == raft::Status::Voter);
        if self.handover.is_some_and(|handover| !handover.awaits_opportunity())
            || self.stop != Stop::NotRequested
        {
            self.refuse_order(id, Refusal::Transferring);
        } else if is_other_voter && self.replica().machine().is_some() {
            let until = cx.now().after(ORDER_WAIT);
            self.handover =
                Some(Handover { motive: Motive::Order { id, to }, stage: Stage::SingleCalls, until });
            self.hold(Hold::SingleCalls);
        } else {
            // We run no engine, or `to` is not another voter, so there are no calls to wait for. Let Raft
            // answer the request.
            self.step_replica(Input::Request(on_raft::Request::TransferLeadership { id, to }), cx);
        }
    }

    /// Moves the leadership transfer on if the calls or commits that its stage waits for have finished, or if
    /// the stage has timed out. Returns whether anything changed.
    pub(super) fn continue_handover(&mut self, cx: &mut impl Context<Self>) -> bool {
        let Some(handover) = self.handover else { return false };
        let Some(engine) = self.replica().machine() else { return false };
        let now = cx.now();
        let is_late = now >= handover.until;
        let next = |stage, time| Some(Handover { stage, until: now.after(time), ..handover });
        match handover.stage {
            Stage::Opportunity { is_reported } => return self.seek_opportunity(handover, is_reported, cx),
            Stage::SingleCalls if !engine.runs_single_call() => {
                self.hold(Hold::NewCalls);
                self.handover = next(
                    Stage::OtherCalls,
                    if handover.id() == YIELD { Duration::ZERO } else { self.drain_time },
                );
            }
            Stage::SingleCalls if is_late => {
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

    /// Goes on with a yield if this is an opportunity, and reports once if an at-most-once call prevents it.
    /// Returns whether anything changed.
    fn seek_opportunity(
        &mut self,
        handover: Handover,
        is_reported: bool,
        cx: &mut impl Context<Self>,
    ) -> bool {
        let Motive::Failing(callee @ (lane, _)) = handover.motive else { return false };
        let Some(engine) = self.replica().machine() else { return false };
        if cx.now() < handover.until && engine.running_calls() > 0 {
            return false;
        }
        let single_call = engine.single_calls().next();
        match single_call {
            Some(_) if is_reported => return false,
            Some((saga, _)) => {
                let key = Arc::clone(&saga.key);
                let steps = self.engine.plans.get(lane.plan).map(Plan::steps).unwrap_or_default();
                let failing = steps.get(usize::from(lane.step.0)).map(|step| Arc::clone(&step.name));
                // This is only a line for the log, so it need not wait for an fsync.
                cx.notify_immediate(super::Notice::YieldDeferred {
                    failing: failing.unwrap_or_default(),
                    key,
                });
                self.handover =
                    Some(Handover { stage: Stage::Opportunity { is_reported: true }, ..handover });
            }
            // The other nodes may have gone while we waited. Then we must not interrupt any call.
            None if self.successor(callee, cx.now()).is_none() => self.handover = None,
            None => {
                self.hold(Hold::NewCalls);
                self.handover = Some(Handover { stage: Stage::OtherCalls, until: cx.now(), ..handover });
            }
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

    /// Cleans up after a leadership transfer when we lose the leadership, for whatever reason, or when Raft
    /// rejects the transfer. In the second case we resume calling steps.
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

    /// Drops the leadership transfer in progress, without resuming the calls that it holds back. An operator
    /// who requested it gets `reason`, unless we have already passed the request to Raft, which then replies
    /// itself.
    pub(super) fn abandon_handover(&mut self, reason: Refusal) {
        if let Some(Handover { motive: Motive::Order { id, .. }, stage, .. }) = self.handover.take()
            && stage < Stage::Transfer
        {
            self.refuse_order(id, reason);
        }
    }

    fn refuse_order(&mut self, id: RequestId, reason: Refusal) {
        // The refusal says nothing about durable state, so it need not wait for an fsync.
        self.notices.push_back((Notice::Refused { id, reason }, Release::Immediate));
    }

    fn resume_calls(&mut self, cx: &mut impl Context<Self>) {
        self.handover = None;
        self.hold(Hold::Nothing);
        self.tick_engine(cx);
    }

    fn hold(&mut self, hold: Hold) {
        if let Some(engine) = self.replica.machine_mut() {
            engine.hold(hold);
        }
    }

    fn successor(&self, callee: Callee, now: Time) -> Option<NodeId> {
        let raft = self.replica().raft();
        // Don't transfer while the backoff for this step is running, unless we are still within the fixed
        // `PAUSE` after our last transfer. During that pause `target` returns a node only if the transfer
        // failed and other nodes remain to be tried.
        if self.yields.get(&callee).is_some_and(|last| now < last.paused_until)
            && !self.yielding.has_yielded(now)
        {
            return None;
        }
        self.yielding.target(raft.term(), &raft.successors(now), now)
    }

    /// Hides a follower's higher priority from Raft while an at-most-once call is running. Raft would
    /// transfer the leadership to that follower immediately, and the call's outcome would remain unknown.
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
