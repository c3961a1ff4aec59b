//! Sleeps, deadlines and the retention.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use quorate::driver::sagas::{Refusal, Saga, Setup, Status, Step};
use quorate::saga::{Cause, Resolution};
use quorate::testing::simulation::Simulation;

use super::fixture::{HOUR, Log, done, eventually, needs_operator, ok, refusal, stop};
use super::{DIRECTORY, scripted};

/// Longer than a few syncs.
const MOMENT: Duration = Duration::from_millis(50);

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_saga_sleeps_for_a_day() {
    Simulation::new(0..1).default_limits().repeat_first(0).run(async |sim| {
        let day = 24 * HOUR;
        let saga = Saga::new("trial").sleep("wait", day).blocking_pivot("remind", done);
        let nodes = sim.sagas(1, &saga);
        let began = sim.now();
        let report = nodes.retry(async |sagas| sagas.run(&saga, "a", &()).await).await;
        assert_eq!(report.status(), Status::Completed);
        assert!((day..day + MOMENT).contains(&(sim.now() - began)));
    });
}

#[test]
fn a_sleep_keeps_its_time_and_counts_no_restarts() {
    scripted(|sim| {
        let nap = Duration::from_millis(300);
        let saga = |nap| Saga::<()>::new("s").sleep("nap", nap).sleep("night", HOUR);
        let sagas = Setup::new().with(&saga(nap)).open(DIRECTORY).unwrap();
        let due = sim.wall_clock() + nap + HOUR;
        ok(sagas.start(&saga(nap), "a", &()));
        stop(sagas);
        for _ in 0..3 {
            // A sleep that began again would take an hour.
            let mut setup = Setup::new().with(&saga(HOUR));
            setup.config.max_restarts = 1;
            let sagas = setup.open(DIRECTORY).unwrap();
            let night = eventually(|| ok(sagas.get("a")).state().steps[1].wakes_at);
            let wakes_at = SystemTime::UNIX_EPOCH + Duration::from_nanos(night.0);
            assert!((due..due + MOMENT).contains(&wakes_at));
            assert_eq!(ok(sagas.get("a")).status(), Status::Running);
            stop(sagas);
        }
    });
}

#[test]
fn deadlines_compensate_continue_or_need_an_operator() {
    scripted(|_| {
        let log = Log::default();
        let first = |name| Saga::<()>::new(name).blocking_step("a", |_| Ok(1), log.undo());
        let required = first("required").signal::<u8>("go", MOMENT);
        let whole = first("whole").sleep("night", HOUR).deadline(MOMENT);
        let optional = first("optional").optional_signal::<u8>("go", MOMENT);
        let optional = optional.blocking_pivot("b", |step| Ok(step.optional_result::<u8>("go")?));
        let behind = first("behind").blocking_pivot("b", done).signal::<u8>("go", MOMENT);
        let sagas =
            Setup::new().with(&required).with(&whole).with(&optional).with(&behind).open(DIRECTORY).unwrap();
        for (saga, key) in [(&required, "required"), (&whole, "whole")] {
            assert_eq!(ok(sagas.run(saga, key, &())).cause(), Some(Cause::DeadlineExceeded));
        }
        assert_eq!(ok(sagas.run(&optional, "optional", &())).result::<Option<u8>>("b").unwrap(), None);
        assert_eq!(needs_operator(sagas.run(&behind, "behind", &())).stuck(), ["go"]);
        assert_eq!(log.lines(), ["undo Some(1)"; 2]);
        for key in ["required", "optional", "behind"] {
            assert_eq!(refusal(sagas.signal(key, "go", &1_u8)), Refusal::SignalTooLate);
        }
        assert_eq!(ok(sagas.resolve("behind", "go", Resolution::Retry)).status(), Status::Running);
    });
}

#[test]
fn idempotency_keys_never_repeat() {
    scripted(|sim| {
        let saga = Saga::new("s").blocking_pivot("a", |step: Step<()>| Ok(step.step_key()));
        let mut keys = BTreeSet::new();
        for directory in ["/one", "/other", "/one", "/other"] {
            let mut setup = Setup::new().with(&saga);
            setup.config.retention = 2 * MOMENT;
            let sagas = setup.open(directory).unwrap();
            for _ in 0..2 {
                assert!(keys.insert(ok(sagas.run(&saga, "same", &())).result::<String>("a").unwrap()));
                sim.block_on(sim.sleep(MOMENT));
                ok(sagas.get("same"));
                sim.block_on(sim.sleep(2 * MOMENT));
                assert_eq!(refusal(sagas.get("same")), Refusal::UnknownKey);
            }
            stop(sagas);
        }
    });
}
