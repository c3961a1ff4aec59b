//! Every command on a held saga of a random plan. The saga must stay at rest, must recover from each prefix
//! of its records, and must honour the accepted findings after its release.

use std::mem::take;
use std::sync::Arc;

use quorate::id::RequestId;
use quorate::internal::gateway::Message;
use quorate::on_raft::Replicated;
use quorate::saga::workflow::{
    Call, Command, Config, Engine, HoldAction, Notice, PlanStep, Refusal, Remedy, Returned, Status, WallTime,
    Work, Workflow,
};
use quorate::saga::{Action, Cause, Kind, StepId, StepSet, Version};
use quorate::wire::Encoding;

use super::fixture::{Fixture, SECOND, START, calls_in, config_of};
use super::group::Group;
use super::plans::Draft;
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

pub(super) const GENERATOR: Generator = Generator {
    claim: "a held saga changes only by an operator's findings, and honours them after its release",
    must_reach: &[OUT_OF_TURN, PASSES_STEP, FINDS_UNDO, KEEPS_RESULT],
    run,
};

const OUT_OF_TURN: &str = "a finding is out of turn";
const PASSES_STEP: &str = "a finding passes a step that leaves no trace";
const FINDS_UNDO: &str = "a compensation of a held saga is recorded";
const KEEPS_RESULT: &str = "a held saga keeps a result for its compensation";
const ID: RequestId = RequestId(1);
const KEY: &str = "order";

struct World<'a> {
    run: &'a mut Run,
    random: Dice,
    draft: Draft,
    config: Config,
    fixture: Fixture,
    now: WallTime,
    calls: Vec<Call>,
    /// The steps that an accepted finding has reported as done, and as undone.
    done: StepSet,
    undone: StepSet,
}

fn run(run: &mut Run) {
    if run.dice().one_in(10) {
        an_ordinary_cluster_forwards_no_action();
    }
    for _ in 0..8 {
        let mut random = run.dice();
        let draft = Draft::random("order", 1, &mut random);
        let mut config = config_of(vec![draft.plan()]);
        config.set_log_entries_per_saga(random.pick(&[0, 16]));
        let fixture = Fixture::new(&config);
        let empty = StepSet::EMPTY;
        let mut world = World {
            run,
            random,
            draft,
            config,
            fixture,
            now: START,
            calls: Vec::new(),
            done: empty,
            undone: empty,
        };
        world.run_until_disaster();
        for _ in 0..40 {
            if world.saga().status(true) == Status::Held {
                world.run.count_events(1);
                world.next_move();
            }
        }
        world.release();
    }
}

impl World<'_> {
    fn send(&mut self, command: Command) -> Vec<Notice> {
        let notices = self.fixture.send(self.now, command);
        self.calls.extend(calls_in(notices.clone()));
        self.fixture.engine.check().unwrap();
        for record in self.fixture.records() {
            let encoded = Encoding::Postcard.encode(record).unwrap().len();
            assert!(
                encoded <= Engine::size_bytes(record) + 32,
                "{record:?} must declare about its {encoded} bytes"
            );
        }
        notices
    }

    fn saga(&self) -> Workflow {
        self.fixture.engine.sagas().next().expect("the saga is retained").clone()
    }

    fn start(&mut self) {
        let items = self.draft.steps.iter().filter_map(|step| step.items.map(|_| 2)).collect();
        self.send(Command::start(ID, KEY.into(), "order".into(), Version(1), vec![7; 100].into(), items));
    }

    fn value(&mut self) -> Arc<[u8]> {
        [self.random.pick(&[0, 1])].into()
    }

    /// Runs the saga for a while, unless its start is lost, and recovers from the disk.
    fn run_until_disaster(&mut self) {
        let notices = self.send(reconcile(HoldAction::Lift));
        assert_eq!(notices, [Notice::Refused { id: ID, reason: Refusal::NotHeld }]);
        for _ in 0..self.random.index(6) {
            self.start();
            let value = self.value();
            let step = self.random.pick(&self.saga().outline.steps);
            let command = match (self.random.index(8), self.random.take(&mut self.calls)) {
                (0, _) => Command::Cancel { id: ID, key: KEY.into() },
                (1, Some(call)) => call.answer(Returned::Failed("no route".into())),
                (2, Some(call)) => call.answer(Returned::NotYet(SECOND)),
                (3.., Some(call)) => call.answer(Returned::Done(value)),
                _ => Command::Signal { id: ID, key: KEY.into(), step, value, unfit: Vec::new() },
            };
            self.now = self.now.after(SECOND / 2);
            self.send(command);
        }
        let lost_records = self.random.index(self.fixture.records().len() + 1);
        let backup = self.fixture.backup(&self.config, lost_records);
        self.fixture = Fixture::recovered(backup, &mut self.config);
        self.calls.clear();
        self.start();
        let saga = self.saga();
        assert!(self.calls.is_empty() && (saga.ended_at.is_some() || saga.status(true) == Status::Held));
    }

    fn next_move(&mut self) {
        self.now = self.now.after(SECOND * self.random.pick(&[0, 1, 100]));
        let before = self.saga();
        let step = self.random.pick(&before.outline.steps);
        let value = self.value();
        let key = KEY.into();
        let resolve = |remedy| Command::Resolve {
            id: ID,
            key: KEY.into(),
            step: step.clone(),
            remedy,
            unfit: Vec::new(),
        };
        let command = match self.random.index(100) {
            0..45 => resolve(Remedy::Done(value)),
            45..65 => resolve(Remedy::Undone),
            65..69 => resolve(Remedy::WithoutEffect),
            69..74 => resolve(Remedy::Retry),
            74 => resolve(Remedy::GiveUp),
            75..80 => reconcile(HoldAction::Cancel(key)),
            80..83 => reconcile(HoldAction::Lift),
            83..86 => reconcile(HoldAction::Removed(before.id)),
            86..91 => Command::Cancel { id: ID, key },
            91..94 => Command::wake(ID, key, &step),
            _ => Command::Signal { id: ID, key, step, value, unfit: Vec::new() },
        };
        let mut notices = self.send(command.clone());
        let gives_up = matches!(command, Command::Resolve { remedy: Remedy::GiveUp, .. });
        if self.random.one_in(4) && !gives_up {
            // After a crash during the request, the operator repeats it.
            let lost_records = self.random.index(self.fixture.records().len() + 1);
            self.fixture.restart(&self.config, lost_records);
            let is_accepted = |notices: &[Notice]| matches!(notices, [Notice::Accepted { .. }]);
            let was_accepted = is_accepted(&notices);
            notices = self.send(command.clone());
            assert_eq!(is_accepted(&notices), was_accepted, "{command:?} must be repeatable: {notices:?}");
        }
        let after = self.saga();
        assert!(self.calls.is_empty(), "a held saga must make no call");
        assert_eq!(after.status(true), if gives_up { Status::GivenUp } else { Status::Held });
        assert_eq!(self.fixture.engine.sagas_needing_operator(), usize::from(!gives_up));
        self.check_change(&command, &notices, &before, &after);
    }

    fn check_change(&mut self, command: &Command, notices: &[Notice], before: &Workflow, after: &Workflow) {
        if matches!(notices, [Notice::Refused { reason: Refusal::OutOfTurn, .. }]) {
            self.run.reach(OUT_OF_TURN);
        }
        let is_accepted = matches!(notices.last(), Some(Notice::Accepted { .. }));
        match command {
            Command::Resolve { step, remedy, .. } if is_accepted => {
                self.check_finding(before.step_named(step).unwrap(), remedy, before, after);
            }
            Command::Reconcile { action: HoldAction::Cancel(_), .. } if is_accepted => {
                assert_eq!(after.progress.cause, before.progress.cause.or(Some(Cause::Cancelled)));
                let pivot = self.pivot(before);
                assert!(
                    pivot.is_none_or(|pivot| !before.effects().contains(pivot)),
                    "the pivot may have an effect"
                );
            }
            _ => {
                let results =
                    |saga: &Workflow| Vec::from_iter(saga.steps.iter().map(|step| step.result.clone()));
                assert_eq!(after.progress, before.progress, "{command:?} is no finding");
                assert_eq!((results(after), after.effects()), (results(before), before.effects()));
            }
        }
    }

    fn check_finding(&mut self, step: StepId, remedy: &Remedy, before: &Workflow, after: &Workflow) {
        let is_compensating = before.progress.cause.is_some();
        match remedy {
            Remedy::Done(result) => {
                assert_eq!(after.step(step).unwrap().result.as_ref(), Some(result));
                assert!(
                    !self.config.skipped_steps(after).contains(step),
                    "a skipped step cannot have happened"
                );
                assert!(is_compensating || after.progress.done.contains(step));
                let others = after.effects().difference(StepSet::of(step));
                assert!(before.effects().is_superset(others), "only the named step gains an effect");
                if is_compensating && before.step(step).unwrap().result.is_none() {
                    assert_ne!(self.pivot(before), Some(step), "a compensation must not hide a payment");
                    self.run.reach(KEEPS_RESULT);
                }
                if after.progress.done.len() > before.progress.done.len() + 1 {
                    self.run.reach(PASSES_STEP);
                }
                self.done.insert(step);
            }
            Remedy::Undone => {
                assert!(is_compensating && !after.progress.done.contains(step));
                if before.effects().contains(step) && !before.given_up.contains(step) {
                    assert!(!after.effects().contains(step));
                    self.run.reach(FINDS_UNDO);
                }
                let mut lost = before.effects().difference(after.effects()).iter();
                let lacks_undo = |other| self.defined(before, other).lacks_undo;
                assert!(lost.all(|other| other == step || lacks_undo(other)), "another undo was passed over");
                self.undone.insert(step);
            }
            Remedy::WithoutEffect => {
                assert_eq!(self.pivot(before), Some(step));
                assert!(after.progress.cause.is_some() && !before.progress.done.contains(step));
            }
            other => assert_eq!(*other, Remedy::GiveUp, "a held saga must not be retried"),
        }
    }

    fn defined(&self, saga: &Workflow, step: StepId) -> &PlanStep {
        let name = saga.outline.steps[usize::from(step.0)].split('[').next();
        self.draft.steps.iter().find(|defined| name == Some(&defined.name)).expect("the step is in the plan")
    }

    fn pivot(&self, saga: &Workflow) -> Option<StepId> {
        saga.step_named(&self.draft.steps.iter().find(|step| step.kind == Kind::Pivot)?.name)
    }

    /// Releases the saga after a long hold. All functions succeed, and an operator gives up each stuck step.
    fn release(&mut self) {
        self.now = self.now.after(1000 * SECOND);
        let held = self.saga();
        self.send(reconcile(HoldAction::Release(KEY.into())));
        if held.progress.cause.is_none() && held.steps.iter().all(|step| !step.is_refused) {
            assert_ne!(
                self.saga().progress.cause,
                Some(Cause::DeadlineExceeded),
                "the hold must cost no time"
            );
        }
        let notices = self.send(reconcile(HoldAction::Cancel(KEY.into())));
        assert_eq!(notices, [Notice::Refused { id: ID, reason: Refusal::NotHeld }]);
        for _ in 0..100 {
            for call in take(&mut self.calls) {
                let recorded = if call.action == Action::Do { self.done } else { self.undone };
                assert!(!recorded.contains(call.step), "{call:?} repeats a recorded step");
                self.send(call.answer(Returned::Done([1].into())));
            }
            let saga = self.saga();
            if saga.ended_at.is_some() {
                self.assert_no_effect_is_forgotten(&saga);
                return self.fixture.restart(&self.config, 0);
            }
            let command = saga.stuck().iter().next().map_or(Command::Tick, |step| {
                let step = saga.outline.steps[usize::from(step.0)].clone();
                Command::Resolve { id: ID, key: KEY.into(), step, remedy: Remedy::GiveUp, unfit: Vec::new() }
            });
            self.now = self.now.after(SECOND);
            self.send(command);
        }
        panic!("a released saga must end: {:?}", self.saga());
    }

    fn assert_no_effect_is_forgotten(&self, saga: &Workflow) {
        for step in saga.effects().iter().filter(|_| saga.status(true) == Status::Compensated) {
            let defined = self.defined(saga, step);
            assert!(defined.lacks_undo && defined.work == Work::Call, "{} was not undone", defined.name);
        }
    }
}

pub(super) const fn reconcile(action: HoldAction) -> Command {
    Command::Reconcile { id: ID, action }
}

/// The leader may run a release that cannot decode the command, so the origin must answer by itself.
fn an_ordinary_cluster_forwards_no_action() {
    let mut group = Group::new(&|_, _| {});
    let follower = group.followers()[0];
    group.submit(follower, reconcile(HoldAction::Lift));
    group.deliver_except(|message| matches!(message, Message::Ask { .. }));
    assert_eq!(group.outcome(ID), Some(Ok(Notice::Refused { id: ID, reason: Refusal::NotHeld })));
}
