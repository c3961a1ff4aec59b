//! Ordinary serde types as inputs, signals and results; changes of those types; and their room in a saga.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Debug;
use std::net::IpAddr;

use quorate::driver::sagas::{Error, Refusal, Saga, Setup, Status, Step, Value};
use quorate::saga::StepId;
use quorate::wire::Encoding;
use quorate_core::internal::hidden::workflow::Event;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tempfile::tempdir;

use crate::{HOUR, ok, outcome, refusal, stop, undone};

/// Passes `value` through a saga as its input, a signal and a result, across a restart.
#[track_caller]
fn assert_survives<T: Value + PartialEq + Debug>(value: &T) {
    let saga = Saga::new("s").signal::<T>("go", HOUR);
    let saga = saga.blocking_pivot("echo", |step: Step<T>| Ok(step.result::<T>("go")?));
    let directory = tempdir().unwrap();
    for _ in 0..2 {
        let mut setup = Setup::new().with(&saga);
        setup.config.max_saga_bytes = 512 << 10;
        let sagas = setup.open(&directory).unwrap();
        ok(sagas.start(&saga, "a", value));
        ok(sagas.signal("a", "go", value));
        let report = ok(sagas.wait("a"));
        for read in [report.input::<T>().unwrap(), report.result("echo").unwrap()] {
            // A NaN differs from itself.
            assert!(read == *value || format!("{read:?}") == format!("{value:?}"), "{read:?}");
        }
        stop(sagas);
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Leg {
    origin: u32,
    destination: u32,
}

fn legs(count: u32) -> Vec<Leg> {
    vec![Leg { origin: 1, destination: 2 }; count as usize]
}

#[test]
fn serde_attributes_work() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        leg: Leg,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        #[serde(flatten)]
        rest: BTreeMap<String, Json>,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Id {
        Number(u64),
        Text(String),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type", rename_all = "snake_case")]
    enum Payment {
        Card { number: Id },
        Cash,
    }

    let rest = BTreeMap::from([("more".to_owned(), json!([1, -2.5, null, {}]))]);
    assert_survives(&Flat { leg: Leg { origin: 1, destination: 2 }, note: None, rest });
    assert_survives(&vec![Id::Number(7), Id::Text("7".to_owned())]);
    assert_survives(&vec![Payment::Card { number: Id::Number(u64::MAX) }, Payment::Cash]);
}

#[test]
fn numbers_and_containers_work() {
    assert_survives(&(u128::MAX, i128::MIN, f64::NAN, f32::NAN, -0.0_f64, f64::INFINITY));
    assert_survives(&(0..50).map(|key| ((key, key % 2 == 0), key)).collect::<HashMap<(u8, bool), u8>>());
    assert_survives(&(Some(()), (0..50).collect::<HashSet<u16>>()));
    assert_survives(&(IpAddr::from([10, 0, 0, 1]), HOUR, 'é', Ok::<u8, String>(1)));
}

#[test]
fn values_of_100_kb_work() {
    assert_survives(&"x".repeat(100_000));
    assert_survives(&vec![200_u8; 100_000]);
    assert_survives(&legs(50_000));
    assert_survives(&json!(vec![json!({ "item": "lamp", "count": 2 }); 5_000]));
}

/// Stores `value`, and reads it as another type. `Some(None)` beside it forces the form without names.
fn read_as<New: Value, Old: Value + PartialEq>(value: Old, has_names: bool) -> Option<New> {
    let saga = Saga::new("s").sleep("later", HOUR);
    let directory = tempdir().unwrap();
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    let report = ok(sagas.start(&saga, "a", &(value, (!has_names).then_some(None::<u8>))));
    stop(sagas);
    let read = Encoding::decode::<(New, Option<Option<u8>>)>(&report.state().progress.input);
    read.ok().map(|(value, _)| value)
}

#[test]
fn changed_fields_are_never_read_as_other_values() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Swapped {
        destination: u32,
        origin: u32,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Renamed {
        origin: u32,
        stopover: Option<u32>,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Widened {
        origin: u64,
        destination: u64,
    }

    // Each field has the same set of values after the swap.
    let trip = || vec![Leg { origin: 1, destination: 2 }, Leg { origin: 2, destination: 1 }];
    let swapped = vec![Swapped { origin: 1, destination: 2 }, Swapped { origin: 2, destination: 1 }];
    assert_eq!(read_as(trip(), true), Some(swapped));
    assert_eq!(read_as::<Vec<Swapped>, _>(trip(), false), None);
    assert_eq!(read_as(4_u32, true), Some(4_i32));
    assert_eq!(read_as::<i32, _>(4_u32, false), None);
    for has_names in [true, false] {
        assert_eq!(read_as::<Renamed, _>(Leg { origin: 1, destination: 0 }, has_names), None);
        assert_eq!(read_as(legs(1), has_names), Some(vec![Widened { origin: 1, destination: 2 }]));
    }
}

#[test]
fn reordered_variants_are_never_read_as_others() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Booking {
        Debit,
        Credit,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Sorted {
        Credit,
        Debit,
    }

    let bookings = || vec![Booking::Debit, Booking::Credit];
    assert_eq!(read_as(bookings(), true), Some(vec![Sorted::Debit, Sorted::Credit]));
    assert_eq!(read_as::<Vec<Sorted>, _>(bookings(), false), None);
}

#[test]
fn names_and_checksums_take_no_room_in_a_saga() {
    let directory = tempdir().unwrap();
    // Few legs are stored with their names, and many with a checksum.
    for count in [100, 5_000] {
        let copy = |saga: Saga<Vec<Leg>>, name| saga.blocking_step(name, |step| Ok(step.input), undone);
        let saga = ["a", "b", "c"].into_iter().fold(Saga::new("s"), copy);
        let value_bytes = Encoding::Postcard.encode(&legs(count)).unwrap().len();
        let mut setup = Setup::new().with(&saga);
        setup.config.max_saga_bytes = 4 * value_bytes;
        let sagas = setup.open(directory.path().join(count.to_string())).unwrap();
        assert_eq!(ok(sagas.run(&saga, "fits", &legs(count))).status(), Status::Completed);
        let stuck = outcome(sagas.run(&saga, "stuck", &legs(count + 1)));
        assert!(matches!(stuck, Err(Error::NeedsOperator(report)) if report.stuck() == ["c"]));
        assert!(matches!(refusal(sagas.start(&saga, "refused", &legs(5 * count))), Refusal::TooLarge { .. }));
        stop(sagas);
    }
}

/// Records are encoded and checked several times. Byte by byte, a burst of large values would outlast the timeouts of a leader.
#[test]
fn records_hold_values_as_byte_strings() {
    let saga = Saga::new("s").blocking_pivot("echo", |step: Step<Vec<u8>>| Ok(step.input));
    let directory = tempdir().unwrap();
    let sagas = Setup::new().with(&saga).open(&directory).unwrap();
    let report = ok(sagas.run(&saga, "a", &vec![200; 100_000]));
    let value = &report.state().progress.input;
    let events = [Event::Done, Event::Signalled].map(|event| event(StepId(0), value.clone()));
    // CBOR shows the form: as an element of a sequence, each of these bytes would take two.
    let encoded = Encoding::SelfDescribing.encode(&(report.state().clone(), events)).unwrap();
    assert!(encoded.len() < 5 * value.len(), "{}", encoded.len());
}
