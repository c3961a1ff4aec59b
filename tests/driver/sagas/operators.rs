//! The ways out of a stuck saga.

use quorate::driver::sagas::{Error, Failure, Filter, Refusal, Saga, Setup, Status, Step};
use quorate::saga::Resolution;
use tempfile::tempdir;

use crate::{HOUR, Log, done, eventually, needs_operator, ok, outcome, refusal, refused, stop, twice};

#[test]
fn a_compensation_is_given_up_and_its_effect_is_named() {
    let log = Log::default();
    let saga = Saga::<()>::new("order")
        .blocking_step("reserve", |_| Ok(1), log.undo())
        .blocking_step("authorise", done, |_, _| Err("the bank is gone".into()))
        .policy(twice)
        .blocking_pivot("charge", refused);
    let directory = tempdir().unwrap();
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    assert_eq!(needs_operator(sagas.run(&saga, "a", &())).stuck(), ["authorise"]);
    assert_eq!(refusal(sagas.give_up("a", "reserve")), Refusal::NotStuck);
    assert_eq!(refusal(sagas.complete("a", "authorise", &())), Refusal::InvalidRemedy);
    stop(sagas);
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    assert_eq!((ok(sagas.list(Filter::NeedsOperator, None, 9)).len(), log.lines().len()), (1, 0));
    ok(sagas.give_up("a", "authorise"));
    ok(sagas.give_up("a", "authorise"));
    assert_eq!(
        ok(sagas.wait("a")).to_string(),
        "\"a\" (order v1): GivenUp; charge was refused; given up: authorise; may remain: authorise; \
         authorise: \"the bank is gone\"; charge: \"no\""
    );
    assert_eq!(log.lines(), ["undo Some(1)"]);
}

#[test]
fn a_pivot_in_doubt_has_four_ways_out() {
    let log = Log::default();
    let charge =
        |step: Step<()>| if step.call_number() > 2 { Ok(5_u32) } else { Err(Failure::from("no reply")) };
    let saga = Saga::new("s")
        .blocking_step("reserve", done, log.undo())
        .blocking_pivot("charge", charge)
        .policy(twice);
    let saga = saga.blocking_retriable("ship", |step| Ok(step.result::<u32>("charge")?));
    let directory = tempdir().unwrap();
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    for key in ["retry", "complete", "without", "give up"] {
        assert_eq!(needs_operator(sagas.run(&saga, key, &())).stuck(), ["charge"]);
    }
    ok(sagas.resolve("retry", "charge", Resolution::Retry));
    assert_eq!(refusal(sagas.resolve("complete", "charge", Resolution::Succeeded)), Refusal::InvalidRemedy);
    assert!(matches!(outcome(sagas.complete("complete", "charge", &9_u64)), Err(Error::WrongType { .. })));
    ok(sagas.complete("complete", "charge", &9_u32));
    assert_eq!(["retry", "complete"].map(|key| ok(sagas.wait(key)).result::<u32>("ship").unwrap()), [5, 9]);
    let report = ok(sagas.give_up("give up", "charge"));
    assert_eq!(
        (report.status(), report.effects(), log.lines().len()),
        (Status::GivenUp, vec!["reserve", "charge"], 0)
    );
    ok(sagas.resolve("without", "charge", Resolution::WithoutEffect));
    assert_eq!((ok(sagas.wait("without")).status(), log.lines().len()), (Status::Compensated, 1));
}

#[test]
fn giving_up_behind_the_pivot_skips_the_dependent_steps() {
    let saga = Saga::<()>::new("s").blocking_pivot("charge", done).blocking_retriable("ship", refused);
    let saga = saga.blocking_retriable("notify", done).blocking_retriable("invoice", done).after(&["charge"]);
    let directory = tempdir().unwrap();
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    needs_operator(sagas.run(&saga, "a", &()));
    ok(sagas.give_up("a", "ship"));
    let report = ok(sagas.wait("a"));
    assert_eq!((report.status(), report.effects()), (Status::GivenUp, vec!["charge", "invoice"]));
}

#[test]
fn a_paused_saga_is_given_up_for_good() {
    let log = Log::default();
    let saga = Saga::<()>::new("s").blocking_step("reserve", done, log.undo()).signal::<()>("go", HOUR);
    let (saga, directory) = (saga.blocking_pivot("charge", done), tempdir().unwrap());
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    ok(sagas.start(&saga, "a", &()));
    eventually(|| ok(sagas.get("a")).state().steps[1].wakes_at);
    stop(sagas);

    let sagas = Setup::new().open(&directory).unwrap();
    assert_eq!(refusal(sagas.give_up("a", "typo")), Refusal::UnknownStep);
    assert_eq!(ok(sagas.give_up("a", "go")).status(), Status::GivenUp);
    assert!(ok(sagas.list(Filter::NeedsOperator, None, 9)).is_empty());
    stop(sagas);

    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    ok(sagas.give_up("a", "go"));
    assert_eq!(refusal(sagas.give_up("a", "charge")), Refusal::NotStuck);
    assert!(outcome(sagas.cancel("a")).is_err() && outcome(sagas.signal("a", "go", &())).is_err());
    let report = ok(sagas.wait("a"));
    assert_eq!((report.status(), report.effects(), log.lines().len()), (Status::GivenUp, vec!["reserve"], 0));
}
