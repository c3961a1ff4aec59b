//! Finds a target whose machine never starts. Each of its inputs would pass without a single step.

use std::any::type_name;
use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use arbitrary::Unstructured;

use super::events::explained;
use super::subject::{Subject, recover};
use crate::simulate::Rng;

/// How many random inputs are tried. A configuration that is valid once in 500 draws is missed with a probability of 1 in 10^14.
const PROBES: u64 = 1 << 14;
const PROBE_BYTES: usize = 512;

/// Runs one input of a target, and explains its failure. `run` returns `None` if the input yields no machine.
pub(super) fn run_target<S: Subject, T: Default>(
    run: &dyn Fn() -> Result<Option<T>, String>,
) -> Result<T, String> {
    match explained(run)? {
        Some(reached) => Ok(reached),
        None => check_drawable::<S>().map(|()| T::default()),
    }
}

/// Call this after an input has yielded no machine. The answer depends only on `S`, so an input still determines its run.
///
/// # Errors
/// No random input yields one either.
fn check_drawable<S: Subject>() -> Result<(), String> {
    static DRAWABLE: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let known = || DRAWABLE.lock().unwrap_or_else(PoisonError::into_inner);
    let name = type_name::<S>();
    if known().contains(name) {
        return Ok(());
    }
    if !(0..PROBES).any(|seed| explained(&|| Ok(starts::<S>(&probe(seed)))) == Ok(true)) {
        return Err(format!(
            "VACUOUS: none of {PROBES} random inputs yields a configuration of `{name}` that recovers: \
             draw each field from its valid values, instead of refusing the invalid ones"
        ));
    }
    known().insert(name);
    Ok(())
}

fn starts<S: Subject>(bytes: &[u8]) -> bool {
    let mut u = Unstructured::new(bytes);
    let Ok(subject) = S::arbitrary(&mut u) else { return false };
    subject.arbitrary_disk(&mut u).is_ok_and(|(disk, applied)| recover(&subject, &disk, applied).is_ok())
}

fn probe(seed: u64) -> Vec<u8> {
    let mut rng = Rng::new(seed, "probe");
    std::iter::repeat_with(|| rng.below(u64::MAX).to_le_bytes()).flatten().take(PROBE_BYTES).collect()
}
