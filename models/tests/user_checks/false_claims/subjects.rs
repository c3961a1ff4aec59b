//! False claims of a fuzzed `Subject`.

use arbitrary::Unstructured;
use quorate::ledger::OutputOf;
use quorate_check::fuzz::{self, Subject};
use quorate_check::prelude::*;
use quorate_check::simulate::Rng;

use super::CLAIM;
use super::counter::Counter;

const NONE: u8 = 0;
const INVARIANT: u8 = 1;
const LIMIT: u8 = 2;
const OUTPUT: u8 = 3;
const NOTICE: u8 = 4;
const NO_REQUEST: u8 = 5;
const NO_ANSWER: u8 = 6;

/// A counter with this false claim.
#[derive(Debug)]
struct Claiming<const FALSE: u8>;

fn claim(holds: bool) -> Result<(), String> {
    if holds { Ok(()) } else { Err(CLAIM.to_owned()) }
}

impl<const FALSE: u8> Subject for Claiming<FALSE> {
    type Machine = Counter;
    type RequestKey = ();

    fn arbitrary(_: &mut Unstructured<'_>) -> arbitrary::Result<Self> {
        Ok(Self)
    }

    fn node(&self) -> (NodeId, ()) {
        (NodeId(0), ())
    }

    fn arbitrary_input(&self, _: &Counter, u: &mut Unstructured<'_>) -> arbitrary::Result<InputOf<Counter>> {
        u.bytes(1).map(|_| Input::Request(()))
    }

    fn request_key(&self, (): &()) -> Option<()> {
        (FALSE != NO_REQUEST).then_some(())
    }

    fn answered_request(&self, (): &()) -> Option<()> {
        (FALSE != NO_ANSWER).then_some(())
    }

    fn apply_notice(&self, (): &(), applied: u64) -> Result<u64, String> {
        claim(FALSE != NOTICE).map(|()| applied)
    }

    fn check_output(&self, _: &OutputOf<Counter>) -> Result<(), String> {
        claim(FALSE != OUTPUT)
    }

    fn check_invariants(&self, counter: &Counter) -> Result<(), String> {
        claim(FALSE != INVARIANT || counter.0 < 100)
    }

    fn check_limits(&self, counter: &Counter) -> Result<(), String> {
        claim(FALSE != LIMIT || counter.0 < 100)
    }
}

/// The first error of a target in a few runs.
fn error<T>(target: fn(&[u8]) -> Result<T, String>) -> Option<String> {
    (0..4).find_map(|seed| {
        let mut rng = Rng::new(seed, "bytes");
        let bytes: Vec<u8> = (0..4096).map(|_| rng.below(256).to_le_bytes()[0]).collect();
        target(&bytes).err()
    })
}

#[test]
fn each_false_claim_of_a_subject_fails() {
    assert_eq!(error(fuzz::steps::<Claiming<NONE>>), None);
    assert_eq!(error(fuzz::inputs::<Claiming<NONE>>), None);
    let cases = [
        (error(fuzz::inputs::<Claiming<INVARIANT>>), CLAIM),
        (error(fuzz::inputs::<Claiming<LIMIT>>), CLAIM),
        (error(fuzz::steps::<Claiming<INVARIANT>>), CLAIM),
        (error(fuzz::steps::<Claiming<LIMIT>>), CLAIM),
        (error(fuzz::steps::<Claiming<OUTPUT>>), CLAIM),
        (error(fuzz::steps::<Claiming<NOTICE>>), CLAIM),
        (error(fuzz::steps::<Claiming<NO_REQUEST>>), "was never requested"),
        (error(fuzz::steps::<Claiming<NO_ANSWER>>), "was never answered"),
    ];
    for (number, (error, words)) in cases.into_iter().enumerate() {
        assert!(error.as_ref().is_some_and(|error| error.contains(words)), "case {number}: {error:?}");
    }
}
