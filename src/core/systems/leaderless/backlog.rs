//! Backpressure for a slow disk. The other members can form quorums without this one, so nothing slows them
//! down, and our unwritten records and held-back replies could pile up without limit.
//!
//! We add up the bytes that wait for the disk. A machine is not told when a record becomes durable, so at
//! half of the limit we send ourselves a *marker* (`Body::Synced`), which is delivered only once everything
//! before it is durable. At the limit we ignore incoming messages, as if they were lost, and reject new
//! operations.

use super::table::{HEADER_BYTES, entry_bytes};
use super::{Body, Entry, Registers};
use crate::Payload;
use crate::machine::{Effect, EffectOf, Release};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Backlog {
    /// The bytes that were emitted before the marker in flight, and are durable once it arrives. 0 if no
    /// marker is in flight.
    marked: u64,
    /// The bytes that were emitted after the last marker.
    unmarked: u64,
}

impl Backlog {
    /// Adds the bytes that one step has emitted. Returns whether the caller must now send a marker.
    pub(super) const fn add(&mut self, bytes: u64, limit: u64) -> bool {
        if limit == u64::MAX {
            return false;
        }
        self.unmarked = self.unmarked.saturating_add(bytes);
        let needs_marker = self.marked == 0 && self.unmarked >= limit.div_ceil(2);
        if needs_marker {
            (self.marked, self.unmarked) = (self.unmarked, 0);
        }
        needs_marker
    }

    pub(super) const fn on_marker(&mut self) {
        self.marked = 0;
    }

    pub(super) const fn is_full(&self, limit: u64) -> bool {
        self.marked.saturating_add(self.unmarked) >= limit
    }
}

/// The memory that `effect` occupies while it waits for the disk.
pub(super) fn waiting_bytes<K: Payload + Ord, V: Payload>(effect: &EffectOf<Registers<K, V>>) -> u64 {
    let size = |entry: &Entry<K, V>| entry_bytes(&entry.key, &entry.version);
    let payload = match effect {
        Effect::Persist(record) => {
            record.appended().map(|(_, entry)| size(entry)).fold(0, u64::saturating_add)
        }
        Effect::Send { message, .. } => match &message.body {
            Body::Value { key, version, .. } | Body::Write { key, version, .. } => entry_bytes(key, version),
            Body::Read { key, .. } | Body::ReadTag { key, .. } => key.size_bytes() as u64,
            Body::Chunk { entries, .. } => entries.iter().map(size).fold(0, u64::saturating_add),
            _ => 0,
        },
        Effect::Notify { release: Release::AfterPersist, .. } => 0,
        _ => return 0,
    };
    payload.saturating_add(HEADER_BYTES)
}
