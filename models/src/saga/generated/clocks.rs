//! Each kind of wait, while the wall clock is set back. No wait ends early, and each ends within about twice its length.

use std::time::Duration;

use quorate::saga::workflow::{CallRate, Command, Notice, Plan, PlanStep, Returned, WallTime, Work};
use quorate::saga::{Kind, StepId, Version};

use super::fixture::{Fixture, SECOND, START, calls_in, config_of, start};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

pub(super) const GENERATOR: Generator =
    Generator { claim: "a wait ends in time although the clock is set back", must_reach: &[], run };

const LENGTH: Duration = Duration::from_secs(200);
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const STRIDE: Duration = Duration::from_secs(10);
/// A sleep before the wait. It leaves the start of the saga far behind.
const PRELUDE: Duration = Duration::from_secs(3000);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Wait {
    Sleep,
    Signal,
    Deadline,
    Backoff,
    Pause,
    Rate,
}

struct Episode {
    fixture: Fixture,
    clock: WallTime,
}

fn run(run: &mut Run) {
    let random = &mut run.dice();
    for wait in [Wait::Sleep, Wait::Signal, Wait::Deadline, Wait::Backoff, Wait::Pause, Wait::Rate].repeat(4)
    {
        run.count_events(1);
        judge(wait, random);
    }
}

fn plan(wait: Wait) -> Plan {
    let prelude = if wait == Wait::Deadline { DAY } else { PRELUDE };
    let first = PlanStep::new("prelude", Kind::Compensatable, Work::Sleep(prelude), vec![]);
    let mut step = PlanStep::new("wait", Kind::Pivot, Work::Call, vec![StepId(0)]);
    match wait {
        Wait::Sleep => step.work = Work::Sleep(LENGTH),
        Wait::Signal => step.work = Work::Signal(LENGTH),
        Wait::Backoff | Wait::Pause => {
            step.policy.backoff = LENGTH;
            step.policy.max_backoff = LENGTH;
        }
        Wait::Rate => {
            step.policy.backoff = Duration::ZERO;
            step.rate = Some(CallRate::new(1, LENGTH));
        }
        Wait::Deadline => {}
    }
    Plan::new("order", Version(1), (wait == Wait::Deadline).then_some(LENGTH), vec![first, step]).unwrap()
}

fn judge(wait: Wait, random: &mut Dice) {
    let config = config_of(vec![plan(wait)]);
    let mut episode = Episode { fixture: Fixture::new(&config), clock: START };
    episode.fixture.send(START, start("order", 0));
    if wait != Wait::Deadline {
        for call in calls_in(episode.pass(PRELUDE)) {
            let returned = if wait == Wait::Pause {
                Returned::NotYet(LENGTH)
            } else {
                Returned::Failed("no route".into())
            };
            episode.fixture.send(episode.clock, call.answer(returned));
        }
    }
    let before = STRIDE * random.pick(&[0, 3, 9]);
    assert_eq!(episode.pass(before), [], "a {wait:?} must not end early");

    let back = random.pick(&[Duration::ZERO, MINUTE, 3 * MINUTE, 7 * MINUTE, 30 * MINUTE, 365 * DAY]);
    episode.set_clock(WallTime(episode.clock.0 - WallTime(0).after(back).0));
    // The count of a rate begins anew at a restart.
    if wait != Wait::Rate && random.one_in(2) {
        episode.fixture.restart(&config, 0);
    }
    let mut notices = episode.pass(SECOND);
    if back > DAY && wait != Wait::Rate && notices.is_empty() && random.one_in(2) {
        // A jump that only corrects a part of the error is no time that has passed.
        episode.set_clock(episode.clock.after(DAY));
        notices = episode.pass(SECOND);
    }
    let mut waited = Duration::ZERO;
    while notices.is_empty() && waited < 3 * LENGTH {
        notices = episode.pass(STRIDE);
        waited += STRIDE;
    }
    let rest = LENGTH - before;
    let (least, most) = match wait {
        Wait::Backoff if back.is_zero() => (LENGTH / 2 - before, rest),
        // A backoff is only a courtesy, so one that seems too long is dropped.
        Wait::Backoff => (Duration::ZERO, LENGTH + MINUTE),
        Wait::Pause if back > MINUTE => (Duration::ZERO, LENGTH + MINUTE),
        _ if back <= MINUTE => (rest + back, rest + back),
        _ if back >= 30 * MINUTE => (LENGTH, LENGTH),
        _ => (rest, 2 * (LENGTH + MINUTE)),
    };
    assert!(
        (least..=most).contains(&waited),
        "a {wait:?} must end {least:?} to {most:?} after a step back of {back:?}, but took {waited:?}"
    );
}

impl Episode {
    const fn set_clock(&mut self, clock: WallTime) {
        self.fixture.set_clock(clock);
        self.clock = clock;
    }

    /// The engine learns the time only if it asks.
    fn pass(&mut self, time: Duration) -> Vec<Notice> {
        self.clock = self.clock.after(time);
        if self.fixture.wants_time(self.clock) {
            self.fixture.send(self.clock, Command::Tick)
        } else {
            Vec::new()
        }
    }
}
