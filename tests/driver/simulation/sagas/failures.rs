//! What an operator sees of failing steps, and of mistakes in the program.

use std::future::{pending, ready};
use std::net::IpAddr;

use quorate::driver::sagas::{Error, Event, Failure, Resolution, Saga, Sagas, Setup, Status, Step, Value};
use quorate::retryable::Retryable;

use super::fixture::{Log, done, eventually, needs_operator, ok, outcome, stop, twice, undone};
use super::{DIRECTORY, SECOND, crash, once};

type Function = fn(Step<()>) -> Result<u32, Failure>;

fn open<I>(saga: &Saga<I>) -> Sagas {
    Setup::new().with(saga).open(DIRECTORY).unwrap()
}

#[test]
fn failures_are_counted_by_step_and_reported_once() {
    once(|sim| {
        let pack = move |_: Step<()>| if sim.now() < 200 * SECOND { Err("no boxes".into()) } else { Ok(()) };
        let saga = Saga::new("a \"b\"")
            .blocking_step("pack", pack, undone)
            .for_each(|()| 2)
            .blocking_pivot("pay", done);
        let retrying =
            |sagas: &Sagas| Vec::from_iter(sagas.step_statistics().iter().map(|step| step.retrying));
        let sagas = open(&saga);
        for key in ["1", "2", "3"] {
            ok(sagas.start(&saga, key, &()));
        }
        sim.block_on(sim.sleep(150 * SECOND));
        assert_eq!(retrying(&sagas), [Some(3), Some(0)]);
        let labels = r#"saga="a \"b\"",step="pack"}"#;
        for value in [3, sagas.statistics().calls] {
            assert!(sagas.to_prometheus().contains(&format!("{labels} {value}\n")));
        }

        stop(sagas.clone());
        assert_eq!(retrying(&sagas), [None, None]);
        let events = Vec::from_iter(std::iter::from_fn(|| sagas.cluster().next_event()));
        assert!(
            matches!(&events[..], [Event::StepFailed { description, .. }] if description.contains("no boxes")),
            "{events:?}"
        );

        let sagas = open(&saga);
        ok(sagas.cancel("1"));
        eventually(|| (retrying(&sagas) == [Some(2), Some(0)]).then_some(()));
        sim.block_on(sim.sleep(90 * SECOND));
        assert_eq!(retrying(&sagas), [Some(0), Some(0)]);
    });
}

/// `last` follows a step that returns `false`, and one that is skipped.
fn ending_with(last: Function) -> Saga<()> {
    let saga = Saga::new("s").blocking_step("first", |_| Ok(false), undone);
    saga.blocking_step("skipped", |_| Ok(1_u32), undone).only_if("first").blocking_step("last", last, undone)
}

#[test]
fn a_mistake_pauses_its_saga_until_the_next_release() {
    once(|_| {
        let mistakes: [(&str, Function); 5] = [
            ("name", |step| Ok(step.result("frist")?)),
            ("type", |step| Ok(step.result("first")?)),
            ("skipped", |step| Ok(step.result("skipped")?)),
            ("items", |step| Ok(step.results("first").map_err(|error| format!("oh: {error}"))?[0])),
            ("debug", |step| step.result("frist").map_err(|error| format!("{error:?}").into())),
        ];
        for (key, mistake) in mistakes {
            let saga = ending_with(mistake);
            let sagas = open(&saga);
            let report = needs_operator(sagas.run(&saga, key, &()));
            assert_eq!((report.status(), report.steps()[2].calls), (Status::Paused, 1), "{key}");
            assert!(report.effects().contains(&"last"));
            stop(sagas);
            let sagas = open(&ending_with(|_| Ok(1)));
            assert_eq!(ok(sagas.wait(key)).status(), Status::Completed);
            stop(sagas);
        }
    });
}

#[test]
fn a_missing_result_that_was_handled_pauses_nothing() {
    once(|_| {
        let saga = ending_with(|step| match step.result("skipped") {
            Err(_) if step.call_number() == 1 => Err("connection reset".into()),
            result => result.map_err(Failure::refused),
        });
        assert_eq!(ok(open(&saga).run(&saga, "a", &())).status(), Status::Compensated);
    });
}

#[test]
fn a_mistake_holds_up_no_compensation() {
    once(|sim| {
        let late = ending_with(|step| Ok(step.result("frist")?)).deadline(5 * SECOND);
        let single = late.clone().at_most_once().version(2);
        let sagas = Setup::new().with(&late).with(&single).open(DIRECTORY).unwrap();
        assert_eq!(ok(sagas.run(&single, "single", &())).status(), Status::Compensated);
        needs_operator(sagas.run(&late, "late", &()));
        sim.block_on(sim.sleep(6 * SECOND));
        assert_eq!(ok(sagas.get("late")).status(), Status::Compensated);
    });
}

#[test]
fn a_mistake_in_the_pivot_waits_for_a_correction() {
    once(|sim| {
        let with_pivot = |pivot: Function| {
            let saga = Saga::new("s").deadline(5 * SECOND).blocking_step("first", |_| Ok(7_u32), undone);
            saga.blocking_pivot("charge", pivot)
        };
        let saga = with_pivot(|step| Ok(step.result("frist")?));
        let sagas = open(&saga);
        needs_operator(sagas.run(&saga, "a", &()));
        sim.block_on(sim.sleep(6 * SECOND));
        assert!(matches!(sagas.cancel("a").wait(), Err(Error::Refused(_))));
        assert!(matches!(
            sagas.resolve("a", "charge", Resolution::WithoutEffect).wait(),
            Err(Error::Refused(_))
        ));
        assert_eq!(ok(sagas.get("a")).status(), Status::Paused);
        stop(sagas);
        let sagas = open(&with_pivot(|step| Ok(step.result("first")?)));
        assert_eq!(ok(sagas.wait("a")).status(), Status::Completed);
    });
}

#[test]
fn a_mistake_in_a_compensation_pauses_too() {
    once(|_| {
        let saga = Saga::<()>::new("s").blocking_step("a", done, |step, _| Ok(step.result("b")?));
        let saga = saga.signal::<()>("never", SECOND);
        let sagas = open(&saga);
        needs_operator(sagas.run(&saga, "a", &()));
        assert_eq!(ok(sagas.get("a")).status(), Status::Paused);
    });
}

#[test]
fn the_cause_outlasts_each_end_of_a_compensation() {
    once(|_| {
        let log = Log::default();
        let logged = log.clone();
        let reserve = |_: Step<()>| ready(Err::<(), Failure>("sold out ".repeat(40).into()));
        let release = move |step: Step<()>, _| {
            logged.add("called");
            async move {
                match step.call_number() {
                    3 => Err("connection reset".into()),
                    4 | 5 => pending().await,
                    6 => Err(Failure::refused("é".repeat(200))),
                    _ => Ok(()),
                }
            }
        };
        let saga = Saga::new("s").step("reserve", reserve, release).policy(twice);
        // The crash uses up an attempt too.
        let saga = saga.policy(|policy| policy.max_undo_attempts = 3);
        let mut sagas = open(&saga);
        ok(sagas.start(&saga, "a", &()));
        log.await_lines(2);
        crash(sagas);
        sagas = open(&saga);
        log.await_lines(3);
        stop(sagas);
        sagas = open(&saga);
        needs_operator(sagas.wait("a"));
        ok(sagas.resolve("a", "reserve", Resolution::Retry));
        let report = ok(sagas.wait("a"));
        let error = report.error("reserve").unwrap();
        let (cause, last) = error.split_once("; its compensation: ").unwrap();
        assert!(cause.starts_with("sold out") && last.starts_with("éé") && error.len() <= 256, "{error}");
    });
}

#[test]
fn the_error_for_a_tagged_address_names_its_remedy() {
    #[derive(PartialEq, serde::Serialize, serde::Deserialize)]
    #[serde(tag = "type")]
    enum Request {
        Login { from: IpAddr },
    }
    once(|_| {
        let saga = Saga::new("s").blocking_pivot("a", done);
        let login = Request::Login { from: [127, 0, 0, 1].into() };
        let error = outcome(open(&saga).start(&saga, "a", &login)).unwrap_err().to_string();
        assert!(
            error.contains("IpAddr or Uuid as a String") && !error.contains("self-describing"),
            "{error}"
        );
    });
}

/// The step `last` follows a single result and a list of results, both of the type `T`.
fn reading<T: Value + Clone + Sync>(value: T, last: Function) -> Saga<()> {
    let produce = move |_| Ok(value.clone());
    Saga::new("s")
        .blocking_step("one", produce.clone(), undone)
        .blocking_step("many", produce, undone)
        .for_each(|()| 2)
        .signal::<()>("go", 100 * SECOND)
        .blocking_step("last", last, undone)
}

#[test]
fn a_step_that_cannot_decode_a_result_may_have_an_effect() {
    once(|sim| {
        let reads: [(&str, Function); 3] = [
            ("required", |step| Ok(step.result::<IpAddr>("one").map(|_| 1)?)),
            ("optional", |step| Ok(step.optional_result::<IpAddr>("one").map(|_| 1)?)),
            ("items", |step| Ok(step.results::<IpAddr>("many").map(|_| 1)?)),
        ];
        for (key, read) in reads {
            let old = reading("no address".to_owned(), read);
            let sagas = open(&old);
            ok(sagas.start(&old, key, &()));
            sim.block_on(sim.sleep(SECOND));
            stop(sagas);

            let sagas = open(&reading(IpAddr::from([0; 4]), read));
            ok(sagas.signal(key, "go", &()));
            let report = needs_operator(sagas.wait(key));
            assert!(report.effects().contains(&"last"), "{report}");
            assert!(outcome(sagas.wait(key)).unwrap_err().may_have_run());
            stop(sagas);
        }
    });
}
