//! Fuzz targets of a machine that has no peers and no timers.

use std::marker::PhantomData;

use arbitrary::{Arbitrary, Unstructured};
use quorate::durable::{DurableState, Image, Recover};
use quorate_check::fuzz::{self, subject::AnyMachine};
use quorate_check::prelude::*;
use quorate_check::simulate::Rng;
use serde::{Deserialize, Serialize};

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
    for seed in 0..20 {
        let mut rng = Rng::new(seed, "bytes");
        let bytes: Vec<u8> = (0..4096).map(|_| rng.below(256).to_le_bytes()[0]).collect();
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
