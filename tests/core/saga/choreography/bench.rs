//! A test bench with participants and their applications. The test controls all messages, disks, timers and
//! applications.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate::durable::Recover;
use quorate::id::{NodeId, RequestId};
use quorate::ledger::{Output, PendingEffect};
use quorate::machine::{Input, InputOf};
use quorate::saga::choreography::{Call, Config, GlobalSagaId, Member, Notice, Participant, Request};
use quorate::saga::{
    Action, Definition, DefinitionId, End, Kind, OnUnknownOutcome, Resolution, Step, StepId, Version,
};
use quorate::testing::{DiskOf, Network, Node};
use quorate_core::internal::hidden::choreography::{Message, Timer};

pub use crate::shared::fixture::*;
pub use crate::shared::services::Fate;
use crate::shared::services::Services;

pub type Disk = DiskOf<TestMachine>;
pub type TestMachine = Participant<u32>;
pub type Name = GlobalSagaId;

pub const FIRST_SERVICE: u64 = 0;
/// The nodes that may begin sagas.
pub const INITIATORS: [NodeId; 4] = [ME, NodeId(1), NodeId(2), NodeId(3)];
pub const SAGA: Name = FIRST;

pub const fn name(saga: GlobalSagaId) -> Name {
    saga
}

fn place(id: NodeId) -> usize {
    usize::try_from(id.0).expect("there are few nodes")
}

/// A diamond with two more steps after its pivot. Nodes 1 and 2 have two steps each. The initiator has only the last
/// step.
pub fn diamond_with_tail(doubt: OnUnknownOutcome) -> Definition {
    use Kind::{Compensatable, Pivot, Retriable};
    let steps: &Steps<'_> = &[
        (1, Compensatable, &[]),
        (2, Compensatable, &[0]),
        (3, Compensatable, &[0]),
        (1, Pivot, &[1, 2]),
        (2, Retriable, &[3]),
        (0, Retriable, &[3]),
    ];
    define(steps, doubt)
}

#[derive(Clone)]
pub struct Bench {
    pub nodes: Vec<Node<TestMachine>>,
    pub network: Network<Message<u32>>,
    /// Calls that the applications have not handled yet.
    pub calls: VecDeque<(NodeId, Call<u32>)>,
    pub services: Services,
    pub notices: Vec<(NodeId, Notice<u32>)>,
    pub effects: usize,
    pub crashes: usize,
    pub messages: usize,
    requests: u64,
}

impl Bench {
    pub fn with(
        definitions: impl IntoIterator<Item = Definition> + Clone,
        configure: impl Fn(&mut Config),
    ) -> Self {
        let mut bench = Self::not_started(definitions, configure);
        bench.start();
        bench
    }

    pub fn start(&mut self) {
        for node in INITIATORS {
            self.step(node, Input::Start);
        }
    }

    /// A bench with four nodes that are not started.
    pub fn not_started(
        definitions: impl IntoIterator<Item = Definition> + Clone,
        configure: impl Fn(&mut Config),
    ) -> Self {
        let nodes = (0..4).map(|me| {
            let mut config = Config::new(CLUSTER, (0..4).map(NodeId), definitions.clone());
            configure(&mut config);
            Node::new(n(me), Member { me: n(me), config: Arc::new(config) }).with_check(TestMachine::check)
        });
        Self {
            nodes: nodes.collect(),
            network: Network::new(),
            calls: VecDeque::new(),
            services: Services::default(),
            notices: Vec::new(),
            effects: 0,
            crashes: 0,
            messages: 0,
            requests: 0,
        }
    }

    pub fn node(&self, id: NodeId) -> &Node<TestMachine> {
        &self.nodes[place(id)]
    }

    pub fn node_mut(&mut self, id: NodeId) -> &mut Node<TestMachine> {
        &mut self.nodes[place(id)]
    }

    pub fn machine(&self, id: NodeId) -> &TestMachine {
        &self.node(id).machine
    }

    /// Crashes a node, which stays down. It loses everything that is not durable, and its application's open calls.
    pub fn stop(&mut self, id: NodeId) {
        self.crashes += 1;
        self.calls.retain(|(at, _)| *at != id);
        self.node_mut(id).crash(0);
    }

    /// Starts a node from its disk.
    pub fn boot(&mut self, id: NodeId) {
        self.node_mut(id).restart();
        self.step(id, Input::Start);
    }

    pub fn crash(&mut self, id: NodeId) {
        self.stop(id);
        self.boot(id);
    }

    /// Crashes the node that calls a step.
    pub fn crash_caller_of(&mut self, step: StepId) {
        self.crash(self.node_of(step));
    }

    pub fn initiator(&self, name: Name) -> (&TestMachine, &Disk) {
        (self.machine(name.initiator), &self.node(name.initiator).disk)
    }

    pub fn step(&mut self, id: NodeId, input: InputOf<TestMachine>) {
        self.node_mut(id).feed(input);
        self.settle(id);
    }

    /// Feeds any input, even a timer that is not set.
    pub fn step_any(&mut self, id: NodeId, input: InputOf<TestMachine>) {
        self.node_mut(id).feed_any(input);
        self.settle(id);
    }

    /// Carries out effects one by one, until none is left or the node crashes. Each record is written alone.
    fn settle(&mut self, id: NodeId) {
        if !self.node(id).is_up() {
            return;
        }
        while let Some(effect) = self.node_mut(id).carry_out_next() {
            self.effects += 1;
            match effect {
                PendingEffect::Output(Output::Send { to, message }) => {
                    self.messages += 1;
                    self.network.push_back((id, to, message));
                }
                PendingEffect::Output(Output::Notify(Notice::Call(call))) => {
                    self.is_due_by_disk(id, &call);
                    self.calls.push_back((id, call));
                }
                PendingEffect::Output(Output::Notify(notice)) => self.notices.push((id, notice)),
                _ => {}
            }
        }
        if !self.node(id).is_up() {
            self.crash(id);
        }
    }

    /// Asserts that the reason for a call is durable. Otherwise, nothing would undo the call after a crash.
    fn is_due_by_disk(&self, id: NodeId, call: &Call<u32>) {
        let Node { config, disk, .. } = self.node(id);
        let twin = TestMachine::recover(config.clone(), disk, 0).expect("every prefix recovers");
        let name = GlobalSagaId { initiator: call.key.owner, saga: call.key.saga };
        let due = twin.sagas().any(|(saga, standing)| {
            let is_own =
                |plan: &&Definition| (plan.id(), plan.version()) == (standing.definition, standing.version);
            let Some(plan) = config.config.definitions.iter().find(is_own) else { return false };
            let before = plan.dependencies(call.key.step);
            let back = call.action == Action::Undo;
            saga == name
                && standing.facts.done.is_superset(before)
                && standing.facts.is_compensating() == back
        });
        assert!(due, "{call:?} is sent before its reason is durable");
    }

    /// Delivers the oldest message. Returns whether there was one.
    pub fn deliver_one(&mut self) -> bool {
        let Some((from, to, message)) = self.network.pop_front() else { return false };
        self.step(to, Input::Message { from, message });
        true
    }

    /// Has an application handle the oldest call. Returns whether there was one.
    pub fn serve_one(&mut self) -> bool {
        let Some((at, call)) = self.calls.pop_front() else { return false };
        if let Some(outcome) = self.services.receive(at, &call, || None) {
            self.step(at, Input::Request(Request::Answer(call.answer(outcome))));
        }
        true
    }

    /// Delivers messages and handles calls until none is left.
    pub fn deliver_all(&mut self) {
        while self.deliver_one() || self.serve_one() {}
    }

    /// The timers that are set, except deadlines.
    pub fn timers(&self, id: NodeId) -> Vec<Timer> {
        let mut timers = self.node(id).timers();
        timers.retain(|timer| !matches!(timer, Timer::Deadline { .. }));
        timers
    }

    /// Expires a timer, which must be set.
    pub fn fire(&mut self, id: NodeId, timer: Timer) {
        self.step(id, Input::Timer(timer));
    }

    pub fn fire_step(&mut self, step: StepId) {
        self.fire(self.node_of(step), Timer::Step { saga: SAGA, step });
    }

    pub fn is_compensating(&self) -> bool {
        self.machine(ME).sagas().any(|(_, saga)| saga.facts.is_compensating())
    }

    /// Expires every timer that is set, except deadlines. Returns whether there was one.
    pub fn fire_all(&mut self) -> bool {
        let nodes = (0..4).map(n);
        let set: Vec<(NodeId, Timer)> =
            nodes.flat_map(|id| self.timers(id).into_iter().map(move |timer| (id, timer))).collect();
        for (id, timer) in &set {
            if self.timers(*id).contains(timer) {
                self.fire(*id, *timer);
            }
        }
        !set.is_empty()
    }

    /// Delivers messages and handles calls, and expires timers in between, until nothing is left to do. While a node is
    /// down, others resend to it for ever, so the run ends after 20 rounds.
    pub fn run(&mut self) {
        let rounds = if self.nodes.iter().all(Node::is_up) { 1_000 } else { 20 };
        for _ in 0..rounds {
            self.deliver_all();
            if !self.fire_all() {
                return;
            }
        }
        assert!(rounds == 20, "the bench does not become idle");
    }

    pub fn request(&mut self, at: NodeId, request: impl FnOnce(RequestId) -> Request<u32>) -> RequestId {
        self.requests += 1;
        let id = RequestId(self.requests);
        self.step(at, Input::Request(request(id)));
        id
    }

    pub fn begin_with(
        &mut self,
        name: Name,
        definition: DefinitionId,
        version: Version,
        input: u32,
    ) -> RequestId {
        self.request(name.initiator, |id| Request::Begin { id, saga: name.saga, definition, version, input })
    }

    pub fn cancel_as(&mut self, name: Name) -> RequestId {
        self.request(name.initiator, |id| Request::Cancel { id, saga: name.saga })
    }

    /// Resolves a step of [`SAGA`] at its own node.
    pub fn resolve(&mut self, step: u8, resolution: Resolution) -> RequestId {
        self.request(self.node_of(s(step)), |id| Request::Resolve {
            id,
            saga: SAGA,
            step: s(step),
            resolution,
        })
    }

    fn plan(&self) -> &Definition {
        &self.node(ME).config.config.definitions[0]
    }

    fn node_of(&self, step: StepId) -> NodeId {
        self.plan().steps()[usize::from(step.0)].service
    }

    pub fn forget(&mut self, name: GlobalSagaId) -> RequestId {
        self.request(name.initiator, |id| Request::Forget { id, saga: name.saga })
    }

    /// The answers to a request.
    pub fn answers(&self, request: RequestId) -> Vec<Notice<u32>> {
        let is_answer = |notice: &&Notice<u32>| match notice {
            Notice::Accepted { id } | Notice::Refused { id, .. } => *id == request,
            _ => false,
        };
        self.notices.iter().map(|(_, notice)| notice).filter(is_answer).cloned().collect()
    }

    /// How a saga ended at a node. Asserts that all notices of the node report the same end.
    pub fn end_at(&self, at: NodeId, name: GlobalSagaId) -> Option<End> {
        let mut ends = self.notices.iter().filter_map(|(node, notice)| match notice {
            Notice::Ended { saga, end } if *saga == name && *node == at => Some(*end),
            _ => None,
        });
        let first = ends.next();
        assert!(ends.all(|end| Some(end) == first), "a saga has one end: {:?}", self.notices);
        first
    }

    pub fn end(&self) -> Option<End> {
        self.end_of(SAGA, self.plan().steps())
    }

    /// How a saga ended, once all its participants have reported it. Asserts that they report the same end.
    pub fn end_of(&self, name: Name, steps: &[Step]) -> Option<End> {
        let all = steps.iter().map(|step| step.service).chain([name.initiator]);
        let ends: Vec<Option<End>> = all.map(|node| self.end_at(node, name)).collect();
        let told: Vec<End> = ends.iter().copied().flatten().collect();
        assert!(told.iter().all(|end| *end == told[0]), "the ends must be equal: {:?}", self.notices);
        ends.iter().copied().collect::<Option<Vec<End>>>().map(|ends| ends[0])
    }

    pub fn stuck(&self) -> Vec<(StepId, Action)> {
        let stuck = |(node, notice): &(NodeId, Notice<u32>)| match notice {
            Notice::Stuck { step, action, .. } => {
                assert_eq!(*node, self.node_of(*step), "each step is notified at its own node");
                Some((*step, *action))
            }
            _ => None,
        };
        self.notices.iter().filter_map(stuck).collect()
    }

    pub fn rejected(&self) -> bool {
        self.notices.iter().any(|(_, notice)| matches!(notice, Notice::Rejected { .. }))
    }
}
