//! Detects a vacuous fuzz target: one in which no input produces a valid configuration, so that every input
//! passes without the machine taking a single step.

use std::any::type_name;
use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use arbitrary::Unstructured;

use super::Tally;
use super::events::explained;
use super::subject::{Subject, recover};
use crate::quiet::quietly;
use crate::scope_summary::print_claims_once;
use crate::simulate::Rng;

/// How many random inputs `check_drawable` tries. If one input in 500 gives a valid configuration, the chance
/// of missing them all is about 1 in 10^14.
const PROBES: u64 = 1 << 14;
const PROBE_BYTES: usize = 512;

const NO_PANIC: &str = "the machine does not panic";
const INVARIANTS: &str = "the invariants of the subject hold, if it has any";
/// What a target checks if it only steps a machine.
pub(super) const OF_MACHINE: &[&str] = &[NO_PANIC, INVARIANTS];
const RECOVERY: &str = "recovery restores what was persisted";
const ANSWERS: &str = "each request with a key is answered once";

/// What a target with a disk and crashes has checked in the run of this `tally`.
pub(super) const fn checked_with_disk(tally: &Tally) -> &'static [&'static str] {
    if tally.requests == 0 {
        &[NO_PANIC, INVARIANTS, RECOVERY]
    } else {
        &[NO_PANIC, INVARIANTS, RECOVERY, ANSWERS]
    }
}

/// Runs one input of a `target` without a machine, and prints its `claim` about `T` after the first pass.
pub(super) fn summarised<T, R>(
    target: &'static str,
    claim: &'static str,
    run: impl FnOnce() -> Result<R, String>,
) -> Result<R, String> {
    let passed = quietly(run)?;
    print_claims_once(target, type_name::<T>(), &[claim], &|| "an input holds".to_owned());
    Ok(passed)
}

/// Runs one input of a fuzz target, and adds the list of events to any failure. `run` returns `None` if the
/// input does not produce a machine. We then check that some other input does.
///
/// After an input that passes, prints the name of the `target` and what it has `checked` for the first time.
pub(super) fn run_target<S: Subject, T: Default>(
    target: &'static str,
    checked: fn(&T) -> &'static [&'static str],
    run: &dyn Fn() -> Result<Option<T>, String>,
) -> Result<T, String> {
    match quietly(|| explained(run))? {
        Some(reached) => {
            print_claims_once(target, type_name::<S>(), checked(&reached), &|| "an input holds".to_owned());
            Ok(reached)
        }
        None => check_drawable::<S>().map(|()| T::default()),
    }
}

/// Checks that some random input produces a machine of `S`. Called when the fuzzer's input did not. The
/// result depends only on `S`, so the outcome of each input stays reproducible.
///
/// # Errors
/// None of `PROBES` random inputs produces a machine.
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
