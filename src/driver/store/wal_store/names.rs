//! Files that another program has deleted, replaced or cut short, as cleaners of logs, `rsync` and `logrotate` do.
//!
//! An open file accepts writes and syncs after it has lost its name, but the next start finds only names. So the store checks the name
//! after each sync, and writes a lost file anew before it acknowledges the batch.
//!
//! The store has no copy of a file that it has closed. It reports the entries of such a file as unreadable, as the scrub does. It
//! compares only lengths here, so wrong bytes remain for the scrub to find.
//!
//! On Windows the store cannot tell a file from its copy. It holds the head and the newest segment instead, so that they retain their names.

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

/// How often in a row a file may lose its name while it is written anew.
const RENEWALS_MAX: usize = 8;

/// What the store knows about the names of its files.
#[derive(Default)]
pub(super) struct Names {
    /// Whether the store was opened for writing. Otherwise closing it repairs nothing.
    pub(super) is_writable: bool,
    /// Where the last acknowledged frame of the newest segment begins.
    pub(super) last_frame: u64,
    /// The last renewal, until it is reported.
    pub(super) renewal: Option<ScrubStep>,
    /// The next check begins after this file.
    last_checked: Option<FileId>,
    /// The files that are missing or too short, with the length that is left.
    lost: BTreeMap<FileId, u64>,
    pub(super) held_head: Hold,
    pub(super) held_segment: Hold,
}

impl Wal {
    /// Holds a segment that has just got its name. A store that is being installed holds nothing: after a failure it deletes its files.
    pub(super) fn hold_segment(&self, id: FileId) -> io::Result<Hold> {
        if self.names.is_writable { self.volume.hold(&id.name()) } else { Ok(Hold::default()) }
    }

    /// Whether the name of `id` leads to fewer bytes than were written, or to another file than the `open` one.
    pub(super) fn is_lost(&self, id: FileId, open: Option<&dyn VolumeFile>) -> bool {
        let open = open.and_then(|file| file.status().ok());
        FileStatus::is_lost(self.volume.status(&id.name()), open, self.length(id))
    }

    fn is_segment_lost(&mut self) -> bool {
        // An older copy that is written over the file has its inode, and may have its length. But no frame begins with a zero.
        let is_outdated = self.segment.file.cached_byte(self.names.last_frame) == Some(0);
        is_outdated || self.is_lost(self.segment.id, Some(&*self.segment.file))
    }

    /// Writes the newest segment anew from memory, if it is lost. After an error, the store refuses every call.
    pub(super) fn secure_segment(&mut self) -> Result<(), StoreError> {
        if !self.is_segment_lost() {
            return Ok(());
        }
        reached("log store: segment written anew");
        let is_writing = core::mem::replace(&mut self.failed, true);
        let id = self.segment.id;
        // The hold would refuse the renewal too.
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

    /// Writes the file `id` anew from its open `file`, if it has lost its name during a write.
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
        // A copy from before the loss would hide it from the next load.
        self.cache.forget_extents();
        let is_lost = |extent: &&Extent| {
            self.names.lost.get(&extent.span.file).is_some_and(|left| *left < extent.span.end)
        };
        for (&group, index) in &self.index.groups {
            for (&name, log) in &index.logs {
                // A snapshot that replaces the last lost entry replaces all of them.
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

        // A tool rarely stops at one file.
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
            // Outside a node, nothing else delays the exit of the process.
            crate::driver::runtime::log::LogQueue::flush_all();
        }
    }
}

/// Puts a new file under the name of a lost one, atomically.
struct Renewal<'a> {
    volume: &'a dyn Volume,
    claim: Option<&'a Claim>,
    id: FileId,
    length: u64,
}

impl Renewal<'_> {
    /// Replaces `file` by one with `bytes`. The process may hold their last copy, so it waits for space, for a descriptor and for
    /// other programs without a limit, as for a disk that hangs.
    fn run(&self, file: &mut Box<dyn VolumeFile>, bytes: &[u8]) -> io::Result<()> {
        let is_shortage = |error: &io::Error| is_full(error) || is_out_of_descriptors(error);
        let name = self.id.name();
        for _ in 0..RENEWALS_MAX {
            let mut write = || {
                self.check_claim()?;
                // This closes the lost file, which frees its space.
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

    /// If all files were moved away, the name may belong to another store.
    fn check_claim(&self) -> io::Result<()> {
        self.claim.map_or(Ok(()), check_claim).map_err(io::Error::other)
    }
}
