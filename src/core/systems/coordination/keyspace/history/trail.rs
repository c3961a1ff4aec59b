//! The *trail*: the keys and revisions of the most recently compacted events, without their values.
//!
//! A replica that is catching up may apply writes and their compaction in one batch, before its watchers have
//! seen those writes. The trail shows which watchers have really missed an event, so that the others can
//! continue. It is local to the replica: no response, snapshot or digest depends on it, and equality ignores
//! it.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;

use serde_bytes::Bytes;

use crate::coordination::keyspace::Revision;
use crate::sequence::Sequence;

/// The size limit of the trail, which is enough for about 250,000 keys of 30 bytes.
const MAX_BYTES: usize = 8 << 20;
/// The size at which we close the `open` chunk. Closed chunks are shared between clones, so this bounds how
/// much the first change after a clone has to copy.
const CHUNK_BYTES: usize = 4096;

/// A bounded queue of revisions and keys. They are packed into byte chunks, to avoid one allocation per
/// event.
#[derive(Clone, Debug, Default)]
pub(super) struct Trail {
    /// The full chunks, each with its last revision.
    full: Sequence<(Revision, Arc<[u8]>)>,
    full_bytes: usize,
    open: Vec<u8>,
    /// The trail has every freed event from this revision on. Earlier ones may be missing.
    pub(super) complete_from: Revision,
}

impl Trail {
    pub(super) fn push(&mut self, revision: Revision, key: &[u8]) {
        if postcard::to_extend(&(revision.0, Bytes::new(key)), &mut self.open).is_err() {
            self.open.clear();
            self.forget_before(revision.next());
        }
        if self.open.len() >= CHUNK_BYTES {
            self.full_bytes += self.open.len();
            self.full.insert(self.full.len(), (revision, take(&mut self.open).into()));
        }
        while self.full_bytes > MAX_BYTES {
            let (last, chunk) = self.full.remove(0);
            self.full_bytes -= chunk.len();
            self.forget_before(last.next());
        }
    }

    pub(super) fn forget_before(&mut self, revision: Revision) {
        self.complete_from = self.complete_from.max(revision);
    }

    pub(super) fn since(&self, from: Revision) -> impl Iterator<Item = (Revision, &[u8])> {
        let ranks = self.full.rank(|(last, _)| *last < from)..self.full.len();
        let chunks = self.full.iter(ranks).map(|(_, chunk)| &chunk[..]).chain([&self.open[..]]);
        chunks.flat_map(unpack).skip_while(move |(revision, _)| *revision < from)
    }
}

fn unpack(mut chunk: &[u8]) -> impl Iterator<Item = (Revision, &[u8])> {
    core::iter::from_fn(move || {
        let ((revision, key), rest) = postcard::take_from_bytes(chunk).ok()?;
        chunk = rest;
        Some((Revision(revision), key))
    })
}
