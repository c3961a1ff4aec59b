//! Fuzz targets of the keyspace.

mod bulk;

use std::time::Duration;

use arbitrary::Unstructured;
use quorate::coordination::keyspace::{Command, KeyRange, Keyspace, Query, Revision};
use quorate::internal::hidden::keyspace::KeyspacePart;
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate_check::fuzz::{Outcome, Target};

use super::watches::NodeWatches;
use super::{KeyspaceClients, Record};

pub use bulk::bulk;

/// The targets by name.
#[must_use]
#[inline]
pub fn targets() -> &'static [Target] {
    &[
        ("keyspace_bulk", bulk),
        ("keyspace_step", step),
        ("keyspace_state", state),
        ("keyspace_watches", watches),
        ("keyspace_world", world),
    ]
}

/// Runs the clients of the worlds, as the bytes choose.
///
/// # Errors
/// A violated property.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    quorate_check::state_machine::fuzz::<KeyspaceClients>(bytes)
}

/// Runs the watches of one node, which begin and read at any time.
///
/// # Errors
/// A violated property.
#[inline]
pub fn watches(bytes: &[u8]) -> Outcome {
    quorate_check::state_machine::fuzz::<NodeWatches>(bytes)
}

/// Applies arbitrary commands, queries and advances. Each must satisfy the properties of the log.
///
/// # Errors
/// A violated property.
#[inline]
pub fn step(bytes: &[u8]) -> Outcome {
    let (mut keyspace, mut record, mut steps) = (Keyspace::default(), Record::default(), 0);
    for input in inputs(bytes) {
        let before = keyspace.clone();
        match input {
            Input::Command(command) => {
                let response = keyspace.apply(Index(0), command.clone());
                record.observe_command(&before, &command, &response, &keyspace)?;
            }
            Input::Advance(millis) => {
                let elapsed = Duration::from_millis(millis.into());
                keyspace.advance(Index(0), elapsed);
                record.observe_advance(&before, elapsed, &keyspace)?;
            }
            Input::Query(query) => _ = keyspace.query(query),
        }
        steps += 1;
    }
    let mut copy = Keyspace::default();
    keyspace.snapshot().for_each(|part| copy.restore(part));
    if copy != keyspace || copy.status() != keyspace.status() || copy.digest() != keyspace.digest() {
        return Err(format!("{keyspace:?} is restored as {copy:?}"));
    }
    Ok(steps)
}

/// Restores any parts that decode, and then applies arbitrary inputs. Nothing may panic.
///
/// # Errors
/// Never.
#[inline]
pub fn state(mut bytes: &[u8]) -> Outcome {
    let (mut keyspace, mut parts) = (Keyspace::default(), 0);
    // The last bytes are the inputs.
    while bytes.len() > 150 {
        let Ok((part, rest)) = postcard::take_from_bytes::<KeyspacePart>(bytes) else {
            bytes = &bytes[1..];
            continue;
        };
        keyspace.restore(part);
        (bytes, parts) = (rest, parts + 1);
    }
    for input in inputs(bytes) {
        match input {
            Input::Command(command) => _ = keyspace.apply(Index(0), command),
            Input::Advance(millis) => keyspace.advance(Index(0), Duration::from_millis(millis.into())),
            Input::Query(query) => _ = keyspace.query(query),
        }
    }
    let _ = (keyspace.snapshot().count(), keyspace.events(&KeyRange::all(), Revision(1)));
    keyspace.index_jumped(Index(0), Index(parts));
    Ok(parts)
}

#[derive(arbitrary::Arbitrary)]
enum Input {
    Command(Command),
    Query(Query),
    Advance(u32),
}

fn inputs(bytes: &[u8]) -> impl Iterator<Item = Input> {
    let mut bytes = Unstructured::new(bytes);
    std::iter::from_fn(move || if bytes.is_empty() { None } else { bytes.arbitrary().ok() }).take(64)
}
