//! Outages of services, crashes during a step, and wrong clocks.

use std::future::{pending, ready};

use quorate::driver::sagas::{Failure, Refusal, Saga, Sagas, Setup, Status, Step, StepStatus};
use quorate::saga::{Cause, Resolution};
use quorate::testing::simulation::{Fault, Sim};

use super::fixture::{HOUR, Log, done, eventually, needs_operator, ok, refusal};
use super::{DIRECTORY, SECOND, crash, once, scripted};

#[test]
fn the_defaults_outlast_an_outage_of_an_hour() {
    once(|sim| {
        let call =
            move || ready(if sim.now() < HOUR { Err(Failure::from("connection refused")) } else { Ok(()) });
        let forward = Saga::new("forward").step("call", move |_| call(), move |_, _| call());
        let pivot = Saga::new("pivot").pivot("call", move |_| call());
        let backward = Saga::new("backward").step("call", |step| ready(done(step)), move |_, _| call());
        let backward = backward.signal::<()>("never", SECOND);
        let sagas = Setup::new().with(&forward).with(&pivot).with(&backward).open(DIRECTORY).unwrap();
        let runs =
            [("a", forward), ("b", pivot), ("c", backward)].map(|(key, saga)| sagas.run(&saga, key, &()));
        sim.block_on(sim.sleep(HOUR - SECOND));
        let step = &ok(sagas.get("a")).steps()[0];
        assert_eq!(
            (step.status, step.last_error.as_deref()),
            (StepStatus::Waiting, Some("connection refused"))
        );
        assert_eq!(
            runs.map(|run| ok(run).status()),
            [Status::Completed, Status::Completed, Status::Compensated]
        );
    });
}

#[test]
fn only_an_operator_repeats_a_step_that_runs_at_most_once() {
    scripted(|_| {
        let log = Log::default();
        let logged = log.clone();
        let send = move |_: Step<()>| {
            logged.add("sent");
            pending::<Result<(), Failure>>()
        };
        let saga = Saga::new("wire").pivot("send", send).at_most_once();
        let open = || Setup::new().with(&saga).open(DIRECTORY).unwrap();
        let mut sagas = open();
        ok(sagas.start(&saga, "a", &()));
        for calls in 1..=2 {
            log.await_lines(calls);
            crash(sagas);
            sagas = open();
            assert_eq!(needs_operator(sagas.wait("a")).stuck(), ["send"]);
            assert_eq!(refusal(sagas.cancel("a")), Refusal::PastPivot);
            assert_eq!(log.lines().len(), calls);
            ok(sagas.resolve("a", "send", Resolution::Retry));
        }
    });
}

/// Runs `test` on the host of a node, whose clock can be set. With the first seed, each ended saga is archived.
fn on_a_node(sim: Sim, definitions: &[&Saga<()>], test: impl FnOnce(&Sagas)) {
    let definitions: Vec<_> = definitions.iter().copied().cloned().collect();
    let nodes = sim.nodes(1, move |boot| {
        let mut setup = definitions.iter().fold(Setup::new(), Setup::with);
        setup.config.retention = 25 * SECOND;
        setup.config.sagas_per_block = usize::from(sim.seed() == 0);
        Ok(setup.open(boot.directory())?)
    });
    eventually(|| sim.block_on(nodes.any().call(async |_| ())).ok());
    sim.block_on(nodes.any().call(async |sagas| test(sagas))).unwrap();
}

#[test]
fn a_corrected_clock_strands_nothing() {
    scripted(|sim| {
        let flaky =
            |step: Step<()>| if step.call_number() == 1 { Err("certificate expired".into()) } else { Ok(()) };
        let retry =
            Saga::new("retry").blocking_pivot("call", flaky).policy(|policy| policy.backoff = 20 * SECOND);
        let sleep = Saga::new("sleep").sleep("nap", 20 * SECOND);
        let late = Saga::new("late").sleep("night", HOUR).deadline(30 * SECOND);
        let quick = Saga::new("quick").blocking_pivot("call", done);
        on_a_node(sim, &[&retry, &sleep, &late, &quick], |sagas| {
            sim.inject(Fault::ClockAhead(sim.host(), 365 * 24 * HOUR));
            let [retry, sleep, late] =
                [("a", &retry), ("b", &sleep), ("c", &late)].map(|(key, saga)| sagas.run(saga, key, &()));
            ok(sagas.run(&quick, "ended", &()));
            eventually(|| ok(sagas.get("a")).error("call").map(drop));
            sim.heal_all();

            ok(retry);
            ok(sleep);
            assert!(sim.now() >= 20 * SECOND);
            ok(sagas.get("ended"));
            assert_eq!(ok(late).cause(), Some(Cause::DeadlineExceeded));
            assert_eq!(refusal(sagas.get("ended")), Refusal::UnknownKey);
        });
    });
}

#[test]
fn a_clock_that_was_behind_ends_nothing_early() {
    scripted(|sim| {
        let sleep = Saga::new("sleep").sleep("night", HOUR).deadline(2 * HOUR);
        let quick = Saga::new("quick").blocking_pivot("call", done);
        on_a_node(sim, &[&sleep, &quick], |sagas| {
            ok(sagas.start(&sleep, "asleep", &()));
            ok(sagas.run(&quick, "ended", &()));
            sim.inject(Fault::ClockBehind(sim.host(), 365 * 24 * HOUR));
            sim.block_on(sim.sleep(5 * SECOND));
            sim.heal_all();
            sim.block_on(sim.sleep(5 * SECOND));
            assert_eq!(
                ["asleep", "ended"].map(|key| ok(sagas.get(key)).status()),
                [Status::Running, Status::Completed]
            );
        });
    });
}
