//! A state from a backup or from a surviving disk founds a new cluster.

use core::fmt;
use core::time::Duration;
use std::fs::{File, Metadata};
use std::io::{Read, Seek};
use std::path::Path;

use super::file::Reader;
use super::pages::{self, Pages};
use super::{BackupError, BackupInfo, Stage, survivor, unix_time};
use crate::config::ConfigError;
use crate::driver::directory::{DirectoryHandle, HEAD, Permissions};
use crate::driver::runtime::Rng;
use crate::driver::service::{Progress, Served, Setup};
use crate::driver::{Store, StoreReader, WalStore};
use crate::durable::{IDENTITY, Identity};
use crate::id::ClusterId;
use crate::internal::raft::{Founding, MAX_SNAPSHOT_INDEX};
use crate::internal::replicated::{Detached, page_in};
use crate::internal::require;
use crate::raft::{Cell, Entry, Index, Position, StoreId, Term};
use crate::replicated::Operation;

/// The jump if the clock is of no use. A cluster needs weeks for so many entries.
const FALLBACK_JUMP: u64 = 1 << 40;
/// A clock before this many microseconds, in the year 2005, was never set.
const EARLIEST_MICROS: u64 = 1 << 50;

/// The result of a restore or a recovery. `Display` gives the report for the operator: what may be lost, and what to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "it says what may be lost"]
pub struct Restored {
    /// The node of the old cluster that the state comes from.
    pub source: Identity,
    /// The last entry of the old cluster in the state. Later writes are lost.
    pub last: Position,
    /// The age of the backup, by the clocks of two hosts. `None` after a recovery from a disk.
    pub age: Option<Duration>,
    /// The new cluster, and its only node.
    pub founder: Identity,
    /// The log of the new cluster continues after this index.
    pub index: Index,
}

/// A state that was read completely, and the way to its pages.
pub(super) struct Source<'a, S: Served> {
    pub(super) identity: Identity,
    pub(super) state: Detached<S>,
    pub(super) age: Option<Duration>,
    pub(super) pages: Pages<'a>,
}

/// New clusters from old data. These calls block, and hold the state in memory.
impl Setup {
    /// Creates a store in the empty `directory` from the file of a [backup](crate::driver::service::Service::backup). Then
    /// [`start`](Self::start) the node, and add [joining](Self::joining) nodes.
    ///
    /// The store founds a **new cluster**. So this setup must have another [`ClusterId`] than the old cluster, and name no node
    /// but itself. The new cluster rejects all old nodes and sessions. Stop the old nodes: a majority of them could still serve
    /// clients.
    ///
    /// On Unix, only its owner can read the store. If root restores, that is the user who owns `directory`, or else the backup.
    ///
    /// **Indices jump** to the Unix time in microseconds. So none repeats, even if a backup is restored twice, provided that
    /// clusters append less than a million entries a second. If the clock is behind the backup, they jump by 2^40. The state
    /// machine is [told](crate::replicated::StateMachine::index_jumped).
    ///
    /// # Errors
    /// [`BackupError`]. Nothing is created before the whole file is verified. After a later failure or a crash, the store refuses
    /// to start: empty `directory`, and repeat the call.
    pub fn restore<S: Served>(
        &self,
        backup: impl AsRef<Path>,
        directory: impl AsRef<Path>,
        mut progress: impl FnMut(Stage, Progress),
    ) -> Result<Restored, BackupError> {
        let path = backup.as_ref();
        // A pipe or a device says nothing about the owner of the data.
        let found = path.metadata().ok().filter(Metadata::is_file);
        let permissions = found.as_ref().map(Permissions::private_to);
        let source = File::open(path).map_err(BackupError::from).and_then(|mut file| {
            let (total, is_file) = file.metadata().map(|found| (found.len(), found.is_file()))?;
            // Pages do not fit into memory, so they are read twice.
            if is_file {
                if Reader::begin(&file)?.has_pages {
                    file.rewind()?;
                    BackupInfo::verify(&file)?;
                }
                file.rewind()?;
            }
            self.read_backup::<S>(file, (total > 0).then_some(total), &mut progress)
        });
        self.found_in(source.map_err(|error| error.at(path))?, directory.as_ref(), permissions, &mut progress)
    }

    /// As [`restore`](Self::restore), from any reader into any store without records, for [`start_with`](Self::start_with).
    ///
    /// # Errors
    /// [`BackupError`]. Pages of an archive are verified while they are written. After damage there, the store refuses to start.
    pub fn restore_with<S: Served>(
        &self,
        backup: impl Read,
        store: &mut impl Store<Cell, Entry<Operation>>,
        mut progress: impl FnMut(Stage, Progress),
    ) -> Result<Restored, BackupError> {
        if !matches!(store.cell(IDENTITY), Ok(None)) {
            let problem = "has records: restore into a new one".to_owned();
            return Err(BackupError::Setup(ConfigError { field: "store", problem }));
        }
        let source = self.read_backup::<S>(backup, None, &mut progress)?;
        let (restored, founding) = self.plan(&source)?;
        store.write(&founding.first_records()).map_err(BackupError::Store)?;
        self.write_state(source, restored.index, founding, store, &mut progress).map(|()| restored)
    }

    /// After the loss of a majority: as [`restore`](Self::restore), from the store of one stopped node in `survivor`, which is
    /// only read. The new store gets its owner and its modes.
    ///
    /// The node's whole log is applied. Acknowledged writes that had not reached it are lost, and writes that were never
    /// acknowledged may take effect. Among several survivors, choose the one with the greatest [`last`](Restored::last).
    ///
    /// # Errors
    /// [`BackupError`], as for a restore. [`NotAService`](BackupError::NotAService) for a coordinator or an orchestrator.
    pub fn recover<S: Served>(
        &self,
        survivor: impl AsRef<Path>,
        directory: impl AsRef<Path>,
        mut progress: impl FnMut(Stage, Progress),
    ) -> Result<Restored, BackupError> {
        let store = StoreReader::open(survivor.as_ref()).map_err(BackupError::Store)?;
        let identity = store.identity();
        self.check_founder(identity.cluster).map_err(BackupError::Setup)?;
        let empty = self.empty_state().map_err(BackupError::Setup)?;
        let state = survivor::read::<S>(&store, empty, &self.config, &mut progress)?;
        let pages: Pages<'_> = Box::new(|count, sink| survivor::read_pages(&store, count, sink));
        let old = DirectoryHandle::open(survivor.as_ref(), HEAD).map_err(BackupError::Store)?;
        let source = Source { identity, state, age: None, pages };
        self.found_in(source, directory.as_ref(), Some(old.permissions()), &mut progress)
    }

    fn check_founder(&self, old: ClusterId) -> Result<(), ConfigError> {
        self.validate()?;
        let Identity { cluster, node } = self.options.identity;
        // With the old id, an old node could still redirect connections, and its certificate would be valid.
        require!(
            cluster != old,
            "cluster",
            "is {cluster}, as in the old cluster: give the new one another id"
        );
        require!(
            self.config.raft.voters == [node],
            "nodes",
            "must name only {node}, as a voter: restore one node, and let the others join it"
        );
        Ok(())
    }

    fn read_backup<'a, S: Served>(
        &self,
        input: impl Read + 'a,
        total: Option<u64>,
        progress: &mut impl FnMut(Stage, Progress),
    ) -> Result<Source<'a, S>, BackupError> {
        let mut reader = Reader::begin(input)?;
        let header = &reader.header;
        if !header.application.is_empty() && header.application != S::APPLICATION {
            return Err(BackupError::OtherApplication { found: header.application.clone() });
        }
        self.check_founder(header.source.cluster).map_err(BackupError::Setup)?;
        let age = Some(Duration::from_secs(unix_time().as_secs().saturating_sub(header.unix_seconds)));
        let empty = self.empty_state().map_err(BackupError::Setup)?;
        let (identity, mut state) = (header.source, Detached::new(empty, &self.config, header.last));
        while let Some(chunk) = reader.next_chunk()? {
            state.restore_chunk(&chunk).map_err(BackupError::Incompatible)?;
            progress(Stage::Reading, Progress { done: reader.bytes(), total });
        }
        progress(Stage::Reading, Progress { done: reader.bytes(), total });
        state.end_snapshot().map_err(BackupError::Incompatible)?;
        let pages: Pages<'a> = Box::new(move |_, sink| {
            while let Some(page) = reader.next_page()? {
                sink(page.into())?;
            }
            Ok(())
        });
        Ok(Source { identity, state, age, pages })
    }

    fn plan<S: Served>(&self, source: &Source<'_, S>) -> Result<(Restored, Founding), BackupError> {
        let (last, founder) = (source.state.last, self.options.identity);
        let index = next_index(last.index, unix_time()).ok_or(BackupError::IndexExhausted)?;
        let start = Position { term: Term(last.term.0.saturating_add(1)), index };
        let founding = Founding::new(self.config.raft_member(founder.node), start);
        Ok((Restored { source: source.identity, last, age: source.age, founder, index }, founding))
    }

    fn found_in<S: Served>(
        &self,
        source: Source<'_, S>,
        directory: &Path,
        permissions: Option<Permissions>,
        progress: &mut impl FnMut(Stage, Progress),
    ) -> Result<Restored, BackupError> {
        let (restored, founding) = self.plan(&source)?;
        let new = DirectoryHandle::create(directory, permissions).map_err(BackupError::Store)?;
        WalStore::<Cell, Entry<Operation>>::create_in(new, restored.founder, &founding.first_records())
            .map_err(BackupError::Store)?;
        let mut store = WalStore::open(directory, restored.founder).map_err(BackupError::Store)?;
        self.write_state(source, restored.index, founding, &mut store, progress).map(|()| restored)
    }

    fn write_state<S: Served>(
        &self,
        Source { state, pages, .. }: Source<'_, S>,
        index: Index,
        mut founding: Founding,
        store: &mut impl Store<Cell, Entry<Operation>>,
        progress: &mut impl FnMut(Stage, Progress),
    ) -> Result<(), BackupError> {
        let (covered, mut done) = (state.covered, 0);
        let (mut encoder, later) = state.into_snapshot(index);
        pages::write_all(pages, covered, later, &mut |record| {
            let written = record.appended().filter_map(|(_, entry)| page_in(entry));
            done += written.map(|page| page.data.len() as u64).sum::<u64>();
            store.write(&[record]).inspect(|()| progress(Stage::Writing, Progress { done, total: None }))
        })?;
        loop {
            let chunk = encoder.next_chunk(self.config.raft.max_chunk_bytes);
            let (data, is_last) = chunk.ok_or(BackupError::NotEncodable)?;
            done += data.len() as u64;
            store.write(&[founding.chunk_record(data)]).map_err(BackupError::Store)?;
            progress(Stage::Writing, Progress { done, total: is_last.then_some(done) });
            if is_last {
                break;
            }
        }
        let mut rng = Rng::new();
        let id = StoreId((u64::from(rng.next_u32()) << 32) | u64::from(rng.next_u32()));
        store.write(&founding.last_records(id)).map_err(BackupError::Store)
    }
}

/// The index after which a new cluster continues, if the old one has reached at least `last`.
fn next_index(last: Index, unix_time: Duration) -> Option<Index> {
    let micros = u64::try_from(unix_time.as_micros()).ok();
    let usable =
        micros.filter(|micros| (EARLIEST_MICROS..MAX_SNAPSHOT_INDEX).contains(micros) && *micros > last.0);
    usable.or(last.0.checked_add(FALLBACK_JUMP)).filter(|index| *index <= MAX_SNAPSHOT_INDEX).map(Index)
}

impl Restored {
    /// By how much the indices have jumped.
    #[must_use]
    pub const fn jump(&self) -> u64 {
        self.index.0.saturating_sub(self.last.index.0)
    }
}

impl fmt::Display for Restored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (old, new, index, term) = (self.source, self.founder, self.last.index.0, self.last.term.0);
        writeln!(f, "{} is the only member of the new {}.", new.node, new.cluster)?;
        writeln!(f, "It has the state of {} of {} up to index {index}, term {term}.", old.node, old.cluster)?;
        match self.age {
            Some(age) => writeln!(f, "Writes since the backup began, {} s ago, may be lost.", age.as_secs())?,
            None => writeln!(
                f,
                "Acknowledged writes that had not reached this disk are lost. Unacknowledged ones may have taken effect."
            )?,
        }
        writeln!(f, "All sessions have ended. Indices have jumped by {}, to {}.", self.jump(), self.index.0)?;
        write!(
            f,
            "Stop all nodes of {}, and never start them again: they could still serve clients.",
            old.cluster
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indices_jump_ahead_with_any_clock() {
        let now = Duration::from_secs(1_800_000_000);
        let micros = 1_800_000_000_000_000;
        assert_eq!(next_index(Index(7), now), Some(Index(micros)));
        assert_eq!(next_index(Index(micros), now), Some(Index(micros + FALLBACK_JUMP)));
        for wrong in [Duration::from_secs(60), Duration::MAX] {
            assert_eq!(next_index(Index(7), wrong), Some(Index(7 + FALLBACK_JUMP)));
        }
        assert_eq!(next_index(Index(MAX_SNAPSHOT_INDEX), now), None);
    }
}
