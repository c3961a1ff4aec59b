//! Functions that outlast their timeouts, or their node.

use std::sync::Arc;
use std::time::Duration;

use quorate::driver::sagas::{Error, Failure, Filter, Saga, Setup, Status, Step};
use quorate::saga::Resolution;
use quorate::time::Delay;

use super::fixture::{Log, done, eventually, needs_operator, ok, outcome, stop, twice};
use super::{DIRECTORY, scripted};

const TIMEOUT: Duration = Duration::from_secs(1);

/// A function that blocks until the first value is dropped.
fn gate() -> (Arc<()>, impl Fn() + Send + Sync) {
    let open = Arc::new(());
    let watched = Arc::downgrade(&open);
    (open, move || eventually(|| (watched.strong_count() == 0).then_some(())))
}

#[test]
fn a_hung_step_keeps_its_compensation_out_and_is_stuck() {
    scripted(|sim| {
        let log = Log::default();
        let (open, wait) = gate();
        let logged = log.clone();
        let hangs = move |_: Step<()>| {
            logged.add("begun");
            wait();
            logged.add("returned");
            Ok(())
        };
        let saga = Saga::new("s").blocking_step("a", hangs, log.undo()).policy(twice);
        let saga = saga.policy(|policy| policy.timeout = Delay::exactly(TIMEOUT));
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        let report = needs_operator(sagas.run(&saga, "a", &()));
        assert!(report.error("a").unwrap().contains("an earlier call is still running"), "{report}");
        assert_eq!(sim.now().as_secs(), 4, "two attempts in each direction");
        assert_eq!(log.lines(), ["begun"]);
        ok(sagas.resolve("a", "a", Resolution::Retry));
        drop(open);
        assert_eq!(ok(sagas.wait("a")).status(), Status::Compensated);
        assert_eq!(log.lines(), ["begun", "returned", "undo None"]);
    });
}

#[test]
fn a_timeout_drops_an_async_step_before_its_compensation() {
    scripted(|sim| {
        struct Guard(Log);
        impl Drop for Guard {
            fn drop(&mut self) {
                self.0.add("dropped");
            }
        }

        let log = Log::default();
        let logged = log.clone();
        let undo = log.undo();
        let hangs = move |_: Step<()>| {
            let guard = Guard(logged.clone());
            async move {
                let _guard = guard;
                std::future::pending::<Result<u8, Failure>>().await
            }
        };
        let saga =
            Saga::new("s").step("a", hangs, move |step, result| std::future::ready(undo(step, result)));
        let saga = saga.policy(|policy| {
            policy.timeout = Delay::exactly(TIMEOUT);
            policy.max_attempts = 1;
        });
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        assert_eq!(ok(sagas.run(&saga, "a", &())).status(), Status::Compensated);
        assert_eq!(sim.now().as_secs(), TIMEOUT.as_secs());
        assert_eq!(log.lines(), ["dropped", "undo None"]);
    });
}

#[test]
fn interrupted_steps_run_alone_only_near_the_limit_of_restarts() {
    scripted(|_| {
        for expected in [40, 40, 40, 32, 1, 1] {
            let (open, wait) = gate();
            let saga = Saga::new("s").blocking_pivot("a", move |_: Step<()>| {
                wait();
                Ok(())
            });
            let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
            let starts: Vec<_> = (0..40).map(|key| sagas.start(&saga, &key.to_string(), &())).collect();
            starts.into_iter().for_each(|reply| drop(ok(reply)));
            let waiting = sagas.wait("0");
            let all = ok(sagas.list(Filter::All, None, 40));
            assert_eq!(all.iter().filter(|saga| saga.state().steps[0].running.is_some()).count(), expected);
            sagas.shutdown_now();
            // The steps return only when the node can no longer record that.
            assert!(matches!(outcome(waiting), Err(Error::Unknown)));
            drop(open);
            stop(sagas);
        }
        let sagas =
            Setup::new().with(&Saga::<()>::new("s").blocking_pivot("a", done)).open(DIRECTORY).unwrap();
        assert_eq!(needs_operator(sagas.wait("0")).stuck(), ["a"]);
        assert!((1..40).all(|key| ok(sagas.wait(&key.to_string())).status() == Status::Completed));
    });
}

#[test]
fn a_call_that_expires_without_a_thread_never_runs() {
    scripted(|_| {
        let log = Log::default();
        let (open, wait) = gate();
        let logged = log.clone();
        let hangs = move |step: Step<()>| {
            logged.add(step.key());
            wait();
            Ok(())
        };
        let saga = Saga::new("s").deadline(5 * TIMEOUT).blocking_pivot("charge", hangs).policy(|policy| {
            policy.timeout = Delay::exactly(TIMEOUT);
            policy.max_attempts = 1;
        });
        let mut setup = Setup::new().with(&saga);
        // The pool has one more thread than calls.
        setup.config.max_calls = 1;
        let sagas = setup.open(DIRECTORY).unwrap();
        for key in ["a", "b"] {
            needs_operator(sagas.run(&saga, key, &()));
        }
        ok(sagas.start(&saga, "c", &()));
        let waiting = eventually(|| ok(sagas.get("c")).steps().pop().filter(|step| step.calls > 2));
        assert_eq!(waiting.failed_attempts, 0);
        assert!(waiting.last_error.unwrap().contains("waits for a thread"));
        assert_eq!(ok(sagas.wait("c")).status(), Status::Compensated);
        drop(open);
        stop(sagas);
        assert_eq!(log.lines(), ["a", "b"], "a compensated order is charged");
    });
}

#[test]
fn a_graceful_stop_spends_no_call_that_lacks_a_thread() {
    scripted(|sim| {
        let send = move |step: Step<u32>| {
            sim.block_on(sim.sleep(step.input * TIMEOUT));
            Ok(())
        };
        let saga = Saga::new("s").blocking_pivot("send", send).at_most_once().concurrency(1);
        let saga = saga.policy(|policy| policy.timeout = Delay::exactly(20 * TIMEOUT));
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        needs_operator(sagas.run(&saga, "hung", &50));
        ok(sagas.start(&saga, "waiting", &0));
        stop(sagas);
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        assert_eq!(ok(sagas.wait("waiting")).status(), Status::Completed);
    });
}
