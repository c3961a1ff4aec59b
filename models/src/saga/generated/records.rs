//! The records of an engine on Raft. Each fits into a command, also after that limit was lowered, and each suits the active level.

use std::mem::take;
use std::time::Duration;

use quorate::durable::Record;
use quorate::id::{NodeId, RequestId};
use quorate::on_raft::Replicated;
use quorate::saga::workflow::{
    Call, Cell, Command, Config, Engine, Entry, MAX_NAME_BYTES, Member, Notice, Plan, PlanStep, Refusal,
    Remedy, Request, Returned, Status, WallTime, Work,
};
use quorate::saga::{Kind, Version};
use quorate::wire::Encoding;

use super::fixture::{Fixture, SECOND, START, calls_in, config_of, start};
use super::plans::{Draft, STEP_NAMES};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

pub(super) const GENERATOR: Generator = Generator {
    claim: "each record of an engine fits into a command, and suits the level",
    must_reach: &[TOO_LARGE],
    run,
};

const TOO_LARGE: &str = "a value finds no room in a command";
const ID: RequestId = RequestId(1);
const KEYS: usize = 6;

struct World<'a> {
    run: &'a mut Run,
    random: Dice,
    draft: Draft,
    config: Config,
    fixture: Fixture,
    command_bytes: usize,
    level: u8,
    now: WallTime,
    calls: Vec<Call>,
}

fn run(run: &mut Run) {
    let mut random = run.dice();
    pause_until_level(&mut random);
    combine_errors(&mut random);
    let draft = Draft::random("order", 1, &mut random);
    let mut config = config_of(vec![draft.plan()]);
    config.retention = 9 * SECOND;
    config.set_sagas_per_block(random.pick(&[1, 2, 3]));
    config.set_log_entries_per_saga(0);
    let level = random.pick(&[0, 1, 2, 2]);
    let fixture = Fixture::new(&config);
    let mut world =
        World { run, random, draft, config, fixture, command_bytes: 0, level, now: START, calls: Vec::new() };
    world.restart();
    for _ in 0..200 {
        world.run.count_events(1);
        world.next_move();
    }
    world.heal();
}

impl World<'_> {
    fn restart(&mut self) {
        self.command_bytes = self.random.pick(&[1500, 2500, 4000]);
        let mut member = Member { me: NodeId(1), config: self.config.clone().into() };
        Engine::fit_to_records(&mut member, self.command_bytes);
        self.fixture.restart(&member.config, 0);
        self.fixture.engine.set_level(self.level);
        self.calls.clear();
    }

    fn next_move(&mut self) {
        let key = self.random.index(KEYS).to_string().into();
        let step = self.random.pick(&STEP_NAMES).into();
        let value = vec![1; self.random.pick(&[0, 1, 100, 400, 900, 1400, 2400])].into();
        let command = match self.random.index(100) {
            0..5 => return self.restart(),
            5..55 => {
                let Some(call) = self.random.take(&mut self.calls) else { return self.pass_second() };
                let reason = "é".repeat(self.random.pick(&[1, 200])).into();
                call.answer(match self.random.index(13) {
                    0..3 => Returned::Failed(reason),
                    3 => Returned::NotBegun(reason),
                    4 => Returned::Unreadable { reason, has_begun: true },
                    5 => Returned::NotYet(SECOND),
                    6 => Returned::Refused(reason),
                    7 => Returned::Mistaken(reason),
                    _ => Returned::Done(value),
                })
            }
            55..60 => Command::Cancel { id: ID, key },
            60..68 => Command::Signal { id: ID, key, step, value, unfit: Vec::new() },
            68..76 => {
                let remedy = self.random.pick(&[Remedy::Retry, Remedy::GiveUp, Remedy::Done(value)]);
                Command::Resolve { id: ID, key, step, remedy, unfit: Vec::new() }
            }
            76..79 => Command::wake(ID, key, &step),
            _ => {
                let items = self.draft.steps.iter().filter_map(|step| step.items.map(|_| 1)).collect();
                Command::start(ID, key, "order".into(), Version(1), value, items)
            }
        };
        self.send(command);
    }

    fn send(&mut self, command: Command) {
        let is_bounded = matches!(command, Command::Answer { .. } | Command::Cancel { .. } | Command::Tick);
        let request = Request { now: self.now, command: command.clone() };
        assert_eq!(Engine::adds_work(&request), !is_bounded, "only a command with a new value adds work");
        let notices = self.fixture.send(self.now, command.clone());
        for notice in &notices {
            if let Notice::Refused { reason: Refusal::TooLarge { bytes, limit }, .. } = notice {
                assert!(
                    bytes > limit && *limit < self.command_bytes,
                    "{notice:?} must name an exceeded limit"
                );
                if let Command::Start { input, .. } | Command::StartWithItems { input, .. } = &command {
                    assert!(input.len() + 1200 > self.command_bytes, "a small input must fit");
                }
                self.run.reach(TOO_LARGE);
            }
        }
        self.calls.extend(calls_in(notices));
        for record in self.fixture.records() {
            let declared = Engine::size_bytes(record);
            let encoded = Encoding::Postcard.encode(record).unwrap().len();
            assert!(declared <= self.command_bytes, "{record:?} must fit into {} bytes", self.command_bytes);
            assert!(encoded <= declared + 32, "{record:?} must declare about its {encoded} bytes");
            let needs_archive =
                matches!(record, Record::Put { value: Cell::Floors { .. } | Cell::Time(_), .. })
                    || record.appended().any(|(_, entry)| matches!(entry, Entry::Block(_)));
            assert!(self.level == 2 || !needs_archive, "{record:?} must wait for level 2");
        }
    }

    fn pass_second(&mut self) {
        self.now = self.now.after(SECOND);
        if self.fixture.wants_time(self.now) {
            self.send(Command::Tick);
        }
    }

    /// All functions succeed, and an operator gives up each stuck step.
    fn heal(&mut self) {
        self.restart();
        for _ in 0..100 {
            self.pass_second();
            for call in take(&mut self.calls) {
                self.send(call.answer(Returned::Done([].into())));
            }
            let mut commands = Vec::new();
            for saga in self.fixture.engine.sagas() {
                let is_paused = saga.status(true) == Status::Paused;
                let remedy = if is_paused { Remedy::Retry } else { Remedy::GiveUp };
                let stuck = saga.stuck().iter().next().map(|step| usize::from(step.0));
                if let Some(at) = stuck.or(is_paused.then_some(0)) {
                    let step = saga.outline.steps[at].clone();
                    commands.push(Command::Resolve {
                        id: ID,
                        key: saga.key.clone(),
                        step,
                        remedy,
                        unfit: Vec::new(),
                    });
                }
            }
            commands.into_iter().for_each(|command| self.send(command));
        }
        self.fixture.assert_idle();
    }
}

fn single_step() -> Config {
    let mut step = PlanStep::new("pack", Kind::Compensatable, Work::Call, Vec::new());
    step.policy.max_attempts = 1;
    step.policy.backoff = Duration::ZERO;
    config_of(vec![Plan::new("order", Version(1), None, vec![step]).unwrap()])
}

/// At level 0, an unstorable result pauses its saga. The next level continues it.
fn pause_until_level(random: &mut Dice) {
    let mut fixture = Fixture::new(&single_step());
    let level = random.pick(&[0, 1]);
    fixture.engine.set_level(level);
    let call = calls_in(fixture.send(START, start("order", 0))).remove(0);
    let notices = fixture.send(START, call.answer(Returned::Unstorable("no form".into())));
    let expected = if level == 0 { Status::Paused } else { Status::Stuck };
    assert!(
        matches!(&notices[..], [Notice::Settled(saga)] if saga.status(true) == expected),
        "it is {expected:?}"
    );
    fixture.engine.set_level(level + 1);
    let calls = calls_in(fixture.send(START, Command::Tick));
    assert_eq!(calls.len(), usize::from(level == 0), "a new level must continue exactly a paused saga");
}

/// The error that has caused a compensation outlasts the errors of that compensation, and restarts.
fn combine_errors(random: &mut Dice) {
    let config = single_step();
    let mut fixture = Fixture::new(&config);
    let cause = "c".repeat(random.pick(&[5, 300]));
    let mut call = calls_in(fixture.send(START, start("order", 0))).remove(0);
    call = calls_in(fixture.send(START, call.answer(Returned::Failed(cause.as_str().into())))).remove(0);
    let first = call.saga.steps[0].error.clone().expect("a failure leaves an error");
    assert_eq!(*first, cause[..cause.len().min(MAX_NAME_BYTES)], "an error has at most 256 bytes");
    for letter in ["x", "y", "z"] {
        let reason = letter.repeat(random.pick(&[0, 4, 300]));
        let restarts = random.one_in(3);
        let command = if restarts {
            fixture.restart(&config, 0);
            Command::Tick
        } else if reason.is_empty() && random.one_in(2) {
            call.answer(Returned::NotYet(Duration::ZERO))
        } else {
            call.answer(Returned::Failed(reason.as_str().into()))
        };
        call = calls_in(fixture.send(START, command)).remove(0);
        let error = call.saga.steps[0].error.clone().unwrap();
        let (own, of_undo) = error.split_once("; its compensation: ").unwrap_or((&error, ""));
        let is_part = |part: &str, whole: &str| whole.starts_with(part) && part.len() >= whole.len().min(100);
        let has_reason = if restarts { !of_undo.is_empty() } else { is_part(of_undo, &reason) };
        assert!(
            error.len() <= MAX_NAME_BYTES && is_part(own, &cause) && has_reason,
            "{error:?} must have both errors"
        );
    }
}
