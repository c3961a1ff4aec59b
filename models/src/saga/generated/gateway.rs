//! Hand-overs at any time, while forwarded requests and their replies are lost, repeated, or later than any timeout and retention.
//!
//! The faulty run draws all dimensions together: the options of the plan, new options at each start, upgrades, and most commands and answers.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::gateway::{Config, Fallback, Gateway, Message, Request, Submission};
use quorate::on_raft::Member;
use quorate::raft;
use quorate::saga::workflow::{
    self, CallRate, Command, Engine, Filter, ItemOrder, Plan, PlanStep, Remedy, Returned, Work,
};
use quorate::saga::{Kind, SagaId, StepId, Version};
use quorate::testing::{Cluster, Envelope, Node, Random};

use super::callers::{Callers, OpenRequest, SINGLE, for_engine, stamped};
use super::graphs::NODES;
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

const TICK: Duration = Duration::from_millis(100);
const DRAIN_TIME: Duration = Duration::from_millis(200);
/// Small, so that lists have several pages, and errors are shortened.
const COMMAND_BYTES: usize = 2000;
/// The most attempts on the way to a leader.
const WINDOW: usize = 256;

pub(super) const CALM: Generator = Generator {
    claim: "hand-overs interrupt no call, and repeat no request",
    must_reach: &[CALM_HANDOVER],
    run: |run| simulate(run, Callers::calm(), CALM_HANDOVER),
};

pub(super) const FAULTY: Generator = Generator {
    claim: "the verdicts of gateways are true under crashes, stops and partitions",
    must_reach: &[FAULTY_HANDOVER],
    run: |run| simulate(run, Callers::default(), FAULTY_HANDOVER),
};

const CALM_HANDOVER: &str = "a hand-over succeeds among late messages";
const FAULTY_HANDOVER: &str = "a hand-over succeeds among crashes";
const MOVES: u64 = 300;

fn simulate(run: &mut Run, callers: Callers, handover: &'static str) {
    run.count_events(MOVES);
    if World::new(run.dice(), callers).finish() > 0 {
        run.reach(handover);
    }
}

struct World {
    group: Cluster<Gateway, Callers>,
    random: Dice,
    last_id: u64,
    /// Messages of forwarding that may arrive at any later time.
    late: Vec<Envelope<Message>>,
    stopping: BTreeSet<NodeId>,
    has_items: bool,
}

fn steps() -> Vec<PlanStep> {
    let mut steps = vec![
        PlanStep::new("reserve", Kind::Compensatable, Work::Call, vec![]),
        PlanStep::new("charge", Kind::Pivot, Work::Call, vec![StepId(0), StepId(2)]),
        PlanStep::new("check", Kind::Compensatable, Work::Call, vec![]),
    ];
    steps[usize::from(SINGLE.0)].is_at_most_once = true;
    steps.iter_mut().for_each(|step| step.policy.backoff = Duration::ZERO);
    steps
}

fn varied_steps(random: &mut Dice) -> Vec<PlanStep> {
    let mut steps = steps();
    for step in &mut steps {
        step.policy.backoff = TICK * random.pick(&[0, 0, 1]);
        step.policy.max_backoff = 2 * TICK;
        step.policy.max_attempts = random.pick(&[2, 5]);
        step.concurrency = random.pick(&[None, None, Some(2)]);
        step.rate = random.one_in(4).then(|| CallRate::new(2, TICK));
    }
    let work = random.pick(&[Work::Call, Work::Sleep(3 * TICK), Work::OptionalSignal(5 * TICK)]);
    let mut last = PlanStep::new("ship", Kind::Retriable, work, vec![SINGLE]);
    last.policy = steps[0].policy;
    last.items = (work == Work::Call).then(|| random.pick(&[ItemOrder::Parallel, ItemOrder::Sequential]));
    steps.push(last);
    steps
}

/// Draws the options for one start. The level only rises.
fn vary(config: &mut Config, random: &mut Dice) {
    crate::generated::on_raft::vary(&mut config.member, random);
    config.forwards = !random.one_in(8);
    config.may_yield = random.one_in(2);
    config.request_timeout = TICK * random.pick(&[2, 7, 20]);
    config.drain_time = TICK * random.pick(&[0, 2, 9]);
    config.member.max_level = config.member.max_level.saturating_add(random.pick(&[0, 1, 9]));
    Arc::make_mut(&mut config.member.raft.config).priority = random.one_in(6).into();
    let engine = Arc::make_mut(&mut config.member.machine.config);
    engine.nonce = random.seed();
    engine.max_calls = random.pick(&[6, 256]);
    engine.max_restarts = random.pick(&[2, 6]);
    engine.set_sagas_per_block(random.pick(&[0, 1, 2, 3]));
    engine.set_log_entries_per_saga(random.pick(&[0, 1, 16]));
}

pub(super) const fn is_forwarding(message: &Message) -> bool {
    !matches!(message, Message::Raft(_) | Message::ChunkSaved)
}

impl World {
    fn new(mut random: Dice, mut callers: Callers) -> Self {
        let is_varied = !callers.is_calm;
        let steps = if is_varied { varied_steps(&mut random) } else { steps() };
        let has_items = steps.iter().any(|step| step.items.is_some());
        let deadline = (is_varied && random.one_in(2)).then_some(15 * TICK);
        let plan = Plan::new("order", Version(1), deadline, steps).unwrap();
        let mut engine = workflow::Config::new(ClusterId(1), vec![plan], 7);
        engine.set_sagas_per_block(random.pick(&[1, 2, 3]));
        engine.set_log_entries_per_saga(random.pick(&[0, 1]));
        callers.retains_all = random.one_in(2);
        if !callers.retains_all {
            engine.retention = TICK;
        }
        let engine = workflow::Member { me: NodeId(100), config: engine.into() };
        let mut group = Cluster::with_application(Random::Seeded(random.roll(0..=u32::MAX - 1)), callers);
        for me in NODES {
            let mut raft = raft::Config::new(ClusterId(1), NODES);
            raft.max_command_bytes = COMMAND_BYTES;
            raft.trailing_entries = 2;
            let mut member = Member::new(raft::Member { me, config: raft.into() }, engine.me, engine.clone());
            member.compact_after_bytes = 4000;
            member.max_pending_steps = random.pick(&[4, 1024, 1024]);
            let mut config = Config {
                member,
                run: 1,
                request_timeout: 7 * TICK,
                forwards: true,
                drain_time: DRAIN_TIME,
                may_yield: true,
            };
            if is_varied {
                config.member.max_level = random.pick(&[0, u8::MAX, u8::MAX, u8::MAX]);
                vary(&mut config, &mut random);
            }
            let mut node = Node::new(me, config);
            node.recovers_each_prefix = false;
            group.add_node(node);
        }
        group.advance(10 * TICK);
        Self { group, random, last_id: 0, late: Vec::new(), stopping: BTreeSet::new(), has_items }
    }

    /// Returns the number of successful hand-overs.
    fn finish(mut self) -> usize {
        for _ in 0..MOVES {
            self.next_move();
        }
        self.group.network.heal();
        self.settle();
        self.fail_hand_over();
        self.start_in_two_runs();

        // A start that ran again after its retention would begin a second saga.
        self.group.advance(2 * TICK);
        self.late.extend(self.group.delivered.drain(..).filter(|(.., message)| is_forwarding(message)));
        self.group.network.extend(self.late.drain(..));
        self.settle();
        self.list_all();

        let callers = &self.group.application;
        assert_eq!(
            callers.rejected.iter().find(|id| callers.sagas.contains_key(id)),
            None,
            "a rejected start has run"
        );
        if callers.retains_all {
            let engine = self.engine().expect("a leader");
            assert_eq!(engine.sagas().len() + engine.archived_sagas().count(), callers.sagas.len());
        }
        callers.handovers
    }

    fn leader_and_follower(&self) -> (NodeId, NodeId) {
        let leader = self.leader().expect("a leader");
        (leader, NODES[usize::from(leader == NODES[0])])
    }

    /// The successor is unreachable. No later election hides a leader that then withholds calls.
    fn fail_hand_over(&mut self) {
        let (leader, follower) = self.leader_and_follower();
        self.group.network.partition([follower]);
        self.order(leader, follower);
        self.group.advance(10 * TICK);
        self.group.network.heal();
        self.settle();
    }

    /// Both runs of the follower use the same numbers for their attempts.
    fn start_in_two_runs(&mut self) {
        let (_, follower) = self.leader_and_follower();
        for _ in 0..2 {
            self.restart(follower);
            self.start(follower, 0);
            self.settle();
        }
    }

    /// A saga can end without a call, and a crash can lose the notice of that end. Only a list then shows it to the callers.
    fn list_all(&mut self) {
        let (leader, _) = self.leader_and_follower();
        let id = self.next_id();
        self.submit(leader, Command::List { id, filter: Filter::All, after: SagaId(0), limit: usize::MAX });
        self.settle();
    }

    /// The followers receive a start, but the leader is deposed before it learns that.
    fn depose_during_start(&mut self, leader: NodeId) {
        self.group.deliver_all();
        self.start(leader, 0);
        self.group.deliver_except(|_, to, _| to == leader);
        self.group.network.partition([leader]);
        self.group.advance(10 * TICK);
    }

    fn order(&mut self, node: NodeId, to: NodeId) {
        let id = self.next_id();
        self.group.application.orders.insert(id, node);
        self.group.request(node, Request::HandOver { id, to });
    }

    fn start(&mut self, node: NodeId, input_bytes: usize) {
        let id = self.next_id();
        let input = vec![7; input_bytes].into();
        let items = Vec::from_iter(self.has_items.then(|| self.random.roll(0..=2)));
        self.submit(
            node,
            Command::start(id, id.0.to_string().into(), "order".into(), Version(1), input, items),
        );
    }

    fn leader(&self) -> Option<NodeId> {
        self.group.find(|gateway| gateway.replica().machine().is_some())
    }

    fn engine(&self) -> Option<&Engine> {
        self.group.machine(self.leader()?).replica().machine()
    }

    /// Runs without faults until each request, order, wait, stop and saga has ended.
    fn settle(&mut self) {
        for _ in 0..100 {
            self.group.advance(TICK);
            let Callers { requests, orders, waits, running, .. } = &self.group.application;
            let are_answered =
                requests.is_empty() && orders.is_empty() && waits.is_empty() && running.is_empty();
            let is_idle =
                self.engine().is_some_and(|engine| engine.open_sagas() == engine.sagas_needing_operator());
            let is_current = |id: &NodeId| self.group.machine(*id).replica().raft().leader() == self.leader();
            if are_answered && is_idle && self.stopping.is_empty() && NODES.iter().all(is_current) {
                return;
            }
            for (node, call) in take(&mut self.group.application.running) {
                self.group.request(node, for_engine(self.group.now, call.answer(Returned::Done([].into()))));
                self.group.deliver_all();
            }
            self.follow_notices();
        }
        let Callers { requests, orders, waits, .. } = &self.group.application;
        panic!("unfinished: {:?}, {orders:?}, {waits:?}, {:?}, or a saga", requests.keys(), self.stopping);
    }

    fn next_move(&mut self) {
        let node = self.random.pick(&NODES);
        let leader = self.leader().unwrap_or(node);
        let mostly_leader = self.random.pick(&[node, leader, leader]);
        match self.random.index(100) {
            0..30 => self.group.deliver_round(),
            30..42 => self.group.advance(TICK * self.random.pick(&[0, 1, 3])),
            42..56 => self.submit_any(node),
            56..80 => self.answer(),
            80..85 => self.order(mostly_leader, node),
            85..90 => self.group.network.extend(self.random.try_pick(&self.late)),
            90 if node != leader && self.random.one_in(4) => self.fill_window(node),
            _ if self.group.application.is_calm => {}
            91 => self.restart(mostly_leader),
            92 => {
                self.stopping.insert(mostly_leader);
                let drain = stamped(self.group.now, Command::DrainWithin(DRAIN_TIME));
                self.group.request(mostly_leader, Request::Stop(drain));
            }
            93 => self.depose_during_start(leader),
            94 => self.group.network.partition([mostly_leader]),
            _ => self.group.network.heal(),
        }
        let delayed =
            self.group.network.intercept(|_, _, message| is_forwarding(message) && self.random.one_in(10));
        self.late.extend(delayed);
        self.follow_notices();
    }

    /// Does what a driver does: repeats the commands that a busy replica has returned, and ends a stopped process.
    fn follow_notices(&mut self) {
        for (node, command) in take(&mut self.group.application.returned) {
            self.group.request(node, for_engine(self.group.now, command));
        }
        while let Some(node) = self.group.application.stopped.pop() {
            self.restart(node);
        }
    }

    fn restart(&mut self, node: NodeId) {
        self.group.application.forget(node);
        self.stopping.remove(&node);
        self.group.node_mut(node).config.run = self.random.seed();
        if !self.group.application.is_calm {
            vary(&mut self.group.node_mut(node).config, &mut self.random);
        }
        self.group.restart(node);
    }

    fn answer(&mut self) {
        let running = &mut self.group.application.running;
        self.random.shuffle(running);
        let Some((node, call)) = running.pop() else { return };
        let reason = "é".repeat(200).into();
        let is_faulty = !self.group.application.is_calm;
        let returned = match self.random.index(24) {
            0 if is_faulty => Returned::Unstorable(reason),
            1 if is_faulty => Returned::Unreadable { reason, has_begun: true },
            2 if is_faulty => Returned::Mistaken(reason),
            3 if is_faulty => Returned::NotYet(TICK),
            0..6 if call.step != SINGLE => Returned::NotYet(TICK * self.random.pick(&[0, 2])),
            6..15 if call.step != SINGLE => Returned::Failed(reason),
            _ => Returned::Done([].into()),
        };
        self.group.request(node, for_engine(self.group.now, call.answer(returned)));
    }

    fn submit_any(&mut self, node: NodeId) {
        let id = self.next_id();
        let known: Vec<_> = self.group.application.sagas.keys().collect();
        let kinds = if self.group.application.is_calm { 4 } else { 10 };
        let command = match (self.random.index(kinds), self.random.try_pick(&known)) {
            (0, Some(start)) => Command::Get { id, key: start.0.to_string().into() },
            (4, Some(start)) => Command::Cancel { id, key: start.0.to_string().into() },
            (5, Some(start)) => {
                let key = start.0.to_string().into();
                Command::Signal { id, key, step: "ship".into(), value: [1].into(), unfit: Vec::new() }
            }
            (6, Some(start)) => Command::wake(id, start.0.to_string().into(), "reserve"),
            (7, Some(start)) => {
                let key = start.0.to_string().into();
                Command::Resolve { id, key, step: "check".into(), remedy: Remedy::Retry, unfit: Vec::new() }
            }
            (1, _) => {
                let after = SagaId(self.random.pick(&[0, 1, 3]));
                Command::List { id, filter: Filter::All, after, limit: self.random.pick(&[2, 5, 99]) }
            }
            _ => {
                let input_bytes = self.random.pick(&[0, 600, 1200, 1200, 1200, 1700, COMMAND_BYTES]);
                return self.start(node, input_bytes);
            }
        };
        self.submit(node, command);
    }

    /// A start loses its reply, and lost reads occupy the rest of the window until their timeout.
    fn fill_window(&mut self, node: NodeId) {
        self.start(node, 0);
        self.group.deliver_except(|_, _, message| matches!(message, Message::Reply { .. }));
        for _ in 0..WINDOW {
            let id = self.next_id();
            self.submit(node, Command::List { id, filter: Filter::All, after: SagaId(0), limit: 0 });
        }
        self.group.network.retain(|(.., message)| !is_forwarding(message));
    }

    fn submit(&mut self, node: NodeId, command: Command) {
        if self.stopping.contains(&node) {
            return;
        }
        let callers = &mut self.group.application;
        let awaits = self.random.one_in(2);
        let latest_saga = callers.sagas.values().copied().max().unwrap_or_default();
        callers.requests.insert(
            command.id().unwrap(),
            OpenRequest { node, command: command.clone(), awaits, latest_saga },
        );
        let request = stamped(self.group.now, command);
        self.group.request(node, Request::Submit(Submission { request, awaits, fallback: Fallback::Same }));
    }

    const fn next_id(&mut self) -> RequestId {
        self.last_id += 1;
        RequestId(self.last_id)
    }
}
