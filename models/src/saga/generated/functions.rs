//! The table of an application's functions: each step has one at a time, and no call waits for long to begin.

use std::mem::discriminant;
use std::time::Duration;

use quorate::internal::saga::{AfterCall, Beginning, CallTable};
use quorate::saga::workflow::{Call, Plan, PlanStep, Returned, Work};
use quorate::saga::{Kind, Version};
use quorate::time::Time;

use super::fixture::{Fixture, SECOND, START, calls_in, config_of, start};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

pub(super) const GENERATOR: Generator =
    Generator { claim: "a table of calls agrees with its reference", must_reach: &[], run };

/// The reference for one step.
struct Step {
    /// Its latest call.
    call: Call,
    /// When that call was made, while it needs an answer.
    open_since: Option<Time>,
    /// The deadline of that call, while it waits to begin.
    deadline: Option<Time>,
    /// The call whose function has the lock.
    function: Option<Call>,
    has_begun: bool,
}

impl Step {
    /// Returns whether the latest call still needed an answer.
    const fn close(&mut self) -> bool {
        self.deadline = None;
        self.open_since.take().is_some()
    }
}

struct World {
    table: CallTable,
    steps: Vec<Step>,
    now: Time,
    timeout: Duration,
    is_draining: bool,
}

fn run(run: &mut Run) {
    let random = &mut run.dice();
    let steps = ["pack", "pay"].map(|name| PlanStep::new(name, Kind::Compensatable, Work::Call, vec![]));
    let config = config_of(vec![Plan::new("order", Version(1), None, steps.into()).unwrap()]);
    let calls = calls_in(Fixture::new(&config).send(START, start("order", 0)));
    let mut world = World {
        table: CallTable::default(),
        steps: calls
            .into_iter()
            .map(|call| Step { call, open_since: None, deadline: None, function: None, has_begun: false })
            .collect(),
        now: Time::ZERO,
        timeout: SECOND * random.pick(&[1, 3, 5]),
        is_draining: false,
    };
    for _ in 0..300 {
        run.count_events(1);
        world.next_move(random);
        let deadline = world.steps.iter().filter_map(|step| step.deadline).min();
        assert_eq!(world.table.next_deadline(), deadline, "the next deadline");
        assert_eq!(world.table.is_idle(), world.steps.iter().all(|step| step.function.is_none()), "idleness");
    }
    for at in [0, 0, 1, 1] {
        world.end(at);
    }
    assert!(world.table.is_idle() && world.table.next_deadline().is_none(), "nothing must remain");
}

impl World {
    fn next_move(&mut self, random: &mut Dice) {
        let at = random.index(self.steps.len());
        let step = &mut self.steps[at];
        match random.index(100) {
            0..30 if step.open_since.is_none() => {
                step.call.number += 1;
                let wait = if step.has_begun { self.timeout } else { (self.timeout / 2).min(2 * SECOND) };
                step.open_since = Some(self.now);
                step.deadline = Some(self.now.after(wait));
                let starts = self.table.submit(&step.call, self.now, self.timeout);
                assert_eq!(starts, step.function.is_none(), "a function starts unless its step has one");
                step.function.get_or_insert_with(|| step.call.clone());
            }
            0..55 => {
                let Some(call) = step.function.as_ref().filter(|_| !step.has_begun) else { return };
                let expected = match step.open_since.filter(|_| call.number == step.call.number) {
                    None => Beginning::Closed,
                    Some(since) if since == self.now => Beginning::Prompt,
                    Some(_) => Beginning::Late,
                };
                assert_eq!(self.table.begin(call, self.now), expected, "only an open call begins");
                step.has_begun = expected != Beginning::Closed;
                step.deadline.take_if(|_| step.has_begun);
            }
            55..68 => self.end(at),
            68..88 => self.pass_second(),
            88..97 => {
                assert_eq!(
                    self.table.abandon(&step.call),
                    step.close(),
                    "whether an abandoned call was open"
                );
            }
            97 | 98 => {
                self.table.cancel_all();
                self.steps.iter_mut().for_each(|step| _ = step.close());
            }
            _ => {
                self.is_draining = true;
                self.table.begin_drain();
            }
        }
    }

    fn end(&mut self, at: usize) {
        let step = &mut self.steps[at];
        let Some(call) = step.function.take() else { return };
        let result = std::mem::take(&mut step.has_begun).then(|| Returned::Done([].into()));
        let after = self.table.end(&call, result.clone());
        let is_expected = if step.open_since.is_some() && call.number != step.call.number {
            step.function = Some(step.call.clone());
            matches!(&after, AfterCall::Start(next) if *next == step.call)
        } else {
            match (step.close(), result) {
                (true, Some(result)) => matches!(&after, AfterCall::Answer(answer) if *answer == result),
                (true, None) if !self.is_draining => {
                    matches!(after, AfterCall::Answer(Returned::Failed(_)))
                }
                _ => matches!(after, AfterCall::Nothing),
            }
        };
        assert!(is_expected, "{after:?} must not follow the end of call {}", call.number);
    }

    fn pass_second(&mut self) {
        self.now = self.now.after(SECOND);
        let mut expected = Vec::new();
        for step in &mut self.steps {
            if step.deadline.is_some_and(|at| at <= self.now) && step.close() {
                let returned = if step.has_begun { Returned::Failed } else { Returned::NotBegun };
                expected.push((step.call.step, step.call.number, discriminant(&returned("".into()))));
            }
        }
        let expired = self.table.expire(self.now);
        let found = expired.iter().map(|(call, returned)| (call.step, call.number, discriminant(returned)));
        assert_eq!(found.collect::<Vec<_>>(), expected, "the calls whose time is over");
    }
}
