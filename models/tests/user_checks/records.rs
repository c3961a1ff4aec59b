//! Replicated types that a user checks in one call.

use quorate::crdt::{AddWinsSet, Document, Fields, LwwRegister, SetOp};
use quorate_check::check::{Check, Level, Progress, RunOptions};
use quorate_check::crdt::{self, Bounds, EFFECT, HistoryCheck, LOCAL, Origin, Replicated};
use quorate_models::crdt::CrdtCheck;
use serde::{Deserialize, Serialize};

use super::assert_explained;

/// The number does not reach other replicas.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Note(bool, #[serde(skip)] u8);

#[derive(Clone, Debug, Default, PartialEq, Fields)]
struct Shift {
    doctors: AddWinsSet<u8>,
    note: LwwRegister<Note>,
}

use ShiftOp::Doctors;

fn check(ops: impl IntoIterator<Item = ShiftOp>) -> CrdtCheck<Document<Shift>> {
    CrdtCheck::new(ops).max_changes(3)
}

#[test]
fn a_record_holds_on_both_engines() {
    let ops = [Doctors(SetOp::Add(1)), Doctors(SetOp::Remove(1)), ShiftOp::Note(Note(true, 0))];
    check(ops.clone()).assert_holds();
    check(ops).with_stateright().assert_holds();
}

#[test]
fn an_invariant_that_concurrency_breaks_is_explained() {
    let relieve = |old, new| [Doctors(SetOp::Remove(old)), Doctors(SetOp::Add(new))];
    let check = || {
        let shifts = check([]).change(relieve(1, 2)).change(relieve(2, 1));
        shifts.always("one doctor is on call", |shift| shift.doctors.len() < 2)
    };
    let words = [
        "one doctor is on call",
        "   2. replica 1, which has nothing",
        "]\nthe state",
        r#"see {"doctors":[1,2]"#,
    ];
    assert_explained(|| check().assert_holds(), &words);
    assert_explained(|| check().with_stateright().assert_holds(), &words);
}

#[test]
fn a_value_that_does_not_read_back_is_found() {
    assert_explained(|| check([ShiftOp::Note(Note(true, 7))]).assert_holds(), &[LOCAL, "Note(true, 0)"]);
}

#[test]
#[should_panic(expected = "NEVER REACHED: Doctors(Remove(2)) has an effect")]
fn an_operation_without_effect_fails() {
    check([Doctors(SetOp::Add(1)), Doctors(SetOp::Remove(2))]).assert_holds();
}

#[test]
#[should_panic(expected = "NEVER REACHED: an operation has an effect")]
fn stateright_fails_without_operations() {
    check([]).with_stateright().assert_holds();
}

/// A flag that can be raised once.
struct Flag;

impl Replicated for Flag {
    type State = bool;
    type Op = ();
    type Delta = ();
    type View = bool;

    fn ops(&self) -> Vec<()> {
        vec![()]
    }

    fn apply(&self, is_raised: &mut bool, _: Origin, (): &()) -> Option<()> {
        (!std::mem::replace(is_raised, true)).then_some(())
    }

    fn join(&self, is_raised: &mut bool, (): &()) {
        *is_raised = true;
    }

    fn view(&self, is_raised: &bool) -> bool {
        *is_raised
    }
}

#[test]
fn a_search_without_a_change_does_not_hold() {
    let none: fn(Level) -> Bounds = |_| Bounds { replicas: 1, changes: 0 };
    let one: fn(Level) -> Bounds = |_| Bounds { replicas: 1, changes: 3 };
    for (bounds, violated) in [(none, Some(EFFECT)), (one, None)] {
        let found =
            [crdt::exhaustive(&Flag, bounds(Level::Quick)), crdt::random(&Flag, bounds(Level::Quick), 0, 1)];
        assert_eq!(found.map(|found| found.err().map(|violation| violation.rule)), [violated; 2]);
        let check = HistoryCheck::new("", "", "", Flag, bounds);
        let report = check.run(Level::Quick, &RunOptions::default(), &Progress::default());
        assert_eq!(report.holds(), violated.is_none());
    }
}

#[test]
fn both_engines_make_the_last_change() {
    let check = || {
        let shifts = check([1, 2, 3].map(|doctor| Doctors(SetOp::Add(doctor))));
        shifts.always("two doctors suffice", |shift| shift.doctors.len() < 3)
    };
    assert_explained(|| check().assert_holds(), &["two doctors suffice"]);
    assert_explained(|| check().with_stateright().assert_holds(), &["two doctors suffice"]);
}
