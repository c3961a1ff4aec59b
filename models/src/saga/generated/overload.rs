//! Bursts of sagas with a deadline queue for one step, which makes one call at a time.
//!
//! A call is *late* if it is the first that may have an effect, and has been queued for half of the time that
//! its saga had left. Only late calls may be overtaken, and only after a saga has missed its deadline. From then
//! on they must be, because otherwise each call would come just before its deadline and no saga would complete.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::id::RequestId;
use quorate::saga::workflow::{Call, Command, Notice, Plan, PlanStep, Returned, WallTime, Work, Workflow};
use quorate::saga::{Kind, SagaId, Version};

use super::fixture::{Fixture, SECOND, START, calls_in, config_of};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

pub(super) const GENERATOR: Generator = Generator {
    claim: "only late calls are overtaken, and only under overload",
    must_reach: &[OVERTAKEN, PATIENT],
    run,
};

const OVERTAKEN: &str = "a late call is overtaken";
const PATIENT: &str = "a late call keeps its position, because no deadline was missed";
const DEADLINE: Duration = Duration::from_secs(8);
/// The version of the plan that has the deadline. The other version has none, and shares the queue.
const TIMED: Version = Version(1);

#[derive(Debug)]
struct Queued {
    saga: SagaId,
    late_at: Option<WallTime>,
}

struct World<'a> {
    run: &'a mut Run,
    fixture: Fixture,
    kind: Kind,
    now: WallTime,
    queue: Vec<Queued>,
    running: Option<Call>,
    /// Whether the engine must have noticed a missed deadline since the queue was last empty.
    is_overloaded: bool,
    /// Whether a deadline was missed since the step was last idle. The engine may take this long to notice that
    /// its queue is empty.
    may_seem_overloaded: bool,
}

fn run(run: &mut Run) {
    let random = &mut run.dice();
    for kind in [Kind::Compensatable, random.pick(&[Kind::Compensatable, Kind::Pivot])] {
        let mut step = PlanStep::new("reserve", kind, Work::Call, Vec::new());
        step.policy.backoff = Duration::ZERO;
        step.policy.max_attempts = 1000;
        step.policy.max_undo_attempts = 1000;
        let plan = |version, deadline| Plan::new("order", version, deadline, vec![step.clone()]).unwrap();
        let mut config = config_of(vec![plan(TIMED, Some(DEADLINE)), plan(Version(2), None)]);
        config.max_calls = 1;
        config.set_sagas_per_block(random.pick(&[0, 1]));
        let mut world = World {
            run,
            fixture: Fixture::new(&config),
            kind,
            now: START,
            queue: Vec::new(),
            running: None,
            is_overloaded: false,
            may_seem_overloaded: false,
        };
        for burst in 0..4 {
            (0..30).for_each(|key| world.next_move(100 * burst + key, random));
            while let Some(call) = world.running.take() {
                world.send(call.answer(Returned::Done([].into())), Some(&call));
            }
        }
        assert_eq!(world.fixture.engine.open_sagas(), 0, "each saga must end after the bursts");
    }
}

impl World<'_> {
    fn next_move(&mut self, key: usize, random: &mut Dice) {
        self.run.count_events(1);
        match random.index(10) {
            0..4 => {
                let version = random.pick(&[TIMED, TIMED, TIMED, TIMED, Version(2)]);
                let key = key.to_string().into();
                self.send(
                    Command::start(RequestId(1), key, "order".into(), version, [].into(), vec![]),
                    None,
                );
            }
            4..7 => {
                self.now = self.now.after(SECOND * random.pick(&[1, 1, 2, 4]));
                self.send(Command::Tick, None);
            }
            _ => {
                let Some(call) = self.running.take() else { return };
                let returned = match random.index(8) {
                    0 => Returned::Failed("no route".into()),
                    1 => Returned::NotYet(Duration::ZERO),
                    2 => Returned::NotBegun("no thread".into()),
                    _ => Returned::Done([].into()),
                };
                self.send(call.answer(returned), Some(&call));
            }
        }
    }

    fn send(&mut self, command: Command, answered: Option<&Call>) {
        let has_begun = !matches!(command, Command::Answer { returned: Returned::NotBegun(_), .. });
        let notices = self.fixture.send(self.now, command);
        let mut ended = BTreeSet::new();
        for notice in &notices {
            match notice {
                Notice::Accepted { saga, .. } => self.enqueue(saga, false),
                Notice::Settled(saga) => _ = ended.insert(saga.id),
                _ => {}
            }
        }
        // Only its deadline ends a saga that is queued. The engine need not notice that before the saga's turn.
        let has_missed = |queued: &Queued| ended.contains(&queued.saga);
        self.is_overloaded |= self.queue.first().is_some_and(has_missed);
        self.may_seem_overloaded |= self.queue.iter().any(has_missed);
        self.queue.retain(|queued| !has_missed(queued));
        if let Some(call) = answered.filter(|call| !ended.contains(&call.saga.id)) {
            self.enqueue(&call.saga, has_begun || call.saga.steps[0].may_have_effect);
        }
        calls_in(notices).into_iter().for_each(|call| self.check_call(call));
        assert!(self.running.is_some() || self.queue.is_empty(), "{:?} must be called", self.queue);
        self.is_overloaded &= !self.queue.is_empty();
        self.may_seem_overloaded &= self.running.is_some();
    }

    /// Overtaking a pivot, or a step that needs its compensation anyway, would save no work.
    fn enqueue(&mut self, saga: &Workflow, may_have_effect: bool) {
        let is_timed = saga.progress.version == TIMED && self.kind == Kind::Compensatable;
        let deadline = saga.started_at.after(DEADLINE);
        if is_timed && deadline <= self.now {
            self.is_overloaded = true;
            self.may_seem_overloaded = true;
        }
        let late_at = (is_timed && !may_have_effect).then(|| WallTime(self.now.0.midpoint(deadline.0)));
        self.queue.push(Queued { saga: saga.id, late_at });
    }

    fn check_call(&mut self, call: Call) {
        let is_late = |queued: &Queued| queued.late_at.is_some_and(|at| at <= self.now);
        let at =
            self.queue.iter().position(|queued| queued.saga == call.saga.id).expect("the call is queued");
        let (overtaken, rest) = self.queue.split_at(at);
        if !overtaken.is_empty() {
            assert!(self.may_seem_overloaded, "without overload, {overtaken:?} must be called first");
            assert!(overtaken.iter().all(is_late), "only late calls may be overtaken: {overtaken:?}");
            self.run.reach(OVERTAKEN);
        }
        if is_late(&rest[0]) && !rest.iter().all(is_late) {
            assert!(!self.is_overloaded, "under overload, a late call must go last: {rest:?}");
            self.run.reach(PATIENT);
        }
        self.queue.remove(at);
        assert!(self.running.replace(call).is_none(), "one call must run at a time");
    }
}
