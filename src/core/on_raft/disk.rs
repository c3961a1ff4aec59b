//! The replicated state that serves as the machine's disk. Each Raft command is a list of records, and a
//! snapshot holds the resulting image.
//!
//! Unlike `replicated`, this needs no client sessions for deduplication. Only the leader's own machine
//! proposes commands, in order, and they are never forwarded or retried.
//!
//! A snapshot consists of *parts* that are encoded one at a time. The first part is a [`Disk`]. From
//! [`PARTS_LEVEL`](super::Replicated::PARTS_LEVEL) on, the logs in that part are empty, and each further part
//! appends a few entries. So no single step has to encode or decode much more than one snapshot chunk.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::Change;
use crate::durable::{Image, Record};
use crate::id::LogId;
use crate::raft::Index;
use crate::replicated::Data;
use crate::replicated::applier::AppliedState;
use crate::replicated::codec::PartSource;
use crate::wire::{EncodeError, Encoding};

/// The most log entries in one snapshot part. It is small because each entry may be as large as a Raft
/// command.
const PART_ENTRIES: usize = 8;
/// The prefix of every snapshot part but the first. A release that predates parts decodes each part as a
/// whole `Disk`, and reads these bytes as an empty image followed by an invalid `bool`. So it rejects the
/// snapshot, instead of mistaking one part for the whole state.
const CONTINUATION: [u8; 3] = [0, 0, 2];

/// The committed records of the machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Disk<V, E> {
    pub(super) image: Image<V, E>,
    /// Becomes `false` if a committed record cannot be applied to the image, such as an append that leaves a
    /// gap.
    pub(super) is_consistent: bool,
    /// Whether the group's level is at least `PARTS_LEVEL`, so that all replicas can read a snapshot in
    /// several parts.
    #[serde(skip)]
    pub(super) has_parts: bool,
}

impl<V, E> Default for Disk<V, E> {
    fn default() -> Self {
        Self { image: Image::default(), is_consistent: true, has_parts: false }
    }
}

impl<V: Data + Clone, E: Data + Clone> AppliedState for Disk<V, E> {
    type Command = Change<V, E>;
    type Response = ();
    type Parts = DiskParts<V, E>;

    fn apply(&mut self, _index: Index, change: Change<V, E>) {
        self.is_consistent &= change.records().iter().all(|record| self.image.apply(record.clone()).is_ok());
    }

    fn parts(&self) -> DiskParts<V, E> {
        let mut first = self.clone();
        let logs = if self.has_parts { first.image.take_entries() } else { Vec::new() };
        DiskParts { first: Some(first), logs }
    }

    fn restore_part(&mut self, part: &[u8]) -> bool {
        if let Ok(first) = Encoding::decode(part) {
            *self = first;
            return true;
        }
        let Ok((CONTINUATION, record)) = Encoding::decode::<([u8; 3], _)>(part) else { return false };
        self.image.apply(record).is_ok()
    }

    fn empty(&self) -> Self {
        Self::default()
    }

    fn is_copying_snapshot(&self) -> bool {
        false
    }
}

/// The parts of a snapshot that are not encoded yet.
#[derive(Clone)]
pub(super) struct DiskParts<V, E> {
    first: Option<Disk<V, E>>,
    /// For each log: its id, the index of the first entry that is not encoded yet, and the remaining entries.
    logs: Vec<(LogId, u64, VecDeque<E>)>,
}

impl<V: Data, E: Data + Clone> PartSource for DiskParts<V, E> {
    fn next_part(&mut self, encoding: Encoding) -> Option<Result<Vec<u8>, EncodeError>> {
        if let Some(first) = self.first.take() {
            return Some(encoding.encode(&first));
        }
        let (log, index, remaining) = self.logs.iter_mut().find(|(.., entries)| !entries.is_empty())?;
        let count = remaining.len().min(PART_ENTRIES);
        let entries: Vec<E> = remaining.drain(..count).collect();
        let record = Record::<V, E>::Append { log: *log, index: *index, entries: entries.into() };
        *index = index.saturating_add(count as u64);
        Some(encoding.encode(&(CONTINUATION, record)))
    }
}
