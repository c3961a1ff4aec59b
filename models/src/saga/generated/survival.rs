//! Leaders are deposed during their calls. One that lives on reports those calls, and each report takes back one restart.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate::durable::Recover;
use quorate::id::NodeId;
use quorate::internal::gateway::Message;
use quorate::raft::Term;
use quorate::saga::workflow::{Call, Returned};
use quorate::saga::{Action, SagaId, StepId};
use quorate::time::Time;

use super::graphs::NODES;
use super::group::{DRAIN_TIME, Group, MOMENT, done, failed};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

pub(super) const GENERATOR: Generator = Generator {
    claim: "a call counts as a restart unless its deposed leader reports it",
    must_reach: &[SPARED],
    run,
};

const SPARED: &str = "a leader takes a restart back";
/// How long a deposed leader must live.
const PROOF: Duration = Duration::from_secs(5);
const COPIES: usize = 20;
const REPORTS_MAX: usize = 8;

struct Saga {
    call: Call,
    restarts: u16,
}

struct Report {
    lost: Term,
    calls: Vec<(SagaId, StepId, Action)>,
    due_at: Time,
    term: Option<Term>,
    copies: usize,
    has_counted: bool,
}

struct World<'a> {
    run: &'a mut Run,
    random: Dice,
    group: Group,
    sagas: BTreeMap<SagaId, Saga>,
    reports: BTreeMap<NodeId, VecDeque<Report>>,
}

fn run(run: &mut Run) {
    let group = Group::new(&|_, config| config.may_yield = false);
    let reports = NODES.map(|node| (node, VecDeque::new())).into();
    let mut world = World { random: run.dice(), run, group, sagas: BTreeMap::new(), reports };
    world.group.start(0);
    world.compare();
    for _ in 0..30 {
        world.run.count_events(1);
        world.next_move();
        world.compare();
    }
    world.tick(PROOF);
    while world.has_reports() {
        world.tick(MOMENT);
    }
    world.tick(PROOF);
}

impl World<'_> {
    fn has_reports(&self) -> bool {
        self.reports.values().any(|reports| !reports.is_empty())
    }

    fn next_move(&mut self) {
        let follower = self.random.pick(&self.group.followers());
        let calls: Vec<_> = self.sagas.values().map(|saga| saga.call.clone()).collect();
        match (self.random.index(20), self.random.try_pick(&calls)) {
            (0..2, _) | (_, None) => _ = self.group.start(0),
            (2, Some(call)) => {
                self.sagas.remove(&call.saga.id);
                self.group.answer(&call, done());
            }
            (3, Some(call)) if self.random.one_in(2) => {
                self.sagas.get_mut(&call.saga.id).unwrap().restarts = 0;
                self.group.answer(&call, Returned::NotYet(Duration::ZERO));
            }
            (3, Some(call)) => self.group.answer(&call, failed()),
            (4, Some(call)) if call.action == Action::Do => {
                self.sagas.get_mut(&call.saga.id).unwrap().restarts = 0;
                self.group.cancel(&call);
                self.group.answer(&call, failed());
            }
            (5, _) => {
                self.reports.get_mut(&follower).unwrap().clear();
                self.group.restart(follower);
                self.group.heartbeat();
            }
            // A hand-over ends its calls, so it leaves nothing to report.
            (6..9, _) if !self.has_reports() => {
                self.group.order(self.group.leader(), follower);
                self.group.tick(DRAIN_TIME);
                self.compare();
                self.tick(PROOF);
            }
            (6..11, Some(call)) => self.depose(follower, &call),
            (11..14, _) => (0..8).for_each(|_| self.tick(MOMENT)),
            _ => {
                let time = self.random.pick(&[PROOF - MOMENT, PROOF, MOMENT]);
                self.tick(time);
            }
        }
    }

    fn depose(&mut self, to: NodeId, call: &Call) {
        let leader = self.group.leader();
        let reports = self.reports.get_mut(&leader).unwrap();
        reports.push_back(Report {
            lost: self.group.raft(leader).term(),
            calls: self.sagas.iter().map(|(id, saga)| (*id, StepId(0), saga.call.action)).collect(),
            due_at: self.group.cluster.now.after(PROOF),
            term: None,
            copies: 0,
            has_counted: false,
        });
        reports.truncate(REPORTS_MAX);
        self.sagas.values_mut().for_each(|saga| saga.restarts += 1);
        self.group.depose(to);
        // Raft refuses the record of this answer, so the successor finds the call without one.
        if self.random.one_in(2) {
            self.group.answer(call, done());
        }
    }

    fn tick(&mut self, time: Duration) {
        let leader = self.group.leader();
        let current = self.group.raft(leader).term();
        let are_lost = self.random.one_in(2);
        self.group.pass(time);
        let mut expected = Vec::new();
        for (node, reports) in &mut self.reports {
            let Some(report) = reports.front_mut().filter(|report| report.due_at <= self.group.cluster.now)
            else {
                continue;
            };
            let term = *report.term.get_or_insert(current);
            if *node != leader {
                expected.push((*node, leader, term, report.lost, report.calls.clone()));
            }
            if term == current && !report.has_counted && (*node == leader || !are_lost) {
                report.has_counted = true;
                for (id, _, action) in &report.calls {
                    if let Some(saga) = self.sagas.get_mut(id).filter(|saga| saga.call.action == *action) {
                        saga.restarts = saga.restarts.saturating_sub(1);
                        self.run.reach(SPARED);
                    }
                }
            }
            report.copies += 1;
            if report.copies == COPIES {
                reports.pop_front();
            }
        }
        let mut found = Vec::new();
        for (from, to, message) in &self.group.cluster.network {
            if let Message::Survived { term, lost, mut calls } = message.clone() {
                calls.sort();
                found.push((*from, *to, term, lost, calls));
            }
        }
        assert_eq!(found, expected, "the reports of this tick");
        if are_lost {
            self.group.deliver_except(|message| matches!(message, Message::Survived { .. }));
        }
        self.compare();
    }

    fn compare(&mut self) {
        self.group.deliver();
        for call in self.group.take_calls() {
            let restarts = self.sagas.get(&call.saga.id).map_or(0, |saga| saga.restarts);
            self.sagas.insert(call.saga.id, Saga { call, restarts });
        }
        let engine = self.group.engine();
        let open = engine.sagas().filter(|saga| saga.ended_at.is_none());
        let found: Vec<_> = open.map(|saga| (saga.id, saga.steps[0].restarts)).collect();
        let expected: Vec<_> = self.sagas.iter().map(|(id, saga)| (*id, saga.restarts)).collect();
        assert_eq!(found, expected, "the restarts of each saga");
        let committed = self.group.cluster.machine(self.group.leader()).replica().committed();
        if self.random.one_in(10) {
            let outcome = engine.check_durable_state(committed);
            assert_eq!(outcome, Ok(()), "a restart that was taken back must be durable");
        }
    }
}
