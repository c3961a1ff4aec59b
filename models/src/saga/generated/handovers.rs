//! Outages of services and orders of operators, with time that jumps by each documented period or by a moment less.
//!
//! Each change of the leader, and each call that is withheld or interrupted, needs a reason. Messages take no time.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::internal::gateway::Message;
use quorate::raft;
use quorate::saga::workflow::{Call, Returned};
use quorate::saga::{Action, SagaId};
use quorate::time::Time;

use super::graphs::NODES;
use super::group::{DRAIN_TIME, Group, MOMENT, PLANS, SINGLE, done, failed};
use super::succession::{Outages, PATIENCE};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

pub(super) const GENERATOR: Generator = Generator {
    claim: "the leadership moves only for a reason, and interrupts no call",
    must_reach: &[YIELDED, WITHDRAWN, ABANDONED, RECOVERED, LONGEST_PAUSE],
    run,
};

const YIELDED: &str = "a leader yields";
const WITHDRAWN: &str = "a call outlasts a hand-over";
const ABANDONED: &str = "a call that runs at most once prevents a hand-over";
const RECOVERED: &str = "a success ends a yield";
const LONGEST_PAUSE: &str = "the pause between two yields has its longest length";

/// The least and the most time between two yields of one node during an outage.
const PAUSE: Duration = Duration::from_secs(10 * 60);
const PAUSE_MAX: Duration = Duration::from_secs(160 * 60);
/// How long an order waits for a call that runs at most once.
const ORDER_WAIT: Duration = Duration::from_secs(30);

struct World {
    random: Dice,
    group: Group,
    may_yield: bool,
    leader: NodeId,
    /// The sagas that neither have ended nor are stuck.
    sagas: BTreeMap<SagaId, Saga>,
    started: u64,
    running: BTreeMap<SagaId, Call>,
    /// Whether the service of each plan is down.
    is_down: [bool; PLANS.len()],
    /// Whether most calls of a service that is down answer "not yet", which is no reason to yield.
    polls: bool,
    outages: Outages,
    orders: BTreeMap<RequestId, Order>,
    last_yields: BTreeMap<NodeId, Time>,
    /// Whether the successor never learns of a transfer.
    loses_transfer: bool,
    reached: BTreeSet<&'static str>,
}

#[derive(Debug, Default)]
struct Saga {
    plan: usize,
    is_cancelled: bool,
    failures: u16,
}

#[derive(Debug)]
struct Order {
    node: NodeId,
    to: NodeId,
    since: Time,
}

fn run(run: &mut Run) {
    let mut random = run.dice();
    let may_yield = !random.one_in(12);
    let mut world = World {
        group: Group::new(&|_, config| config.may_yield = may_yield),
        is_down: [true, random.one_in(2), random.one_in(3)],
        polls: random.one_in(4),
        random,
        may_yield,
        leader: NODES[0],
        sagas: BTreeMap::new(),
        started: 0,
        running: BTreeMap::new(),
        outages: Outages::default(),
        orders: BTreeMap::new(),
        last_yields: BTreeMap::new(),
        loses_transfer: false,
        reached: BTreeSet::new(),
    };
    (0..3).for_each(|_| world.start(0));
    if may_yield && world.random.one_in(4) {
        world.yield_again_and_again();
    } else {
        for _ in 0..110 {
            run.count_events(1);
            world.next_move();
        }
    }
    world.heal();
    world.reached.iter().for_each(|state| run.reach(state));
}

/// The moves.
impl World {
    fn next_move(&mut self) {
        self.loses_transfer = self.random.one_in(4);
        let plan = self.random.index(PLANS.len());
        let sagas: Vec<_> = self.running.keys().copied().collect();
        let any = self.random.try_pick(&sagas);
        match (self.random.index(100), any) {
            (0..18, _) if self.sagas.len() < 9 => self.start(plan),
            (0..45, Some(saga)) => self.answer(saga),
            (45..60, _) => self.for_each_call(plan, Self::answer),
            (60..63, _) => self.is_down[plan] = !self.is_down[plan],
            (63..67, _) => {
                let node = self.random.pick(&[self.leader, self.leader, NODES[0]]);
                let to = self.random.pick(&[NODES[0], NODES[1], NODES[2], NODES[2], NodeId(9)]);
                self.order(node, to);
            }
            (67..72, Some(id)) if self.sagas[&id].plan != SINGLE => {
                if let Some(saga) = self.sagas.get_mut(&id).filter(|saga| !saga.is_cancelled) {
                    saga.is_cancelled = true;
                    saga.failures = 0;
                }
                self.group.cancel(&self.running[&id]);
                self.judge();
            }
            (72..84, Some(saga)) if self.running.len() < self.sagas.len() => self.reply(saga, done()),
            _ => {
                let period = self.random.pick(&[DRAIN_TIME, PATIENCE, PATIENCE, 3 * PATIENCE, PAUSE]);
                let early = MOMENT * self.random.pick(&[0, 0, 1]);
                self.pass(period - early);
            }
        }
    }

    /// The service is down for all nodes, and an operator returns the leadership to the first one after each yield.
    fn yield_again_and_again(&mut self) {
        let fail = |world: &mut Self| world.for_each_call(0, |world, saga| world.reply(saga, failed()));
        let mut longest = Duration::ZERO;
        for round in 0..26 {
            fail(self);
            self.pass(if round < 2 { PATIENCE } else { 2 * PAUSE });
            let pause = self.last_yields.get(&NODES[0]).map(|last| self.now().since(*last));
            fail(self);
            self.pass(DRAIN_TIME);
            if self.leader == NODES[0] {
                assert!(pause.is_some_and(|it| it < PAUSE_MAX), "a leader must yield during an outage");
            } else {
                longest = longest.max(pause.unwrap_or_default());
                self.order(self.leader, NODES[0]);
                self.pass(DRAIN_TIME);
            }
        }
        assert!(longest >= PAUSE_MAX, "yields must become rare, so that long steps can finish");
        self.reached.insert(LONGEST_PAUSE);
    }

    fn heal(&mut self) {
        self.is_down = [false; PLANS.len()];
        self.loses_transfer = false;
        for _ in 0..40 {
            if let Some(saga) = self.running.keys().next() {
                self.answer(*saga);
            }
        }
        let engine = self.group.engine();
        assert!(
            self.sagas.is_empty() && self.orders.is_empty(),
            "each saga and order must end after the outages"
        );
        assert_eq!(engine.open_sagas(), engine.sagas_needing_operator(), "no saga must be open");
    }

    fn start(&mut self, plan: usize) {
        self.started += 1;
        self.sagas.insert(SagaId(self.started), Saga { plan, ..Saga::default() });
        let id = self.group.start(plan);
        self.judge();
        self.group.assert_accepted(id);
    }

    fn for_each_call(&mut self, plan: usize, act: fn(&mut Self, SagaId)) {
        for saga in self.running.clone().into_keys() {
            if self.running.contains_key(&saga) && self.sagas[&saga].plan == plan {
                act(self, saga);
            }
        }
    }

    fn answer(&mut self, id: SagaId) {
        let saga = &self.sagas[&id];
        let polls = self.polls && saga.plan != SINGLE && !self.random.one_in(3);
        let returned = if self.is_down[saga.plan] && polls {
            Returned::NotYet(Duration::ZERO)
        } else if self.is_down[saga.plan] {
            let is_neutral = !saga.is_cancelled && self.random.one_in(20);
            if is_neutral { Returned::NotBegun("no thread".into()) } else { failed() }
        } else if saga.plan == SINGLE && self.random.one_in(2) {
            Returned::Refused("no funds".into())
        } else {
            done()
        };
        self.reply(id, returned);
    }

    fn reply(&mut self, id: SagaId, returned: Returned) {
        let runs_single_call = self.runs_single_call();
        let call = self.running.remove(&id).unwrap();
        let saga = self.sagas.get_mut(&id).unwrap();
        let callee = (saga.plan, call.action);
        let is_current = (call.action == Action::Undo) == saga.is_cancelled;
        let has_ended = match returned {
            Returned::NotBegun(_) => false,
            Returned::Failed(_) => {
                self.outages.note_failure(callee, id, self.group.cluster.now);
                saga.failures += u16::from(is_current);
                saga.plan == SINGLE
            }
            Returned::NotYet(_) => {
                self.outages.note_poll(callee, id, runs_single_call);
                saga.failures = 0;
                false
            }
            _ => {
                self.reached.extend(self.outages.note_success(callee, runs_single_call).then_some(RECOVERED));
                is_current
            }
        };
        if has_ended {
            self.sagas.remove(&id);
        }
        self.group.answer(&call, returned);
        self.judge();
    }

    fn order(&mut self, node: NodeId, to: NodeId) {
        let id = self.group.order(node, to);
        self.orders.insert(id, Order { node, to, since: self.now() });
        self.judge();
    }

    fn pass(&mut self, time: Duration) {
        self.group.pass(time);
        self.judge();
    }
}

/// The judges.
impl World {
    const fn now(&self) -> Time {
        self.group.cluster.now
    }

    fn runs_single_call(&self) -> bool {
        self.running.keys().any(|id| self.sagas[id].plan == SINGLE)
    }

    /// Since when the leader has a reason to hand over.
    fn reason_since(&self) -> Option<Time> {
        let outage = self.outages.justify_yield_since().filter(|_| self.may_yield);
        self.orders.values().map(|order| order.since).chain(outage).min()
    }

    fn judge(&mut self) {
        if self.loses_transfer {
            self.group
                .deliver_except(|message| matches!(message, Message::Raft(raft::Message::TimeoutNow { .. })));
            if self.group.raft(self.leader).transfer_target().is_some() {
                self.fail_transfer(self.leader);
            }
        }
        self.group.deliver();
        let may_interrupt = self.reason_since().is_some_and(|since| self.now().since(since) >= DRAIN_TIME);
        let is_ordered = self.judge_orders();
        if self.group.leader() != self.leader {
            assert!(!self.runs_single_call(), "a hand-over must wait for a call that runs at most once");
            if !is_ordered {
                assert!(self.reason_since().is_some(), "a yield needs an outage: {:?}", self.outages);
                let last = self.last_yields.insert(self.leader, self.now());
                assert!(last.is_none_or(|it| self.now().since(it) >= PAUSE), "a node must yield seldom");
                self.reached.insert(YIELDED);
            }
            self.leader = self.group.leader();
            self.outages = Outages::default();
        }
        self.judge_calls(may_interrupt);
    }

    /// Returns whether an order has succeeded.
    fn judge_orders(&mut self) -> bool {
        let now = self.now();
        let runs_single_call = self.runs_single_call();
        let is_blocked = |order: &Order| runs_single_call && now.since(order.since) >= ORDER_WAIT;
        let replies = take(&mut self.group.inbox().orders);
        for (id, reply) in &replies {
            let order = self.orders.remove(id).expect("an order has one reply");
            self.reached.extend(is_blocked(&order).then_some(ABANDONED));
            let is_true = match reply {
                Ok(()) => self.group.leader() == order.to,
                Err(raft::Refusal::NotLeader { leader }) => {
                    order.node != self.leader && *leader == Some(self.leader)
                }
                Err(raft::Refusal::NotAVoter) => !NODES.contains(&order.to),
                Err(raft::Refusal::Transferring) => self.reason_since().is_some(),
                Err(raft::Refusal::TimedOut) => self.loses_transfer || is_blocked(&order),
                Err(_) => false,
            };
            assert!(is_true, "{reply:?} is false for {order:?}");
        }
        assert!(!self.orders.values().any(is_blocked), "an order must fail in time");
        replies.iter().any(|(_, reply)| reply.is_ok())
    }

    fn judge_calls(&mut self, may_interrupt: bool) {
        for (_, call) in take(&mut self.group.inbox().calls) {
            let saga = &self.sagas[&call.saga.id];
            assert_eq!(call.action == Action::Undo, saga.is_cancelled, "the direction of {saga:?}");
            let costs = (call.saga.steps[0].restarts, call.saga.progress.failed_attempts.get(call.step));
            assert_eq!(costs, (0, saga.failures), "a hand-over must cost no restart and no attempt");
            if self.running.insert(call.saga.id, call).is_some() {
                assert!(may_interrupt && saga.plan != SINGLE, "the call of {saga:?} must get its time");
                self.reached.insert(WITHDRAWN);
            }
        }
        assert_eq!(self.group.engine().running_calls(), self.running.len(), "the running calls");
        for (_, saga) in self.sagas.iter().filter(|(id, _)| !self.running.contains_key(id)) {
            assert!(!self.orders.is_empty(), "only an operator's hand-over may hold {saga:?}");
            assert!(
                saga.plan == SINGLE || !self.runs_single_call(),
                "{saga:?} must not wait for another step"
            );
        }
    }

    /// A request waits during a transfer, and is served once that has timed out.
    fn fail_transfer(&mut self, leader: NodeId) {
        let get = self.group.get_command(RequestId(1));
        let id = self.group.submit(leader, get);
        assert!(self.group.cluster.network.is_empty(), "a request must wait for the end of a transfer");
        self.group.expire(leader, raft::Timer::Transfer);
        assert!(
            matches!(self.group.outcome(id), Some(Ok(_))),
            "a request must be served after a failed transfer"
        );
    }
}
