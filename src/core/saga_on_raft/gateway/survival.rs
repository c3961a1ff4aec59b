//! Tells elections from crashes.
//!
//! A new leader counts a restart for each call without an answer, because that call may have killed its process. A deposed leader
//! that lives on knows better. It reports those calls, and the leader takes their restarts back.
//!
//! **A report counts at most once**: it goes to the leader of one term, which remembers it. If it is lost, the restarts remain.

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
use crate::saga::workflow::{self, Command};
use crate::saga::{SagaId, StepId};
use crate::time::Time;

/// A process that is about to die may lose its leadership first. So it must live this much longer.
const PROOF: Duration = Duration::from_secs(5);
/// A report has no reply, so it is sent at this many ticks.
const COPIES: u8 = 20;
/// The most calls in a report. They take less than the smallest command of a driver.
const CALLS_MAX: usize = 4096;
/// The most reports that wait.
const REPORTS_MAX: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Survival {
    /// The committed calls of this node's engine that have no answer, each with its number.
    calls: BTreeMap<(SagaId, StepId), (u32, Callee)>,
    /// The calls whose answer may be uncommitted, each with the index of that answer.
    answered: VecDeque<(Index, SurvivedCall)>,
    reports: VecDeque<Report>,
    /// The latest leadership of each member whose report this node has accepted.
    accepted: BTreeMap<NodeId, Term>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Report {
    lost: Term,
    calls: Vec<SurvivedCall>,
    due_at: Time,
    /// The term of its first copy.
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

    pub(super) fn follow_answer(&mut self, command: &Command, cx: &mut impl Context<Self>) {
        let Command::Answer { saga, step, number, returned } = command else { return };
        let key = (*saga, *step);
        if let Some(&(_, callee)) = self.survival.calls.get(&key).filter(|(open, _)| open == number) {
            self.survival.calls.remove(&key);
            let index = self.replica().raft().next_proposed();
            self.survival.answered.push_back((index, (*saga, *step, callee.1)));
            self.note_result(key, callee, returned, cx);
        }
    }

    /// Forgets the calls for which no successor counts a restart.
    pub(super) fn forget_ended_calls(&mut self) {
        let replica = self.replica.node();
        let Some(engine) = replica.machine() else { return };
        let committed =
            self.survival.answered.partition_point(|(index, _)| *index <= replica.raft().commit());
        self.survival.answered.drain(..committed);
        // A drain ends its calls without an answer.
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
        // An engine that has missed its tick still holds the last report.
        let has_room = self.is_serving() && !self.owes_tick;
        if let Some(engine) = self.replica.machine_mut().filter(|_| is_new && is_valid && has_room) {
            engine.spare(calls);
            self.survival.accepted.insert(from, lost);
            self.tick_engine(cx);
        }
    }
}
