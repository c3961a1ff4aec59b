//! A service gets any call and any report, at tiny limits and across restarts.

use std::collections::BTreeMap;
use std::mem::take;

use quorate::id::{ClusterId, NodeId};
use quorate::machine::{Input, InputOf};
use quorate::saga::service::{Config, Member, Notice, Refusal, Rejection, Request};
use quorate::saga::{
    Action, Answer, Call, Epoch, IdempotencyKey, Message, Outcome, SagaId, Service, Stage, TaskId,
};

use super::graphs::{NODES, step_id};
use super::host::{Host, assert_same};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};
use crate::generated::inputs::record;

pub(super) const GENERATOR: Generator =
    Generator { claim: "a service agrees with its reference", must_reach: &[FULL], run };

const FULL: &str = "a service has no room for a key";
const ME: NodeId = NodeId(9);

type Machine = Service<Vec<u8>>;

struct Reference {
    config: Config,
    /// The epoch and the low watermark of each orchestrator.
    owners: BTreeMap<NodeId, (Epoch, SagaId)>,
    stages: BTreeMap<IdempotencyKey, Stage>,
    /// The latest call for each key on which the application works.
    waiting: BTreeMap<IdempotencyKey, Call<Vec<u8>>>,
    notices: Vec<Notice<Vec<u8>>>,
    answers: Vec<Answer>,
}

fn run(run: &mut Run) {
    let random = &mut run.dice();
    let mut config = Config::new(ClusterId(1));
    config.max_owners = random.pick(&[1, 2, 3]);
    config.max_keys = random.pick(&[3, 6, 20]);
    config.max_input_bytes = 2;
    config.set_max_log_entries(2 * config.max_keys as u64 + random.pick(&[0, 5]));
    let member = Member { me: ME, config: config.clone().into() };
    let mut host = Host::<Machine>::new(member.clone(), |notice| matches!(notice, Notice::Rejected { .. }));
    let mut reference = Reference {
        config,
        owners: BTreeMap::new(),
        stages: BTreeMap::new(),
        waiting: BTreeMap::new(),
        notices: Vec::new(),
        answers: Vec::new(),
    };
    for _ in 0..600 {
        run.count_events(1);
        if random.one_in(25) {
            host.assert_durable();
            host.restart(member.clone());
            reference.waiting.clear();
        }
        let input = reference.any_input(random);
        reference.judge(&mut host, input);
        if reference.stages.len() == reference.config.max_keys {
            run.reach(FULL);
        }
    }
    // A low watermark above all sagas releases all keys.
    for (owner, (epoch, low_watermark)) in reference.owners.clone() {
        let saga = SagaId(low_watermark.0 + 99);
        let key = IdempotencyKey { owner, saga, step: step_id(0) };
        let action = Action::Probe;
        let task = TaskId(0);
        let call = Call { key, epoch, attempt: 0, action, low_watermark: saga, task, input: Vec::new() };
        reference.judge(&mut host, Input::Message { from: owner, message: Message::Call(call) });
    }
    assert_eq!(host.machine.keys().len(), 0, "no key must remain");
}

impl Reference {
    fn any_input(&self, random: &mut Dice) -> InputOf<Machine> {
        let owner = random.pick(&[NODES[0], NODES[0], NODES[0], NODES[1], NODES[2]]);
        let (epoch, low_watermark) = self.owners.get(&owner).copied().unwrap_or_default();
        let near = |value: u64, random: &mut Dice| match random.index(12) {
            0 => value.saturating_sub(1),
            1 => value + 1,
            _ => value,
        };
        let saga = SagaId(near(low_watermark.0, random) + random.below(2));
        let key = IdempotencyKey { owner, saga, step: step_id(random.index(2)) };
        if random.one_in(3) {
            let waiting: Vec<_> = self.waiting.keys().copied().collect();
            let key = random.try_pick(&waiting).filter(|_| !random.one_in(3)).unwrap_or(key);
            let reports = [
                Request::Done { key },
                Request::Refused { key },
                Request::Undone { key },
                Request::Failed { key },
            ];
            return Input::Request(random.pick(&reports));
        }
        let call = Call {
            key,
            epoch: Epoch(near(epoch.0, random)),
            attempt: random.pick(&[0, 1, 2]),
            action: random.pick(&[Action::Do, Action::Do, Action::Probe, Action::Undo]),
            low_watermark: SagaId(near(low_watermark.0, random)),
            task: TaskId(random.below(9)),
            input: vec![1; random.pick(&[0, 1, 2, 2, 3])],
        };
        match random.index(40) {
            0 => Input::Message { from: owner, message: Message::Answer(call.answer(Outcome::Done)) },
            1 => Input::Message { from: random.pick(&[ME, NODES[1]]), message: Message::Call(call) },
            _ => Input::Message { from: owner, message: Message::Call(call) },
        }
    }

    fn judge(&mut self, host: &mut Host<Machine>, input: InputOf<Machine>) {
        match input.clone() {
            Input::Message { from, message } => {
                let outcome = match message {
                    Message::Call(call) => self.on_call(from, call),
                    _ => Err(Rejection::Misdirected),
                };
                let rejection = outcome.inspect_err(record).err();
                self.notices.extend(rejection.map(|reason| Notice::Rejected { from, reason }));
            }
            Input::Request(request) => {
                let key = request.key();
                let notice = match self.on_report(request).inspect_err(record) {
                    Ok(()) => Notice::Accepted { key },
                    Err(reason) => Notice::Refused { key, reason },
                };
                self.notices.push(notice);
            }
            _ => {}
        }
        let outputs = host.step(input.clone());
        let answers = self.answers.drain(..).map(|answer| (answer.key.owner, Message::Answer(answer)));
        assert_same(&outputs.sent, &answers.collect::<Vec<_>>(), &input);
        assert_same(&outputs.notices, &take(&mut self.notices), &input);
        assert_eq!(host.machine.keys().collect::<BTreeMap<_, _>>(), self.stages, "the keys after {input:?}");
        assert!(host.machine.log_entries() <= self.config.max_log_entries(), "the log must stay bounded");
    }

    fn has_room_for(&self, owner: NodeId) -> bool {
        self.owners.contains_key(&owner) || self.owners.len() < self.config.max_owners
    }

    fn on_call(&mut self, from: NodeId, call: Call<Vec<u8>>) -> Result<(), Rejection> {
        let (epoch, low_watermark) = self.owners.get(&from).copied().unwrap_or_default();
        let outcome = if from != call.key.owner {
            return Err(Rejection::NotTheOwner);
        } else if call.key.saga < call.low_watermark {
            return Err(Rejection::Malformed);
        } else if !self.has_room_for(from) {
            Some(Outcome::RetryLater)
        } else if call.epoch < epoch {
            Some(Outcome::Superseded { epoch })
        } else {
            let low_watermark = low_watermark.max(call.low_watermark);
            self.owners.insert(from, (call.epoch, low_watermark));
            self.stages.retain(|key, _| key.owner != from || key.saga >= low_watermark);
            self.waiting.retain(|key, _| self.stages.contains_key(key));
            if call.key.saga < low_watermark {
                return Err(Rejection::Forgotten);
            }
            self.serve(&call)
        };
        self.answers.extend(outcome.map(|outcome| call.answer(outcome)));
        Ok(())
    }

    /// Returns the answer, unless the call waits for the application.
    fn serve(&mut self, call: &Call<Vec<u8>>) -> Option<Outcome> {
        let Call { key, action, task, input, .. } = call.clone();
        let undoes = action == Action::Undo;
        let (stage, outcome) = match (self.stages.get(&key).copied(), undoes) {
            (None, _) if action == Action::Probe => return Some(Outcome::Unseen),
            (None, _) if self.stages.len() == self.config.max_keys => return Some(Outcome::RetryLater),
            (None, true) => (Stage::Undone, Some(Outcome::Undone)),
            (None, false) if input.len() > self.config.max_input_bytes => {
                (Stage::Refused, Some(Outcome::Refused))
            }
            (None | Some(Stage::Doing), false) => (Stage::Doing, None),
            (Some(Stage::Done), false) => return Some(Outcome::Done),
            (Some(Stage::Undoing), false) => return Some(Outcome::RetryLater),
            (Some(Stage::Doing), true) if self.waiting.contains_key(&key) => {
                return Some(Outcome::RetryLater);
            }
            (Some(Stage::Doing | Stage::Done | Stage::Undoing), true) => (Stage::Undoing, None),
            (Some(_), true) => return Some(Outcome::Undone),
            (Some(_), false) => return Some(Outcome::Refused),
        };
        self.stages.insert(key, stage);
        if outcome.is_none() && self.waiting.insert(key, call.clone()).is_none() {
            self.notices.push(if undoes {
                Notice::Undo { key, task, input }
            } else {
                Notice::Do { key, task, input }
            });
        }
        outcome
    }

    fn on_report(&mut self, report: Request) -> Result<(), Refusal> {
        let key = report.key();
        let (stage, outcome) = match report {
            Request::Done { .. } => (Stage::Done, Outcome::Done),
            Request::Refused { .. } => (Stage::Refused, Outcome::Refused),
            Request::Undone { .. } => (Stage::Undone, Outcome::Undone),
            _ => {
                let call = self.waiting.remove(&key).ok_or(Refusal::NotInProgress)?;
                let outcome =
                    if call.action == Action::Undo { Outcome::Refused } else { Outcome::RetryLater };
                self.answers.push(call.answer(outcome));
                return Ok(());
            }
        };
        let is_working = self.waiting.contains_key(&key);
        match (self.stages.get(&key).copied(), stage) {
            _ if !self.has_room_for(key.owner) => return Err(Refusal::Full),
            _ if self.owners.get(&key.owner).is_some_and(|(_, first)| key.saga < *first) => {
                return Err(Refusal::Forgotten);
            }
            (None, _) if self.stages.len() == self.config.max_keys => return Err(Refusal::Full),
            (None, _) => _ = self.owners.entry(key.owner).or_default(),
            (Some(known), _) if known == stage => {}
            (Some(Stage::Doing), Stage::Done | Stage::Refused) | (Some(Stage::Undoing), Stage::Undone) => {}
            _ if is_working => return Err(Refusal::InProgress),
            (Some(Stage::Doing | Stage::Done), Stage::Undone) => {}
            _ => return Err(Refusal::Contradiction),
        }
        self.stages.insert(key, stage);
        self.answers.extend(self.waiting.remove(&key).map(|call| call.answer(outcome)));
        Ok(())
    }
}
