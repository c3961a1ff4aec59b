//! Fuzzing of a keyspace with enough keys that the nodes of its trees split and merge.

use std::collections::BTreeMap;

use quorate::coordination::keyspace::{Delete, Get, KeyRange, Keyspace, Put, Revision};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate_check::fuzz::Outcome;
use quorate_check::spec::ensure;

const READS: &str = "a range at a retained revision has the keys that a plain map had then";
const OPERATIONS_MAX: usize = 24;

/// Each three bytes put, delete or read a run of keys. The reference is a plain map for each revision between two operations.
///
/// # Errors
/// The violated property.
pub fn bulk(bytes: &[u8]) -> Outcome {
    let mut keyspace = Keyspace::default();
    let mut present = BTreeMap::<u8, u8>::new();
    let mut earlier = Vec::<(Revision, BTreeMap<u8, u8>)>::new();
    let mut read_keys = 0;
    for operation in bytes.as_chunks::<3>().0.iter().take(OPERATIONS_MAX) {
        let (kind, start) = (operation[0], operation[1]);
        let keys = start..start.saturating_add(operation[2] % 100);
        if keys.is_empty() {
            continue;
        }
        let range = KeyRange::between([keys.start], [keys.end]);
        if kind % 3 == 0 {
            keyspace.apply(Index(0), Delete::new(range.clone()).into()).map_err(|error| error.to_string())?;
            present.retain(|key, _| !keys.contains(key));
        } else if kind % 3 == 1 {
            for key in keys.clone() {
                keyspace
                    .apply(Index(0), Put::new([key], [kind]).into())
                    .map_err(|error| error.to_string())?;
                present.insert(key, kind);
            }
        }
        earlier.push((keyspace.revision(), present.clone()));

        let (revision, expected) = &earlier[earlier.len() - 1 - usize::from(kind / 3) % earlier.len()];
        let found = keyspace.range(&Get::new(range).at(*revision)).map_err(|error| error.to_string())?;
        let entries = found.entries.iter().map(|entry| (entry.key().first(), entry.value().first()));
        ensure(entries.eq(expected.range(keys).map(|(key, value)| (Some(key), Some(value)))), READS)?;
        read_keys += found.entries.len() as u64;
    }
    Ok(read_keys)
}
