//! A machine or a property that is not deterministic never passes: the search would explore only one of its results.
#![allow(clippy::disallowed_methods, reason = "a hashed order is the planted mistake")]

use std::collections::HashSet;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_check::check::{Check, Level, Progress, RunOptions};
use quorate_check::explore::WorldCheck;
use quorate_check::liveness::LivenessCheck;
use quorate_check::prelude::*;
use quorate_check::{assert_all_hold, assert_all_hold_with_stateright};

use super::assert_explained;

const DETERMINISTIC: &str = "steps and properties are deterministic";

/// How a winner is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Permute)]
pub(crate) enum Pick {
    Lowest,
    FirstOfNewSet,
    FirstOfStoredSet,
}

/// Equal whatever their order.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Tickets(HashSet<u8>);

impl Tickets {
    fn new() -> Self {
        Self((0..100).collect())
    }
}

impl Hash for Tickets {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.len().hash(hasher);
    }
}

/// Counts requests. After some number of them, which may be 0, it chooses a winner.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(crate) struct Raffle {
    draws_at: u16,
    pick: Pick,
    #[permute(skip)]
    tickets: Tickets,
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
        self.requests += u16::from(matches!(input, Input::Request(())));
        if self.requests == self.draws_at {
            self.winner = match self.pick {
                Pick::Lowest => self.tickets.0.iter().min().copied(),
                Pick::FirstOfNewSet => Tickets::new().0.into_iter().next(),
                Pick::FirstOfStoredSet => self.tickets.0.iter().next().copied(),
            };
        }
    }
}

#[derive(Clone)]
pub(crate) struct Draw {
    pub(crate) draws_at: u16,
    pub(crate) pick: Pick,
    pub(crate) waivers: &'static [Waiver],
    pub(crate) invariant: fn(&World<Self>) -> bool,
    pub(crate) observer: fn(&Raffle),
    pub(crate) offers_request: fn() -> bool,
}

impl Draw {
    pub(crate) const SOUND: Self = Self {
        draws_at: 2,
        pick: Pick::Lowest,
        waivers: &[],
        invariant: |_| true,
        observer: |_| {},
        offers_request: || true,
    };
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
            pick: self.pick,
            tickets: Tickets::new(),
            requests: 0,
            winner: None,
        })
    }

    fn check_durable_state(&self, _: &Raffle, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, _: &World<Self>, _: NodeId, requests: &mut Vec<()>) {
        requests.extend((self.offers_request)().then_some(()));
    }

    fn observe(&self, seen: &Observation<'_, Self>, (): &mut ()) -> Result<(), &'static str> {
        (self.observer)(seen.after);
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always("the invariant", self.invariant)]
    }

    fn waivers(&self) -> &[Waiver] {
        self.waivers
    }
}

pub(crate) fn limits() -> Limits {
    Limits { requests: Some(3), ..Limits::faults(0, 0, 0) }
}

#[test]
fn a_step_that_depends_on_the_order_of_a_hash_set_is_found() {
    let engines: [fn(Draw, Limits); 3] =
        [assert_all_hold, assert_all_hold_with_stateright, assert_check_holds];
    for engine in engines {
        engine(Draw::SOUND, limits());
        for pick in [Pick::FirstOfNewSet, Pick::FirstOfStoredSet] {
            let impure = Draw { pick, ..Draw::SOUND };
            assert_explained(|| engine(impure, limits()), &[DETERMINISTIC, "   2. n0", "requests: 2"]);
        }
    }
}

fn assert_check_holds(spec: Draw, limits: Limits) {
    let world: &dyn Check = &WorldCheck::new("raffle", "world", "requests", move |_| (spec.clone(), limits));
    world.assert_holds(&RunOptions::default());
}

#[test]
#[should_panic(expected = "steps and properties are deterministic")]
fn the_first_start_is_repeated() {
    let without_steps = Limits { requests: Some(0), ..limits() };
    assert_all_hold(Draw { draws_at: 0, pick: Pick::FirstOfNewSet, ..Draw::SOUND }, without_steps);
}

#[test]
#[should_panic(expected = "steps and properties are deterministic")]
fn a_waiver_spares_only_a_check_the_repetition() {
    let impure = Draw { pick: Pick::FirstOfStoredSet, waivers: &[Waiver::Repetition], ..Draw::SOUND };
    let waived = impure.clone();
    assert!(std::panic::catch_unwind(|| assert_check_holds(waived, limits())).is_ok());
    assert_all_hold(impure, limits());
}

#[test]
#[should_panic(expected = "steps and properties are deterministic")]
fn a_liveness_world_repeats_its_steps() {
    let impure = Draw { pick: Pick::FirstOfNewSet, ..Draw::SOUND };
    let world: &dyn Check = &LivenessCheck::new("raffle", "live", "", move |_| (impure.clone(), limits()));
    world.assert_holds(&RunOptions::default());
}

#[test]
#[should_panic(expected = "steps and properties are deterministic")]
fn a_request_that_is_offered_only_sometimes_is_found() {
    static OFFERS: AtomicBool = AtomicBool::new(true);
    assert_all_hold(Draw { offers_request: || OFFERS.fetch_not(Ordering::Relaxed), ..Draw::SOUND }, limits());
}

#[test]
#[should_panic(expected = "VIOLATED: the invariant")]
fn no_step_is_repeated_after_a_violation() {
    let invariant = |world: &World<Draw>| world.machines().all(|raffle| raffle.requests == 0);
    assert_all_hold(Draw { pick: Pick::FirstOfNewSet, invariant, ..Draw::SOUND }, limits());
}

#[test]
fn a_violation_that_does_not_recur_is_reported() {
    static HAS_FAILED: AtomicBool = AtomicBool::new(false);
    let fails_once = |world: &World<Draw>| {
        world.machines().all(|raffle| raffle.requests < 3) || HAS_FAILED.swap(true, Ordering::Relaxed)
    };
    // With the waiver, the search meets the violation. Without it, the repetition does.
    for waivers in [&[Waiver::Repetition][..], &[]] {
        let spec = Draw { invariant: fails_once, waivers, ..Draw::SOUND };
        let builtin = WorldCheck::new("raffle", "world", "requests", move |_| (spec.clone(), limits()));
        let stateright = builtin.on_stateright().unwrap();
        for check in [&builtin as &dyn Check, &*stateright] {
            HAS_FAILED.store(false, Ordering::Relaxed);
            let report = check.run(Level::Quick, &RunOptions::default(), &Progress::default());
            assert_eq!(report.violation.map(|violation| violation.property), Some(DETERMINISTIC));
        }
    }
}

#[test]
#[should_panic(expected = "steps and properties are deterministic")]
fn the_step_from_the_thousandth_state_is_repeated() {
    let impure = Draw { draws_at: 1000, pick: Pick::FirstOfNewSet, ..Draw::SOUND };
    assert_all_hold(impure, Limits { requests: Some(1000), ..limits() });
}
