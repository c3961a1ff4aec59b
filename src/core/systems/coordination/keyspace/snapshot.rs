//! Snapshots of a keyspace. A snapshot holds the keys as they were before the oldest retained event, and the
//! events since then. Restoring replays those events, so the current keys and the history share each version
//! in memory, as they did in the original.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::leases::Lease;
use super::{KeyValue, Keyspace, KeyspaceLimits, Revision};

/// A snapshot of a [`Keyspace`], which shares its memory.
#[derive(Clone, Debug)]
pub struct KeyspaceSnapshot {
    keyspace: Keyspace,
    stage: Stage,
    /// The position of the next item in the sequence that the current `stage` iterates over.
    rank: usize,
}

/// A part of a [`KeyspaceSnapshot`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeyspacePart(Part);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Part {
    Header(Header),
    Lease(Lease),
    /// A key's version as it was just before the oldest retained revision.
    Key(KeyValue),
    /// The new version that an event has written, or its tombstone for a deletion.
    Event(KeyValue),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Header {
    revision: Revision,
    compacted: Option<Revision>,
    restored: Option<Revision>,
    limits: KeyspaceLimits,
    now: Duration,
    issued_leases: u64,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    Header,
    Leases,
    Keys,
    /// Emits the events in order. If an event replaces a version that is older than the retained history, we
    /// emit that version first, because `Stage::Keys` covers only current entries.
    Events {
        is_previous_sent: bool,
    },
}

impl KeyspaceSnapshot {
    pub(super) const fn new(keyspace: Keyspace) -> Self {
        Self { keyspace, stage: Stage::Header, rank: 0 }
    }

    fn next_part(&mut self) -> Option<Part> {
        let Keyspace { store, leases, limits, restored } = &self.keyspace;
        let history = &store.history;
        let is_old = |entry: &&KeyValue| entry.mod_revision() < history.oldest();
        loop {
            match self.stage {
                Stage::Header => {
                    self.stage = Stage::Leases;
                    return Some(Part::Header(Header {
                        revision: history.revision,
                        compacted: history.compacted,
                        restored: *restored,
                        limits: *limits,
                        now: leases.now,
                        issued_leases: leases.issued,
                    }));
                }
                Stage::Leases => {
                    if let Some(lease) = leases.by_id.get(self.rank) {
                        self.rank += 1;
                        return Some(Part::Lease(*lease));
                    }
                    (self.stage, self.rank) = (Stage::Keys, 0);
                }
                Stage::Keys => {
                    // If the history was never compacted, replaying the events recreates every key, so this
                    // stage has nothing to emit.
                    let end = if history.compacted.is_some() { store.live.len() } else { 0 };
                    if let Some(entry) =
                        store.live.iter(self.rank..end).inspect(|_| self.rank += 1).find(is_old)
                    {
                        return Some(Part::Key(entry.clone()));
                    }
                    (self.stage, self.rank) =
                        (Stage::Events { is_previous_sent: false }, history.rank(history.oldest()));
                }
                Stage::Events { is_previous_sent } => {
                    let event = history.get(self.rank)?;
                    let previous = event.previous.as_ref().filter(|it| !is_previous_sent && is_old(it));
                    self.stage = Stage::Events { is_previous_sent: previous.is_some() };
                    self.rank += usize::from(previous.is_none());
                    return Some(
                        previous.cloned().map_or_else(|| Part::Event(event.entry.clone()), Part::Key),
                    );
                }
            }
        }
    }
}

impl Iterator for KeyspaceSnapshot {
    type Item = KeyspacePart;

    fn next(&mut self) -> Option<KeyspacePart> {
        self.next_part().map(KeyspacePart)
    }
}

impl Keyspace {
    pub(super) fn add_part(&mut self, KeyspacePart(part): KeyspacePart) {
        match part {
            Part::Header(Header { revision, compacted, restored, limits, now, issued_leases }) => {
                (self.store.history.revision, self.store.history.compacted) = (revision, compacted);
                self.store.history.forget_compacted();
                (self.restored, self.limits) = (restored, limits);
                (self.leases.now, self.leases.issued) = (now, issued_leases);
            }
            Part::Lease(lease) => self.leases.set(lease),
            Part::Key(entry) => {
                // If one transaction has put and then deleted a key, both events have the same previous
                // version, so the snapshot contains it twice. Ignore the duplicate.
                if let rank @ Err(_) = self.store.find(entry.key()) {
                    self.store.set(rank, &entry);
                }
            }
            Part::Event(entry) => _ = self.store.write(self.store.find(entry.key()), entry),
        }
    }
}
