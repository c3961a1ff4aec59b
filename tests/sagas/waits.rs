//! Sleeps, signals and deadlines.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use quorate::driver::sagas::{Error, Refusal, Saga, Setup, Status, Step};
use quorate::saga::{Cause, Resolution};
use tempfile::tempdir;

use crate::{HOUR, Log, done, needs_operator, ok, outcome, refusal, stop};

const MOMENT: Duration = Duration::from_millis(20);

#[test]
fn a_sleep_keeps_its_time_and_counts_no_restarts() {
    let nap = Duration::from_millis(300);
    let saga = |nap| Saga::<()>::new("s").sleep("nap", nap).sleep("night", HOUR);
    let (directory, begun) = (tempdir().unwrap(), SystemTime::now());
    let sagas = Setup::new().with(&saga(nap)).open(&directory).unwrap();
    ok(sagas.start(&saga(nap), "a", &()));
    stop(sagas);
    for _ in 0..3 {
        // A sleep that began again would take an hour.
        let mut setup = Setup::new().with(&saga(HOUR));
        setup.config.max_restarts = 1;
        let sagas = setup.open(&directory).unwrap();
        let night = crate::eventually(|| ok(sagas.get("a")).state().steps[1].wakes_at);
        assert!(SystemTime::UNIX_EPOCH + Duration::from_nanos(night.0) >= begun + nap + HOUR);
        assert_eq!(ok(sagas.get("a")).status(), Status::Running);
        stop(sagas);
    }
}

#[test]
fn the_first_signal_wins_even_before_its_wait() {
    let saga = Saga::new("s").signal::<()>("go", HOUR).signal::<String>("approval", Duration::ZERO);
    let saga = saga.blocking_pivot("a", |step: Step<()>| Ok(step.result::<String>("approval")?));
    let directory = tempdir().unwrap();
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    let approve = |by: &str| sagas.signal("a", "approval", &by.to_owned());
    assert_eq!(refusal(approve("ann")), Refusal::UnknownKey);
    ok(sagas.start(&saga, "a", &()));
    assert!(matches!(outcome(sagas.signal("a", "approval", &1)), Err(Error::WrongType { .. })));
    assert_eq!(refusal(sagas.signal("a", "a", &String::new())), Refusal::UnknownStep);
    ok(approve("ann"));
    ok(approve("ann"));
    assert_eq!(refusal(approve("bob")), Refusal::AlreadySignalled);
    ok(sagas.signal("a", "go", &()));
    assert_eq!(ok(sagas.wait("a")).result::<String>("a").unwrap(), "ann");
}

#[test]
fn deadlines_compensate_continue_or_need_an_operator() {
    let log = Log::default();
    let first = |name| Saga::<()>::new(name).blocking_step("a", |_| Ok(1), log.undo());
    let required = first("required").signal::<u8>("go", MOMENT);
    let whole = first("whole").sleep("night", HOUR).deadline(MOMENT);
    let optional = first("optional").optional_signal::<u8>("go", MOMENT);
    let optional = optional.blocking_pivot("b", |step| Ok(step.optional_result::<u8>("go")?));
    let behind = first("behind").blocking_pivot("b", done).signal::<u8>("go", MOMENT);
    let directory = tempdir().unwrap();
    let sagas =
        Setup::new().with(&required).with(&whole).with(&optional).with(&behind).open(&directory).unwrap();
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
}

#[test]
fn a_value_must_have_the_type_of_its_own_saga() {
    fn define<T: quorate::driver::sagas::Value>(name: &str) -> Saga<()> {
        Saga::new(name).signal::<T>("go", HOUR).blocking_pivot("a", done).signal::<T>("late", Duration::ZERO)
    }
    let (old, new, other) = (define::<String>("s"), define::<u64>("s").version(2), define::<u8>("other"));
    let directory = tempdir().unwrap();
    let sagas = Setup::new().with(&old).with(&new).with(&other).open(&directory).unwrap();
    let is_wrong = |reply| matches!(outcome(reply), Err(Error::WrongType { .. }));
    ok(sagas.start(&old, "old", &()));
    ok(sagas.start(&new, "new", &()));
    assert!(is_wrong(sagas.signal("old", "go", &7_u64)) && is_wrong(sagas.signal("old", "go", &7_u8)));
    ok(sagas.signal("new", "go", &7_u64));
    ok(sagas.signal("old", "go", &"yes".to_owned()));
    assert_eq!(needs_operator(sagas.wait("old")).stuck(), ["late"]);
    assert!(is_wrong(sagas.complete("old", "late", &7_u64)));
    assert_eq!(ok(sagas.complete("old", "late", &String::new())).status(), Status::Completed);
}

#[test]
fn a_repeated_signal_is_compared_by_its_value() {
    let cart = |last: u32| (0..last).map(|item| (item, item)).collect::<HashMap<_, _>>();
    let saga = Saga::<()>::new("s").signal::<HashMap<u32, u32>>("cart", HOUR);
    let directory = tempdir().unwrap();
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    ok(sagas.start(&saga, "a", &()));
    ok(sagas.signal("a", "cart", &cart(50)));
    ok(sagas.signal("a", "cart", &cart(50)));
    assert_eq!(refusal(sagas.signal("a", "cart", &cart(51))), Refusal::AlreadySignalled);
}
