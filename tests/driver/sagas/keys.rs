//! Keys, limits, and versions of a definition.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use quorate::driver::sagas::{Error, Failure, Filter, Refusal, Report, Saga, Setup, Status, Step};
use tempfile::tempdir;

use crate::{HOUR, done, needs_operator, ok, outcome, refusal, stop};

#[test]
fn a_key_names_one_saga_with_an_equal_input() {
    let cart = |last: u32| (0..last).map(|item| (item, item)).collect::<HashMap<_, _>>();
    let saga = Saga::new("s").blocking_pivot("a", done);
    let other = Saga::new("other").blocking_pivot("a", done);
    let directory = tempdir().unwrap();
    let sagas = Setup::new().with(&saga).with(&other).open(&directory).unwrap();
    let ids = ["9", "10", "9"].map(|key| ok(sagas.run(&saga, key, &cart(50))).id().0);
    assert_eq!(ids, [1, 2, 1]);
    assert!(matches!(outcome(sagas.start(&saga, "9", &cart(51))), Err(Error::KeyInUse(_))));
    assert!(matches!(outcome(sagas.start(&other, "9", &cart(50))), Err(Error::KeyInUse(_))));
    let wrong = Saga::<u8>::new("s");
    assert!(matches!(outcome(sagas.start(&wrong, "11", &1)), Err(Error::WrongType { .. })));
    assert_eq!(refusal(sagas.start(&wrong.version(2), "11", &1)), Refusal::UnknownPlan);
    assert_eq!(refusal(sagas.start(&saga, "", &cart(0))), Refusal::InvalidKey { bytes: 0 });
    assert_eq!(refusal(sagas.cancel("9")), Refusal::PastPivot);
}

#[test]
fn a_provider_that_deduplicates_carries_out_the_refund() {
    // The provider books each amount once for its key.
    let bookings = Arc::new(Mutex::new(HashMap::new()));
    let (charges, refunds) = (Arc::clone(&bookings), Arc::clone(&bookings));
    let charge = move |step: Step<i32>| {
        assert_eq!(step.call_key(), step.step_key());
        charges.lock().unwrap().entry(step.call_key()).or_insert(-step.input);
        Ok(())
    };
    let refund = move |step: Step<i32>, _: Option<()>| {
        let mut refunds = refunds.lock().unwrap();
        let charged = refunds[&step.step_key()];
        refunds.entry(step.call_key()).or_insert(-charged);
        // The first answer is lost, so the refund is repeated.
        if step.call_number() == 2 { Err("no answer".into()) } else { Ok(()) }
    };
    let ship = |_| Err::<(), _>(Failure::refused("sold out"));
    let saga = Saga::new("order").blocking_step("charge", charge, refund).blocking_pivot("ship", ship);
    let directory = tempdir().unwrap();
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    assert_eq!(ok(sagas.run(&saga, "order", &30)).status(), Status::Compensated);
    let mut amounts = Vec::from_iter(bookings.lock().unwrap().values().copied());
    amounts.sort_unstable();
    assert_eq!(amounts, [-30, 30]);
}

#[test]
fn sagas_are_listed_in_pages_and_limited() {
    let saga = Saga::<()>::new("s").signal::<()>("go", HOUR);
    let (directory, mut setup) = (tempdir().unwrap(), Setup::new().with(&saga));
    setup.config.max_sagas = 3;
    let sagas = setup.open(&directory).unwrap();
    let [first, ..] = ["z", "y", "x"].map(|key| ok(sagas.start(&saga, key, &())));
    ok(sagas.signal("y", "go", &()));
    assert_eq!(refusal(sagas.start(&saga, "w", &())), Refusal::Full { limit: 3 });
    let keys = |filter, after, limit| {
        ok(sagas.list(filter, after, limit)).iter().map(Report::key).collect::<String>()
    };
    assert_eq!([keys(Filter::All, None, 2), keys(Filter::All, Some(first.id()), 9)], ["zy", "yx"]);
    assert_eq!([keys(Filter::Open, None, 9), keys(Filter::NeedsOperator, None, 9)], ["zx", ""]);
    let waiting = sagas.wait("z");
    stop(sagas.clone());
    assert!(matches!(
        (outcome(waiting), outcome(sagas.get("z"))),
        (Err(Error::Unknown), Err(Error::Stopped))
    ));
}

#[test]
fn a_changed_definition_pauses_its_sagas() {
    let define =
        |last: &'static str| Saga::<()>::new("s").signal::<()>("go", HOUR).blocking_pivot(last, done);
    let (old, changed, directory) = (define("old"), define("new"), tempdir().unwrap());
    let sagas = Setup::new().with(&old).open(&directory).unwrap();
    ok(sagas.start(&old, "a", &()));
    stop(sagas);

    let sagas = Setup::new().with(&changed).open(&directory).unwrap();
    assert_eq!(needs_operator(sagas.wait("a")).status(), Status::Paused);
    assert_eq!(refusal(sagas.signal("a", "go", &())), Refusal::UnknownPlan);
    assert_eq!(ok(sagas.list(Filter::NeedsOperator, None, 9)).len(), 1);
    stop(sagas);

    let new = changed.version(2);
    let sagas = Setup::new().with(&new).with(&old).open(&directory).unwrap();
    ok(sagas.signal("a", "go", &()));
    assert_eq!(ok(sagas.run(&new, "a", &())).effects(), ["old"]);
}

#[test]
fn compaction_retains_keys_results_and_early_signals() {
    let saga = Saga::new("s").blocking_pivot("a", |step: Step<u32>| Ok(step.input + 1));
    let saga = saga.signal::<u8>("first", HOUR).signal::<u8>("second", HOUR);
    let directory = tempdir().unwrap();
    let open = || {
        let mut setup = Setup::new().with(&saga);
        setup.config.set_log_entries_per_saga(0);
        setup.open(&directory).unwrap()
    };
    let (sagas, keys) = (open(), || (0..20).map(|input: u32| (input.to_string(), input)));
    let starts = keys()
        .flat_map(|(key, input)| [sagas.start(&saga, &key, &input), sagas.signal(&key, "second", &2_u8)]);
    starts.collect::<Vec<_>>().into_iter().for_each(|reply| drop(ok(reply)));
    stop(sagas);
    let sagas = open();
    for (key, input) in keys() {
        drop(sagas.signal(&key, "first", &1_u8));
        let report = ok(sagas.wait(&key));
        assert_eq!(
            (report.result::<u32>("a").unwrap(), report.result::<u8>("second").unwrap()),
            (input + 1, 2)
        );
    }
}
