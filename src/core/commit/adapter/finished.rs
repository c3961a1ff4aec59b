//! Discards the work of finished transactions from a participant's journal, without knowing its type.
//!
//! A journal keeps the old entries of a finished transaction until the next compaction, and recovery decodes
//! all entries. So after an upgrade that changes the work's type, even finished transactions could make
//! recovery fail. This module compacts the journal without decoding the work, in one atomic batch: it appends
//! the last entry of each transaction again, and discards everything before that.
//!
//! **Nothing is discarded while a running participant has unfinished work.** Entries that fail to decode are
//! our evidence that the type has changed. An unfinished entry of the old type might decode successfully, but
//! to wrong values. So such a store must keep failing to open.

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

/// Builds the batch of records that removes all finished work from a store. `running` lists the participants
/// that the current configuration runs. Returns `None` if one of them has unfinished work.
pub fn discard_finished(
    store: &OpaqueStore<'_>,
    running: &[Slot],
) -> Result<Option<Vec<OpaqueRecord>>, RecoverError> {
    // A resource that is missing from the current configuration may be added back later, so compact its
    // journal too. If it has unfinished work, we leave its journal alone.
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
        // Store `None` for an entry with work. If it turns out to be the transaction's last entry we give up
        // anyway, so its bytes are never needed.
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

/// Mirrors the encoding of [`participant::Entry`](crate::commit::participant::Entry), but keeps the work as
/// raw bytes, so that entries can be read without knowing the work's type.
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

/// Raw bytes that extend to the end of the encoded value, so this only works as the last field.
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

    /// The length is not stored, so read until it fails, which happens only at the end of the input.
    fn visit_seq<A: SeqAccess<'de>>(self, mut bytes: A) -> Result<Opaque, A::Error> {
        Ok(Opaque(core::iter::from_fn(|| bytes.next_element().ok()?).collect()))
    }
}
