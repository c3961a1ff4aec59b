//! Detects and repairs *lost* files: files that another program, such as a log cleaner, `rsync` or
//! `logrotate`, has deleted, replaced or truncated.
//!
//! Writes and fsyncs to an open file still succeed after it is unlinked, but a restart would not find that
//! data. So after each fsync we check that the name still leads to our file. If it does not, we write the
//! file again (a *renewal*) before we acknowledge the batch.
//!
//! We have no copy of older files, which are closed, so we cannot renew them. We report their entries as
//! unreadable, as the scrub does. For those files we only compare lengths, and leave wrong bytes for the
//! scrub to find.
//!
//! On Windows we cannot distinguish a file from a copy of it. Instead we *hold* the head and the newest
//! segment: we keep them open in a mode that stops anyone from deleting or replacing them.

use core::ops::Bound;
use std::collections::BTreeMap;
use std::io;

use super::index::{Extent, FileId, Span};
use super::volume::{Access, FileStatus, Volume, VolumeFile, is_full, is_out_of_descriptors, outwait};
use super::writing::{NEXT_SEGMENT, fill_file};
use super::{Wal, failed};
use crate::driver::runtime::directory::Claim;
use crate::driver::runtime::log::warn;
use crate::driver::runtime::reached;
use crate::driver::runtime::sharing::{Hold, is_still_in_use};
use crate::driver::store::directory::check_claim;
use crate::driver::store::{ScrubStep, StoreError};
use crate::id::GroupId;

/// How many times in a row we rewrite a lost file that another program keeps removing, before we give up.
const RENEWALS_MAX: usize = 8;

/// The state for detecting and repairing files that another program has deleted, replaced or truncated.
#[derive(Default)]
pub(super) struct Names {
    /// Whether the store was opened for writing. If not, dropping it must not try to rewrite a lost segment.
    pub(super) is_writable: bool,
    /// The offset in the newest segment at which the last acknowledged frame begins.
    pub(super) last_frame: u64,
    /// The outcome of rewriting a lost file, kept until `scrub` or `check_files` reports it.
    pub(super) renewal: Option<ScrubStep>,
    /// The position of the round-robin check of files. The next check starts after this file.
    last_checked: Option<FileId>,
    /// The files that are missing or too short, with their remaining length.
    lost: BTreeMap<FileId, u64>,
    pub(super) held_head: Hold,
    pub(super) held_segment: Hold,
}

impl Wal {
    /// Stops other programs from deleting or replacing the new segment `id`, on Windows. We skip this while
    /// the store is being created or migrated, because after a failure we must be able to delete its files.
    pub(super) fn hold_segment(&self, id: FileId) -> io::Result<Hold> {
        if self.names.is_writable { self.volume.hold(&id.name()) } else { Ok(Hold::default()) }
    }

    /// Whether the file `id` is now missing from the directory, is shorter than what we wrote, or has been
    /// replaced by a file other than `open`.
    pub(super) fn is_lost(&self, id: FileId, open: Option<&dyn VolumeFile>) -> bool {
        let open = open.and_then(|file| file.status().ok());
        FileStatus::is_lost(self.volume.status(&id.name()), open, self.length(id))
    }

    fn is_segment_lost(&mut self) -> bool {
        // If another program overwrites the file in place with an older copy, the inode is unchanged, and so
        // may be the length. But that copy has preallocated zeros where our last frame should be, and a frame
        // never starts with a zero byte.
        let is_outdated = self.segment.file.cached_byte(self.names.last_frame) == Some(0);
        is_outdated || self.is_lost(self.segment.id, Some(&*self.segment.file))
    }

    /// If another program has deleted, replaced or truncated the newest segment, rewrites it from our copy in
    /// memory. After an error, the store rejects every call.
    pub(super) fn secure_segment(&mut self) -> Result<(), StoreError> {
        if !self.is_segment_lost() {
            return Ok(());
        }
        reached("log store: segment written anew");
        let is_writing = core::mem::replace(&mut self.failed, true);
        let id = self.segment.id;
        // Release our hold on the file first. On Windows it would also block our own rename over that name.
        self.names.held_segment = Hold::default();
        let renewal =
            Renewal { volume: &*self.volume, claim: self.claim.as_ref(), id, length: self.length(id) };
        let renewed = renewal.run(&mut self.segment.file, &self.cache.recovered);
        self.check_claim()?;
        renewed.map_err(failed("writing a lost segment anew"))?;
        self.names.held_segment = self.hold_segment(id).map_err(failed("holding a renewed segment"))?;
        self.note_renewal(id, |wal| wal.matches_mirror(0..wal.cache.recovered.len()));
        self.failed = is_writing;
        Ok(())
    }

    /// If another program has deleted or replaced the file `id` while we were writing it, recreates it from
    /// the still open `file`.
    pub(super) fn secure_file(&mut self, id: FileId, mut file: Box<dyn VolumeFile>) -> io::Result<()> {
        if !self.is_lost(id, Some(&*file)) {
            return Ok(());
        }
        let length = self.length(id);
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        file.read(0, &mut bytes)?;
        Renewal { volume: &*self.volume, claim: self.claim.as_ref(), id, length }.run(&mut file, &bytes)?;
        self.note_renewal(id, |wal| Ok(wal.read_device(Span { file: id, start: 0, end: length })? == bytes));
        Ok(())
    }

    fn note_renewal(&mut self, id: FileId, is_sound: impl Fn(&mut Self) -> io::Result<bool>) {
        let mut step = self.names.renewal.take().unwrap_or_default();
        let reads_back = self.compare(&mut step, is_sound) == Some(true);
        step.note_repair(self.volume.path().join(id.name()), reads_back);
        self.names.renewal = Some(step);
    }

    /// As [`Store::check_files`](crate::driver::Store::check_files), with the group of each unreadable entry.
    pub(super) fn check_files(
        &mut self,
        limit: usize,
    ) -> Result<Vec<(ScrubStep, Option<GroupId>)>, StoreError> {
        self.refuse_after_failure()?;
        self.secure_segment()?;
        self.find_lost_files(limit);
        let mut steps = Vec::from_iter(self.names.renewal.take().map(|step| (step, None)));
        if self.names.lost.is_empty() {
            return Ok(steps);
        }
        // Drop the cached extents. Otherwise the next load could succeed from the cache, and the loss would
        // go unrepaired.
        self.cache.forget_extents();
        let is_lost = |extent: &&Extent| {
            self.names.lost.get(&extent.span.file).is_some_and(|left| *left < extent.span.end)
        };
        for (&group, index) in &self.index.groups {
            for (&name, log) in &index.logs {
                // Report only the last lost entry of each log. A snapshot that covers it also covers all the
                // earlier ones.
                if let Some(extent) = log.extents.iter().rfind(is_lost) {
                    let unreadable = Some((name, extent.last));
                    steps.push((ScrubStep { unreadable, ..ScrubStep::default() }, Some(group)));
                }
            }
        }
        Ok(steps)
    }

    fn find_lost_files(&mut self, limit: usize) {
        let last_checked = self.names.last_checked.filter(|_| limit < self.files.len());
        let after = last_checked.map_or(Bound::Unbounded, Bound::Excluded);
        let next = self.files.range((after, Bound::Unbounded)).map(|(id, _)| *id);
        let turn: Vec<_> = next.take(limit).collect();
        self.names.last_checked = turn.get(limit.saturating_sub(1)).copied();

        // A program that removes one file usually removes several, so after any new loss we check all files.
        let is_new_loss = |id: &FileId| !self.names.lost.contains_key(id) && self.is_lost(*id, None);
        let checks_all = self.names.renewal.is_some() || turn.iter().any(is_new_loss);
        let suspects = if checks_all { &self.files } else { &self.names.lost };
        let lost = suspects.keys().filter(|id| self.files.contains_key(id) && self.is_lost(**id, None));
        let left = |id: FileId| self.volume.status(&id.name()).map_or(0, |status| status.length);
        self.names.lost = lost.map(|id| (*id, left(*id))).collect();
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        if !self.names.is_writable || self.admit_write().is_err() {
            return;
        }
        if let Err(error) = self.secure_segment() {
            warn(&format!("the store is closed without its newest segment: {error}"));
            // The warning is printed by a background thread. If the store is used outside a node, nothing
            // else waits for that thread, and the process could exit before the warning appears.
            crate::driver::runtime::log::LogQueue::flush_all();
        }
    }
}

/// Recreates a file that another program has deleted or replaced, by writing a temporary file and renaming
/// it.
struct Renewal<'a> {
    volume: &'a dyn Volume,
    claim: Option<&'a Claim>,
    id: FileId,
    length: u64,
}

impl Renewal<'_> {
    /// Writes `bytes` to a new file, gives it the lost file's name, and stores it in `file`.
    ///
    /// This process may hold the only remaining copy of the data, so we do not give up if the disk is full,
    /// descriptors have run out, or another program has the file open. We wait indefinitely, as if the disk
    /// hung.
    fn run(&self, file: &mut Box<dyn VolumeFile>, bytes: &[u8]) -> io::Result<()> {
        let is_shortage = |error: &io::Error| is_full(error) || is_out_of_descriptors(error);
        let name = self.id.name();
        for _ in 0..RENEWALS_MAX {
            let mut write = || {
                self.check_claim()?;
                // Assigning to `file` closes the lost file. If it was unlinked, that frees disk space for the
                // new one.
                *file = self.volume.open(NEXT_SEGMENT, Access::Create)?;
                fill_file(&mut **file, bytes, self.length)
            };
            while let Err(error) = outwait(self.volume, is_shortage, &mut write) {
                if !is_shortage(&error) && !is_still_in_use(&error) {
                    return Err(error);
                }
                self.warn_of(&error);
            }
            self.check_claim()?;
            while let Err(error) = self.volume.rename(NEXT_SEGMENT, &name) {
                if !is_still_in_use(&error) {
                    return Err(error);
                }
                self.warn_of(&error);
            }
            self.volume.sync()?;
            if !FileStatus::is_lost(self.volume.status(&name), file.status().ok(), self.length) {
                return Ok(());
            }
        }
        Err(io::Error::other(format!("{name} is lost again and again: stop the program that changes it")))
    }

    fn warn_of(&self, error: &io::Error) {
        let path = self.volume.path().join(self.id.name());
        warn(&format!(
            "{} is lost, and cannot be written anew: {error}. Remove that cause, and do not kill the node",
            path.display()
        ));
    }

    /// Fails if our whole store was moved away. The directory may then hold another store, whose file of the
    /// same name we must not overwrite.
    fn check_claim(&self) -> io::Result<()> {
        self.claim.map_or(Ok(()), check_claim).map_err(io::Error::other)
    }
}
