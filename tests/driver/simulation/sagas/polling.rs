//! Steps that answer "not yet", their wakes, and steps that start other sagas.

use std::time::Duration;

use quorate::driver::sagas::{Error, Failure, Refusal, Saga, Sagas, Setup, Status, Step, StepStatus};
use quorate::saga::Cause;
use quorate::testing::simulation::Sim;

use super::cluster::open_all;
use super::fixture::{HOUR, Log, done, eventually, needs_operator, ok, outcome, refusal};
use super::{DIRECTORY, SECOND, crash, once};

/// Never succeeds. The input is the pause.
fn poll(step: Step<Duration>) -> Result<(), Failure> {
    Err(Failure::not_yet(step.input))
}

/// The calls of the first step of the saga `key`, after `time`.
fn calls_after(sim: Sim, time: Duration, sagas: &Sagas, key: &str) -> u32 {
    sim.block_on(sim.sleep(time));
    ok(sagas.get(key)).steps()[0].calls
}

#[test]
fn a_pause_costs_nothing_and_lies_between_the_backoffs() {
    once(|sim| {
        let saga = Saga::new("s").blocking_pivot("poll", poll).concurrency(1).policy(|policy| {
            policy.max_attempts = 1;
            policy.backoff = 10 * SECOND;
        });
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        let cases = [("short", Duration::ZERO, 7), ("usual", 20 * SECOND, 4), ("long", Duration::MAX, 3)];
        for (key, pause, _) in cases {
            ok(sagas.start(&saga, key, &pause));
        }
        sim.block_on(sim.sleep(65 * SECOND));
        for (key, _, calls) in cases {
            let step = ok(sagas.get(key)).steps().remove(0);
            assert_eq!(
                (step.status, step.calls, step.last_error),
                (StepStatus::Waiting, calls, None),
                "{key}"
            );
        }
        let statistics = sagas.step_statistics().remove(0);
        assert_eq!((statistics.failed_attempts, statistics.retrying), (0, Some(0)));
        assert_eq!(refusal(sagas.cancel("usual")), Refusal::PastPivot);
    });
}

#[test]
fn a_pause_survives_a_crash_and_ends_with_the_deadline() {
    once(|sim| {
        let log = Log::default();
        let saga = Saga::new("s").deadline(10 * SECOND).blocking_step("poll", poll, log.undo());
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        ok(sagas.start(&saga, "a", &HOUR));
        assert_eq!(calls_after(sim, SECOND, &sagas, "a"), 1);
        crash(sagas);
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        assert_eq!(calls_after(sim, SECOND, &sagas, "a"), 1);
        assert_eq!(ok(sagas.wait("a")).cause(), Some(Cause::DeadlineExceeded));
        assert!(sim.now() < 11 * SECOND);
        assert_eq!(log.lines(), ["undo None"]);
    });
}

#[test]
fn a_cancel_during_a_poll_waits_for_no_pause() {
    once(|sim| {
        let cancel_and_poll = |step: Step<Duration>| {
            step.sagas()?.cancel(step.key()).wait()?;
            poll(step)
        };
        let saga = Saga::new("s").blocking_step("poll", cancel_and_poll, |_, _| Ok(()));
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        assert_eq!(ok(sagas.run(&saga, "a", &HOUR)).status(), Status::Compensated);
        assert!(sim.now() < SECOND, "{:?}", sim.now());
    });
}

#[test]
fn an_empty_reason_is_still_an_error() {
    once(|_| {
        let saga = Saga::new("s").blocking_pivot("a", |_| Err::<(), _>(Failure::refused("")));
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        let report = ok(sagas.run(&saga, "a", &()));
        assert_eq!(report.error("a"), Some(""));
        assert_eq!(report.steps()[0].last_error.as_deref(), Some(""));
    });
}

#[test]
fn a_pause_of_a_compensation_clears_only_its_own_error() {
    once(|sim| {
        let undo = |step: Step<Duration>, _| match step.call_number() {
            2 => Err("a reset".into()),
            _ => poll(step),
        };
        let polls = Saga::new("polls").deadline(SECOND).blocking_step("a", poll, undo);
        let fails = Saga::new("fails").blocking_step("a", |_| Err("sold out".into()), undo);
        let fails = fails.policy(|policy| policy.backoff = 4 * SECOND).deadline(SECOND);
        let sagas = Setup::new().with(&polls).with(&fails).open(DIRECTORY).unwrap();
        for (saga, key, error) in [(&polls, "polls", None), (&fails, "fails", Some("sold out"))] {
            ok(sagas.start(saga, key, &HOUR));
            assert_eq!(calls_after(sim, 10 * SECOND, &sagas, key), 3);
            assert_eq!(ok(sagas.get(key)).error("a"), error);
        }
    });
}

#[test]
fn each_node_wakes_a_step_and_nothing_else() {
    once(|sim| {
        let saga = Saga::new("s").blocking_step_without_undo("poll", poll);
        let saga = saga.sleep("nap", HOUR).after(&[]).signal::<()>("go", HOUR).after(&[]);
        let nodes = open_all(&saga, |_, setup| setup.config.set_sagas_per_block(1));
        ok(nodes[0].start(&saga, "a", &HOUR));
        for (node, calls) in nodes.iter().zip(2..) {
            ok(node.wake("a", "poll"));
            assert_eq!(calls_after(sim, SECOND, node, "a"), calls);
        }
        for name in ["nap", "go", "pol"] {
            assert_eq!(refusal(nodes[1].wake("a", name)), Refusal::UnknownStep);
        }
        assert_eq!(refusal(nodes[1].wake("b", "poll")), Refusal::UnknownKey);
        let ended = ok(nodes[1].cancel("a"));
        assert_eq!(ok(nodes[1].wake("a", "poll")).state(), ended.state());
    });
}

#[test]
fn a_step_that_runs_at_most_once_cannot_poll() {
    once(|_| {
        let saga = Saga::new("s").blocking_pivot("poll", poll).at_most_once();
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        let stuck = needs_operator(sagas.run(&saga, "a", &SECOND));
        assert!(stuck.error("poll").unwrap().contains("at most once"), "{stuck}");
        assert_eq!(ok(sagas.wake("a", "poll")).state(), stuck.state());
    });
}

/// Each saga also fails now and then, and none ever succeeds.
#[test]
fn steps_that_poll_cause_no_yield() {
    once(|sim| {
        let saga = Saga::new("s").blocking_pivot("poll", |step: Step<Duration>| {
            if step.call_number() % 4 == 1 { Err("a reset".into()) } else { poll(step) }
        });
        let nodes = open_all(&saga, |_, _| ());
        let leader = nodes[0].leader();
        for key in ["a", "b", "c"] {
            ok(nodes[0].start(&saga, key, &(4 * SECOND)));
        }
        assert!(calls_after(sim, 45 * SECOND, &nodes[0], "a") > 12);
        assert_eq!(nodes[0].leader(), leader);
    });
}

#[test]
fn a_step_awaits_a_saga_and_does_not_keep_its_node_running() {
    once(|_| {
        let (sender, handles) = std::sync::mpsc::channel();
        let child = Saga::<()>::new("child").blocking_pivot("a", done);
        let setup = Setup::new().with(&child);
        let parent = Saga::<()>::new("parent").blocking_pivot("a", move |step| {
            sender.send(step.sagas()?)?;
            Ok(step.sagas()?.run(&child, "child", &()).wait()?.status())
        });
        let sagas = setup.with(&parent).open(DIRECTORY).unwrap();
        assert_eq!(ok(sagas.run(&parent, "parent", &())).result::<Status>("a").unwrap(), Status::Completed);
        let weak = handles.try_recv().unwrap();
        ok(weak.get("child"));
        drop(sagas);
        assert!(matches!(outcome(weak.get("child")), Err(Error::Stopped)));
        eventually(|| Setup::new().with(&parent).open(DIRECTORY).ok());
    });
}

/// The sagas ask for a pause of an hour. Polls every 30 s, the default `max_backoff`, would be twice the rate, and
/// a woken step would queue behind them.
#[test]
fn a_long_max_backoff_keeps_a_wake_prompt() {
    const SAGAS: u32 = 60;

    once(|sim| {
        let saga = Saga::new("s").blocking_step_without_undo("poll", poll).rate(1, SECOND);
        let saga = saga.policy(|policy| policy.max_backoff = HOUR);
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        for key in 0..SAGAS {
            ok(sagas.start(&saga, &key.to_string(), &HOUR));
        }
        let before = calls_after(sim, (SAGAS + 10) * SECOND, &sagas, "0");
        ok(sagas.wake("0", "poll"));
        assert_eq!(calls_after(sim, 2 * SECOND, &sagas, "0"), before + 1);
        assert_eq!(sagas.statistics().calls, u64::from(SAGAS) + 1);
    });
}

#[test]
fn a_woken_step_overtakes_the_queued_polls() {
    once(|sim| {
        let saga = Saga::new("s").blocking_pivot("poll", poll).rate(1, SECOND);
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        // When they are woken, the first saga pauses, and the second has queued again.
        for (key, pause) in [HOUR, SECOND].into_iter().chain([HOUR; 40]).enumerate() {
            ok(sagas.start(&saga, &key.to_string(), &pause));
        }
        for key in ["0", "1"] {
            assert_eq!(calls_after(sim, 5 * SECOND, &sagas, key), 1);
            ok(sagas.wake(key, "poll"));
            assert_eq!(calls_after(sim, SECOND * 3 / 2, &sagas, key), 2);
        }
    });
}

#[test]
fn an_operator_gives_up_a_pivot_that_polls() {
    once(|sim| {
        let slow_poll = move |step: Step<Duration>| {
            sim.block_on(sim.sleep(2 * SECOND));
            poll(step)
        };
        let saga = Saga::new("s").blocking_pivot("poll", slow_poll);
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        ok(sagas.start(&saga, "pausing", &HOUR));
        ok(sagas.start(&saga, "running", &Duration::ZERO));
        assert_eq!(calls_after(sim, SECOND, &sagas, "running"), 1);
        assert_eq!(refusal(sagas.give_up("running", "poll")), Refusal::NotStuck);
        assert_eq!(calls_after(sim, 2 * SECOND, &sagas, "running"), 2);
        for key in ["pausing", "running"] {
            let report = ok(sagas.give_up(key, "poll"));
            assert_eq!((report.status(), report.effects()), (Status::GivenUp, vec!["poll"]));
        }
        assert_eq!(calls_after(sim, 40 * SECOND, &sagas, "running"), 2);
        assert_eq!(sagas.statistics().running_calls, Some(0));
    });
}

#[test]
fn an_operator_gives_up_a_pivot_behind_an_open_breaker() {
    once(|sim| {
        let charge = |step: Step<()>| -> Result<(), Failure> {
            Err(if step.call_number() <= 1 { "no connection".into() } else { Failure::not_sent("open") })
        };
        let saga = Saga::new("s").blocking_pivot("charge", charge);
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        ok(sagas.start(&saga, "order", &()));
        assert!(calls_after(sim, 60 * SECOND, &sagas, "order") > 2);
        let report = ok(sagas.give_up("order", "charge"));
        assert_eq!((report.status(), report.effects()), (Status::GivenUp, vec!["charge"]));
    });
}
