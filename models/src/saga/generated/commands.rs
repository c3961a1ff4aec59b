//! Every command and every answer in any order, while time passes and restarts change the plans and the limits.
//!
//! In some runs, disaster recoveries hold all open sagas.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate::id::{ClusterId, RequestId};
use quorate::saga::workflow::{
    Call, Command, Config, Filter, HoldAction, MAX_KEY_BYTES, Remedy, Returned, Work,
};
use quorate::saga::{Action, SagaId, Version};

use super::fixture::{Fixture, SECOND};
use super::holds::reconcile;
use super::plans::{Draft, STEP_NAMES, TRUE_RESULTS};
use super::reference::{Poll, Step};
use super::store::Store;
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

const ID: RequestId = RequestId(1);
const KEYS: usize = 12;
const MOVES: usize = 300;

pub(super) const GENERATOR: Generator =
    Generator { claim: "an engine agrees with its reference", must_reach: &[ARCHIVED, WOKEN], run };

const ARCHIVED: &str = "an engine archives a saga";
const WOKEN: &str = "a running call is woken";

fn run(run: &mut Run) {
    for has_disasters in [false, true].repeat(3) {
        let mut world = World::new(run.dice(), has_disasters);
        world.restart(0);
        for _ in 0..MOVES {
            run.count_events(1);
            world.next_move();
            if world.fixture.engine.archive_bytes() > 0 {
                run.reach(ARCHIVED);
            }
            let mut steps = world.store.sagas.values().flat_map(|saga| &saga.steps);
            if steps.any(|step| step.poll == Poll::Woken && step.seen.running.is_some()) {
                run.reach(WOKEN);
            }
        }
        world.heal();
    }
}

struct World {
    random: Dice,
    drafts: [Rc<Draft>; 3],
    fixture: Fixture,
    store: Store,
    /// One in this many calls does not succeed.
    failure_period: u32,
    /// One in this many calls answers "not yet".
    poll_period: u32,
    has_disasters: bool,
    answered: Vec<Call>,
}

impl World {
    fn new(mut random: Dice, has_disasters: bool) -> Self {
        let mut config = Config::new(ClusterId(1), Vec::new(), 0);
        config.retention = SECOND * random.pick(&[2, 4, 9]);
        config.max_saga_bytes = random.pick(&[6, 1000, 1000]);
        let versions = [("order", 1), ("order", 2), ("refund", 1)];
        Self {
            drafts: versions.map(|(name, version)| Rc::new(Draft::random(name, version, &mut random))),
            fixture: Fixture::new(&config),
            store: Store::new(config),
            failure_period: random.pick(&[2, 2, 5]),
            poll_period: random.pick(&[3, 6, 20]),
            has_disasters,
            answered: Vec::new(),
            random,
        }
    }

    fn next_move(&mut self) {
        let records_of_move = self.fixture.records_of_move();
        if records_of_move > 0 && self.random.one_in(6) {
            let lost_records = self.random.index(records_of_move + 1);
            self.restart(lost_records);
        } else if self.random.one_in(if self.store.run.is_drained { 3 } else { 60 }) {
            self.restart(0);
        } else if self.has_disasters && self.random.one_in(40) {
            let backup = self.fixture.backup(&self.store.config, 0);
            self.fixture = Fixture::recovered(backup, &mut self.store.config);
            self.store.hold_all(&self.fixture.engine);
            self.restart(0);
        } else if self.random.one_in(14) {
            self.pass_second();
        } else {
            if self.random.one_in(25) {
                self.store.now = self.store.now.after(SECOND);
            }
            self.send_any();
        }
    }

    /// The engine learns the time only if it asks, so a missing alarm shows.
    fn pass_second(&mut self) {
        self.store.now = self.store.now.after(SECOND);
        if self.fixture.wants_time(self.store.now) {
            self.send(Command::Tick);
        } else {
            self.store.judge(Command::Tick, None, &[]);
        }
        self.store.compare_table(&self.fixture.engine);
    }

    /// All functions succeed, and an operator gives up each saga that needs one.
    fn heal(&mut self) {
        self.deploy(self.drafts.to_vec(), 0);
        self.send(Command::Tick);
        self.send(reconcile(HoldAction::Lift));
        for id in self.store.list(Filter::NeedsOperator).collect::<Vec<_>>() {
            self.send(reconcile(HoldAction::Release(self.store.sagas[&id].key.clone())));
        }
        self.store.now = self.store.now.max(self.store.keeps_keys_until);
        self.send(Command::Tick);
        for _ in 0..200 {
            while let Some(open) = self.store.run.calls.first() {
                self.send(open.call.answer(Returned::Done([].into())));
            }
            for id in self.store.list(Filter::NeedsOperator).collect::<Vec<_>>() {
                let saga = &self.store.sagas[&id];
                let steps = saga.steps.iter().filter(|step| !step.seen.is_given_up);
                let step = steps.max_by_key(|step| step.seen.is_stuck).unwrap_or(&saga.steps[0]).name.clone();
                let key = saga.key.clone();
                self.send(Command::Resolve { id: ID, key, step, remedy: Remedy::GiveUp, unfit: Vec::new() });
            }
            self.pass_second();
            if self.store.sagas.is_empty() {
                break;
            }
        }
        self.pass_second();
        self.fixture.assert_idle();
    }

    fn restart(&mut self, lost_records: usize) {
        let random = &mut self.random;
        let mut deployed = Vec::new();
        for draft in &self.drafts {
            match random.index(14) {
                0 => {}
                1 => deployed.push(Rc::new(draft.changed_in_place(random))),
                _ => deployed.push(draft.clone()),
            }
        }
        random.shuffle(&mut deployed);
        self.deploy(deployed, lost_records);
        // Until the first request completes a move, the table may seem full.
        if lost_records > 0 && self.store.config.max_sagas < KEYS {
            self.send(Command::Tick);
        }
        self.send_any();
        self.store.compare_table(&self.fixture.engine);
    }

    fn deploy(&mut self, deployed: Vec<Rc<Draft>>, lost_records: usize) {
        let random = &mut self.random;
        let config = &mut self.store.config;
        config.plans = deployed.iter().map(|draft| draft.plan()).collect();
        config.nonce += 1;
        config.set_sagas_per_block(random.pick(&[0, 1, 2, 2, 3, 4]));
        config.max_sagas = random.pick(&[5, 99, 99]);
        config.max_archive_bytes = random.pick(&[1500, usize::MAX, usize::MAX]);
        config.max_calls = random.pick(&[1, 3, 6, 99]);
        config.max_restarts = random.pick(&[1, 2, 6]);
        config.set_log_entries_per_saga(random.pick(&[0, 1]));
        self.fixture.restart(config, lost_records);

        self.answered.extend(self.store.run.calls.drain(..).map(|open| open.call));
        self.store.now = self.store.now.after(SECOND * random.pick(&[0, 0, 1, 3]));
        self.store.restart(deployed);
    }

    fn send_any(&mut self) {
        // A key may outlast its retention until the engine learns the time.
        if self.store.has_expired_saga() {
            self.send(Command::Tick);
        }
        let command =
            self.command().filter(|it| !self.gives_up_active_step(it)).unwrap_or_else(|| self.start());
        let polled = self.store.run.calls.iter().map(|open| &open.call).find(|call| {
            matches!(command, Command::Answer { saga, step, number, returned: Returned::NotYet(_) }
                if (saga, step, number) == (call.saga.id, call.step, call.number))
        });
        let polled = polled.cloned();
        self.send(command);
        if let Some(call) = polled.filter(|_| self.random.one_in(3)) {
            self.tear_pause(&call);
        }
    }

    /// Whether `command` gives up a step that runs or was woken. The reference keeps no earlier answers, so it
    /// cannot tell whether such a step is polling.
    fn gives_up_active_step(&self, command: &Command) -> bool {
        let Command::Resolve { key, step: name, remedy: Remedy::GiveUp, .. } = command else { return false };
        let steps = self.store.sagas.values().filter(|saga| saga.key == *key).flat_map(|saga| &saga.steps);
        let mut named = steps.filter(|step| step.name == *name && !step.seen.is_stuck && step.seen.calls > 0);
        named.any(|step| step.poll == Poll::Woken || step.seen.running.is_some() && step.seen.calls > 1)
    }

    /// A pause takes several entries. A crash between them must cost no more than a crash during the call.
    fn tear_pause(&mut self, call: &Call) {
        let torn = self.fixture.torn(&self.store.config, &mut self.random);
        let Some(saga) = torn.engine.sagas().find(|saga| saga.id == call.saga.id) else { return };
        let at = usize::from(call.step.0);
        if saga.progress.cause.is_none() {
            assert!(saga.steps[at].may_have_effect, "a poll may have had an effect: {saga:?}");
        }
        if call.action == Action::Undo || !self.store.sagas[&saga.id].steps[at].defined.is_at_most_once {
            let failures = saga.progress.failed_attempts.get(call.step);
            assert!(failures <= call.saga.progress.failed_attempts.get(call.step), "{saga:?}");
            assert!(saga.steps[at].restarts <= call.saga.steps[at].restarts + 1, "{saga:?}");
        }
    }

    fn send(&mut self, command: Command) {
        let engine = &self.fixture.engine;
        let config = &self.store.config;
        let archive_bytes = if engine.holds_starts() { 0 } else { engine.archive_bytes() };
        let usage = [(archive_bytes, config.max_archive_bytes), (engine.sagas().len(), config.max_sagas)];
        let reached_limit = usage.into_iter().find(|(used, limit)| used >= limit).map(|(_, limit)| limit);
        let notices = self.fixture.send(self.store.now, command.clone());
        self.store.judge(command, reached_limit, &notices);
    }

    /// `None` stands for a start.
    fn command(&mut self) -> Option<Command> {
        Some(match self.random.index(if self.has_disasters { 170 } else { 112 }) {
            0..42 => {
                let call = self.random.try_pick(&self.store.run.calls)?.call;
                self.answered.push(call.clone());
                call.answer(self.returned())
            }
            42..45 => self.outdated_call()?.answer(self.returned()),
            45..48 => begun(&self.random.try_pick(&self.store.run.calls)?.call),
            48 => begun(&self.outdated_call()?),
            49..53 => Command::Cancel { id: ID, key: self.key() },
            53..60 => {
                let (key, step) = self.target(Filter::Open, |step| step.defined.work != Work::Call)?;
                Command::Signal { id: ID, key, step, value: self.value(), unfit: self.unfit() }
            }
            60..76 => {
                let (key, step) = if self.random.one_in(6) {
                    self.target(Filter::Open, |step| step.poll == Poll::Pauses)?
                } else {
                    self.target(Filter::NeedsOperator, |step| step.seen.is_stuck)?
                };
                let done = Remedy::Done(self.value());
                let remedies = [
                    Remedy::Retry,
                    Remedy::Retry,
                    Remedy::GiveUp,
                    Remedy::Undone,
                    Remedy::WithoutEffect,
                    done,
                ];
                Command::Resolve {
                    id: ID,
                    key,
                    step,
                    remedy: self.random.pick(&remedies),
                    unfit: self.unfit(),
                }
            }
            76..81 => Command::List {
                id: ID,
                filter: self.random.pick(&[Filter::All, Filter::All, Filter::Open, Filter::NeedsOperator]),
                after: SagaId(self.store.last_id.saturating_sub(self.random.index(2 * KEYS) as u64)),
                limit: self.random.pick(&[0, 1, 2, 3, usize::MAX]),
            },
            81..84 => Command::Get { id: ID, key: self.key() },
            84 => {
                let limit = SECOND * self.random.pick(&[0, 0, 1]);
                self.random.pick(&[Command::Drain, Command::DrainWithin(limit), Command::DrainWithin(limit)])
            }
            85..100 => return None,
            100..111 => self.wake()?,
            111..125 => self.hold_action(),
            _ => {
                let (key, step) = self.target(Filter::NeedsOperator, |_| true)?;
                let done = Remedy::Done(self.value());
                let remedy = self.random.pick(&[done.clone(), done, Remedy::Undone]);
                Command::Resolve { id: ID, key, step, remedy, unfit: Vec::new() }
            }
        })
    }

    fn wake(&mut self) -> Option<Command> {
        let is_waiting = |step: &Step| step.seen.running.is_some() || step.backoff.1.0 > 0;
        let (key, step) = self.target(Filter::Open, is_waiting)?;
        Some(Command::wake(ID, key, &step))
    }

    fn hold_action(&mut self) -> Command {
        let key = self.target(Filter::NeedsOperator, |_| true).map_or_else(|| self.key(), |(key, _)| key);
        reconcile(match self.random.index(8) {
            0..3 => HoldAction::Cancel(key),
            3..6 => HoldAction::Release(key),
            6 => HoldAction::Removed(SagaId(self.store.last_id)),
            _ => HoldAction::Lift,
        })
    }

    fn start(&mut self) -> Command {
        let draft = self.random.pick(&self.drafts);
        let with_items = draft.steps.iter().filter(|step| step.items.is_some());
        let mut items: Vec<_> = with_items.map(|_| self.random.pick(&[0, 1, 2, 3])).collect();
        match (self.random.index(40), items.first_mut()) {
            (0, _) => items.push(1),
            (1, _) => _ = items.pop(),
            (2, Some(count)) => *count = self.random.pick(&[65, u32::MAX]),
            _ => {}
        }
        let odd_key =
            self.random.one_in(25).then(|| self.random.pick(&[0, MAX_KEY_BYTES, MAX_KEY_BYTES + 1]));
        let key = odd_key.map_or_else(|| self.key(), |bytes| "k".repeat(bytes).into());
        Command::start(ID, key, draft.name.clone(), draft.version, self.value(), items)
    }

    /// A key and a step. Most often they are those of a listed saga, and of a step that suits the command.
    fn target(&mut self, filter: Filter, suits: fn(&Step) -> bool) -> Option<(Arc<str>, Arc<str>)> {
        if self.random.one_in(5) {
            return Some((self.key(), self.random.pick(&STEP_NAMES).into()));
        }
        let listed: Vec<_> = self.store.list(filter).collect();
        let saga = &self.store.sagas[&self.random.try_pick(&listed)?];
        let mut steps: Vec<_> = saga.steps.iter().collect();
        self.random.shuffle(&mut steps);
        let step = steps.iter().find(|step| suits(step)).unwrap_or(&steps[0]);
        Some((saga.key.clone(), step.name.clone()))
    }

    fn outdated_call(&mut self) -> Option<Call> {
        self.random.try_pick(&self.answered[self.answered.len().saturating_sub(4)..])
    }

    fn returned(&mut self) -> Returned {
        if self.random.one_in(self.poll_period) {
            return Returned::NotYet(self.random.pick(&[Duration::ZERO, SECOND, 3 * SECOND, Duration::MAX]));
        }
        if !self.random.one_in(self.failure_period) {
            return Returned::Done(self.value());
        }
        let reason = self.random.pick(&["", "no", "défaut"]).into();
        match self.random.index(13) {
            0 | 1 => Returned::Refused(reason),
            2 => Returned::Unreadable { reason, has_begun: self.random.one_in(2) },
            3 => Returned::Unstorable(reason),
            4 => Returned::NotBegun(reason),
            5 => Returned::Mistaken(reason),
            6 | 7 => Returned::NotSent(reason),
            _ => Returned::Failed(reason),
        }
    }

    fn key(&mut self) -> Arc<str> {
        self.random.index(KEYS).to_string().into()
    }

    fn value(&mut self) -> Arc<[u8]> {
        if self.random.one_in(2) {
            return self.random.pick(&TRUE_RESULTS).into();
        }
        vec![3; self.random.pick(&[0, 0, 1, 2, 7])].into()
    }

    fn unfit(&mut self) -> Vec<(Arc<str>, Version)> {
        let unfit = self.drafts.iter().filter(|_| self.random.one_in(10));
        unfit.map(|draft| (draft.name.clone(), draft.version)).collect()
    }
}

fn begun(call: &Call) -> Command {
    Command::Begun { saga: call.saga.id, step: call.step, number: call.number }
}
