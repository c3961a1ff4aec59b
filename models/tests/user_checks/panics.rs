//! A property that panics is reported with its trace, and not as a search that has stopped.

use quorate_check::prelude::*;
use quorate_check::{assert_all_hold, assert_all_hold_with_stateright};

use super::assert_explained;
use super::purity::{Draw, limits};

const ENGINES: [fn(Draw, Limits); 2] = [assert_all_hold, assert_all_hold_with_stateright];

#[test]
fn a_predicate_that_panics_is_violated() {
    let invariant = |world: &World<Draw>| {
        world.machines().all(|raffle| raffle.requests == 0 || raffle.winner.expect("no winner yet") < 100)
    };
    let words = ["VIOLATED", "the invariant", "its check panicked: no winner yet", "requests: 1"];
    for engine in ENGINES {
        assert_explained(|| engine(Draw { invariant, ..Draw::SOUND }, limits()), &words);
    }
}

#[test]
fn an_observer_that_panics_is_reported() {
    let spec = Draw { observer: |raffle| assert!(raffle.requests < 2, "a second request"), ..Draw::SOUND };
    let words = ["no observer or invariant panics", "its check panicked: a second request", "requests: 2"];
    for engine in ENGINES {
        assert_explained(|| engine(spec.clone(), limits()), &words);
    }
}
