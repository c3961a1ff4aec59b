//! The default store on disk: a segmented write-ahead log (WAL) with group commit.
//!
//! # Files (format 3)
//! | name | content |
//! |---|---|
//! | `quorate.wal` | the *head*: format, identity, a random salt, and the number of the last batch. It carries the lock |
//! | `N.log` | a *segment* of about 4 MiB: frames, with the values of cells and entries |
//! | `N.snap` | entries of log 1 or 2, where Raft stores the chunks of its snapshots, or of log 255, the archive |
//! | `quorate.redb` | a short text, which stops releases that know only the formats 1 and 2 |
//!
//! Each batch is written as one *frame*, with one write and one fsync. The frame holds the new values,
//! followed by the changes to the *index*, which maps cells and ranges of entries to byte ranges in files.
//! `frame.rs` has the layout. Snapshot chunks go to their own file, which is fsynced before the frame, so
//! such a batch costs a second fsync. A batch is committed only when its frame is durable.
//!
//! The first frame of a segment is a *checkpoint*, which holds all cells and the whole index. So recovery
//! replays only the newest segment, and any other file is *dead* once the index no longer refers to it. A
//! background thread deletes dead files, in any order. Committed bytes never change, and in format 3 entries
//! are never moved. So one live entry keeps its whole segment on disk: a machine that never discards a log
//! also keeps the overwritten values of its cells.
//!
//! A *host* runs many Raft groups and stores all of them in one such log, in format 4: see `groups.rs`. A
//! node with a single machine is called *plain*.
//!
//! # A torn write, or damage?
//! The sectors of the last write reach the disk in any order, so an invalid last frame is normal after a
//! power cut, and we drop it. But if the header of a later frame follows, or the head records the frame's
//! batch, then the frame was once durable. In that case it is corrupt, and we refuse to open the store.
//! - A frame header has its own checksum. Otherwise a corrupt length would hide the later frames.
//! - Checksums cover the salt and the position. So neither a user's value nor stale bytes on the disk can be
//!   mistaken for a frame.
//! - The head is written after each batch, but fsynced only with each new segment and at shutdown. So
//!   corruption of the last batches can be mistaken for a torn write, if a power cut also reverted the head.
//!
//! A replica of Raft still opens if the damage is confined to entries that it does not need: see `confinement.rs`.
//!
//! We assume that a write does not harm the neighbouring bytes in the same sector. If it does, opening treats
//! that as corruption.
//!
//! `scrub.rs` finds damage while the store is open, and `inspection.rs` in a closed one. `names.rs` deals with files that another
//! program deletes or replaces.
//!
//! # A full disk
//! We preallocate the newest segment by writing zeros beyond its last frame. That makes an fsync cheaper,
//! because the length of the file does not change. The zeros are also a *reserve*: on a full disk the store
//! still opens, and accepts the small batches that an election needs. Zeros reserve nothing on a
//! copy-on-write file system, so we disable copy-on-write for segments and the head where we can, as on
//! btrfs.

mod catalog;
mod confinement;
mod frame;
mod groups;
mod head;
mod index;
mod inspection;
mod installation;
#[cfg(feature = "redb")]
mod migration;
mod names;
mod offsets;
mod packing;
mod reader;
mod reading;
mod recovery;
mod scrub;
mod view;
mod volume;
mod writing;

use core::fmt;
use core::marker::PhantomData;
use core::ops::RangeInclusive;
use std::collections::BTreeMap;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::catalog::Catalog;
use self::head::Head;
use self::index::FileId;
use self::names::Names;
use self::reading::Cache;
use self::recovery::Mode;
use self::scrub::{Rollover, Scrub};
use self::volume::{Directory, Volume, VolumeFile};
use super::directory::failed;
use super::{ScrubStep, Store, StoreError};
use crate::driver::runtime::directory::{Claim, DirectoryHandle};
use crate::driver::store::directory::create_directory;
use crate::durable::{DurableState, Identity, OwnedState, Record, RecoverError};
use crate::id::{CellId, GroupId, LogId};

pub(in crate::driver) use self::groups::{GroupBatch, GroupState, GroupStore, Refusal};
pub(in crate::driver) use self::inspection::Remains;
pub use self::inspection::{DamagedPart, Flaw, Inspection, StoredReplica};
pub use self::reader::StoreReader;
pub(super) use self::view::GroupView;
pub(super) use self::volume::is_full;
pub(in crate::driver) use self::volume::{is_out_of_descriptors, shortage_pauses};

/// The format version of the directory. The formats 1 and 2 are those of `RedbStore`.
#[cfg(feature = "redb")]
pub(super) const FORMAT: u64 = Format::Plain as u64;
/// The group id under which a plain node, which has only one machine, stores its data.
const PLAIN: GroupId = GroupId(0);
/// The log in which Raft keeps its entries. Raft can recover without the entries that its snapshot covers, so
/// losing those is not fatal.
const RAFT_LOG: LogId = LogId(0);
/// The logs whose entries a plain node writes to `.snap` files instead of the segment. Readers locate entries
/// through the index, so this list can change without changing the format.
const SNAPSHOT_LOGS: [LogId; 3] = [LogId(1), LogId(2), ARCHIVE];
/// The log that holds the archive of a replicated state machine: history that is kept on disk for ever.
/// Because it only grows, its files are [`ARCHIVE_FILE_FACTOR`] times as large as the others.
pub(in crate::driver) const ARCHIVE: LogId = LogId(255);
const ARCHIVE_FILE_FACTOR: u64 = 16;
const _: () = assert!(ARCHIVE.0 == crate::replicated::ARCHIVE.0, "the archive has files of its own");

/// The default store on disk: an append-only, segmented write-ahead log.
///
/// Each [`write`](Store::write) is atomic, and costs one sync. The logs 1 and 2, which hold the snapshots of Raft,
/// and log 255, which holds the archive of a service, have files of their own: a batch that appends to one of them costs another sync.
///
/// Truncating or discarding entries frees their files in the background.
/// If a value would not read back as written, the write fails with [`StoreError::Encode`], and nothing is stored.
///
/// Opening accepts a torn last write. It refuses a store that lacks an acknowledged batch, or has a damaged value.
/// In the store of a replica of Raft, it skips the entries of older segments that the snapshot covers.
/// Once its directory is moved or deleted, a write fails with [`StoreError::LostDirectory`].
/// If only the newest segment is deleted or replaced, the store writes it anew before it acknowledges a batch, and when it is dropped.
/// That waits for space and for a file descriptor without a limit. A write to a snapshot waits up to 30 s for a descriptor.
/// On Windows, nobody can move or delete the head and the newest segment of an open store. If another program keeps the store from opening,
/// shortening or renaming a file there, each attempt waits for up to 5 s, and a write then fails. A dead file is deleted once its readers have left. The store
/// misses a copy that replaces a segment in the instant of its creation.
///
/// ```
/// use quorate::driver::{Store, WalStore};
/// use quorate::durable::{DurableState, Identity, Record};
/// use quorate::id::{ClusterId, LogId, NodeId};
///
/// # let directory = tempfile::tempdir()?;
/// # let directory = directory.path();
/// let identity = Identity { cluster: ClusterId(1), node: NodeId(1) };
/// WalStore::<(), u32>::create(directory, identity, &[])?; // once in the life of a node
/// let mut store = WalStore::<(), u32>::open(directory, identity)?;
/// store.write(&[Record::append(LogId(0), 1, 42)])?;
/// assert_eq!(store.last_entry(LogId(0))?, Some((1, 42)));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Damage in a running node
/// A *scrub* reads the whole store in the background. On Linux it bypasses the page cache. A read that the system refuses is repeated
/// for about 1.5 s before it counts as damage. So is a read that opens the store. `quorate_scrubs_total` rises each time that a scrub
/// has read the whole store.
///
/// Between scrubs, a node checks that its files still have their names and lengths: the newest `.log` before each acknowledgement, and
/// up to 64 others each second, or each minute if it is idle. A repair is reported only after it has been read back. Only the running
/// process can repair a deleted file, so do not kill it. A clean stop waits for that repair within its time limit, and otherwise fails
/// with the name of the file.
///
/// For repairs, a store keeps its newest `.log` in memory: about 4 MiB, and the last batch.
///
/// A service replaces a damaged snapshot or an older entry by a new snapshot. A replica that has `Diverged` saves no snapshot for a
/// repair. Other machines on the log store, such as coordinators and CRDTs, get the scrub, and the repairs of `quorate.wal` and of the
/// newest `.log`. They report other damage in `health()`, and stop if they need that entry.
///
/// # Damage at a start
/// A service verifies the checksums of the snapshot, of the log, and of the last page of the archive. It skips damaged entries that the
/// snapshot covers, and missing files that held only such entries. But damage between the entries of the newest `.log` prevents a
/// start, since those bytes may record a vote.
///
/// So a node begins a new `.log` after a snapshot, which leaves fewer bytes that must be intact. It does so at most every 10 s. A
/// `Host` may wait longer, because each of its `.log` files begins with an index of all groups. To limit that cost, it first writes
/// four times as much data as the index takes.
///
/// A start accepts a last write that a crash has torn, unless the device has also harmed the bytes beside it.
///
/// # Full volumes
/// | volume | note |
/// |---|---|
/// | without a size, such as ramfs and many of FUSE; a `Store` that reports no space | there is no quota unless you set `max_disk_bytes` |
/// | filled by another program | a write or a snapshot that meets the full volume stops the node, and loses nothing. It then still starts and votes, because its log has a reserve of zeros |
/// | btrfs | the log switches copy-on-write off, so that this reserve holds. A snapshot of the volume defeats that |
/// | ZFS, APFS | zeros reserve nothing, so a node on a full volume may stop until there is room. Give it a reservation of its own |
/// | without free inodes | a node starts without the socket for `status`, `members` and `backup` |
///
/// # Owners
/// A store holds every value in the clear. So on Unix a new store is private: its files have the mode 0600, and a directory that it creates
/// has 0700. To let a group read it, use `chmod` and `chgrp` once. New files get the owner and the mode of `quorate.wal`.
///
/// Root may create, restore or recover a store for another user. The store then belongs to the user who owns the directory. If that is
/// root, or the directory is new, it belongs to the owner of the backup or of the old store. If that is root too, a new directory
/// belongs to the user who owns its parent, unless everyone may write there. A recovery also keeps the modes.
pub struct WalStore<V, E> {
    wal: Wal,
    /// Whether to decode each value before writing it, to check that it will read back.
    checks_values: bool,
    values: PhantomData<fn() -> (V, E)>,
}

/// The part of the store that works on encoded bytes, and so does not depend on the types of cells and
/// entries.
struct Wal {
    /// Declared before `head`, so that it is dropped first: background deletions must finish before `head`
    /// releases the store's lock.
    volume: Box<dyn Volume>,
    head: Head,
    /// Detects that the head file was moved or replaced. Set once the store is open for writing and its files
    /// have their final names.
    claim: Option<Claim>,
    sizes: Sizes,
    index: Catalog,
    /// The length of each `.log` and `.snap` file.
    files: BTreeMap<FileId, u64>,
    /// The highest file number used so far.
    last_number: u64,
    segment: Segment,
    /// The `.snap` file that each of the `SNAPSHOT_LOGS` currently appends to. After a restart or a
    /// truncation, the log starts a new file.
    growing: BTreeMap<LogId, FileId>,
    /// The number of the last frame.
    batch: u64,
    /// The buffer of the last frame, for reuse.
    buffer: Vec<u8>,
    cache: Cache,
    scrub: Scrub,
    names: Names,
    /// Starts a new segment after each Raft snapshot. Set only for a single Raft replica; `GroupStore` has
    /// its own.
    rollover: Option<Rollover>,
    /// Whether the host is low on disk space. If so, garbage collection tolerates fewer dead bytes (see
    /// `packing.rs`).
    is_short_of_room: bool,
    failed: bool,
}

/// Whether a store belongs to a single node or to a host of many groups. The value is the format number on
/// disk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Plain = 3,
    Host = 4,
}

impl Format {
    /// The maximum size to which an extent (a run of entries in the index) may grow by merging entries from
    /// later frames. A host never merges across frames, because the extent would then span other groups'
    /// values.
    const fn growth_bytes(self, extent_bytes: u64) -> u64 {
        match self {
            Self::Plain => extent_bytes,
            Self::Host => 0,
        }
    }
}

/// The newest segment.
struct Segment {
    id: FileId,
    file: Box<dyn VolumeFile>,
    checkpoint_bytes: u64,
    /// The offset of the next frame. Only zeros follow.
    end: u64,
    /// Whether recovery found corrupt entries in this segment. If so, our in-memory copy of it is corrupt
    /// too.
    has_damaged_entries: bool,
}

impl Segment {
    /// Whether the entries in `file` need no check on disk, because it is this segment and our in-memory copy
    /// of it is intact.
    fn vouches_for(&self, file: FileId) -> bool {
        file == self.id && !self.has_damaged_entries
    }
}

/// Tuning sizes. They are not part of the on-disk format, so tests can use small values.
#[derive(Clone, Copy)]
struct Sizes {
    /// The length at which we start a new file. It also limits how much a host's garbage collection copies in
    /// one go, because all groups wait while it does.
    file_bytes: u64,
    /// The maximum size of an extent: a run of neighbouring entries that share one index item and are read
    /// together. A single entry may be larger.
    extent_bytes: u64,
    /// The minimum number of preallocated zero bytes after the last frame.
    reserve_bytes: u64,
}

impl Sizes {
    const DEFAULT: Self = Self { file_bytes: 4 << 20, extent_bytes: 256 << 10, reserve_bytes: 128 << 10 };

    /// The sizes to use. Some seeds of a simulation get much smaller ones, so that even a short run creates
    /// and deletes many files.
    fn current() -> Self {
        let divisor = crate::driver::runtime::size("divisor of the sizes of files", 1, &[128, 1024]);
        let Self { file_bytes, extent_bytes, reserve_bytes } = Self::DEFAULT;
        Self {
            file_bytes: file_bytes / divisor,
            extent_bytes: extent_bytes / divisor,
            reserve_bytes: reserve_bytes / divisor,
        }
    }
}

impl<V: Serialize + DeserializeOwned, E: Serialize + DeserializeOwned> WalStore<V, E> {
    /// Creates the store of the node `identity` in `directory`, with `records` as its first batch.
    ///
    /// Call this once in the life of a node, when its cluster is set up. A node that lost its disk must not get a new
    /// store under its old id, because it would contradict what it acknowledged before.
    ///
    /// Creation is atomic: after a crash, either the store opens or the call can be repeated. On Unix, only the owner of
    /// `directory` can read the store.
    ///
    /// # Errors
    /// [`StoreError::Exists`] if the directory holds anything but what the system puts there, such as `lost+found`; it is then unchanged.
    /// [`StoreError::Apply`] and [`StoreError::Encode`] if a record is invalid. [`StoreError::Locked`] if another
    /// creation is running. [`StoreError::Io`] if the disk failed.
    pub fn create(directory: &Path, identity: Identity, records: &[Record<V, E>]) -> Result<(), StoreError> {
        Self::create_in(create_directory(directory, None)?, identity, records)
    }

    pub(in crate::driver) fn create_in(
        directory: DirectoryHandle,
        identity: Identity,
        records: &[Record<V, E>],
    ) -> Result<(), StoreError> {
        installation::create(Directory::boxed(directory), Sizes::current(), identity, records)
    }

    /// Opens the store of the node `identity` in `directory`. Never creates a store. With the feature `redb` it migrates
    /// a store of format 1 or 2, as `migrate` does. Without that feature it refuses one, with [`StoreError::NeedsRedb`].
    ///
    /// Reads and checks all live values, so the time depends on their size. Needs no free space, unless it migrates.
    ///
    /// # Errors
    /// [`StoreError`]: the store is missing, incomplete or damaged, lacks an acknowledged batch, is open already, belongs
    /// to another node or cluster, has an unknown format, or the disk failed. A refused store is unchanged.
    pub fn open(directory: &Path, identity: Identity) -> Result<Self, StoreError> {
        #[cfg(feature = "redb")]
        Self::migrate(directory, identity, |_| Ok(()))?;
        #[cfg(not(feature = "redb"))]
        require_log(directory)?;
        Self::recover(Directory::existing(directory)?, Sizes::current(), Mode::Write(identity))
    }
}

impl<V, E> WalStore<V, E> {
    /// Opens an already migrated store for a Raft replica. Its values are this crate's own types, so we skip
    /// the trial decoding of each write.
    ///
    /// Opening does not verify the checksums of log 0 in older segments, so the caller must read all of log 0
    /// before it writes. The archive is not verified either: later reads and scrubs do that.
    pub(in crate::driver) fn open_for_service(
        directory: &Path,
        identity: Identity,
    ) -> Result<Self, StoreError> {
        let mut store =
            Self::recover(Directory::existing(directory)?, Sizes::current(), Mode::Replay(identity))?;
        store.wal.rollover = Some(Rollover::after(crate::raft::SNAPSHOT));
        Ok(Self { checks_values: false, ..store })
    }

    /// Deletes this store's files, and leaves any others in the directory. It is used to clean up a new store
    /// whose setup has failed. Fails if the store's path no longer leads to this store.
    pub(in crate::driver) fn delete(mut self) -> Result<(), StoreError> {
        self.wal.check_claim()?;
        // Reset `names` first. Otherwise dropping the store would notice that its newest segment is missing
        // and recreate it, and on Windows the handles that we hold open would block the deletion.
        self.wal.names = Names::default();
        installation::delete(&*self.wal.volume).map_err(failed("deleting the store"))
    }

    const fn view(&self) -> GroupView<'_, V, E> {
        GroupView::new(&self.wal, PLAIN)
    }

    fn recover(volume: Box<dyn Volume>, sizes: Sizes, mode: Mode) -> Result<Self, StoreError> {
        Ok(Self { wal: Wal::recover(volume, sizes, mode)?, checks_values: true, values: PhantomData })
    }
}

impl<V: Serialize + DeserializeOwned, E: Serialize + DeserializeOwned> DurableState<V, E> for WalStore<V, E> {
    fn cell(&self, cell: CellId) -> Result<Option<V>, RecoverError> {
        self.view().cell(cell)
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, E) -> bool,
    ) -> Result<(), RecoverError> {
        self.view().entries(log, from, visit)
    }

    fn last_entry(&self, log: LogId) -> Result<Option<(u64, E)>, RecoverError> {
        self.view().last_entry(log)
    }
}

impl<V, E> WalStore<V, E> {
    pub(super) const fn identity(&self) -> Identity {
        self.wal.head.identity
    }
}

impl<V: Serialize + DeserializeOwned, E: Serialize + DeserializeOwned> OwnedState<V, E> for WalStore<V, E> {
    fn owner(&self) -> Result<Option<Identity>, RecoverError> {
        Ok(Some(self.identity()))
    }
}

impl<V: Serialize + DeserializeOwned, E: Serialize + DeserializeOwned> Store<V, E> for WalStore<V, E> {
    fn write(&mut self, records: &[Record<V, E>]) -> Result<(), StoreError> {
        self.wal.write(records, self.checks_values)?;
        if let Some(rollover) = &mut self.wal.rollover {
            rollover.observe(records);
        }
        self.wal.roll_over()
    }

    fn load(
        &self,
        log: LogId,
        range: RangeInclusive<u64>,
        max_bytes: usize,
        entries: &mut Vec<E>,
    ) -> Result<(), StoreError> {
        if log == ARCHIVE
            && range.start() == range.end()
            && let Some(page) = self.wal.read_page_alone(*range.start())
        {
            entries.push(page);
            return Ok(());
        }
        self.view().load(log, range, max_bytes, entries)
    }

    fn directory(&self) -> Option<&Path> {
        self.wal.volume.directory()
    }

    fn used_bytes(&self) -> Option<u64> {
        Some(self.wal.used_bytes())
    }

    fn free_bytes(&self) -> Option<u64> {
        self.wal.volume.free_bytes()
    }

    fn scrub(&mut self) -> Result<Option<ScrubStep>, StoreError> {
        self.wal.scrub().map(|(step, _)| Some(step))
    }

    fn check_files(&mut self, limit: usize) -> Result<Vec<ScrubStep>, StoreError> {
        Ok(self.wal.check_files(limit)?.into_iter().map(|(step, _)| step).collect())
    }
}

impl<V, E> fmt::Debug for WalStore<V, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Wal { volume, batch, .. } = &self.wal;
        f.debug_struct("WalStore").field("directory", &volume.path()).field("batch", batch).finish()
    }
}

/// Fails unless `directory` holds a write-ahead log, that is, if the store is missing or still has format 1
/// or 2.
#[cfg(not(feature = "redb"))]
pub(in crate::driver) fn require_log(directory: &Path) -> Result<(), StoreError> {
    installation::require_installed(&*Directory::existing(directory)?)
}

#[cfg(test)]
mod tests;
