//! Outages of services and orders of operators, with time that jumps to each deadline or to a moment before it.
//!
//! A reference predicts each call, each reply to an order, and who leads.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::internal::gateway::Message;
use quorate::raft;
use quorate::saga::SagaId;
use quorate::saga::workflow::{Call, Returned};

use super::graphs::NODES;
use super::group::{DRAIN_TIME, Group, MOMENT, PLANS, SINGLE, done, failed};
use super::host::assert_same;
use super::succession::{PATIENCE, Reference};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

pub(super) const GENERATOR: Generator = Generator {
    claim: "the leadership moves exactly when it is due, and interrupts no call",
    must_reach: &[YIELDED, WITHDRAWN, ABANDONED, RECOVERED, LONGEST_PAUSE],
    run,
};

pub(super) const YIELDED: &str = "a leader yields";
pub(super) const WITHDRAWN: &str = "a call outlasts a hand-over";
pub(super) const ABANDONED: &str = "a call that runs at most once prevents a hand-over";
pub(super) const RECOVERED: &str = "a success ends a yield";
pub(super) const LONGEST_PAUSE: &str = "the pause between two yields has its longest length";

struct World {
    random: Dice,
    group: Group,
    reference: Reference,
    running: BTreeMap<SagaId, Call>,
    /// Whether the service of each plan is down.
    outages: [bool; PLANS.len()],
}

fn run(run: &mut Run) {
    let mut random = run.dice();
    let may_yield = !random.one_in(12);
    let group = Group::new(&|_, config| config.may_yield = may_yield);
    let mut world = World {
        reference: Reference::new(group.cluster.now, may_yield),
        running: BTreeMap::new(),
        outages: [true, random.one_in(2), random.one_in(3)],
        group,
        random,
    };
    (0..3).for_each(|_| world.start(0));
    if world.random.one_in(4) {
        world.yield_again_and_again();
    } else {
        for _ in 0..110 {
            run.count_events(1);
            world.next_move();
        }
    }
    world.heal();
    world.reference.reached.iter().for_each(|state| run.reach(state));
}

impl World {
    fn next_move(&mut self) {
        self.reference.loses_transfer = self.random.one_in(4);
        let plan = self.random.index(PLANS.len());
        let sagas: Vec<_> = self.running.keys().copied().collect();
        let any = self.random.try_pick(&sagas);
        match (self.random.index(100), any) {
            (0..18, _) if self.reference.sagas.len() < 9 => self.start(plan),
            (0..45, Some(saga)) => self.answer(saga),
            (45..60, _) => self.answer_plan(plan),
            (60..63, _) => self.outages[plan] = !self.outages[plan],
            (63..67, _) => {
                let node = self.random.pick(&[self.reference.leader, self.reference.leader, NODES[0]]);
                let to = self.random.pick(&[NODES[0], NODES[1], NODES[2], NODES[2], NodeId(9)]);
                self.order(node, to);
            }
            (67..72, Some(saga)) if self.reference.sagas[&saga].plan != SINGLE => {
                self.reference.cancel(saga);
                self.group.cancel(&self.running[&saga]);
                self.compare();
            }
            (72..84, Some(saga)) if self.reference.handover.is_some() => self.reply(saga, done()),
            _ => {
                let mut deadlines = self.reference.deadlines();
                deadlines.truncate(self.random.pick(&[1, 1, 1, 9]));
                let deadline = self.random.try_pick(&deadlines).unwrap_or(PATIENCE);
                let early = MOMENT * self.random.pick(&[0, 0, 1]);
                self.pass(deadline - early);
            }
        }
    }

    /// The service is down for all nodes, and an operator returns the leadership to the first one after each yield.
    fn yield_again_and_again(&mut self) {
        for _ in 0..9 {
            self.answer_plan(0);
            self.pass(PATIENCE);
            self.answer_plan(0);
            self.answer_plan(0);
            if self.reference.leader != NODES[0] {
                self.order(self.reference.leader, NODES[0]);
                self.pass(DRAIN_TIME);
            }
            let pause = self.reference.deadlines().pop().unwrap_or_default();
            let early = MOMENT * self.random.pick(&[0, 0, 0, 1]);
            self.pass(pause.saturating_sub(PATIENCE + early));
        }
    }

    fn heal(&mut self) {
        self.outages = [false; PLANS.len()];
        self.reference.loses_transfer = false;
        for _ in 0..40 {
            if let Some(saga) = self.running.keys().next() {
                self.answer(*saga);
            }
        }
        let engine = self.group.engine();
        assert!(self.reference.sagas.is_empty(), "each saga must end once the outages have ended");
        assert_eq!(engine.open_sagas(), engine.sagas_needing_operator(), "no saga must be open");
    }

    fn start(&mut self, plan: usize) {
        self.reference.start(plan);
        let id = self.group.start(plan);
        self.compare();
        self.group.assert_accepted(id);
    }

    fn answer_plan(&mut self, plan: usize) {
        for saga in self.running.clone().into_keys() {
            if self.running.contains_key(&saga) && self.reference.sagas[&saga].plan == plan {
                self.answer(saga);
            }
        }
    }

    fn answer(&mut self, id: SagaId) {
        let saga = &self.reference.sagas[&id];
        let returned = if self.outages[saga.plan] {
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
        self.reference.answer(id, &returned);
        self.group.answer(&self.running.remove(&id).unwrap(), returned);
        self.compare();
    }

    fn order(&mut self, node: NodeId, to: NodeId) {
        let id = self.group.order(node, to);
        self.reference.order(id, node, to);
        self.compare();
    }

    fn pass(&mut self, time: Duration) {
        self.reference.pass(time);
        self.group.pass(time);
        self.compare();
    }

    fn compare(&mut self) {
        if self.reference.loses_transfer {
            self.group
                .deliver_except(|message| matches!(message, Message::Raft(raft::Message::TimeoutNow { .. })));
            let leader = self.group.leader();
            let target = self.group.raft(leader).transfer_target();
            assert_eq!(target, self.reference.lost_transfer.take(), "the target of the transfer");
            if target.is_some() {
                self.fail_transfer(leader);
            }
        }
        self.group.deliver();
        assert_eq!(self.group.leader(), self.reference.leader, "the leader");
        assert_eq!(
            take(&mut self.group.inbox().orders),
            take(&mut self.reference.replies),
            "the replies to orders"
        );

        let mut calls = Vec::new();
        for (node, call) in take(&mut self.group.inbox().calls) {
            assert_eq!(call.saga.steps[0].restarts, 0, "a hand-over must count no restart");
            calls.push((node, call.saga.id, call.action, call.saga.progress.failed_attempts.get(call.step)));
            self.running.insert(call.saga.id, call);
        }
        assert_same(&calls, &take(&mut self.reference.calls), &self.reference.handover);
        self.running.retain(|id, _| self.reference.sagas.get(id).is_some_and(|saga| saga.running.is_some()));
        assert_eq!(self.group.engine().running_calls(), self.running.len(), "the running calls");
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
