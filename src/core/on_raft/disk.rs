//! The machine's disk as a replicated state: commands are records, and a snapshot holds the image.
//!
//! This state has no sessions: the steps of the machine must stay in order, and are never forwarded or repeated.
//!
//! The first part of a snapshot is a [`Disk`]. From [`PARTS_LEVEL`](super::Replicated::PARTS_LEVEL) on, its logs are empty, and each
//! further part appends a few entries. So no step encodes or decodes much more than a chunk.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::Change;
use crate::durable::{Image, Record};
use crate::id::LogId;
use crate::raft::Index;
use crate::replicated::Data;
use crate::replicated::applier::Replicated;
use crate::replicated::codec::PartSource;
use crate::wire::{EncodeError, Encoding};

/// The most entries in one part. Each of them may be as large as a command.
const PART_ENTRIES: usize = 8;
/// Begins each part but the first. To a release without parts, it is an empty image and then an invalid `bool`. So that release
/// refuses the snapshot, and does not take one part for the whole state.
const CONTINUATION: [u8; 3] = [0, 0, 2];

/// The committed records of the machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Disk<V, E> {
    pub(super) image: Image<V, E>,
    /// False once a record did not fit those before it.
    pub(super) is_consistent: bool,
    /// Whether the level in the image allows snapshots in parts.
    #[serde(skip)]
    pub(super) has_parts: bool,
}

impl<V, E> Default for Disk<V, E> {
    fn default() -> Self {
        Self { image: Image::default(), is_consistent: true, has_parts: false }
    }
}

impl<V: Data + Clone, E: Data + Clone> Replicated for Disk<V, E> {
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
    /// The remaining entries of each log, and the index of the first one.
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
