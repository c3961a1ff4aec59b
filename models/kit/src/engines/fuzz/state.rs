//! Fuzzes serialized machines. A machine that can be decoded must satisfy its invariants, and keep them with any input.

use std::fmt::Debug;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::machine::InputOf;
use quorate::time::Time;

use super::Outcome;
use super::circumstances::Circumstances;
use super::decode::{Data, decode_mutated_with};
use super::events::{record, record_input};
use super::start::{OF_MACHINE, run_target};
use super::steps::DiskOrigin;
use super::subject::{MachineOf, Subject, draw_input, recover};

/// The maximum number of inputs with which `arbitrary_machine` brings a machine into a random state.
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
    run_target::<S, _>("fuzz::state", |_| OF_MACHINE, &|| {
        let mut u = Unstructured::new(bytes);
        let Ok(subject) = S::arbitrary(&mut u) else { return Ok(None) };
        let rest = u.take_rest();
        let Some(machine) =
            decode_mutated_with(rest, |u| arbitrary_machine(&subject, u).map(|(machine, _)| machine))?
        else {
            return Ok(None);
        };
        record(format_args!("the machine is decoded as {machine:?}"));
        let rest = rest.get(rest.len() / 2..).unwrap_or_default();
        run(&subject, machine, Time::ZERO, DiskOrigin::Foreign, &mut Unstructured::new(rest)).map(Some)
    })
}

/// Feeds arbitrary inputs, times and choices to a machine that has run before, and checks its invariants after each. Without a disk and
/// crashes, this is several times faster than [`steps`](super::steps).
///
/// # Errors
/// The violated property, and all events that have led to it.
///
/// # Panics
/// If the machine panics. The message lists the events too.
pub fn inputs<S: Subject<Machine: Debug>>(bytes: &[u8]) -> Outcome {
    run_target::<S, _>("fuzz::inputs", |_| OF_MACHINE, &|| {
        let mut u = Unstructured::new(bytes);
        let Ok(subject) = S::arbitrary(&mut u) else { return Ok(None) };
        let Ok((machine, now)) = arbitrary_machine(&subject, &mut u) else { return Ok(None) };
        run(&subject, machine, now, DiskOrigin::Own, &mut u).map(Some)
    })
}

/// Feeds inputs to a machine until the bytes are used up.
fn run<S: Subject<Machine: Debug>>(
    subject: &S,
    mut machine: MachineOf<S>,
    mut now: Time,
    origin: DiskOrigin,
    u: &mut Unstructured<'_>,
) -> Outcome {
    origin.check(subject, &machine)?;
    let mut steps = 1;
    while !u.is_empty() {
        let Ok(input) = feed(subject, &mut machine, &mut now, u) else { break };
        origin.check(subject, &machine).map_err(|what| format!("{what}, after {input:?}: {machine:?}"))?;
        steps += 1;
    }
    Ok(steps)
}

/// A machine that recovered from its own disk and then received a few inputs, with the time of the last.
fn arbitrary_machine<S: Subject>(subject: &S, u: &mut Unstructured<'_>) -> Drawn<(MachineOf<S>, Time)> {
    let (disk, applied) = subject.arbitrary_disk(u)?;
    record(format_args!("recovery from {disk:?}, applied {applied}"));
    let mut machine = recover(subject, &disk, applied).map_err(|_| arbitrary::Error::IncorrectFormat)?;
    let mut now = Time::ZERO;
    for _ in 0..u.int_in_range(0..=STEPS_MAX)? {
        feed(subject, &mut machine, &mut now, u)?;
    }
    Ok((machine, now))
}

/// Draws an input, moves the clock, and steps the machine if it admits the input. Returns the input.
fn feed<S: Subject>(
    subject: &S,
    machine: &mut MachineOf<S>,
    now: &mut Time,
    u: &mut Unstructured<'_>,
) -> Drawn<InputOf<MachineOf<S>>> {
    let mut circumstances = Circumstances::of_next_input(u);
    let input = draw_input(subject, machine, u)?;
    *now = circumstances.time_after(*now);
    if circumstances.admits(subject, machine, &input) {
        record_input(&input, *now);
        circumstances.step(machine, input.clone(), *now, &[]);
    }
    Ok(input)
}
