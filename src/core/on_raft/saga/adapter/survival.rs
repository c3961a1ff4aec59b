//! Keeps elections from counting as crashes against a step's `max_restarts`.
//!
//! A new leader counts a restart for each call that has no recorded answer, because that call may have
//! crashed the previous leader. A deposed leader that is still alive knows that it did not. So it sends the
//! new leader a *report* with those calls, and the new leader takes their restarts back.
//!
//! **A report is applied at most once**, because a duplicate could take back the restart of a real crash. It
//! is addressed to the leader of one term, which remembers that it has applied it. If the report is lost, the
//! restarts remain.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::mem::take;
use core::time::Duration;

use super::handover::Callee;
use super::{Gateway, Message, ReplicaNotice};
use crate::id::NodeId;
use crate::machine::Context;
use crate::on_raft::Notice;
use crate::raft::{Index, Term};
use crate::saga::workflow::lanes::LaneId;
use crate::saga::workflow::succession::SurvivedCall;
use crate::saga::workflow::{self, Call, Command, Returned};
use crate::saga::{SagaId, StepId};
use crate::time::Time;

/// How long a deposed leader must stay alive before it reports that its calls did not crash it. A process
/// that is about to die may stall and lose its leadership first.
const PROOF: Duration = Duration::from_secs(5);
/// Reports are not acknowledged, so we send each one this many times, once per tick.
const COPIES: u8 = 20;
/// The most calls in one report. This keeps the message below the smallest `max_command_bytes` that the
/// driver allows, so that the transport can carry it.
const CALLS_MAX: usize = 4096;
/// The most reports that we queue for sending. Further ones are dropped.
const REPORTS_MAX: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Survival {
    /// The calls that this node's engine has made and that have not been answered, each with its call number.
    calls: BTreeMap<(SagaId, StepId), (u32, Callee)>,
    /// The calls that were answered, but whose answer may not be committed yet, each with the Raft index of
    /// that answer. If we lose the leadership now, the next leader may still see them as running.
    answered: VecDeque<(Index, SurvivedCall)>,
    reports: VecDeque<Report>,
    /// On the leader: for each node, the `lost` term of the latest report that we have applied. Used to
    /// ignore duplicates.
    accepted: BTreeMap<NodeId, Term>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Report {
    lost: Term,
    calls: Vec<SurvivedCall>,
    due_at: Time,
    /// The term in which we first sent this report. All retransmissions carry the same term, so that no
    /// second leader applies it.
    term: Option<Term>,
    copies: u8,
}

impl Gateway {
    pub(super) fn follow_calls(&mut self, notice: &ReplicaNotice, now: Time) {
        let Survival { calls, answered, reports, .. } = &mut self.survival;
        match notice {
            Notice::Inner(workflow::Notice::Call(call)) => {
                if let Some(lane) = LaneId::of(&self.engine, &call.saga, call.step) {
                    calls.insert((call.saga.id, call.step), (call.number, (lane, call.action)));
                }
            }
            Notice::LeadershipLost { term } if !(calls.is_empty() && answered.is_empty()) => {
                let open =
                    take(calls).into_iter().map(|((saga, step), (_, (_, action)))| (saga, step, action));
                let calls =
                    open.chain(take(answered).into_iter().map(|(_, call)| call)).take(CALLS_MAX).collect();
                reports.push_back(Report {
                    lost: *term,
                    calls,
                    due_at: now.after(PROOF),
                    term: None,
                    copies: 0,
                });
                reports.truncate(REPORTS_MAX);
            }
            _ => {}
        }
    }

    pub(super) fn follow_answer(&mut self, command: &Command, now: Time) {
        let Command::Answer { saga, step, number, returned } = command else { return };
        let key = (*saga, *step);
        if let Some(&(_, callee)) = self.survival.calls.get(&key).filter(|(open, _)| open == number) {
            self.survival.calls.remove(&key);
            let index = self.replica().raft().next_proposed();
            self.survival.answered.push_back((index, (*saga, *step, callee.1)));
            self.note_result(key, callee, returned, now);
            self.seize_opportunity(key, now);
        }
    }

    /// Notes the calls that the engine is about to fail at a `Tick`, as if the application had answered them.
    /// `Notice::Abandon` would come too late for a yield, because the engine makes its next calls in the same step.
    pub(super) fn follow_timeouts(&mut self, now: Time) {
        let expired = self.replica().machine().map(|engine| engine.expired_calls(now));
        for (saga, step, number) in expired.unwrap_or_default() {
            let returned = Returned::Failed(Call::TIMED_OUT.into());
            self.follow_answer(&Command::Answer { saga, step, number, returned }, now);
        }
    }

    /// Stops tracking the calls whose end is recorded, because a later leader will not count a restart for
    /// them.
    pub(super) fn forget_ended_calls(&mut self) {
        let replica = self.replica.node();
        let Some(engine) = replica.machine() else { return };
        let committed =
            self.survival.answered.partition_point(|(index, _)| *index <= replica.raft().commit());
        self.survival.answered.drain(..committed);
        // When a drain times out, the engine finishes its calls without any answer passing through
        // `follow_answer`. So clear `calls` whenever the engine has none running.
        if engine.running_calls() == 0 {
            self.survival.calls.clear();
        }
    }

    pub(super) fn report_survival(&mut self, cx: &mut impl Context<Self>) {
        let replica = self.replica.node();
        let Some(leader) = replica.raft().leader().filter(|_| replica.is_current()) else { return };
        let Some(report) = self.survival.reports.front_mut().filter(|report| report.due_at <= cx.now())
        else {
            return;
        };
        let term = *report.term.get_or_insert(replica.raft().term());
        let message = Message::Survived { term, lost: report.lost, calls: report.calls.clone() };
        report.copies = report.copies.saturating_add(1);
        if report.copies == COPIES {
            self.survival.reports.pop_front();
        }
        self.post(leader, message, cx);
    }

    pub(super) fn on_survived(
        &mut self,
        from: NodeId,
        lost: Term,
        calls: &[SurvivedCall],
        cx: &mut impl Context<Self>,
    ) {
        let members = self.replica.node().raft().membership();
        self.survival.accepted.retain(|node, _| members.get(*node).is_some());
        let is_new = self.survival.accepted.get(&from).is_none_or(|latest| *latest < lost);
        let is_valid = members.get(from).is_some() && calls.len() <= CALLS_MAX;
        // If we owe the engine a tick, it has not processed the previous report yet. Ignore this one, which
        // is retransmitted, so that reports do not pile up in the engine.
        let has_room = self.is_serving() && !self.owes_tick;
        if let Some(engine) = self.replica.machine_mut().filter(|_| is_new && is_valid && has_room) {
            engine.spare(calls);
            self.survival.accepted.insert(from, lost);
            self.tick_engine(cx);
        }
    }
}
