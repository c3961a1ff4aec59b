//! A test bench with an orchestrator and its services. The test controls all messages, disks and timers.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate::id::{NodeId, RequestId};
use quorate::ledger::{Output, PendingEffect};
use quorate::machine::{Input, InputOf};
use quorate::saga::choreography::GlobalSagaId;
use quorate::saga::{
    Action, Cell, Config, Definition, DefinitionId, EPOCH, End, Epoch, Kind, Member, Message, Notice,
    OnUnknownOutcome, Orchestrator, Outcome, Request, Resolution, SagaId, Step, StepId, Version,
};
use quorate::testing::{DiskOf, Network, Node};
use quorate_core::internal::hidden::saga::Timer;

pub use crate::shared::fixture::*;
pub use crate::shared::services::Fate;
use crate::shared::services::Services;

pub type Disk = DiskOf<TestMachine>;
pub type TestMachine = Orchestrator<u32>;
pub type Name = SagaId;

pub const FIRST_SERVICE: u64 = 1;
/// The nodes that may begin sagas.
pub const INITIATORS: [NodeId; 1] = [ME];
pub const SAGA: Name = name(FIRST);

pub const fn name(saga: GlobalSagaId) -> Name {
    saga.saga
}

/// A diamond with one more step after its pivot.
pub fn diamond_with_tail(doubt: OnUnknownOutcome) -> Definition {
    use Kind::{Compensatable, Pivot, Retriable};
    let steps: &Steps<'_> = &[
        (0, Compensatable, &[]),
        (1, Compensatable, &[0]),
        (2, Compensatable, &[0]),
        (3, Pivot, &[1, 2]),
        (4, Retriable, &[3]),
    ];
    define(steps, doubt)
}

/// The orchestrator [`ME`] with these definitions.
pub fn member(definitions: impl IntoIterator<Item = Definition>) -> Member {
    Member { me: ME, config: Arc::new(Config::new(CLUSTER, definitions)) }
}

#[derive(Clone)]
pub struct Bench {
    pub member: Member,
    /// The store that all executors share.
    pub disk: Disk,
    /// Processes that execute the same sagas. The last is the latest.
    pub executors: Vec<Node<TestMachine>>,
    pub services: Services,
    pub network: Network<Message<u32>>,
    /// All notices to the application.
    pub notices: Vec<Notice<u32>>,
    /// The latest executor crashes after this many more effects.
    pub crash_after: Option<usize>,
    /// The number of effects before each further crash, last crash first.
    pub later_crashes: Vec<usize>,
    pub crashes_lose_messages: bool,
    /// The number of effects so far.
    pub effects: usize,
    pub crashes: usize,
    /// The latest epoch that each service has seen.
    epochs: BTreeMap<NodeId, Epoch>,
    /// The highest low watermark in any call.
    low_watermark: SagaId,
    requests: u64,
}

impl Bench {
    pub fn with(
        definitions: impl IntoIterator<Item = Definition>,
        configure: impl FnOnce(&mut Config),
    ) -> Self {
        let mut config = Config::new(CLUSTER, definitions);
        configure(&mut config);
        let mut bench = Self::not_started(config);
        bench.start();
        bench
    }

    /// A bench without an executor.
    pub fn not_started(config: Config) -> Self {
        Self {
            member: Member { me: ME, config: Arc::new(config) },
            disk: Disk::default(),
            executors: Vec::new(),
            services: Services::default(),
            network: Network::new(),
            notices: Vec::new(),
            crash_after: None,
            later_crashes: Vec::new(),
            crashes_lose_messages: false,
            effects: 0,
            crashes: 0,
            epochs: BTreeMap::new(),
            low_watermark: SagaId(0),
            requests: 0,
        }
    }

    /// Adds an executor that recovers from the shared store, but does not start it.
    pub fn add_executor(&mut self) {
        let disk = std::mem::take(&mut self.disk);
        let mut executor = Node::with_disk(ME, self.member.clone(), disk, 0).with_check(TestMachine::check);
        std::mem::swap(&mut self.disk, &mut executor.disk);
        self.executors.push(executor);
    }

    /// Adds an executor, and starts it.
    pub fn start(&mut self) {
        self.add_executor();
        self.step(Input::Start);
    }

    /// Crashes the latest executor, and starts another one from the shared store.
    pub fn crash(&mut self) {
        self.crashes += 1;
        self.executors.pop();
        if self.crashes_lose_messages {
            self.network.clear();
        }
        self.start();
    }

    /// Crashes the node that calls a step.
    pub fn crash_caller_of(&mut self, _: StepId) {
        self.crash();
    }

    pub fn initiator(&self, _: Name) -> (&TestMachine, &Disk) {
        (self.machine(), &self.disk)
    }

    pub fn machine(&self) -> &TestMachine {
        &self.executors.last().expect("an executor runs").machine
    }

    pub fn step(&mut self, input: InputOf<TestMachine>) {
        self.step_at(self.executors.len() - 1, input);
    }

    pub fn step_at(&mut self, at: usize, input: InputOf<TestMachine>) {
        self.executors[at].feed(input);
        self.settle(at);
    }

    /// Feeds any input, even a timer that is not set.
    pub fn step_any(&mut self, input: InputOf<TestMachine>) {
        let at = self.executors.len() - 1;
        self.executors[at].feed_any(input);
        self.settle(at);
    }

    /// Carries out effects one by one, until none is left or the executor crashes. Each record is written alone.
    pub fn settle(&mut self, at: usize) {
        let is_latest = at + 1 == self.executors.len();
        let executor = &mut self.executors[at];
        std::mem::swap(&mut self.disk, &mut executor.disk);
        // The store rejects writes of a superseded epoch.
        let latest = executor.disk.get(EPOCH);
        executor.disk_works =
            !matches!(latest, Some(Cell::Epoch(latest)) if *latest > executor.machine.epoch());
        executor.crash_after = self.crash_after.filter(|_| is_latest);
        while let Some(effect) = executor.carry_out_next() {
            self.effects += 1;
            match effect {
                PendingEffect::Output(Output::Send { to, message }) => {
                    if is_latest && let Message::Call(call) = &message {
                        self.low_watermark = self.low_watermark.max(call.low_watermark);
                        assert!(self.low_watermark <= call.key.saga, "services may have forgotten {call:?}");
                    }
                    self.network.push_back((ME, to, message));
                }
                PendingEffect::Output(Output::Notify(notice)) => self.notices.push(notice),
                _ => {}
            }
        }
        std::mem::swap(&mut self.disk, &mut executor.disk);
        if is_latest {
            self.crash_after = executor.crash_after;
        }
        if !executor.is_up() {
            self.crash_after = self.later_crashes.pop();
            self.crash();
        }
    }

    /// Delivers the oldest message, to a service or to every executor. Returns whether there was one.
    pub fn deliver_one(&mut self) -> bool {
        let Some((from, to, message)) = self.network.pop_front() else { return false };
        match &message {
            Message::Call(call) => {
                let latest = self.epochs.entry(to).or_default();
                let fence = || {
                    *latest = call.epoch.max(*latest);
                    (call.epoch < *latest).then_some(Outcome::Superseded { epoch: *latest })
                };
                if let Some(outcome) = self.services.receive(to, call, fence) {
                    self.network.push_back((to, from, Message::Answer(call.answer(outcome))));
                }
            }
            Message::Answer(_) => {
                for at in 0..self.executors.len() {
                    self.step_at(at, Input::Message { from, message: message.clone() });
                }
            }
        }
        true
    }

    /// Delivers messages until none is in flight.
    pub fn deliver_all(&mut self) {
        while self.deliver_one() {}
    }

    /// Expires the first step timer of the latest executor. Returns whether there was one.
    pub fn fire_one(&mut self) -> bool {
        let executor = self.executors.last().expect("an executor runs");
        let timer = executor.timers().into_iter().find(|timer| matches!(timer, Timer::Step { .. }));
        timer.inspect(|timer| self.step(Input::Timer(*timer))).is_some()
    }

    pub fn fire_step(&mut self, step: StepId) {
        self.step(Input::Timer(Timer::Step { saga: SAGA, step }));
    }

    pub fn is_compensating(&self) -> bool {
        self.machine().sagas().next().expect("a saga").1.cause.is_some()
    }

    /// Delivers messages, and expires step timers while none is in flight, until nothing is left to do.
    pub fn run(&mut self) {
        for _ in 0..10_000 {
            if !self.deliver_one() && !self.fire_one() {
                return;
            }
        }
        panic!("the bench does not become idle");
    }

    pub fn request(&mut self, request: impl FnOnce(RequestId) -> Request<u32>) -> RequestId {
        self.requests += 1;
        let id = RequestId(self.requests);
        self.step(Input::Request(request(id)));
        id
    }

    pub fn begin_with(
        &mut self,
        saga: Name,
        definition: DefinitionId,
        version: Version,
        input: u32,
    ) -> RequestId {
        self.request(|id| Request::Begin { id, saga, definition, version, input })
    }

    pub fn cancel_as(&mut self, saga: Name) -> RequestId {
        self.request(|id| Request::Cancel { id, saga })
    }

    pub fn resolve(&mut self, step: u8, resolution: Resolution) -> RequestId {
        self.request(|id| Request::Resolve { id, saga: SAGA, step: s(step), resolution })
    }

    pub fn forget(&mut self, saga: SagaId) -> RequestId {
        self.request(|id| Request::Forget { id, saga })
    }

    /// The answers to a request.
    pub fn answers(&self, request: RequestId) -> Vec<Notice<u32>> {
        let is_answer = |notice: &&Notice<u32>| match notice {
            Notice::Accepted { id } | Notice::Refused { id, .. } => *id == request,
            _ => false,
        };
        self.notices.iter().filter(is_answer).cloned().collect()
    }

    pub fn end(&self) -> Option<End> {
        self.end_of(SAGA, &[])
    }

    /// How a saga ended. Asserts that all notices report the same end.
    pub fn end_of(&self, name: Name, _: &[Step]) -> Option<End> {
        let mut ends = self.notices.iter().filter_map(|notice| match notice {
            Notice::Ended { saga, end } if *saga == name => Some(*end),
            _ => None,
        });
        let first = ends.next();
        assert!(ends.all(|end| Some(end) == first), "a saga has one end: {:?}", self.notices);
        first
    }

    pub fn stuck(&self) -> Vec<(StepId, Action)> {
        let stuck = |notice: &Notice<u32>| match notice {
            Notice::Stuck { step, action, .. } => Some((*step, *action)),
            _ => None,
        };
        self.notices.iter().filter_map(stuck).collect()
    }
}
