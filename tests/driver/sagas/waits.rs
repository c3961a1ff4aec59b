//! Signals.

use std::collections::HashMap;
use std::time::Duration;

use quorate::driver::sagas::{Error, Refusal, Saga, Setup, Status, Step};
use tempfile::tempdir;

use crate::{HOUR, done, needs_operator, ok, outcome, refusal};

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
