//! A test bench for a service. Its application deduplicates by key, and answers only when the test tells it to.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Deref;
use std::sync::Arc;

use quorate::id::{ClusterId, NodeId};
use quorate::ledger::{Output, PendingEffect};
use quorate::machine::{Input, InputOf};
use quorate::saga::service::{Config, Member, Notice, Refusal, Rejection, Request};
use quorate::saga::{
    Action, Answer, Call, Epoch, IdempotencyKey, Message, Outcome, SagaId, Service, Stage, StepId, TaskId,
};
use quorate::testing::{DiskOf, Node};

pub type Disk = DiskOf<TestMachine>;
type TestMachine = Service<u32>;

pub const HERE: NodeId = NodeId(9);
/// The orchestrator that calls the service.
pub const OWNER: NodeId = NodeId(0);
pub const KEY: IdempotencyKey = IdempotencyKey { owner: OWNER, saga: SagaId(1), step: StepId(0) };

pub const fn key(saga: u64, step: u8) -> IdempotencyKey {
    IdempotencyKey { owner: OWNER, saga: SagaId(saga), step: StepId(step) }
}

pub fn member(change: impl FnOnce(&mut Config)) -> Member {
    let mut config = Config::new(ClusterId(7));
    change(&mut config);
    Member { me: HERE, config: Arc::new(config) }
}

/// A call in epoch 1, from an orchestrator that has forgotten no saga.
pub fn call(key: IdempotencyKey, action: Action) -> Call<u32> {
    Call { key, epoch: Epoch(1), attempt: 0, action, low_watermark: SagaId(0), task: TaskId(5), input: 77 }
}

#[derive(Clone)]
pub struct ServiceBench {
    pub node: Node<TestMachine>,
    /// Requests that the application has not answered.
    pub pending: VecDeque<(IdempotencyKey, Action)>,
    /// All requests to the application.
    pub application_requests: Vec<(IdempotencyKey, Action)>,
    pub answers: VecDeque<Answer>,
    pub refused: Vec<(IdempotencyKey, Refusal)>,
    pub rejected: Vec<Rejection>,
    pub accepted: usize,
    /// For each key, whether the application's effect is in place, and how often it was applied.
    pub effects: BTreeMap<IdempotencyKey, (bool, u32)>,
    pub crashes: usize,
}

impl Deref for ServiceBench {
    type Target = Node<TestMachine>;

    fn deref(&self) -> &Self::Target {
        &self.node
    }
}

impl ServiceBench {
    pub fn new() -> Self {
        Self::with(|_| {})
    }

    pub fn with(change: impl FnOnce(&mut Config)) -> Self {
        let mut guard = Self {
            node: Node::new(HERE, member(change)).with_check(TestMachine::check),
            pending: VecDeque::new(),
            application_requests: Vec::new(),
            answers: VecDeque::new(),
            refused: Vec::new(),
            rejected: Vec::new(),
            accepted: 0,
            effects: BTreeMap::new(),
            crashes: 0,
        };
        guard.step(Input::Start);
        guard
    }

    /// Loses everything that is not durable, and the application's open requests, but not its effects.
    pub fn crash(&mut self) {
        self.crashes += 1;
        self.pending.clear();
        self.node.restart();
        self.step(Input::Start);
    }

    pub fn step(&mut self, input: InputOf<TestMachine>) {
        self.node.feed(input);
        self.carry_out();
    }

    fn carry_out(&mut self) {
        assert!(self.machine.log_entries() <= self.config.config.max_log_entries(), "{:?}", self.machine);
        while let Some(effect) = self.node.carry_out_next() {
            match effect {
                PendingEffect::Output(Output::Send { to, message: Message::Answer(answer) }) => {
                    assert_eq!(to, answer.key.owner, "the owner is answered");
                    self.answers.push_back(answer);
                }
                PendingEffect::Output(Output::Notify(notice)) => self.record_notice(notice),
                PendingEffect::Output(other) => panic!("not an output of a service: {other:?}"),
                PendingEffect::Record(_) => {}
            }
        }
        if !self.node.is_up() {
            self.crash();
        }
    }

    fn record_notice(&mut self, notice: Notice<u32>) {
        let (key, action) = match notice {
            Notice::Do { key, .. } => (key, Action::Do),
            Notice::Undo { key, .. } => (key, Action::Undo),
            Notice::Refused { key, reason } => return self.refused.push((key, reason)),
            Notice::Rejected { reason, .. } => return self.rejected.push(reason),
            _ => return self.accepted += 1,
        };
        assert!(!self.pending.iter().any(|(asked, _)| *asked == key), "two open requests for a key: {key:?}");
        self.pending.push_back((key, action));
        self.application_requests.push((key, action));
    }

    pub fn receive(&mut self, call: Call<u32>) {
        let from = call.key.owner;
        self.step(Input::Message { from, message: Message::Call(call) });
    }

    pub fn call(&mut self, key: IdempotencyKey, action: Action) {
        self.receive(call(key, action));
    }

    /// Delivers a call. Returns its answer, if there is one at once.
    pub fn answer_to(&mut self, call: Call<u32>) -> Option<Outcome> {
        self.answers.clear();
        self.receive(call);
        self.answers.pop_front().map(|answer| answer.outcome)
    }

    pub fn request(&mut self, request: Request) {
        self.step(Input::Request(request));
    }

    /// The application carries out its oldest open request, and confirms it.
    pub fn carry_out_next(&mut self) {
        let Some((key, action)) = self.pending.pop_front() else { return };
        let effect = self.effects.entry(key).or_default();
        match action {
            Action::Undo => {
                effect.0 = false;
                self.request(Request::Undone { key });
            }
            Action::Do | Action::Probe => {
                *effect = (true, effect.1 + u32::from(!effect.0));
                self.request(Request::Done { key });
            }
        }
    }

    pub fn stage(&self, key: IdempotencyKey) -> Option<Stage> {
        self.machine.stage(key)
    }

    pub fn has_effect(&self, key: IdempotencyKey) -> bool {
        self.effects.get(&key).is_some_and(|(has, _)| *has)
    }
}
