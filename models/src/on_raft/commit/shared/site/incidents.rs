//! *Incidents* are the unusual events of a `shared` world: "no" votes, faults, timeouts and operator actions.
//! They all count against one limit, so even a small world covers every pair of them.

use std::sync::Arc;
use std::time::Duration;

use quorate::commit::{Outcome, Vote, participant};
use quorate::id::{NodeId, RequestId};
use quorate::internal::commit::{self as hosted, Call, Slot};
use quorate::internal::commit_on_raft::{Question, Request, Timer};
use quorate::internal::hidden;
use quorate::machine::Input;
use quorate::raft;
use quorate_check::spec::ensure;
use serde::{Deserialize, Serialize};

use super::{CRASHED, Checked, ORIGIN, Pending, Site, State};
use crate::on_raft::commit::shared::group::{NODES, Partition, RESOURCES, hosted_config, raft_timer};
use crate::on_raft::commit::shared::served::{SERVED, Served};
use crate::on_raft::commit::shared::{DAMAGE, FINISHES, SharedSpec};

/// No transaction has this id.
const OPERATOR: RequestId = RequestId(u64::MAX);
/// Longer than any caller waits.
const LONG: Duration = Duration::from_secs(20);
/// Each periodic timer of two-phase commit acts at this expiry at the latest.
const PERIODS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::on_raft::commit) enum Incident {
    /// This pending call returns another vote than yes, or fails.
    Return(usize, Option<Vote>),
    /// All deadlines of this node pass.
    Expire(NodeId),
    VoteTimeout,
    /// This node receives no message, until another partition replaces this one.
    Deafen(NodeId),
    Depose,
    Restart(NodeId),
    /// The leader restarts without its first resource.
    Shrink,
    Drain(NodeId),
    Status,
    WriteOff(Slot),
    /// An operator decides the branch of the served resource.
    Resolve(Outcome),
}

impl Site {
    pub(in super::super) fn possible_incidents(&self) -> Vec<Incident> {
        use Incident::*;

        let leader = self.leader();
        let mut all = vec![VoteTimeout, Depose, Deafen(leader)];
        if self.served.is_some() {
            all.extend([Expire, Deafen, Restart, Drain].map(|incident| incident(SERVED)));
        } else {
            all.extend([Expire(leader), Restart(leader), Drain(leader), Shrink]);
            all.extend([Expire(ORIGIN), Deafen(ORIGIN)].into_iter().filter(|_| leader != ORIGIN));
            all.extend((!self.branches.is_empty()).then_some(Status));
        }
        for (at, (_, pending)) in self.pending.iter().enumerate() {
            all.push(Return(at, None));
            if matches!(pending, Pending::Call(Call::Prepare(_))) {
                all.extend([Vote::No, Vote::ReadOnly].map(|vote| Return(at, Some(vote))));
            }
        }
        for branch in self.branches.values().filter(|it| it.run == 0 && it.state == State::Prepared) {
            all.extend(self.lost.is_none().then_some(WriteOff(branch.slot)));
            if branch.slot == Slot::MAIN {
                all.extend([Outcome::Commit, Outcome::Abort].map(Resolve));
            }
        }
        all
    }

    pub(super) fn suffer(&mut self, spec: &SharedSpec, incident: Incident) -> Checked {
        self.incidents += 1;
        match incident {
            Incident::Return(at, vote) => self.advance(at, vote)?,
            Incident::Expire(node) => self.expire(node)?,
            Incident::VoteTimeout => self.fire(hidden::coordinator::Timer::Votes)?,
            Incident::Deafen(node) => self.group.partition = Some(Partition::Deaf(node)),
            Incident::Depose => {
                let deposed = self.leader();
                self.group.partition = Some(Partition::Isolated(deposed));
                self.elect(|node| node != deposed)?;
            }
            Incident::Restart(node) => self.restart(spec, node, false)?,
            Incident::Shrink => self.restart(spec, self.leader(), true)?,
            Incident::Drain(SERVED) => self.step_served(Input::Request(hosted::Request::Drain))?,
            Incident::Drain(node) => {
                self.degraded.insert(node);
                self.step(node, Input::Request(Request::Drain))?;
            }
            Incident::Status => self.ask(OPERATOR, Question::Status(self.first_transaction()))?,
            Incident::WriteOff(slot) => {
                self.lost = Some(slot);
                let name = RESOURCES[usize::from(slot != super::FIRST)];
                self.ask(OPERATOR, Question::WriteOff(name.into()))?;
            }
            Incident::Resolve(outcome) => {
                let request = participant::Request::Resolve { tx: self.first_transaction(), outcome };
                let id = RequestId((outcome == Outcome::Commit).into());
                self.step_served(Input::Request(hosted::Request::Operator(id, request)))?;
            }
        }
        Ok(())
    }

    /// The incidents end, and the timers expire until all has settled.
    pub(super) fn recover(&mut self, spec: &SharedSpec) -> Checked {
        self.heal()?;
        while let Some(node) = self.degraded.pop_first() {
            self.restart(spec, node, false)?;
        }
        for _ in 0..PERIODS {
            self.complete_calls()?;
            if !self.holds_locks() && !self.hides_damage() {
                break;
            }
            self.elect(|_| true)?;
            self.step(self.leader(), raft_timer(raft::Timer::Heartbeat))?;
            self.heal()?;
            self.fire(hidden::coordinator::Timer::Resend)?;
            self.fire(hidden::coordinator::Timer::Votes)?;
            for slot in [Slot(1), Slot(2)] {
                self.fire_host(hosted::Timer::Local(slot, hidden::participant::Timer::Inquiry))?;
            }
            self.tick(self.leader())?;
            self.expire(SERVED)?;
        }
        self.complete_calls()?;
        ensure(!self.holds_locks(), FINISHES)?;
        ensure(!self.hides_damage(), DAMAGE)
    }

    fn hides_damage(&self) -> bool {
        let is_wrong = |commits| self.has(0, if commits { State::Aborted } else { State::Committed });
        self.operator_commits.is_some_and(is_wrong) && !self.has_reported_damage && self.lost.is_none()
    }

    fn expire(&mut self, node: NodeId) -> Checked {
        if node != SERVED {
            self.now = self.now.after(LONG);
            self.step(node, Input::Timer(Timer::Tick))?;
            return self.tick(node);
        }
        for timer in
            [hidden::participant::Timer::Prepare, hidden::participant::Timer::Inquiry].repeat(PERIODS)
        {
            self.step_served(Input::Timer(hosted::Timer::Main(timer)))?;
        }
        self.step_served(Input::Timer(hosted::Timer::Tick))
    }

    fn fire(&mut self, timer: hidden::coordinator::Timer) -> Checked {
        self.fire_host(hosted::Timer::Main(timer))
    }

    fn fire_host(&mut self, timer: hosted::Timer<hidden::coordinator::Timer>) -> Checked {
        let timer = Timer::Group(hidden::on_raft::Timer::Inner(timer));
        (0..PERIODS).try_for_each(|_| self.step(self.leader(), Input::Timer(timer)))
    }

    /// Unless a candidate leads, they campaign in turn. One may first have to learn the term.
    fn elect(&mut self, is_candidate: impl Fn(NodeId) -> bool) -> Checked {
        for node in NODES.repeat(2).into_iter().filter(|node| is_candidate(*node)) {
            if self.group.leads(self.leader()) && is_candidate(self.leader()) {
                break;
            }
            self.step(node, raft_timer(raft::Timer::Election))?;
        }
        Ok(())
    }

    /// The running calls of the node still take effect. A replica lists its resources in another order, which must not matter.
    fn restart(&mut self, spec: &SharedSpec, node: NodeId, lacks_first: bool) -> Checked {
        for ((caller, ..), _) in self.pending.iter_mut().filter(|((caller, ..), _)| *caller == node) {
            *caller = CRASHED;
        }
        let mut config = hosted_config(spec, node);
        if node == SERVED {
            self.served = Some(Arc::new(Served::recover(&config, self.served.as_deref())));
            return self.step_served(Input::Start);
        }
        self.restarts += 1;
        config.random += u64::from(self.restarts) << 8;
        config.shared.reverse();
        if lacks_first {
            config.shared.pop();
            self.degraded.insert(node);
        }
        self.group.recover(spec, node, config);
        self.group.partition = None;
        self.step(node, Input::Start)?;
        self.elect(|candidate| candidate == node)
    }
}
