//! Outages of services, crashes during a step, and wrong clocks.

use std::future::{pending, ready};
use std::time::Duration;

use quorate::driver::sagas::{
    Failure, Filter, Refusal, Report, Saga, Sagas, Setup, Status, Step, StepStatus,
};
use quorate::saga::{Cause, Resolution};
use quorate::testing::simulation::{Fault, Sim, simulate};

use super::fixture::{HOUR, Log, done, eventually, needs_operator, ok, refusal, twice};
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
        setup.config.set_sagas_per_block(usize::from(sim.seed() == 0));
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

#[test]
fn a_restart_recognises_a_sleep_from_a_wrong_clock() {
    simulate(0..2, async |sim| {
        let saga = Saga::<()>::new("s").sleep("first", HOUR).sleep("second", 20 * SECOND);
        let nodes = sim.sagas(1, &saga);
        let host = nodes.any().host();
        nodes.retry(async |sagas| sagas.start(&saga, "a", &()).await).await;
        sim.inject(Fault::ClockAhead(host, 365 * 24 * HOUR));
        sim.sleep(3 * SECOND).await;
        sim.inject(Fault::Kill(host));
        sim.heal_all();
        sim.sleep(30 * SECOND).await;
        assert_eq!(nodes.retry(async |sagas| sagas.get("a").await).await.status(), Status::Completed);
    });
}

#[test]
fn a_rate_holds_after_a_stall_of_the_disk() {
    scripted(|sim| {
        let call = move |_| async move {
            let began = sim.now();
            sim.sleep(10 * SECOND).await;
            Ok(began)
        };
        let saga = Saga::new("s").pivot("call", call).rate(2, SECOND);
        on_a_node(sim, &[&saga], |sagas| {
            let runs: Vec<_> = (0..12).map(|key| sagas.run(&saga, &key.to_string(), &())).collect();
            ok(sagas.get("11"));
            sim.inject(Fault::HungDisk(sim.host()));
            sim.block_on(sim.sleep(4 * SECOND));
            sim.heal_all();
            let mut times: Vec<Duration> =
                runs.into_iter().map(|run| ok(run).result("call").unwrap()).collect();
            times.sort();
            assert!(times.windows(3).all(|three| three[2] - three[0] >= SECOND), "{times:?}");
            assert!(times[11] < 10 * SECOND, "slow calls lower the rate: {times:?}");
        });
    });
}

#[test]
fn a_report_has_the_call_key_of_a_stuck_step() {
    scripted(|_| {
        let refuse = |step: Step<()>| Err::<(), _>(Failure::refused(step.call_key()));
        let forward =
            Saga::new("forward").blocking_pivot("charge", |_| Ok(())).blocking_retriable("stuck", refuse);
        let backward = Saga::new("backward").blocking_step("stuck", |_| Ok(()), move |step, _| refuse(step));
        let backward = backward.blocking_pivot("charge", refuse);
        let sagas = Setup::new().with(&forward).with(&backward).open(DIRECTORY).unwrap();
        for (key, saga) in [("a", &forward), ("b", &backward)] {
            sagas.run(saga, key, &()).wait().unwrap_err();
            let report = ok(sagas.get(key));
            assert_eq!(report.call_key("stuck").unwrap(), report.error("stuck").unwrap());
            assert_eq!(report.call_key("misspelt"), None);
        }
    });
}

#[test]
fn starts_on_a_full_disk_use_up_no_restarts() {
    simulate(0..2, async |sim| {
        let saga = Saga::new("s").pivot("charge", move |_: Step<()>| async move {
            sim.sleep(30 * SECOND).await;
            Ok(())
        });
        let nodes = sim.sagas(1, &saga);
        nodes.retry(async |sagas| sagas.start(&saga, "a", &()).await).await;
        sim.sleep(SECOND).await;

        let host = nodes.any().host();
        sim.inject(Fault::FullDisk(host));
        // Each kill stands for the first write that no longer fits.
        for _ in 0..8 {
            sim.inject(Fault::Kill(host));
            sim.sleep(SECOND).await;
            sim.heal(Fault::Kill(host));
            sim.sleep(2 * SECOND).await;
        }
        sim.heal_all();
        sim.sleep(60 * SECOND).await;
        assert_eq!(nodes.retry(async |sagas| sagas.get("a").await).await.status(), Status::Completed);
    });
}

#[test]
fn stuck_sagas_come_in_pages() {
    once(|_| {
        let saga = Saga::<()>::new("s").blocking_pivot("a", |_| Err::<(), _>("down".into())).policy(twice);
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        let ids = ["a", "b", "c"].map(|key| needs_operator(sagas.run(&saga, key, &())).id());
        let page = ok(sagas.list(Filter::NeedsOperator, Some(ids[0]), 1));
        assert_eq!(Vec::from_iter(page.iter().map(Report::key)), ["b"]);
    });
}
