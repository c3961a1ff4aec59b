//! Ordinary types, changed types, results that cannot be stored, and a graceful stop.

use std::path::Path;

use quorate::driver::sagas::{Error, Saga, Setup, Status, Step, Value};
use quorate::wire::Encoding;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tempfile::tempdir;

use crate::{HOUR, Log, gate, needs_operator, ok, outcome, stop, twice, undone};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order<T> {
    account: u64,
    cents: u64,
    extra: T,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Reordered<T> {
    cents: u64,
    account: u64,
    extra: T,
}

fn booking<I: Value + std::fmt::Debug>(log: &Log) -> Saga<I> {
    let log = log.clone();
    let book = move |step: Step<I>| {
        log.add(format!("{:?}", step.input));
        Ok(())
    };
    Saga::new("s").signal::<()>("go", HOUR).blocking_step("book", book, undone).policy(twice)
}

fn begin<T: Value + PartialEq + std::fmt::Debug>(directory: &Path, encoding: Encoding, extra: T) {
    let saga = booking(&Log::default());
    let mut setup = Setup::new().with(&saga);
    setup.encoding = encoding;
    let sagas = setup.open(directory).unwrap();
    ok(sagas.start(&saga, "a", &Order { account: 4711, cents: 5, extra }));
    stop(sagas);
}

#[test]
fn json_is_an_input_a_signal_and_a_result() {
    let join = |step: Step<Json>| Ok(json!([step.input, step.result::<Json>("go")?]));
    let saga = Saga::new("s").signal::<Json>("go", HOUR).blocking_pivot("join", join);
    let directory = tempdir().unwrap();
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    ok(sagas.start(&saga, "a", &json!({ "id": 1 })));
    ok(sagas.signal("a", "go", &json!(null)));
    assert_eq!(ok(sagas.wait("a")).result::<Json>("join").unwrap(), json!([{ "id": 1 }, null]));
}

#[test]
fn values_that_only_postcard_holds_still_work() {
    let saga = Saga::new("s").blocking_pivot("echo", |step: Step<(u128, Option<Option<u8>>)>| Ok(step.input));
    let large = Saga::new("large").blocking_pivot("count", |step: Step<Vec<u8>>| Ok(step.input.len()));
    let directory = tempdir().unwrap();
    let sagas = Setup::new().with(&saga).with(&large).open(&directory).unwrap();
    let input = (u128::MAX, Some(None));
    assert_eq!(
        ok(sagas.run(&saga, "a", &input)).result::<(u128, Option<Option<u8>>)>("echo").unwrap(),
        input
    );
    assert_eq!(ok(sagas.run(&large, "b", &vec![200; 150_000])).status(), Status::Completed);
}

#[test]
fn reordered_fields_keep_their_values() {
    let (directory, log) = (tempdir().unwrap(), Log::default());
    begin(directory.path(), Setup::new().encoding, 0_u8);
    let sagas = Setup::new().with(&booking::<Reordered<u8>>(&log)).open(&directory).unwrap();
    ok(sagas.signal("a", "go", &()));
    ok(sagas.wait("a"));
    assert_eq!(log.lines(), ["Reordered { cents: 5, account: 4711, extra: 0 }"]);
}

#[test]
fn an_unreadable_input_pauses_until_the_rollback() {
    let (directory, log) = (tempdir().unwrap(), Log::default());
    // CBOR cannot hold this value, so the checksum must detect the new order.
    begin(directory.path(), Setup::new().encoding, Some(None::<u8>));
    for _ in 0..8 {
        let changed = booking::<Reordered<Option<Option<u8>>>>(&log);
        let sagas = Setup::new().with(&changed).open(&directory).unwrap();
        ok(sagas.signal("a", "go", &()));
        let report = needs_operator(sagas.wait("a"));
        assert_eq!((report.status(), report.effects().len()), (Status::Paused, 0));
        stop(sagas);
    }
    let sagas = Setup::new().with(&booking::<Order<Option<Option<u8>>>>(&log)).open(&directory).unwrap();
    assert_eq!(ok(sagas.wait("a")).status(), Status::Completed);
    assert_eq!(log.lines(), ["Order { account: 4711, cents: 5, extra: Some(None) }"]);
}

#[test]
fn a_start_is_deduplicated_by_an_input_in_postcard() {
    let directory = tempdir().unwrap();
    begin(directory.path(), Encoding::Postcard, 0_u8);
    let saga = booking(&Log::default());
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    let start = |cents| outcome(sagas.start(&saga, "a", &Order { account: 4711, cents, extra: 0_u8 }));
    assert_eq!(start(5).unwrap().id().0, 1);
    assert!(matches!(start(6), Err(Error::KeyInUse(_))));
}

#[test]
fn a_graceful_stop_records_the_running_step() {
    let (log, (open, wait)) = (Log::default(), gate());
    let logged = log.clone();
    let slow = move |step: Step<()>| {
        logged.add("begun");
        wait();
        Ok(step.call_number())
    };
    let saga = Saga::new("s").blocking_pivot("a", slow);
    let directory = tempdir().unwrap();
    let mut setup = Setup::new().with(&saga);
    setup.options.limits.stop_timeout = HOUR;
    let sagas = setup.open(&directory).unwrap();
    let started = sagas.start(&saga, "a", &());
    sagas.shutdown();
    assert!(matches!(outcome(sagas.get("a")), Err(Error::Stopped)));
    ok(started);
    log.await_lines(1);
    drop(open);
    stop(sagas);
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    assert_eq!(ok(sagas.wait("a")).result::<u32>("a").unwrap(), 1);
}

#[cfg(feature = "tokio")]
#[test]
fn a_runtime_that_ends_during_a_stop_costs_no_attempt() {
    let log = Log::default();
    let logged = log.clone();
    let last_attempt_hangs = move |step: Step<()>| {
        logged.add("begun");
        async move {
            match step.call_number() {
                1 => Err("a reset".into()),
                2 => std::future::pending().await,
                _ => Ok(()),
            }
        }
    };
    let saga = Saga::new("s").step("a", last_attempt_hangs, |_, _| async { Ok(()) });
    let saga = saga.policy(|policy| policy.max_attempts = 2);
    let directory = tempdir().unwrap();
    let runtime = || tokio::runtime::Builder::new_current_thread().build().unwrap();
    // As a `main` that returns: the stop begins, and then the runtime drops its tasks.
    let sagas = runtime().block_on(async {
        let mut setup = Setup::new().with(&saga);
        setup.options.limits.stop_timeout = std::time::Duration::from_secs(1);
        let sagas = setup.open(&directory).unwrap();
        sagas.start(&saga, "a", &()).await.unwrap();
        while log.lines().len() < 2 {
            tokio::task::yield_now().await;
        }
        sagas.shutdown();
        sagas
    });
    sagas.join().unwrap();
    let report = runtime().block_on(async {
        let sagas = Setup::new().with(&saga).open(&directory).unwrap();
        sagas.wait("a").await.unwrap()
    });
    assert_eq!(report.status(), Status::Completed, "{report}");
}
