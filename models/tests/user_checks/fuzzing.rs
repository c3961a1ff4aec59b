//! Fuzz targets of a machine that has no peers and no timers, and of worlds.

mod worlds;

use std::marker::PhantomData;
use std::panic::catch_unwind;

use arbitrary::{Arbitrary, Unstructured};
use quorate::durable::{DurableState, Image, Recover};
use quorate_check::fuzz::{self, subject::AnyMachine};
use quorate_check::prelude::*;
use quorate_check::simulate::Rng;
use serde::{Deserialize, Serialize};

/// The same inputs in each run.
fn random_inputs(count: u64, length: usize) -> impl Iterator<Item = Vec<u8>> {
    (0..count).map(move |seed| {
        let mut rng = Rng::new(seed, "bytes");
        (0..length).map(|_| rng.below(256).to_le_bytes()[0]).collect()
    })
}

/// A configuration that refuses each first byte from `VALID` on.
#[derive(Clone, Debug, PartialEq)]
struct Picky<const VALID: u8>;

impl<const VALID: u8> Arbitrary<'_> for Picky<VALID> {
    fn arbitrary(u: &mut Unstructured<'_>) -> arbitrary::Result<Self> {
        if u8::arbitrary(u)? < VALID { Ok(Self) } else { Err(arbitrary::Error::IncorrectFormat) }
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Hermit<C = (), const RECOVERS: bool = true>(PhantomData<C>);

impl<C, const RECOVERS: bool> Machine for Hermit<C, RECOVERS> {
    type Config = C;
    type Message = Never;
    type Timer = Never;
    type Request = u8;
    type Cell = Never;
    type Entry = Never;
    type Notice = u8;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        if let Input::Request(request) = input {
            cx.notify(request);
        }
    }
}

impl<C, const RECOVERS: bool> Recover for Hermit<C, RECOVERS> {
    fn recover(_: C, _: &(impl DurableState<Never, Never> + ?Sized), _: u64) -> Result<Self, RecoverError> {
        if RECOVERS { Ok(Self(PhantomData)) } else { Err(RecoverError::Inconsistent("it never starts")) }
    }

    fn check_durable_state(&self, _: &Image<Never, Never>) -> Result<(), &'static str> {
        Ok(())
    }
}

#[test]
fn an_uninhabited_input_does_not_end_a_run() {
    for (seed, bytes) in random_inputs(20, 4096).enumerate() {
        let with_driver = fuzz::steps::<AnyMachine<Hermit>>(&bytes).unwrap().steps;
        let alone = fuzz::inputs::<AnyMachine<Hermit>>(&bytes).unwrap();
        assert!(with_driver > 100 && alone > 100, "seed {seed}: {with_driver} and {alone} steps");
    }
}

#[test]
fn a_configuration_that_can_never_be_drawn_fails_the_target() {
    let refused = [u8::MAX; 64];
    assert_eq!(fuzz::inputs::<AnyMachine<Hermit<Picky<1>>>>(&refused), Ok(0));
    for error in [
        fuzz::inputs::<AnyMachine<Hermit<Picky<0>>>>(&refused).unwrap_err(),
        fuzz::steps::<AnyMachine<Hermit<Picky<0>>>>(&refused).unwrap_err(),
        fuzz::recovery::<AnyMachine<Hermit<Picky<0>>>>(&refused).unwrap_err(),
        fuzz::state::<AnyMachine<Hermit<Picky<0>>>>(&refused).unwrap_err(),
    ] {
        assert!(error.starts_with("VACUOUS") && error.contains("Hermit"), "{error}");
    }
}

#[test]
fn a_machine_that_never_recovers_fails_the_target() {
    type Broken = AnyMachine<Hermit<(), false>>;
    let bytes = [0; 64];
    for error in [
        fuzz::inputs::<Broken>(&bytes).unwrap_err(),
        fuzz::recovery::<Broken>(&bytes).unwrap_err(),
        fuzz::state::<Broken>(&bytes).unwrap_err(),
    ] {
        assert!(error.starts_with("VACUOUS"), "{error}");
    }
}

/// A request arms it. A message then causes a panic, or a state that recovery would not restore.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Trap<const PANICS: bool> {
    is_armed: bool,
    has_sprung: bool,
}

impl<const PANICS: bool> Machine for Trap<PANICS> {
    type Config = ();
    type Message = ();
    type Timer = Never;
    type Request = ();
    type Cell = Never;
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, _: &mut impl Context<Self>) {
        self.has_sprung |= self.is_armed && matches!(input, Input::Message { .. });
        assert!(!(PANICS && self.has_sprung), "the trap has sprung");
        self.is_armed |= matches!(input, Input::Request(()));
    }
}

impl<const PANICS: bool> Recover for Trap<PANICS> {
    fn recover((): (), _: &(impl DurableState<Never, Never> + ?Sized), _: u64) -> Result<Self, RecoverError> {
        Ok(Self::default())
    }

    fn check_durable_state(&self, _: &Image<Never, Never>) -> Result<(), &'static str> {
        if self.has_sprung { Err("the trap has sprung") } else { Ok(()) }
    }
}

/// There must be failures. Each names its cause, lists the event that has armed the trap, and ends with the message.
#[track_caller]
fn assert_lists_events(failures: impl Iterator<Item = String>) {
    let failures: Vec<_> = failures.collect();
    assert!(!failures.is_empty());
    for text in failures {
        let (cause, events) = text.split_once("\nthe events of this input:\n").expect(&text);
        assert!(cause.contains("the trap has sprung"), "{text}");
        assert!(events.contains("Request(())") || events.contains("is_armed: true"), "{text}");
        assert!(
            events.lines().last().unwrap().contains("Message") || events.contains("has_sprung: true"),
            "{text}"
        );
    }
}

#[test]
fn a_violation_in_one_machine_lists_its_events() {
    type Forgetful = AnyMachine<Trap<false>>;
    for target in [fuzz::steps::<Forgetful>, fuzz::recovery::<Forgetful>] {
        assert_lists_events(random_inputs(20, 256).filter_map(|bytes| target(&bytes).err()));
    }
}

#[test]
fn a_panic_of_one_machine_lists_its_events() {
    type Panicking = AnyMachine<Trap<true>>;
    let targets: [fn(&[u8]) -> fuzz::Outcome; 4] = [
        |bytes| fuzz::steps::<Panicking>(bytes).map(u64::from),
        |bytes| fuzz::recovery::<Panicking>(bytes).map(u64::from),
        fuzz::inputs::<Panicking>,
        fuzz::state::<Panicking>,
    ];
    for target in targets {
        // `state` runs a machine only if the first byte is small.
        let inputs = random_inputs(20, 256).map(|bytes| [vec![bytes[0] % 2], bytes].concat());
        let panics = inputs.filter_map(|bytes| catch_unwind(|| target(&bytes)).err());
        assert_lists_events(panics.map(|panic| *panic.downcast::<String>().unwrap()));
    }
}
