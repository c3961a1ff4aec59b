//! Results, failures and mistakes of the user's functions.

use quorate::driver::sagas::{Error, Failure, Saga, Setup, Status, Step};
use quorate::saga::{Cause, StepId};
use tempfile::tempdir;

use crate::{Log, done, gate, needs_operator, ok, outcome, refused, stop, twice, undone};

#[test]
fn results_reach_later_steps_and_survive_a_restart() {
    let saga = Saga::new("s")
        .blocking_step("double", |step: Step<u32>| Ok(step.input * 2), undone)
        .blocking_step("text", |step| Ok(step.input.to_string()), undone)
        .after(&[])
        .blocking_pivot("both", |step| Ok((step.result::<u32>("double")?, step.result::<String>("text")?)))
        .after(&["double", "text"]);
    let directory = tempdir().unwrap();
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    assert_eq!(ok(sagas.run(&saga, "a", &21)).status(), Status::Completed);
    assert!(matches!(ok(sagas.get("a")).result::<u64>("double"), Err(Error::WrongType { .. })));
    stop(sagas);
    // The report of an ended saga needs no definition.
    let report = ok(Setup::new().open(&directory).unwrap().wait("a"));
    assert_eq!(report.result::<(u32, String)>("both").unwrap(), (42, "21".to_owned()));
    assert_eq!(report.input::<u32>().unwrap(), 21);
}

#[test]
fn a_step_cannot_read_the_result_of_a_parallel_one() {
    let saga = Saga::<()>::new("s").blocking_step("first", done, undone);
    let saga =
        saga.blocking_step("second", |step| Ok(step.result::<()>("first")?), undone).after(&[]).policy(twice);
    let directory = tempdir().unwrap();
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    let report = needs_operator(sagas.run(&saga, "a", &()));
    assert!(report.error("second").unwrap().contains("\"first\" has no result here"), "{report}");
}

#[test]
fn a_refused_step_is_compensated_only_after_a_doubt() {
    let log = Log::default();
    let flaky = |step: Step<bool>| match step.call_number() {
        1 if step.input => Err("the connection broke".into()),
        _ => Err::<u8, _>(Failure::refused("sold out")),
    };
    let saga = Saga::new("s").blocking_step("a", |_| Ok(7), log.undo()).blocking_step("b", flaky, log.undo());
    let directory = tempdir().unwrap();
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    assert_eq!(ok(sagas.run(&saga, "sure", &false)).cause(), Some(Cause::Refused(StepId(1))));
    assert_eq!(log.lines(), ["undo Some(7)"]);
    assert_eq!(ok(sagas.run(&saga, "unsure", &true)).status(), Status::Compensated);
    assert_eq!(log.lines()[1..], ["undo None", "undo Some(7)"]);
}

#[test]
fn a_panic_is_retried_and_an_unstorable_result_is_stuck() {
    #[derive(Debug, serde::Serialize, serde::Deserialize)]
    struct Receipt(#[serde(skip_serializing_if = "Vec::is_empty")] Vec<u8>, u8);

    let log = Log::default();
    let run = |step: Step<usize>| {
        if step.input == 1 { panic!("a bug") } else { Ok(Receipt(vec![0; step.input], 9)) }
    };
    let saga = Saga::new("s").blocking_step("a", run, log.undo()).policy(twice);
    let (directory, mut setup) = (tempdir().unwrap(), Setup::new().with(&saga));
    setup.config.max_saga_bytes = 100;
    let sagas = setup.open(&directory).unwrap();
    let report = ok(sagas.run(&saga, "panic", &1));
    assert_eq!(report.cause(), Some(Cause::Exhausted(StepId(0))));
    assert!(report.error("a").unwrap().contains("panicked: a bug"), "{report}");
    for (input, expected) in [(0, "cannot be stored"), (200, "max_saga_bytes is 100")] {
        let report = needs_operator(sagas.run(&saga, expected, &input));
        assert_eq!((report.stuck(), report.state().steps[0].calls), (vec!["a"], 1));
        assert!(report.error("a").unwrap().contains(expected), "{report}");
        assert_eq!(ok(sagas.give_up(expected, "a")).status(), Status::GivenUp);
        assert!(matches!(outcome(sagas.cancel(expected)), Err(Error::Refused(_))));
    }
    assert_eq!(log.lines(), ["undo None"]);
}

#[test]
fn a_cancellation_awaits_the_step_and_passes_its_result_on() {
    let (log, (open, wait)) = (Log::default(), gate());
    let logged = log.clone();
    let slow = move |_: Step<()>| {
        logged.add("begun");
        wait();
        Ok(17)
    };
    let saga = Saga::new("s").blocking_step("a", slow, log.undo()).blocking_pivot("b", refused);
    let directory = tempdir().unwrap();
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    ok(sagas.start(&saga, "a", &()));
    log.await_lines(1);
    assert_eq!(ok(sagas.cancel("a")).status(), Status::Compensating);
    drop(open);
    assert_eq!(ok(sagas.wait("a")).cause(), Some(Cause::Cancelled));
    assert_eq!(log.lines(), ["begun", "undo Some(17)"]);
}

#[test]
fn no_more_than_max_calls_run_at_once() {
    let (open, wait) = gate();
    let saga = Saga::new("s").blocking_pivot("a", move |_: Step<()>| {
        wait();
        Ok(())
    });
    let (directory, mut setup) = (tempdir().unwrap(), Setup::new().with(&saga));
    setup.config.max_calls = 2;
    let sagas = setup.open(&directory).unwrap();
    let calls = ["a", "b", "c"]
        .map(|key| ok(sagas.start(&saga, key, &())))
        .map(|started| ok(sagas.get(started.key())).state().steps[0].calls);
    assert_eq!(calls, [1, 1, 0]);
    drop(open);
    assert_eq!(ok(sagas.wait("c")).status(), Status::Completed);
}

#[test]
fn mistakes_in_a_definition_are_named() {
    let (directory, one) = (tempdir().unwrap(), Saga::<()>::new("s").blocking_pivot("a", done));
    for (saga, expected) in [
        (Saga::new("s"), "has no steps"),
        (Saga::new("s").policy(twice), "begin with `policy`"),
        (one.clone().blocking_retriable("a", done), "the name \"a\" twice"),
        (
            one.clone().blocking_step("b", done, undone),
            "step-1 is compensatable and must come before the pivot",
        ),
        (one.clone().after(&["b"]), "\"b\", which is no earlier step"),
        (one.clone(), "\"s\" v1 twice"),
    ] {
        let error = Setup::new().with(&saga).with(&one).open(&directory).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[cfg(feature = "tokio")]
#[test]
fn an_async_step_needs_tokio() {
    let saga = Saga::<()>::new("s").pivot("a", |_| async { Ok(()) });
    let directory = tempdir().unwrap();
    let error = Setup::new().with(&saga).open(&directory).unwrap_err().to_string();
    assert!(error.contains("runtime is not tokio"), "{error}");
}
