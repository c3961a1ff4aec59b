//! The keys and revisions of the latest events that a compaction has freed.
//!
//! A replica that lags applies writes and their compaction in one batch, before its watchers have seen the writes. The trail shows
//! which watchers they concerned. It is local: no response, snapshot or digest depends on it, and equality ignores it.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;

use serde_bytes::Bytes;

use crate::coordination::keyspace::Revision;
use crate::sequence::Sequence;

/// Room for about 250,000 keys of 30 bytes.
const MAX_BYTES: usize = 8 << 20;
/// The first change after a clone copies at most so much.
const CHUNK_BYTES: usize = 4096;

/// Changes are packed into chunks, so that one needs no allocation.
#[derive(Clone, Debug, Default)]
pub(super) struct Trail {
    /// The full chunks, each with its last revision.
    full: Sequence<(Revision, Arc<[u8]>)>,
    full_bytes: usize,
    open: Vec<u8>,
    /// No freed event of this revision or a later one is missing.
    pub(super) complete_from: Revision,
}

impl Trail {
    pub(super) fn push(&mut self, revision: Revision, key: &[u8]) {
        match postcard::to_extend(&(revision.0, Bytes::new(key)), take(&mut self.open)) {
            Ok(open) => self.open = open,
            Err(_) => self.forget_before(revision.next()),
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
