//! A key names its saga for the whole retention: in blocks that overflow, under a clock that is set back, and across crashes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate::internal::saga::{ArchivePressure, archive_pressure};
use quorate::saga::workflow::{Command, Config, Notice, Plan, PlanStep, Returned, WallTime, Work, Workflow};
use quorate::saga::{Kind, Version};

use super::fixture::{Fixture, SECOND, START, config_of, start};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

const RETENTION: Duration = Duration::from_secs(200);

fn config(sagas_per_block: usize, deadline: Option<Duration>) -> Config {
    let steps = vec![PlanStep::new("charge", Kind::Pivot, Work::Call, Vec::new())];
    let mut config = config_of(vec![Plan::new("order", Version(1), deadline, steps).unwrap()]);
    config.retention = RETENTION;
    config.set_sagas_per_block(sagas_per_block);
    config.set_log_entries_per_saga(1);
    config
}

pub(super) const GENERATOR: Generator = Generator {
    claim: "no saga runs twice within its retention, and none outlasts it",
    must_reach: &[],
    run,
};

fn run(run: &mut Run) {
    let mut random = run.dice();
    a_saga_from_a_wrong_clock_does_not_expire_its_block();
    small_steps_back_after_a_large_one_expire_nothing();
    if random.one_in(6) {
        a_burst_of_deadlines_calls_no_overdue_pivot(random.index(2));
    }
    if random.one_in(4) {
        the_pressure_follows_the_archive(&mut random);
    }
    repeat_starts(random, run);
}

fn repeat_starts(mut random: Dice, run: &mut Run) {
    let is_clock_wrong = !random.one_in(4);
    let config = config(random.pick(&[1, 2, 3, 5]), None);
    let mut fixture = Fixture::new(&config);
    let keys = random.pick(&[6, 20]);
    let mut true_time = START;
    let mut clock = START;
    let mut ends: BTreeMap<usize, (WallTime, Arc<Workflow>)> = BTreeMap::new();
    for _ in 0..400 {
        run.count_events(1);
        let pause = SECOND * random.pick(&[0, 1, 3, 20, 50]);
        true_time = true_time.after(pause);
        clock = clock.after(pause);
        if is_clock_wrong && random.one_in(20) {
            clock.0 -= random.pick(&[50, 100, 1_000_000]) * 1_000_000_000;
        }
        if random.one_in(40) {
            fixture.restart(&config, random.index(fixture.records_of_move() + 1));
        }
        let key = random.index(keys);
        match &fixture.send(clock, start("order", key))[..] {
            [Notice::Accepted { .. }, Notice::Call(call)] => {
                assert!(
                    ends.get(&key).is_none_or(|(at, _)| at.after(RETENTION) <= true_time),
                    "{key} runs twice"
                );
                assert!(ends.values().all(|(_, other)| other.id < call.saga.id), "an id is used again");
                // A block has room for two results of the middle size.
                let result = call.saga.id.0.to_le_bytes().repeat(random.pick(&[0, 1, 2, 2500, 2500, 7000]));
                let notices = fixture.send(clock, call.answer(Returned::Done(result.into())));
                let [Notice::Settled(end)] = &notices[..] else { panic!("{key} has not ended") };
                ends.insert(key, (true_time, end.clone()));
            }
            [Notice::Accepted { saga, .. }] => {
                let (at, end) = &ends[&key];
                assert!(saga == end || at.after(RETENTION) <= true_time, "{key} names another saga");
            }
            other => panic!("{other:?}"),
        }
    }
    if random.one_in(2) {
        // Only the records show that the clock was ahead.
        fixture.restart(&config, 0);
        clock.0 /= 2;
    }
    for _ in 0..10 {
        clock = clock.after(RETENTION / 3);
        fixture.send(clock, Command::Tick);
    }
    fixture.assert_idle();
}

/// One step handles 256 alarms and discards 16 blocks. The engine must ask for the time until it has handled all.
fn a_burst_of_deadlines_calls_no_overdue_pivot(sagas_per_block: usize) {
    const SAGAS: usize = 300;
    let mut config = config(sagas_per_block, Some(SECOND));
    config.max_calls = 1;
    let mut fixture = Fixture::new(&config);
    let Some(Notice::Call(first)) = fixture.send(START, start("order", 0)).pop() else { panic!("no call") };
    for key in 1..SAGAS {
        fixture.send(START, start("order", key));
    }
    let deadline = START.after(SECOND);
    let notices = fixture.send(deadline, first.answer(Returned::Done([].into())));
    assert!(notices.iter().all(|notice| matches!(notice, Notice::Settled(_))));
    for key in 0..SAGAS {
        let notices = fixture.send(deadline, start("order", key));
        let [Notice::Accepted { saga, .. }] = &notices[..] else { panic!("{notices:?}") };
        assert_eq!((saga.ended_at, saga.progress.cause.is_some()), (Some(deadline), key > 0));
    }
    let expiry = deadline.after(RETENTION);
    for _ in 0..SAGAS {
        if fixture.wants_time(expiry) {
            fixture.send(expiry, Command::Tick);
        }
    }
    fixture.assert_idle();
}

/// Starts a saga, and completes it if it is new. Returns whether it was.
fn runs(fixture: &mut Fixture, now: WallTime, key: usize) -> bool {
    let Some(Notice::Call(call)) = fixture.send(now, start("order", key)).pop() else { return false };
    fixture.send(now, call.answer(Returned::Done([].into())));
    true
}

/// The pressure rises at 80% and at a rejected start, and falls only below 70%.
fn the_pressure_follows_the_archive(random: &mut Dice) {
    let mut config = config(1, None);
    config.max_archive_bytes = 10_000;
    let mut fixture = Fixture::new(&config);
    let mut now = START;
    let mut expected = ArchivePressure::Normal;
    for key in 0..200 {
        now = now.after(SECOND * random.pick(&[0, 1, 1, 2, 30]));
        let mut command = Some(start("order", key));
        while let Some(sent) = command.take() {
            match fixture.send(now, sent).pop() {
                Some(Notice::Call(call)) => command = Some(call.answer(Returned::Done([].into()))),
                Some(Notice::Refused { .. }) => expected = ArchivePressure::Rejecting,
                _ => {}
            }
            expected = match fixture.engine.archive_bytes() {
                ..7000 => ArchivePressure::Normal,
                7000..8000 => expected,
                _ => expected.max(ArchivePressure::NearlyFull),
            };
            assert_eq!(archive_pressure(&fixture.engine), expected);
        }
    }
}

fn a_saga_from_a_wrong_clock_does_not_expire_its_block() {
    let mut fixture = Fixture::new(&config(2, None));
    assert!(runs(&mut fixture, START.after(100 * RETENTION), 0));
    fixture.send(START, Command::Tick);
    let end = START.after(RETENTION - SECOND);
    assert!(runs(&mut fixture, end, 1));
    assert!(!runs(&mut fixture, end.after(RETENTION - SECOND), 1), "the saga runs twice");
    fixture.send(end.after(RETENTION), Command::Tick);
    assert_eq!(fixture.engine.archive_bytes(), 0);
}

fn small_steps_back_after_a_large_one_expire_nothing() {
    let mut fixture = Fixture::new(&config(1, None));
    fixture.send(START.after(100 * RETENTION), Command::Tick);
    fixture.send(START, Command::Tick);
    for seconds in [1000, 960, 920, 921] {
        assert_eq!(runs(&mut fixture, START.after(seconds * SECOND), 0), seconds == 1000);
    }
}
