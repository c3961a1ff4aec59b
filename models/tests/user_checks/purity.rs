//! A machine or a property that is not deterministic never passes: the search would explore only one of its results.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_check::check::{Check, Level, Progress, RunOptions};
use quorate_check::explore::WorldCheck;
use quorate_check::prelude::*;
use quorate_check::{assert_holds, assert_holds_with_stateright};

use super::assert_explained;

const DETERMINISTIC: &str = "steps and properties are deterministic";

/// Counts requests. At one of them it chooses a winner.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(crate) struct Raffle {
    draws_at: u16,
    uses_hash_order: bool,
    pub(crate) requests: u16,
    pub(crate) winner: Option<u8>,
}

impl Machine for Raffle {
    type Config = ();
    type Message = Never;
    type Timer = Never;
    type Request = ();
    type Cell = Never;
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, _: &mut impl Context<Self>) {
        if matches!(input, Input::Request(())) {
            self.requests += 1;
            if self.requests == self.draws_at {
                let mut tickets = (0..100).collect::<HashSet<u8>>().into_iter();
                self.winner = if self.uses_hash_order { tickets.next() } else { tickets.min() };
            }
        }
    }
}

#[derive(Clone)]
pub(crate) struct Draw {
    pub(crate) draws_at: u16,
    pub(crate) uses_hash_order: bool,
    pub(crate) invariant: fn(&World<Self>) -> bool,
    pub(crate) observer: fn(&Raffle),
}

impl Draw {
    pub(crate) const SOUND: Self =
        Self { draws_at: 2, uses_hash_order: false, invariant: |_| true, observer: |_| {} };
}

impl Spec for Draw {
    type Machine = Raffle;
    type History = ();

    fn nodes(&self) -> usize {
        1
    }

    fn recover(&self, _: NodeId, _: &ImageOf<Self>, _: u64) -> Result<Raffle, RecoverError> {
        Ok(Raffle {
            draws_at: self.draws_at,
            uses_hash_order: self.uses_hash_order,
            requests: 0,
            winner: None,
        })
    }

    fn check_durable_state(&self, _: &Raffle, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, _: &World<Self>, _: NodeId, requests: &mut Vec<()>) {
        requests.push(());
    }

    fn observe(&self, seen: &Observation<'_, Self>, (): &mut ()) -> Result<(), &'static str> {
        (self.observer)(seen.after);
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always("the invariant", self.invariant)]
    }
}

pub(crate) fn limits() -> Limits {
    Limits { requests: Some(3), ..Limits::faults(0, 0, 0) }
}

#[test]
fn a_step_that_depends_on_the_order_of_a_hash_set_is_found() {
    let engines: [fn(Draw, Limits); 2] = [assert_holds, assert_holds_with_stateright];
    for engine in engines {
        engine(Draw::SOUND, limits());
        let impure = Draw { uses_hash_order: true, ..Draw::SOUND };
        assert_explained(|| engine(impure, limits()), &[DETERMINISTIC, "   2. n0", "requests: 2"]);
    }
}

#[test]
fn a_violation_that_does_not_recur_is_reported() {
    static HAS_FAILED: AtomicBool = AtomicBool::new(false);
    let fails_once = |world: &World<Draw>| {
        world.machines().all(|raffle| raffle.requests < 3) || HAS_FAILED.swap(true, Ordering::Relaxed)
    };
    let spec = Draw { invariant: fails_once, ..Draw::SOUND };
    let builtin = WorldCheck::new("raffle", "world", "requests", move |_| (spec.clone(), limits()));
    let stateright = builtin.on_stateright().unwrap();
    for check in [&builtin as &dyn Check, &*stateright] {
        HAS_FAILED.store(false, Ordering::Relaxed);
        let report = check.run(Level::Quick, &RunOptions::default(), &Progress::default());
        assert_eq!(report.violation.map(|violation| violation.property), Some(DETERMINISTIC));
    }
}

#[test]
#[should_panic(expected = "steps and properties are deterministic")]
fn the_step_from_the_thousandth_state_is_repeated() {
    let impure = Draw { draws_at: 1000, uses_hash_order: true, ..Draw::SOUND };
    assert_holds(impure, Limits { requests: Some(1000), ..limits() });
}
