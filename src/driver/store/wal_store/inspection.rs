//! Reads a closed store that may be damaged: to inspect it, and to salvage what precedes the damage. Nothing here writes.

mod report;

use core::time::Duration;
use std::collections::BTreeMap;
use std::path::Path;

use super::head::Head;
use super::index::{Change, FileId, Span};
use super::recovery::{OnDamagedEntry, Replayed, replay};
use super::volume::{Access, Directory};
use super::{ARCHIVE, Format, GroupView, PLAIN, Segment, Sizes, Wal, failed, installation, reading};
use crate::driver::runtime::directory::HEAD;
use crate::driver::runtime::files::modified;
use crate::driver::runtime::sharing::Hold;
use crate::driver::store::StoreError;
use crate::durable::{DurableState, IDENTITY};
use crate::id::{GroupId, LogId};
use crate::raft::{CHUNKS, Cell, Entry, Index, LOG, Position, SNAPSHOT};
use crate::replicated::Operation;

pub use report::{DamagedPart, Flaw, Inspection, StoredReplica};

const DOING: &str = "inspecting the store";

/// The readable part of a possibly corrupt store: its state just before the first corrupt batch. This holds
/// the store's lock, so the node cannot start meanwhile.
pub(in crate::driver) struct Remains {
    wal: Wal,
    /// The number of batches that are lost: the first corrupt one and all after it.
    pub(in crate::driver) lost_batches: u64,
    /// The newest segment on disk. If its checkpoint is corrupt, `wal` was recovered from an earlier segment
    /// instead.
    newest: FileId,
    /// Keeps the store's files open on Windows, so that no other program can open one exclusively. We could
    /// not read such a file, and would wrongly report it as corrupt.
    _holds: Vec<Hold>,
}

/// The current snapshot of a replica.
struct Snapshot {
    last: Position,
    chunks: LogId,
    log_start: Index,
}

impl Inspection {
    /// Reads all of the store in `directory`, whose node or host is stopped. It changes nothing.
    ///
    /// # Errors
    /// The node runs, the directory holds no [log store](super::WalStore), or the damage leaves nothing to read.
    /// On Windows, another program refuses to share one of its files for 5 s.
    pub fn of(directory: impl AsRef<Path>) -> Result<Self, StoreError> {
        Remains::open(directory.as_ref()).map(|mut remains| remains.inspect())
    }
}

impl Remains {
    pub(in crate::driver) fn open(directory: &Path) -> Result<Self, StoreError> {
        let volume = Directory::existing(directory)?;
        if !installation::is_installed(&*volume)? {
            return Err(StoreError::Missing { path: volume.path().join(HEAD) });
        }
        let head = Head::open(&*volume, installation::find_head(&*volume)?, Access::Read)?;
        let names = volume.list().map_err(failed(DOING))?;
        let files: BTreeMap<_, _> =
            names.iter().filter_map(|(name, length)| Some((FileId::parse(name)?, *length))).collect();
        let holds = files.keys().map(|id| volume.hold(&id.name())).collect::<Result<_, _>>();
        let holds = holds.map_err(failed(DOING))?;
        let read = |id: FileId| {
            let bytes = reading::read(&*volume, Span { file: id, start: 0, end: files[&id] })?;
            let damaged = |found| StoreError::Damaged { path: volume.path().join(id.name()), found };
            replay(&bytes, &head, id, Sizes::DEFAULT, OnDamagedEntry::Continue)
                .map(|replayed| (id, replayed))
                .map_err(damaged)
        };
        let mut segments = files.keys().rev().copied().filter(|file| file.is_segment);
        let newest =
            segments.next().ok_or_else(|| StoreError::Incomplete { path: volume.path().join("*.log") })?;
        let (id, Replayed { index, batch, last_frame, later_batch, has_damaged_entries, .. }) =
            read(newest).or_else(|error| segments.find_map(|id| read(id).ok()).ok_or(error))?;

        let last_batch = head.last_batch.max(later_batch.unwrap_or(0));
        let lost_batches = last_batch.saturating_sub(batch).max(u64::from(id != newest));
        let file = volume.open(&id.name(), Access::Read).map_err(failed(DOING))?;
        let segment =
            Segment { id, file, checkpoint_bytes: 0, end: last_frame.end as u64, has_damaged_entries };
        let wal = Wal::new(volume, head, Sizes::DEFAULT, index, segment, files);
        Ok(Self { wal, lost_batches, newest, _holds: holds })
    }

    /// A read-only view of the Raft state in the store of a single node.
    pub(in crate::driver) const fn view(&self) -> GroupView<'_, Cell, Entry<Operation>> {
        self.wal.replica(PLAIN)
    }

    /// Truncates each log of a single node at its first corrupt entry, in memory only. Returns the number of
    /// Raft entries that this drops.
    ///
    /// # Errors
    /// The snapshot is corrupt and the log has been compacted, so the state cannot be rebuilt from the log
    /// either.
    pub(in crate::driver) fn cut(&mut self) -> Result<u64, StoreError> {
        self.cut_group(PLAIN)
    }

    fn cut_group(&mut self, group: GroupId) -> Result<u64, StoreError> {
        if let Some(snapshot) = self.wal.snapshot(group)
            && let Some((_, error)) = self.wal.first_damage(group, snapshot.chunks, 0)
        {
            if snapshot.log_start > Index(0) {
                return Err(error);
            }
            self.apply(group, &Change::Remove(SNAPSHOT))?;
        }
        let mut lost_entries = 0;
        for log in [LOG, CHUNKS[0], CHUNKS[1], ARCHIVE] {
            let from = if log == LOG { self.wal.first_uncovered(group) } else { 0 };
            let Some((index, _)) = self.wal.first_damage(group, log, from) else { continue };
            if log == LOG {
                lost_entries = self.wal.last_index(group, LOG) - index + 1;
            }
            self.apply(group, &Change::Truncate(log, index))?;
        }
        Ok(lost_entries)
    }

    /// The error for the first corrupt page in the archive of a single node, if there is one.
    pub(in crate::driver) fn damaged_page(&self) -> Option<StoreError> {
        self.wal.first_damage(PLAIN, ARCHIVE, 0).map(|(_, error)| error)
    }

    fn apply(&mut self, group: GroupId, change: &Change) -> Result<(), StoreError> {
        self.wal.index.groups.entry(group).or_default().apply(change, 0)
    }

    /// Estimates when a single node last received an entry, as Unix time.
    pub(in crate::driver) fn unchanged_since(&self) -> Option<Duration> {
        self.wal.unchanged_since(PLAIN)
    }

    /// Builds the report. This also truncates each corrupt log in memory, so that the report shows the last
    /// entry that a salvage would recover.
    fn inspect(&mut self) -> Inspection {
        let mut inspection = self.inspect_uncut();
        for shown in inspection.flaws.iter().map(|flaw| flaw.group) {
            let Some(replica) = inspection.replicas.iter_mut().find(|it| it.group == shown) else { continue };
            let group = shown.unwrap_or(PLAIN);
            // `cut_group` fails if the snapshot is corrupt and the log is compacted. Nothing of this replica
            // can then be salvaged, so drop it and carry on with the others.
            if self.cut_group(group).is_err() {
                self.wal.index.groups.remove(&group);
            }
            replica.last = self.wal.describe(group, shown).and_then(|cut| cut.last);
        }
        inspection
    }

    fn inspect_uncut(&self) -> Inspection {
        let wal = &self.wal;
        let mut flaws = Vec::new();
        if self.lost_batches > 0 {
            let path = wal.volume.path().join(self.newest.name());
            let finding = format!(
                "{} is damaged (the last {} batches are unreadable)",
                path.display(),
                self.lost_batches
            );
            flaws.push(Flaw { group: None, part: DamagedPart::Log, finding });
        }
        let mut replicas = Vec::new();
        for (&group, index) in &wal.index.groups {
            let shown = (wal.head.format == Format::Host).then_some(group);
            match wal.describe(group, shown) {
                // Every group on a host is a Raft replica, so `None` means that its identity cell is
                // unreadable. A salvage would skip this group, so report it as a flaw.
                None if shown.is_some() && index.cells.contains_key(&IDENTITY) => {
                    let path = wal.volume.path().join(index.cells[&IDENTITY].file.name());
                    let finding = format!("{} is damaged (the identity is unreadable)", path.display());
                    flaws.push(Flaw { group: shown, part: DamagedPart::Log, finding });
                }
                replica => replicas.extend(replica),
            }
            for (part, error) in index.logs.keys().flat_map(|log| wal.damaged_parts(group, *log)) {
                flaws.push(Flaw { group: shown, part, finding: error.finding() });
            }
        }
        Inspection { identity: wal.head.identity, bytes: wal.used_bytes(), replicas, flaws }
    }
}

#[cfg(feature = "sharding")]
impl Remains {
    /// Opens the store of a stopped host, with each log truncated in memory at its first corrupt entry. Also
    /// returns the report.
    pub(in crate::driver) fn of_host(directory: &Path) -> Result<(Self, Inspection), StoreError> {
        let mut remains = Self::open(directory)?;
        if remains.wal.head.format != Format::Host {
            return Err(StoreError::NotAHost { path: directory.to_owned() });
        }
        let inspection = remains.inspect();
        Ok((remains, inspection))
    }

    pub(in crate::driver) const fn replica(&self, group: GroupId) -> GroupView<'_, Cell, Entry<Operation>> {
        self.wal.replica(group)
    }

    pub(in crate::driver) fn replica_unchanged_since(&self, group: GroupId) -> Option<Duration> {
        self.wal.unchanged_since(group)
    }
}

#[cfg(feature = "sharding")]
impl super::GroupStore {
    /// Estimates when the replica of `group` last received an entry, as Unix time.
    pub(in crate::driver) fn unchanged_since(&self, group: GroupId) -> Option<Duration> {
        self.wal.unchanged_since(group)
    }
}

impl Wal {
    /// The modification time of the file that holds the last entry of `group`. If the snapshot is ahead of
    /// the log, we use the snapshot's last file instead.
    fn unchanged_since(&self, group: GroupId) -> Option<Duration> {
        let snapshot = self.snapshot(group).filter(|it| it.last.index.0 > self.last_index(group, LOG));
        let extent = self.log(group, snapshot.map_or(LOG, |it| it.chunks))?.extents.back()?;
        modified(&self.volume.path().join(extent.span.file.name()))
    }

    /// The index of the first entry after the snapshot of `group`, or 0 if there is no snapshot.
    pub(super) fn first_uncovered(&self, group: GroupId) -> u64 {
        self.snapshot(group).map_or(0, |snapshot| snapshot.last.index.0.saturating_add(1))
    }

    const fn replica(&self, group: GroupId) -> GroupView<'_, Cell, Entry<Operation>> {
        GroupView::new(self, group)
    }

    fn is_replica(&self, group: GroupId) -> bool {
        matches!(self.replica(group).cell(IDENTITY), Ok(Some(Cell::Identity { .. })))
    }

    fn snapshot(&self, group: GroupId) -> Option<Snapshot> {
        let Cell::Snapshot { snapshot, chunks, log_start, .. } =
            self.replica(group).cell(SNAPSHOT).ok()??
        else {
            return None;
        };
        Some(Snapshot { last: snapshot.last, chunks, log_start: log_start.index })
    }

    fn last_index(&self, group: GroupId, log: LogId) -> u64 {
        self.log(group, log).and_then(|log| log.extents.back()).map_or(0, |extent| extent.last)
    }

    /// Summarises the replica of `group`, labelled as `shown` in the report. `None` if the group has no
    /// readable Raft identity cell, for example because its machine does not run Raft.
    fn describe(&self, group: GroupId, shown: Option<GroupId>) -> Option<StoredReplica> {
        let snapshot = self.snapshot(group).map(|snapshot| snapshot.last).unwrap_or_default();
        let last = self.replica(group).last_entry(LOG).ok().map(|entry| {
            entry.map_or(snapshot, |(index, entry)| {
                snapshot.max(Position { term: entry.term, index: Index(index) })
            })
        });
        let is_covered = self.last_index(group, LOG) <= snapshot.index.0;
        let last = last.or_else(|| is_covered.then_some(snapshot));
        let pages = self.last_index(group, ARCHIVE);
        self.is_replica(group).then_some(StoredReplica {
            group: shown,
            snapshot: snapshot.index,
            last,
            pages,
        })
    }

    /// Finds the first corrupt entry in `log`, and classifies it. If the snapshot covers that entry, also
    /// reports the first corrupt entry after the snapshot.
    fn damaged_parts(&self, group: GroupId, log: LogId) -> Vec<(DamagedPart, StoreError)> {
        let Some((index, error)) = self.first_damage(group, log, 0) else { return Vec::new() };
        let uncovered = self.first_uncovered(group);
        let part = match log {
            _ if !self.is_replica(group) => DamagedPart::Log,
            LOG if index < uncovered => DamagedPart::CoveredEntries,
            LOG => DamagedPart::Log,
            ARCHIVE => DamagedPart::Archive,
            _ => DamagedPart::Snapshot,
        };
        let mut parts = vec![(part, error)];
        if part == DamagedPart::CoveredEntries {
            parts
                .extend(self.first_damage(group, log, uncovered).map(|(_, error)| (DamagedPart::Log, error)));
        }
        parts
    }

    /// The first unreadable entry from index `from` on.
    fn first_damage(&self, group: GroupId, log: LogId, from: u64) -> Option<(u64, StoreError)> {
        let mut next = from.max(self.log(group, log)?.first);
        let visited = self.visit(group, log, next, |entry| {
            next = entry.index.saturating_add(1);
            Ok(true)
        });
        visited.err().map(|error| (next, error))
    }
}
