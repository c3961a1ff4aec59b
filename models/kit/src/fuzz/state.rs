//! Fuzzes serialized machines. A machine that can be decoded must satisfy its invariants, and keep them with any input.

use std::fmt::Debug;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::machine::{InputOf, Machine, Recorder};
use quorate::time::Time;

use super::Outcome;
use super::decode::{Data, decode_mutated_with};
use super::events::{record, record_input};
use super::start::run_target;
use super::steps::DiskOrigin;
use super::subject::{MachineOf, Subject, draw_input, recover};

/// The most inputs that the machine gets before it is encoded.
const STEPS_MAX: u64 = 32;

/// Decodes a machine after a few edits of its encoding, and runs it.
///
/// # Errors
/// The violated property, and all events that have led to it.
///
/// # Panics
/// If the machine panics. The message lists the events too.
pub fn state<S: Subject>(bytes: &[u8]) -> Outcome
where
    MachineOf<S>: Data,
{
    run_target::<S, _>(&|| {
        let mut u = Unstructured::new(bytes);
        let Ok(subject) = S::arbitrary(&mut u) else { return Ok(None) };
        let rest = u.take_rest();
        let Some(machine) = decode_mutated_with(rest, |u| arbitrary_machine(&subject, u))? else {
            return Ok(None);
        };
        record(format_args!("the machine is decoded as {machine:?}"));
        let rest = rest.get(rest.len() / 2..).unwrap_or_default();
        run(&subject, machine, DiskOrigin::Foreign, &mut Unstructured::new(rest)).map(Some)
    })
}

/// Feeds arbitrary inputs to a machine that has run before, and checks its invariants after each. Without a disk and
/// crashes, this is several times faster than [`steps`](super::steps).
///
/// # Errors
/// The violated property, and all events that have led to it.
///
/// # Panics
/// If the machine panics. The message lists the events too.
pub fn inputs<S: Subject<Machine: Debug>>(bytes: &[u8]) -> Outcome {
    run_target::<S, _>(&|| {
        let mut u = Unstructured::new(bytes);
        let Ok(subject) = S::arbitrary(&mut u) else { return Ok(None) };
        let Ok(machine) = arbitrary_machine(&subject, &mut u) else { return Ok(None) };
        run(&subject, machine, DiskOrigin::Own, &mut u).map(Some)
    })
}

/// Feeds inputs to a machine until the bytes are used up.
fn run<S: Subject<Machine: Debug>>(
    subject: &S,
    mut machine: MachineOf<S>,
    origin: DiskOrigin,
    u: &mut Unstructured<'_>,
) -> Outcome {
    origin.check(subject, &machine)?;
    let mut steps = 1;
    while !u.is_empty() {
        let Ok(input) = draw_input(subject, &machine, u) else { break };
        feed::<S>(&mut machine, input.clone(), steps);
        origin.check(subject, &machine).map_err(|what| format!("{what}, after {input:?}: {machine:?}"))?;
        steps += 1;
    }
    Ok(steps)
}

/// A machine that recovered from its own disk and then received a few inputs.
fn arbitrary_machine<S: Subject>(subject: &S, u: &mut Unstructured<'_>) -> Drawn<MachineOf<S>> {
    let (disk, applied) = subject.arbitrary_disk(u)?;
    record(format_args!("recovery from {disk:?}, applied {applied}"));
    let mut machine = recover(subject, &disk, applied).map_err(|_| arbitrary::Error::IncorrectFormat)?;
    for step in 0..u.int_in_range(0..=STEPS_MAX)? {
        let input = draw_input(subject, &machine, u)?;
        feed::<S>(&mut machine, input, step);
    }
    Ok(machine)
}

/// The clock advances by a nanosecond for each step.
fn feed<S: Subject>(machine: &mut MachineOf<S>, input: InputOf<MachineOf<S>>, step: u64) {
    record_input(&input, Time(step), &[]);
    machine.step(input, &mut Recorder::new(Time(step), &[]));
}
