//! Discards the work of finished transactions from a participant's journal, without knowing its type.
//!
//! A journal retains the earlier entries of a finished transaction until its next compaction, and recovery decodes them
//! all. So they would block a change of the work's type. This module compacts a journal in one atomic batch: it appends
//! the last entry of each transaction again, and discards everything before.
//!
//! **Nothing is discarded beside unfinished work.** Entries that cannot be decoded show that the type has changed. An
//! unfinished entry of the earlier type may still decode, as other values. So that store must remain unreadable.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use serde::de::{SeqAccess, Visitor};
use serde::ser::SerializeTuple;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::records::{SLOTS_MAX, Slot, Stored};
use crate::commit::{Outcome, TxId};
use crate::durable::{DurableState, JOURNAL, Record, RecoverError};
use crate::id::LogId;

/// The batch that discards the finished work of a store. `None` if one of the `running` slots has unfinished work.
pub fn discard_finished(
    store: &OpaqueStore<'_>,
    running: &[Slot],
) -> Result<Option<Vec<OpaqueRecord>>, RecoverError> {
    // A resource that this start lacks may return later, so its journal is compacted too.
    let absent = (1..=SLOTS_MAX).map(Slot).filter(|slot| !running.contains(slot));
    let mut records = Vec::new();
    for slot in running.iter().copied().chain(absent) {
        match compaction(store, slot.log(JOURNAL))? {
            Some(compaction) => records.extend(compaction),
            None if running.contains(&slot) => return Ok(None),
            None => {}
        }
    }
    Ok(Some(records))
}

/// The records that remove all work from the journal `log`; `None` if some of it is unfinished.
fn compaction(store: &OpaqueStore<'_>, log: LogId) -> Result<Option<Vec<OpaqueRecord>>, RecoverError> {
    let mut last_entries = BTreeMap::new();
    let mut end = 0;
    let mut has_work = false;
    store.entries(log, 0, &mut |index, stored| {
        let (Stored::Main(entry) | Stored::Adapter(entry)) = &stored;
        has_work |= entry.has_work();
        end = index;
        // Unfinished work is never written again, so its bytes need not stay in memory.
        last_entries.insert(entry.tx(), (!entry.has_work()).then(|| stored.clone()));
        true
    })?;
    let Some(retained) = last_entries.into_values().collect::<Option<Vec<_>>>() else { return Ok(None) };
    if !has_work {
        return Ok(Some(Vec::new()));
    }
    let append = Record::Append { log, index: end.saturating_add(1), entries: retained.into() };
    Ok(Some(vec![append, Record::Discard { log, upto: end }]))
}

type OpaqueStore<'a> = dyn DurableState<Opaque, Stored<OpaqueEntry, OpaqueEntry>> + 'a;
type OpaqueRecord = Record<Opaque, Stored<OpaqueEntry, OpaqueEntry>>;

/// The encoding of [`participant::Entry`](crate::commit::participant::Entry), for any type of work.
#[derive(Clone, Serialize, Deserialize)]
pub enum OpaqueEntry {
    Prepared {
        tx: TxId,
        rest: Opaque,
    },
    Decided {
        tx: TxId,
        outcome: Outcome,
        heuristic_outcome: Option<Outcome>,
        done: bool,
        position: u64,
        work: Option<Opaque>,
    },
    Finished {
        tx: TxId,
        outcome: Option<Outcome>,
        heuristic_outcome: Option<Outcome>,
    },
    Preparing {
        tx: TxId,
        work: Opaque,
    },
}

impl OpaqueEntry {
    const fn tx(&self) -> TxId {
        match self {
            Self::Prepared { tx, .. }
            | Self::Decided { tx, .. }
            | Self::Finished { tx, .. }
            | Self::Preparing { tx, .. } => *tx,
        }
    }

    const fn has_work(&self) -> bool {
        !matches!(self, Self::Finished { .. } | Self::Decided { work: None, .. })
    }
}

/// All remaining bytes of a value.
#[derive(Clone)]
pub struct Opaque(Vec<u8>);

impl Serialize for Opaque {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let mut tuple = out.serialize_tuple(self.0.len())?;
        self.0.iter().try_for_each(|byte| tuple.serialize_element(byte))?;
        tuple.end()
    }
}

impl<'de> Deserialize<'de> for Opaque {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        source.deserialize_tuple(usize::MAX, UntilEnd)
    }
}

struct UntilEnd;

impl<'de> Visitor<'de> for UntilEnd {
    type Value = Opaque;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    /// Reading a byte fails only at the end of the value.
    fn visit_seq<A: SeqAccess<'de>>(self, mut bytes: A) -> Result<Opaque, A::Error> {
        Ok(Opaque(core::iter::from_fn(|| bytes.next_element().ok()?).collect()))
    }
}
