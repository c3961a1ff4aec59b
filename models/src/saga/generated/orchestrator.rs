//! An orchestrator gets any request and any answer, also late and forged ones, while restarts change its definitions.

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::hidden::saga::Timer;
use quorate::machine::{Input, InputOf};
use quorate::on_raft::Replicated;
use quorate::saga::{
    Action, Attempt, Call, Config, End, Epoch, Member, Message, Notice, Orchestrator, Outcome, Request,
    RequestRefusal, Resolution, SagaId, StepId, TaskId,
};

use super::graphs::{Graph, NODES, step_id};
use super::host::{Host, Outputs, UNREADABLE, assert_same};
use super::orchestration::{ME, Reference};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};
use crate::generated::inputs::record;

pub(super) const GENERATOR: Generator = Generator {
    claim: "an orchestrator agrees with its reference",
    must_reach: &[COMPLETED, COMPENSATED, STUCK, SUPERSEDED],
    run,
};

const COMPLETED: &str = "an orchestrator completes a saga";
const COMPENSATED: &str = "an orchestrator compensates a saga";
const STUCK: &str = "a step of an orchestrator is stuck";
const SUPERSEDED: &str = "an orchestrator is superseded";

const ID: RequestId = RequestId(1);
const MOVES: u64 = 600;
/// The size of a command of Raft.
const COMMAND_BYTES: usize = 400;

type Machine = Orchestrator<Vec<u8>>;

struct World<'a> {
    run: &'a mut Run,
    random: Dice,
    graphs: [Graph; 3],
    config: Config,
    host: Host<Machine>,
    reference: Reference,
    calls: Vec<(NodeId, Call<Vec<u8>>)>,
}

fn run(run: &mut Run) {
    (0..3).for_each(|_| simulate(run));
}

fn simulate(run: &mut Run) {
    let mut random = run.dice();
    let mut config = Config::new(ClusterId(1), []);
    config.max_sagas = random.pick(&[2, 3, 4]);
    config.set_max_log_entries(2 * config.max_sagas as u64 + random.pick(&[0, 3, 15]));
    config.max_input_bytes = random.pick(&[3, usize::MAX]);
    let mut member = Member { me: ME, config: config.into() };
    Machine::fit_to_records(&mut member, COMMAND_BYTES);
    let config = Config::clone(&member.config);
    assert!((3..COMMAND_BYTES).contains(&config.max_input_bytes), "a command must have room for an input");

    let is_immediate = |notice: &Notice<Vec<u8>>| {
        matches!(
            notice,
            Notice::Rejected { .. }
                | Notice::Superseded { .. }
                | Notice::Refused { reason: RequestRefusal::Superseded { .. }, .. }
        )
    };
    let mut world = World {
        graphs: Graph::three(&mut random),
        host: Host::new(member, is_immediate),
        reference: Reference::new(&config),
        calls: Vec::new(),
        config,
        random,
        run,
    };
    world.host.can_encode = |message| !matches!(message, Message::Call(call) if call.input == UNREADABLE);
    world.restart_with_any();
    for _ in 0..MOVES {
        world.run.count_events(1);
        world.next_move();
    }
    world.heal();
}

impl World<'_> {
    fn next_move(&mut self) {
        let known: Vec<_> = self.reference.sagas.keys().copied().collect();
        let any = SagaId(self.reference.highest.0.saturating_sub(3) + self.random.below(6));
        let saga = self.random.try_pick(&known).filter(|_| !self.random.one_in(6)).unwrap_or(any);
        let step = step_id(self.random.index(5));
        match self.random.index(100) {
            0..2 => self.restart_with_any(),
            2..30 if self.reference.superseded.is_some() => self.restart_with_any(),
            2..50 => self.answer(),
            50..64 => {
                let timers: Vec<_> = self.host.timers.keys().copied().collect();
                if let Some(timer) = self.random.try_pick(&timers) {
                    self.step(Input::Timer(timer));
                }
            }
            // Any timer may expire at any time.
            64 => self.step(Input::Timer(Timer::Step { saga, step })),
            65 => self.step(Input::Timer(Timer::Deadline { saga })),
            66..78 => {
                let Graph { id: definition, version, .. } = self.graphs[self.random.index(3)];
                let limit = self.config.max_input_bytes;
                let input = vec![7; self.random.pick(&[0, 0, 0, 0, limit, limit + 1])];
                let input = if self.random.one_in(12) { UNREADABLE.into() } else { input };
                self.request(Request::Begin { id: ID, saga: any, definition, version, input });
            }
            78..81 => self.request(Request::Cancel { id: ID, saga }),
            81..90 => {
                let stuck = self.reference.stuck_steps(saga);
                let step = self.random.try_pick(&stuck).unwrap_or(step);
                let resolutions = [Resolution::Retry, Resolution::Succeeded, Resolution::WithoutEffect];
                let resolution = self.random.pick(&resolutions);
                record(&resolution);
                self.request(Request::Resolve { id: ID, saga, step, resolution });
            }
            _ => self.request(Request::Forget { id: ID, saga }),
        }
    }

    fn answer(&mut self) {
        let count = self.random.pick(&[1, 3, 3, 20]);
        let Some((mut from, call)) = self.random.recent(&self.calls, count) else { return };
        let success = if call.action == Action::Undo { Outcome::Undone } else { Outcome::Done };
        let outcome = match self.random.index(60) {
            0 => Outcome::Superseded { epoch: Epoch(call.epoch.0 + self.random.below(2)) },
            1..4 => self.random.pick(&[Outcome::Done, Outcome::Undone, Outcome::Unseen]),
            4..10 => Outcome::Refused,
            10..22 => Outcome::RetryLater,
            22..40 if call.action == Action::Probe => Outcome::Unseen,
            _ => success,
        };
        let mut answer = call.answer(outcome);
        match self.random.index(50) {
            0 => answer.key.owner = NODES[1],
            1 => answer.key.saga.0 += 1,
            2 | 3 => {
                answer.key.step.0 += 1;
                let saga = self.reference.sagas.get(&answer.key.saga);
                let step = saga.and_then(|saga| saga.graph.steps.get(usize::from(answer.key.step.0)));
                from = step.map_or(from, |step| step.service);
            }
            4 => answer.epoch.0 += 1,
            5 | 9 => {
                answer.action = self.random.pick(&[Action::Do, Action::Undo, Action::Probe]);
                answer.outcome = self.random.pick(&[outcome, Outcome::Undone]);
            }
            6 => from = self.random.pick(&NODES),
            7 => return self.step(Input::Message { from, message: Message::Call(call) }),
            8 => return self.step(Input::Message { from, message: Message::Answer(answer) }),
            _ => {}
        }
        record(&answer.action);
        record(&answer.outcome);
        if from == ME {
            self.request(Request::Answer(answer));
        } else {
            self.step(Input::Message { from, message: Message::Answer(answer) });
        }
    }

    fn restart_with_any(&mut self) {
        let mut deployed = Vec::new();
        for mut graph in self.graphs.clone() {
            match self.random.index(16) {
                0 => continue,
                1 => graph.steps[0].task = TaskId(1000),
                _ => {}
            }
            deployed.push(graph);
        }
        self.restart(deployed);
    }

    fn restart(&mut self, deployed: Vec<Graph>) {
        self.host.assert_durable();
        self.config.definitions = deployed.iter().map(Graph::definition).collect();
        self.config.min_epoch = Epoch(self.random.below(self.reference.epoch.0 + 4));
        self.reference.restart(deployed, self.config.min_epoch);
        let outputs = self.host.restart(Member { me: ME, config: self.config.clone().into() });
        self.compare(outputs, &"a restart");
    }

    fn request(&mut self, request: Request<Vec<u8>>) {
        self.step(Input::Request(request));
    }

    fn step(&mut self, input: InputOf<Machine>) {
        self.reference.step(input.clone());
        let outputs = self.host.step(input.clone());
        self.compare(outputs, &input);
    }

    fn compare(&mut self, outputs: Outputs<Machine>, cause: &dyn std::fmt::Debug) {
        assert_same(&outputs.notices, &std::mem::take(&mut self.reference.notices), cause);
        assert_same(&outputs.sent, &std::mem::take(&mut self.reference.sent), cause);
        assert_eq!(self.host.timers, self.reference.timers(), "the timers after {cause:?}");
        assert!(
            self.host.machine.log_entries() <= self.config.max_log_entries(),
            "the log must stay bounded"
        );
        for record in &outputs.records {
            assert!(Machine::size_bytes(record) <= COMMAND_BYTES, "{record:?} must fit into a command");
        }
        for (to, message) in outputs.sent {
            if let Message::Call(call) = message {
                self.calls.push((to, call));
            }
        }
        for notice in outputs.notices {
            match notice {
                Notice::Call(call) => self.calls.push((ME, call)),
                Notice::Ended { end: End::Completed, .. } => self.run.reach(COMPLETED),
                Notice::Ended { .. } => self.run.reach(COMPENSATED),
                Notice::Refused { reason, .. } => record(&reason),
                Notice::Rejected { reason, .. } => record(&reason),
                Notice::Stuck { .. } => self.run.reach(STUCK),
                Notice::Superseded { .. } => self.run.reach(SUPERSEDED),
                _ => {}
            }
        }
    }

    /// Each saga gets its definition back, and services that succeed.
    fn heal(&mut self) {
        while let Some((&saga, first)) = self.reference.sagas.first_key_value() {
            let graph = first.graph.clone();
            self.restart(vec![graph.clone()]);
            for _ in 0..graph.steps.len() {
                for at in 0..graph.steps.len() {
                    self.finish_step(saga, step_id(at));
                }
            }
            self.request(Request::Forget { id: ID, saga });
            assert!(!self.reference.sagas.contains_key(&saga), "{saga} must end once the faults have ended");
        }
        self.host.assert_durable();
        assert_eq!((self.host.machine.sagas().len(), self.host.timers.len()), (0, 0), "nothing must remain");
    }

    fn finish_step(&mut self, saga: SagaId, step: StepId) {
        if self.reference.stuck_steps(saga).contains(&step) {
            self.request(Request::Resolve { id: ID, saga, step, resolution: Resolution::Retry });
        }
        let Attempt::InFlight(action) = self.host.machine.attempt(saga, step) else { return };
        let last = self.calls.iter().rfind(|(_, call)| (call.key.saga, call.key.step) == (saga, step));
        let (from, call) = last.expect("an attempt has a call").clone();
        let answer = call.answer(if action == Action::Undo { Outcome::Undone } else { Outcome::Done });
        if from == ME {
            self.request(Request::Answer(answer));
        } else {
            self.step(Input::Message { from, message: Message::Answer(answer) });
        }
    }
}
