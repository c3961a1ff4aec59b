//! The order of calls: lanes take turns, and few of the steps that were running at several restarts run at once.

use std::collections::{BTreeMap, VecDeque};

use quorate::saga::workflow::{Call, Command, Config, Plan, PlanStep, Returned, WallTime, Work};
use quorate::saga::{Kind, SagaId, Version};

use super::fixture::{Fixture, SECOND, START, calls_in, config_of, start};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

pub(super) const GENERATOR: Generator = Generator {
    claim: "lanes take turns, and suspects wait exactly for the probations of others",
    must_reach: &[CROWD, ALONE],
    run,
};

const CROWD: &str = "a suspect waits for 32 others";
const ALONE: &str = "a suspect waits for a single other";
const NAMES: [&str; 3] = ["order", "refund", "audit"];

fn run(run: &mut Run) {
    let mut random = run.dice();
    let plan = |name| {
        let mut step = PlanStep::new("pay", Kind::Pivot, Work::Call, vec![]);
        // Each restart uses up an attempt, and `max_restarts` must be the limit that applies.
        step.policy.max_attempts = 1000;
        Plan::new(name, Version(1), None, vec![step]).unwrap()
    };
    let mut config = config_of(NAMES.map(plan).into());
    take_turns(config.clone(), &mut random);

    config.max_restarts = random.pick(&[2, 5, 6, 6, 8]);
    config.max_calls = 1000;
    let mut suspects =
        Suspects { fixture: Fixture::new(&config), config, now: START, sagas: BTreeMap::new() };
    let mut keys = 0..;
    for key in keys.by_ref().take(random.pick(&[4, 35])) {
        suspects.start(random.pick(&NAMES), key, run);
    }
    for key in keys.take(40) {
        run.count_events(1);
        match random.index(12) {
            0..4 => suspects.restart(run),
            4 => suspects.start(random.pick(&NAMES), key, run),
            5 | 6 => suspects.answer(&mut random, run),
            7 => suspects.set_clock_back(run),
            _ => suspects.pass(random.pick(&[1, 9, 10, 49, 59]), run),
        }
    }
    for _ in 0..suspects.sagas.len() {
        suspects.answer(&mut random, run);
    }
    assert!(suspects.sagas.is_empty(), "each suspect must be called once the restarts have ended");
}

/// One call runs at a time. Each lane is a queue, and the lane that was served last goes to the back.
fn take_turns(mut config: Config, random: &mut Dice) {
    config.max_calls = 1;
    let mut fixture = Fixture::new(&config);
    let mut turns: VecDeque<(&str, VecDeque<usize>)> = VecDeque::new();
    let mut running: Option<Call> = None;
    for key in 0..40 {
        let command = if let Some(call) = running.take_if(|_| random.one_in(3)) {
            call.answer(Returned::Done([].into()))
        } else {
            let name = random.pick(&NAMES);
            match turns.iter_mut().find(|(other, _)| *other == name) {
                Some((_, queue)) => queue.push_back(key),
                None => turns.push_back((name, [key].into())),
            }
            start(name, key)
        };
        let mut expected = None;
        if running.is_none()
            && let Some((name, mut queue)) = turns.pop_front()
        {
            expected = queue.pop_front();
            turns.extend((!queue.is_empty()).then_some((name, queue)));
        }
        let call = calls_in(fixture.send(START, command)).pop();
        assert_eq!(
            call.as_ref().map(|call| call.saga.key.parse().unwrap()),
            expected,
            "the saga whose turn it is"
        );
        running = running.or(call);
    }
}

struct Suspects {
    fixture: Fixture,
    config: Config,
    now: WallTime,
    /// The sagas that neither have ended nor are stuck.
    sagas: BTreeMap<SagaId, Saga>,
}

#[derive(Default)]
struct Saga {
    restarts: u16,
    call: Option<Call>,
    probation_ends_at: WallTime,
}

impl Suspects {
    /// The most suspects that may run with `saga`, itself included. `None` if it is no suspect.
    fn company(&self, saga: &Saga) -> Option<usize> {
        let is_suspect = 2 * saga.restarts >= self.config.max_restarts;
        is_suspect.then_some(if self.config.max_restarts - saga.restarts <= 2 { 1 } else { 32 })
    }

    /// The number of suspects on probation, and the most that they and `others` allow.
    fn probations<'a>(&'a self, others: impl Iterator<Item = &'a Saga>) -> (usize, usize) {
        let tried = || self.sagas.values().filter(|saga| saga.probation_ends_at > self.now);
        (
            tried().count(),
            tried().chain(others).filter_map(|saga| self.company(saga)).min().unwrap_or(usize::MAX),
        )
    }

    fn send(&mut self, command: Option<Command>, run: &mut Run) {
        let notices = command.map(|command| self.fixture.send(self.now, command));
        for call in calls_in(notices.unwrap_or_default()) {
            let id = call.saga.id;
            let saga = self.sagas.get(&id).expect("a step at the limit of restarts is not called");
            assert_eq!(call.saga.steps[0].restarts, saga.restarts, "the restarts of {id}");
            let mut length = 0;
            if self.company(saga).is_some() {
                let (count, limit) = self.probations([saga].into_iter());
                assert!(count < limit, "{id} must wait for the probation of {count} suspects");
                length = if saga.restarts + 1 == self.config.max_restarts { 60 } else { 10 };
            }
            let saga = self.sagas.get_mut(&id).unwrap();
            saga.probation_ends_at = if length == 0 { WallTime(0) } else { self.now.after(SECOND * length) };
            saga.call = Some(call);
        }
        let waiting = || self.sagas.values().filter(|saga| saga.call.is_none());
        assert!(waiting().all(|saga| self.company(saga).is_some()), "only a suspect may wait");
        if waiting().count() > 0 {
            let (count, limit) = self.probations(waiting());
            assert!(count >= limit, "a suspect must be called: {count} of {limit} are on probation");
            run.reach(if count == 32 { CROWD } else { ALONE });
        }
    }

    fn start(&mut self, name: &str, key: usize, run: &mut Run) {
        let id = self.fixture.engine.sagas().last().map_or(1, |last| last.id.0 + 1);
        self.sagas.insert(SagaId(id), Saga::default());
        self.send(Some(start(name, key)), run);
    }

    fn answer(&mut self, random: &mut Dice, run: &mut Run) {
        let calls: Vec<_> = self.sagas.values().filter_map(|saga| saga.call.as_ref()).collect();
        let Some(call) = random.try_pick(&calls).cloned() else { return };
        self.sagas.remove(&call.saga.id);
        self.send(Some(call.answer(Returned::Done([].into()))), run);
    }

    fn restart(&mut self, run: &mut Run) {
        self.fixture.restart(&self.config, 0);
        for saga in self.sagas.values_mut() {
            *saga = Saga { restarts: saga.restarts + u16::from(saga.call.is_some()), ..Saga::default() };
        }
        self.sagas.retain(|_, saga| saga.restarts < self.config.max_restarts);
        self.send(Some(Command::Tick), run);
    }

    fn pass(&mut self, seconds: u32, run: &mut Run) {
        self.now = self.now.after(SECOND * seconds);
        let tick = self.fixture.wants_time(self.now).then_some(Command::Tick);
        self.send(tick, run);
    }

    /// Each probation then lasts for the shorter of the two lengths.
    fn set_clock_back(&mut self, run: &mut Run) {
        self.send(Some(Command::Tick), run);
        let earlier = WallTime(self.now.0 - (1 << 50));
        for saga in self.sagas.values_mut() {
            let is_tried = saga.probation_ends_at > self.now;
            saga.probation_ends_at = if is_tried { earlier.after(10 * SECOND) } else { WallTime(0) };
        }
        self.now = earlier;
        self.fixture.set_clock(earlier);
        self.send(Some(Command::Tick), run);
    }
}
