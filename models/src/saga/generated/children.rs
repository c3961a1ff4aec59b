//! Trips with nested children, under refusals, cancellations, deadlines, torn records, new versions, a full
//! store and disaster recoveries. There is no reference: the books of the hotels and the bank are the oracle.

use std::collections::{BTreeMap, BTreeSet};

use quorate::id::RequestId;
use quorate::saga::workflow::{
    Call, Command, Config, HoldAction, ItemOrder, Notice, Plan, PlanStep, Refusal, Remedy, Returned, Status,
    WallTime, Work, Workflow,
};
use quorate::saga::{Action, Kind, StepId, Version};

use super::fixture::{Fixture, SECOND, START, calls_in, config_of};
use super::holds::reconcile;
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};
use crate::generated::inputs::record;

pub(super) const GENERATOR: Generator = Generator {
    claim: "a trip with children is paid with all its rooms, or unpaid with none",
    must_reach: &[PAID, RELEASED, HELD_CHILD],
    run,
};

const PAID: &str = "a parent of nested children completes";
const RELEASED: &str = "a compensated parent has undone a room";
const HELD_CHILD: &str = "a child is held with its parent";
const ID: RequestId = RequestId(1);
/// The stays of the one leg of a trip.
const STAYS: u32 = 2;

struct World<'a> {
    run: &'a mut Run,
    random: Dice,
    config: Config,
    fixture: Fixture,
    now: WallTime,
    calls: Vec<Call>,
    has_faults: bool,
    /// The name of the step behind each effect that exists, by its step key.
    effects: BTreeMap<String, String>,
    /// The step keys that were refused, and those whose effect was undone.
    refused: BTreeSet<String>,
    undone: BTreeSet<String>,
    /// The end of each trip, by the part that all call keys of its family begin with.
    ends: BTreeMap<String, Status>,
}

fn run(run: &mut Run) {
    for _ in 0..3 {
        let mut random = run.dice();
        let mut config = config_of(plans(&mut random));
        config.retention = SECOND * random.pick(&[0, 2, 1000]);
        config.set_sagas_per_block(random.pick(&[0, 1, 3]));
        config.max_archive_bytes = random.pick(&[3000, usize::MAX]);
        config.max_sagas = random.pick(&[1, 8, 99]);
        config.max_calls = random.pick(&[2, 99]);
        config.max_restarts = u16::MAX;
        config.set_log_entries_per_saga(random.pick(&[0, 1]));
        let mut world = World {
            run,
            random,
            fixture: Fixture::new(&config),
            config,
            now: START,
            calls: Vec::new(),
            has_faults: true,
            effects: BTreeMap::new(),
            refused: BTreeSet::new(),
            undone: BTreeSet::new(),
            ends: BTreeMap::new(),
        };
        for _ in 0..200 {
            world.run.count_events(1);
            world.next_move();
        }
        world.heal();
        world.audit();
    }
}

/// A trip has a leg with several stays. Its pivot is a child that pays, and another child then sends a mail.
fn plans(random: &mut Dice) -> Vec<Plan> {
    use Kind::{Compensatable, Pivot, Retriable};

    let order = random.pick(&[ItemOrder::Parallel, ItemOrder::Sequential]);
    let mut plan = |name: &str, version, steps: &[(&str, Kind, Work)]| {
        let steps = (0_u8..).zip(steps).map(|(at, (name, kind, work))| {
            record(work);
            let mut step =
                PlanStep::new(name, *kind, *work, at.checked_sub(1).map(StepId).into_iter().collect());
            step.items = (*name == "stay").then_some(order);
            step.policy.max_attempts = 1000;
            step.policy.max_undo_attempts = 1000;
            step.policy.max_backoff = SECOND;
            step
        });
        let deadline = random.one_in(3).then_some(3 * SECOND);
        Plan::new(name, Version(version), deadline, steps.collect()).unwrap()
    };
    let book = ("book", Compensatable, Work::Call);
    let trip =
        [("leg", Compensatable, Work::Child), ("pay", Pivot, Work::Child), ("mail", Retriable, Work::Child)];
    vec![
        plan("trip", 1, &trip),
        plan("leg", 1, &[("stay", Compensatable, Work::Child)]),
        plan("stay", 1, &[book]),
        plan("stay", 2, &[book, ("confirm", Compensatable, Work::Call)]),
        plan("pay", 1, &[("charge", Pivot, Work::Call)]),
        plan("mail", 1, &[("send", Compensatable, Work::Call)]),
    ]
}

impl World<'_> {
    fn next_move(&mut self) {
        let keys: Vec<_> = self.fixture.engine.sagas().map(|saga| saga.key.clone()).collect();
        match (self.random.index(100), self.random.try_pick(&keys)) {
            (0..8, _) | (_, None) => {
                let key = self.random.index(4).to_string().into();
                self.send(Command::start(ID, key, "trip".into(), Version(1), [].into(), Vec::new()));
            }
            (8..11, Some(key)) => _ = self.send(Command::Cancel { id: ID, key }),
            (11..17, _) => self.pass_second(),
            (17, _) => self.recover_from_disaster(),
            _ => self.answer_any(),
        }
    }

    /// Sends a command. With faults, a crash may follow that loses any number of its records.
    fn send(&mut self, command: Command) -> Vec<Notice> {
        let mut notices = self.fixture.send(self.now, command);
        if self.has_faults && self.random.one_in(8) {
            self.config.nonce += 1;
            self.fixture.restart(&self.config, self.random.index(self.fixture.records().len() + 1));
            self.calls.clear();
            // If the crash has lost an end, the true one replaces it later.
            self.note_ends(&notices);
            notices = self.fixture.send(self.now, Command::Tick);
        }
        self.fixture.engine.check().unwrap();
        self.note_ends(&notices);
        self.calls.extend(calls_in(notices.clone()));
        notices
    }

    fn note_ends(&mut self, notices: &[Notice]) {
        let settled =
            notices.iter().filter_map(|it| if let Notice::Settled(saga) = it { Some(&**saga) } else { None });
        let archived: Vec<_> = self.fixture.engine.archived_sagas().collect();
        let sagas = self.fixture.engine.sagas().chain(&archived).chain(settled);
        for trip in sagas.filter(|saga| saga.parent_key().is_none() && saga.ended_at.is_some()) {
            self.ends.insert(family_of(&trip.call_key(StepId(0), Action::Do)), trip.status(true));
        }
    }

    fn pass_second(&mut self) {
        self.now = self.now.after(SECOND);
        self.send(Command::Tick);
    }

    fn answer_any(&mut self) {
        let Some(call) = self.random.take(&mut self.calls) else { return };
        let step = &call.saga.outline.steps[usize::from(call.step.0)];
        let name = step.split('[').next().unwrap();
        let key = call.step_key();
        let returned = if self.has_faults && self.random.one_in(15) {
            Returned::Failed("timed out".into())
        } else if ["leg", "stay", "pay", "mail"].contains(&name) {
            let version = Version(if name == "stay" { self.random.pick(&[1, 2]) } else { 1 });
            let items = if name == "leg" { vec![STAYS] } else { Vec::new() };
            Returned::Child { name: name.into(), version, input: [].into(), items }
        } else if call.action == Action::Undo {
            self.effects.remove(&key);
            self.undone.insert(key);
            Returned::Done([].into())
        } else if self.refused.contains(&key) || !self.effects.contains_key(&key) && self.random.one_in(12) {
            self.refused.insert(key);
            Returned::Refused("no".into())
        } else {
            assert!(!self.undone.contains(&key), "a step follows its compensation: {call:?}");
            self.effects.insert(key, name.to_owned());
            Returned::Done([1].into())
        };
        self.send(call.answer(returned));
    }

    /// The disk lacks nothing, so no findings are needed. Each family is released by the key of its trip.
    fn recover_from_disaster(&mut self) {
        let backup = self.fixture.backup(&self.config, 0);
        self.fixture = Fixture::recovered(backup, &mut self.config);
        self.calls.clear();
        self.has_faults = false;
        self.send(reconcile(HoldAction::Lift));
        let open: Vec<Workflow> =
            self.fixture.engine.sagas().filter(|saga| saga.ended_at.is_none()).cloned().collect();
        assert_eq!((self.calls.len(), self.fixture.engine.sagas_needing_operator()), (0, open.len()));
        let (children, roots): (Vec<_>, Vec<_>) =
            open.iter().partition(|saga| open.iter().any(|other| Some(&*other.key) == saga.parent_key()));
        for child in children {
            self.run.reach(HELD_CHILD);
            let notices = self.send(reconcile(HoldAction::Release(child.key.clone())));
            assert_eq!(notices, [Notice::Refused { id: ID, reason: Refusal::BelongsToParent }]);
        }
        for root in roots {
            self.send(reconcile(HoldAction::Release(root.key.clone())));
        }
        assert!(self.fixture.engine.sagas().all(|saga| saga.status(true) != Status::Held));
        self.has_faults = true;
    }

    /// Only the child behind the pivot may leave its parent stuck. An operator gives that step up.
    fn heal(&mut self) {
        self.has_faults = false;
        for _ in 0..4 {
            self.pass_second();
            while !self.calls.is_empty() {
                self.answer_any();
            }
        }
        let stuck = self.fixture.engine.sagas().filter(|saga| saga.status(true) == Status::Stuck);
        for key in stuck.map(|saga| saga.key.clone()).collect::<Vec<_>>() {
            self.send(Command::Resolve {
                id: ID,
                key,
                step: "mail".into(),
                remedy: Remedy::GiveUp,
                unfit: Vec::new(),
            });
        }
        assert_eq!(self.fixture.engine.open_sagas(), 0, "each parent and each child must end");
        self.now = self.now.after(5000 * SECOND);
        for _ in 0..20 {
            self.pass_second();
        }
        self.fixture.assert_idle();
    }

    fn audit(&mut self) {
        assert!(
            self.effects.keys().all(|key| self.ends.contains_key(&family_of(key))),
            "an effect has no trip"
        );
        for (family, status) in &self.ends {
            let own = || self.effects.iter().filter(|(key, _)| family_of(key) == *family);
            let count = |step: &str| own().filter(|(_, name)| *name == step).count();
            if *status == Status::Compensated {
                assert_eq!(own().count(), 0, "{family} is compensated, but has effects");
                if self.undone.iter().any(|key| family_of(key) == *family) {
                    self.run.reach(RELEASED);
                }
            } else {
                let mails = usize::from(*status == Status::Completed);
                assert_eq!(
                    ["book", "charge", "send"].map(count),
                    [STAYS as usize, 1, mails],
                    "{family} is {status:?}"
                );
                self.run.reach(PAID);
            }
        }
    }
}

/// The nonce and the id of the trip from which a call key is derived.
fn family_of(call_key: &str) -> String {
    call_key.split('-').take(2).collect::<Vec<_>>().join("-")
}
