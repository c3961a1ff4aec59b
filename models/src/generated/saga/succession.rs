//! The reference for hand-overs: when a leader yields and to whom, and which calls it withholds meanwhile. Messages take no time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::raft::Refusal;
use quorate::saga::workflow::Returned;
use quorate::saga::{Action, SagaId};
use quorate::time::Time;

use super::graphs::NODES;
use super::group::{DRAIN_TIME, PLANS, SINGLE};
use super::handovers::{ABANDONED, LONGEST_PAUSE, RECOVERED, WITHDRAWN, YIELDED};

pub(super) const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_secs(600);
const YIELD_WAIT: Duration = Duration::from_secs(90);
const ORDER_WAIT: Duration = Duration::from_secs(30);

/// The step of a plan, or its compensation.
type Callee = (usize, Action);

#[derive(Default)]
pub(super) struct Reference {
    pub(super) leader: NodeId,
    /// The sagas that neither have ended nor are stuck.
    pub(super) sagas: BTreeMap<SagaId, Saga>,
    pub(super) handover: Option<Handover>,
    /// Whether the successor never learns of a transfer.
    pub(super) loses_transfer: bool,
    pub(super) lost_transfer: Option<NodeId>,
    /// The expected calls, each with the failed attempts before it.
    pub(super) calls: Vec<(NodeId, SagaId, Action, u16)>,
    pub(super) replies: Vec<(RequestId, Result<(), Refusal>)>,
    pub(super) reached: BTreeSet<&'static str>,
    now: Time,
    may_yield: bool,
    last_saga: u64,
    /// Counts the leaderships.
    term: u64,
    results: BTreeMap<Callee, Results>,
    replicas: BTreeMap<NodeId, Replica>,
}

#[derive(Default)]
pub(super) struct Saga {
    pub(super) plan: usize,
    pub(super) is_cancelled: bool,
    pub(super) running: Option<Action>,
    calls: u32,
    failures: u16,
}

#[derive(Default)]
struct Results {
    has_succeeded: bool,
    failed: BTreeSet<SagaId>,
    failing_since: Option<Time>,
}

#[derive(Default)]
struct Replica {
    paused_until: Time,
    waits_again_at: Time,
    /// The term and the target of its last yield.
    last_yield: Option<(u64, NodeId)>,
    pauses: BTreeMap<Callee, Pause>,
}

#[derive(Clone, Copy)]
struct Pause {
    term: u64,
    length: Duration,
    until: Time,
}

#[derive(Clone, Debug)]
pub(super) struct Handover {
    motive: Motive,
    awaited: Awaited,
    until: Time,
    /// The plans whose calls wait.
    held: Vec<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Motive {
    Failing(Callee),
    Order(RequestId, NodeId),
}

/// The calls for which a hand-over waits.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Awaited {
    Failing,
    Single,
    All,
}

/// Inputs.
impl Reference {
    pub(super) fn new(now: Time, may_yield: bool) -> Self {
        let replicas = NODES.map(|node| (node, Replica::default())).into();
        Self { leader: NODES[0], now, may_yield, replicas, ..Self::default() }
    }

    /// The times until each deadline of the leader, ascending.
    pub(super) fn deadlines(&self) -> Vec<Duration> {
        let replica = &self.replicas[&self.leader];
        let mut times = BTreeSet::from([replica.paused_until, replica.waits_again_at]);
        times.extend(self.handover.as_ref().map(|handover| handover.until));
        times
            .extend(self.results.values().filter_map(|results| Some(results.failing_since?.after(PATIENCE))));
        times.extend(replica.pauses.values().map(|pause| pause.until));
        times.into_iter().filter(|at| *at > self.now).map(|at| at.since(self.now)).collect()
    }

    pub(super) fn pass(&mut self, time: Duration) {
        self.now = self.now.after(time);
        self.settle();
    }

    pub(super) fn start(&mut self, plan: usize) {
        self.last_saga += 1;
        self.sagas.insert(SagaId(self.last_saga), Saga { plan, ..Saga::default() });
        self.settle();
    }

    pub(super) fn cancel(&mut self, id: SagaId) {
        let saga = self.sagas.get_mut(&id).unwrap();
        if !saga.is_cancelled {
            saga.is_cancelled = true;
            saga.failures = 0;
        }
    }

    pub(super) fn order(&mut self, id: RequestId, node: NodeId, to: NodeId) {
        let reply = if node != self.leader {
            Err(Refusal::NotLeader { leader: Some(self.leader) })
        } else if self.handover.is_some() {
            Err(Refusal::Transferring)
        } else if !NODES.contains(&to) {
            Err(Refusal::NotAVoter)
        } else if to == node {
            Ok(())
        } else {
            let until = self.now.after(ORDER_WAIT);
            let motive = Motive::Order(id, to);
            self.handover = Some(Handover { motive, awaited: Awaited::Single, until, held: Vec::new() });
            return self.settle();
        };
        self.replies.push((id, reply));
    }

    pub(super) fn answer(&mut self, id: SagaId, returned: &Returned) {
        let has_failed = matches!(returned, Returned::Failed(_));
        let has_begun = !matches!(returned, Returned::NotBegun(_));
        if has_begun && self.may_yield {
            self.note_result(id, has_failed);
        }
        let saga = self.sagas.get_mut(&id).unwrap();
        let is_current = (saga.running.take() == Some(Action::Undo)) == saga.is_cancelled;
        saga.failures += u16::from(has_failed && is_current);
        if has_begun && is_current && (!has_failed || saga.plan == SINGLE) {
            self.sagas.remove(&id);
        }
        self.settle();
    }
}

/// Decisions.
impl Reference {
    fn replica(&mut self) -> &mut Replica {
        self.replicas.get_mut(&self.leader).unwrap()
    }

    fn runs(&self, plan: usize) -> bool {
        self.sagas.values().any(|saga| saga.plan == plan && saga.running.is_some())
    }

    fn is_failing(&self, callee: Callee) -> bool {
        self.results.get(&callee).is_some_and(|results| results.failed.len() >= 3)
    }

    fn note_result(&mut self, id: SagaId, has_failed: bool) {
        let saga = &self.sagas[&id];
        let callee = (saga.plan, saga.running.unwrap());
        let is_first = if callee.1 == Action::Do { saga.calls == 1 } else { saga.failures == 0 };
        let results = self.results.entry(callee).or_default();
        if !has_failed {
            *results = Results { has_succeeded: true, ..Results::default() };
            self.replica().pauses.remove(&callee);
            let is_awaited = |handover: &mut Handover| {
                let is_held = callee.1 == Action::Do && handover.held.contains(&callee.0);
                handover.awaited != Awaited::All && (is_held || handover.motive == Motive::Failing(callee))
            };
            self.reached.extend(self.handover.take_if(is_awaited).map(|_| RECOVERED));
            return;
        }
        if is_first || !results.has_succeeded {
            results.failed.insert(id);
        }
        if results.failed.len() < 2 {
            return;
        }
        let is_due = self.now >= results.failing_since.get_or_insert(self.now).after(PATIENCE);
        if is_due && self.is_failing(callee) && self.handover.is_none() && self.successor(callee).is_some() {
            let held =
                (0..PLANS.len()).filter(|plan| self.is_failing((*plan, Action::Do)) && self.runs(*plan));
            self.handover = Some(Handover {
                motive: Motive::Failing(callee),
                awaited: Awaited::Failing,
                held: held.collect(),
                until: self.end_of_yield_wait(),
            });
        }
    }

    fn end_of_yield_wait(&self) -> Time {
        if self.now < self.replicas[&self.leader].waits_again_at {
            self.now
        } else {
            self.now.after(YIELD_WAIT)
        }
    }

    /// The next node of the ring. During a pause, only the one behind a failed transfer of this leadership.
    fn successor(&self, callee: Callee) -> Option<NodeId> {
        let next = |node: NodeId| Some(NodeId(node.0 % 3 + 1)).filter(|next| *next != self.leader);
        let replica = &self.replicas[&self.leader];
        if self.now < replica.paused_until {
            return next(replica.last_yield.filter(|(term, _)| *term == self.term)?.1);
        }
        next(self.leader).filter(|_| replica.pauses.get(&callee).is_none_or(|pause| self.now >= pause.until))
    }

    fn settle(&mut self) {
        self.make_calls();
        while self.continue_handover() {}
        self.make_calls();
    }

    fn make_calls(&mut self) {
        for (id, saga) in self.sagas.iter_mut().filter(|(_, saga)| saga.running.is_none()) {
            let is_held = self.handover.as_ref().is_some_and(|handover| match handover.awaited {
                Awaited::Failing => handover.held.contains(&saga.plan),
                Awaited::Single => handover.held.contains(&saga.plan) || saga.plan == SINGLE,
                Awaited::All => true,
            });
            if !is_held {
                let action = if saga.is_cancelled { Action::Undo } else { Action::Do };
                saga.running = Some(action);
                saga.calls += 1;
                self.calls.push((self.leader, *id, action, saga.failures));
            }
        }
    }

    /// Ends the wait for one kind of calls if it is over, and returns whether it was.
    fn continue_handover(&mut self) -> bool {
        let Some(handover) = self.handover.clone() else { return false };
        let is_late = self.now >= handover.until;
        let is_awaited = |plan: &usize| match handover.awaited {
            Awaited::Failing => handover.held.contains(plan) && (!is_late || *plan == SINGLE),
            Awaited::Single => *plan == SINGLE,
            Awaited::All => !is_late,
        };
        let waits = (0..PLANS.len()).filter(is_awaited).any(|plan| self.runs(plan));
        match handover.awaited {
            _ if waits && !is_late => return false,
            _ if waits => self.abandon(handover.motive),
            Awaited::Failing => {
                self.handover =
                    Some(Handover { awaited: Awaited::Single, until: self.end_of_yield_wait(), ..handover });
            }
            Awaited::Single => {
                self.handover =
                    Some(Handover { awaited: Awaited::All, until: self.now.after(DRAIN_TIME), ..handover });
            }
            Awaited::All => self.transfer(handover.motive),
        }
        true
    }

    fn abandon(&mut self, motive: Motive) {
        self.handover = None;
        self.reached.insert(ABANDONED);
        let now = self.now;
        match motive {
            Motive::Order(id, _) => self.replies.push((id, Err(Refusal::TimedOut))),
            Motive::Failing(_) if now < self.replica().waits_again_at => {}
            Motive::Failing(_) => self.replica().waits_again_at = now.after(PAUSE),
        }
    }

    fn transfer(&mut self, motive: Motive) {
        self.handover = None;
        for saga in self.sagas.values_mut() {
            self.reached.extend(saga.running.take().map(|_| WITHDRAWN));
        }
        let to = match motive {
            Motive::Order(id, to) => {
                self.replies.push((id, if self.loses_transfer { Err(Refusal::TimedOut) } else { Ok(()) }));
                to
            }
            Motive::Failing(callee) => {
                let Some(to) = self.successor(callee) else { return };
                self.begin_pause(callee, to);
                to
            }
        };
        if self.loses_transfer {
            self.lost_transfer = Some(to);
        } else {
            self.leader = to;
            self.term += 1;
            self.results.clear();
        }
    }

    fn begin_pause(&mut self, callee: Callee, to: NodeId) {
        let Self { now, term, .. } = *self;
        self.results.values_mut().for_each(|results| results.failing_since = None);
        let replica = self.replica();
        let length = match replica.pauses.get(&callee) {
            Some(last) if last.term == term && now < last.until => last.length,
            Some(last) if now < last.until.after(16 * PAUSE) => (2 * last.length).min(16 * PAUSE),
            _ => PAUSE,
        };
        replica.pauses.insert(callee, Pause { term, length, until: now.after(length) });
        replica.paused_until = now.after(PAUSE);
        replica.last_yield = Some((term, to));
        self.reached.insert(if length == 16 * PAUSE { LONGEST_PAUSE } else { YIELDED });
    }
}
