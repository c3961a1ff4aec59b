//! Garbage collection in the store of a host: relocation of live entries into a *pack*, a new `N.snap`.
//!
//! In a segment, the entries of many groups are interleaved, and they are discarded at different times. So
//! before each checkpoint we copy these entries into a pack, sorted by group and log:
//! - The small extents (*fragments*) of the segment that we are closing. The index then needs one extent
//!   where it had one for each batch.
//! - All entries of *sparse* files, in which less than half of the bytes are live. Otherwise an idle group
//!   could keep a mostly dead file on disk. If the host is low on disk space, a file is sparse once an eighth
//!   of it is dead.
//! - Small extents just before the copied ones. Otherwise a log that grows slowly would gain an extent for
//!   each segment.
//!
//! The pack is fsynced before the checkpoint that refers to it, and the old files are deleted only after that
//! checkpoint is durable. An extent with an unreadable entry stays where it is. The scrub reports it to its
//! group, and the other groups are not affected.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::Wal;
use super::catalog::Catalog;
use super::frame::{self, Kind};
use super::index::{Extent, FileId, Log, Span};
use crate::driver::runtime::lock;
use crate::driver::store::StoreError;
use crate::id::{GroupId, LogId};

/// An extent or a file counts as small if it is below its normal size divided by this factor.
const SMALL_FACTOR: u64 = 16;

/// A pack that is being filled.
struct Pack {
    id: FileId,
    bytes: Vec<u8>,
    /// The files whose live entries are all copied into this pack, so that they can be deleted.
    emptied: BTreeSet<FileId>,
    /// The remaining budget, in bytes, for copying small extents just to merge them with their neighbours.
    merge_bytes: u64,
}

impl Wal {
    /// Builds the pack file `id`: copies live entries into a buffer, updates their positions in `catalog`,
    /// and returns the buffer. Not counting the newest segment and the sparsest file, it copies at most twice
    /// `budget` bytes.
    pub(super) fn pack(&self, catalog: &mut Catalog, id: FileId, budget: u64) -> Result<Vec<u8>, StoreError> {
        let mut pack = Pack { id, bytes: Vec::new(), emptied: BTreeSet::new(), merge_bytes: budget };
        let mut copied = 0;
        for (file, live) in self.sparse_files() {
            if file != self.segment.id {
                if copied > 0 && copied + live > budget {
                    continue;
                }
                copied += live;
            }
            pack.emptied.insert(file);
        }
        for (group, index) in &mut catalog.groups {
            for (name, log) in &mut index.logs {
                self.pack_log(&mut pack, (*group, *name), log)?;
            }
        }
        Ok(pack.bytes)
    }

    /// The number of dead bytes that we could free by relocating live entries, not counting the newest
    /// segment.
    pub(super) fn garbage_bytes(&self) -> u64 {
        let older = self.sparse_files().into_iter().filter(|(file, _)| *file != self.segment.id);
        older.map(|(file, live)| self.length(file).saturating_sub(live)).sum()
    }

    /// The files that are worth emptying because they hold few live bytes, sparsest first. Each comes with
    /// its live bytes, not counting the newest segment's small extents, which are copied out in any case.
    fn sparse_files(&self) -> Vec<(FileId, u64)> {
        let mut staying = BTreeMap::<FileId, u64>::new();
        for log in self.index.groups.values().flat_map(|index| index.logs.values()) {
            for extent in log.extents.iter().filter(|extent| !self.is_fragment(log, extent)) {
                *staying.entry(extent.span.file).or_default() += log.live_bytes(extent);
            }
        }
        staying.retain(|file, _| !lock(&self.cache.unmovable).contains(file));
        let live_eighths = if self.is_short_of_room { 7 } else { 4 };
        let least = |file| (self.length(file) * live_eighths / 8).max(self.sizes.file_bytes / SMALL_FACTOR);
        let mut sparse: Vec<_> = staying.into_iter().filter(|(file, live)| *live < least(*file)).collect();
        sparse.sort_by_key(|(file, live)| live * 1024 / self.length(*file).max(1));
        sparse
    }

    /// An extent with fewer live bytes than this counts as small.
    pub(super) const fn small_bytes(&self) -> u64 {
        self.sizes.extent_bytes / SMALL_FACTOR
    }

    fn is_small(&self, log: &Log, extent: &Extent) -> bool {
        log.live_bytes(extent) < self.small_bytes()
    }

    fn is_fragment(&self, log: &Log, extent: &Extent) -> bool {
        extent.span.file == self.segment.id && self.is_small(log, extent)
    }

    /// Decides, for each extent of `log`, whether to copy it into the pack.
    fn choose(&self, pack: &mut Pack, log: &Log) -> Vec<bool> {
        let (mut chosen, mut run_bytes) = (vec![false; log.extents.len()], 0);
        for (extent, is_chosen) in log.extents.iter().zip(&mut chosen).rev() {
            let bytes = log.live_bytes(extent);
            *is_chosen = pack.emptied.contains(&extent.span.file) || self.is_fragment(log, extent);
            // Also copy a small extent that precedes the chosen run, so that they merge, but only if the run
            // is at least as large. Each such merge at least doubles the size of the small extent, so an
            // entry is copied only a few times for this reason.
            if !*is_chosen && self.is_small(log, extent) && bytes <= run_bytes.min(pack.merge_bytes) {
                (*is_chosen, pack.merge_bytes) = (true, pack.merge_bytes - bytes);
            }
            run_bytes = if *is_chosen { run_bytes + bytes } else { 0 };
        }
        chosen
    }

    fn pack_log(
        &self,
        pack: &mut Pack,
        (group, name): (GroupId, LogId),
        log: &mut Log,
    ) -> Result<(), StoreError> {
        let (chosen, salt) = (self.choose(pack, log), self.head.salt.of_group(group));
        let mut extents = VecDeque::<Extent>::new();
        for (old, is_chosen) in log.extents.iter().zip(chosen) {
            if !is_chosen {
                extents.push_back(*old);
                continue;
            }
            let bytes = self.read(old.span).unwrap_or_default();
            let entries: Result<Vec<_>, _> = self.entries(group, name, old, &bytes, log.first).collect();
            let Ok(entries) = entries else {
                lock(&self.cache.unmovable).insert(old.span.file);
                extents.push_back(*old);
                continue;
            };
            for entry in entries {
                let start = pack.bytes.len() as u64;
                let place = salt.of_entry(pack.id, name, entry.index);
                frame::push(&mut pack.bytes, group, Kind::Entry(name), |out| {
                    frame::copy(entry.value, &place, out);
                    Ok(())
                })?;
                let span = Span { file: pack.id, start, end: pack.bytes.len() as u64 };
                let new = Extent { first: entry.index, last: entry.index, span, is_closed: false };
                if !extents.back_mut().is_some_and(|back| back.absorb(&new, self.sizes.extent_bytes)) {
                    extents.push_back(new);
                }
            }
        }
        *log = Log::of(log.first, extents);
        Ok(())
    }
}
