//! Writes the first store of a new cluster, from a state that was read from a backup or a surviving disk.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::mem::take;
use core::time::Duration;

use super::{BackupFault, Progress, StoreRecord};
use crate::Run;
use crate::config::{ConfigError, require};
use crate::durable::{DurableState, IDENTITY, Identity};
use crate::id::ClusterId;
use crate::raft::log::MAX_SNAPSHOT_INDEX;
use crate::raft::snapshot::founding::Founding;
use crate::raft::{Cell, Chunk, Entry, Index, Position, StoreId, Term};
use crate::replicated::application::Application;
use crate::replicated::archive::{self, GROUP_BYTES, Sealed, size_of_page};
use crate::replicated::detached::Detached;
use crate::replicated::replica::EncoderOf;
use crate::replicated::{Halt, Member, Operation};

/// How far log indices jump ahead if the wall clock cannot be used. Even a fast cluster needs weeks to append
/// this many entries.
const FALLBACK_JUMP: u64 = 1 << 40;
/// A wall clock below this many microseconds of Unix time, in the year 2005, is taken as never having been
/// set.
const EARLIEST_MICROS: u64 = 1 << 50;

/// The cluster that a restore or a recovery founds. It rejects all nodes and sessions of the old one, and other nodes join it
/// later.
///
/// **Indices jump** to the Unix time in microseconds. So none repeats, even if a backup is restored twice, provided that clusters
/// append less than a million entries a second. If the clock is behind the old cluster, they jump by 2^40. The state machine is
/// [told](crate::replicated::StateMachine::index_jumped).
#[derive(Clone, Debug)]
pub struct NewCluster {
    pub(super) member: Member,
    pub(super) store_id: StoreId,
    pub(super) unix_time: Duration,
}

impl NewCluster {
    /// A cluster whose only voter is `founder`, with another [`ClusterId`] than the old one. `store` will receive its records.
    ///
    /// `store_id` must be random: it also becomes the identity of the cluster. `unix_time` is the wall clock.
    ///
    /// `max_message_bytes` is the longest message of the new cluster's transport, as `WireOptions::max_message_bytes` returns it.
    /// The snapshot is stored in chunks, and each must fit into a message when a member joins.
    ///
    /// # Errors
    /// [`BackupFault::Setup`]: the configuration is invalid or names other voters, or `store` has records of a node, or of a
    /// restore that had begun to write its state.
    pub fn new(
        mut founder: Member,
        store: &(impl DurableState<Cell, Entry<Operation>> + ?Sized),
        store_id: StoreId,
        unix_time: Duration,
        max_message_bytes: usize,
    ) -> Result<Self, BackupFault> {
        Arc::make_mut(&mut founder.config)
            .raft
            .fit_to_messages(max_message_bytes)
            .map_err(BackupFault::Setup)?;
        let is_empty = matches!(store.cell(IDENTITY), Ok(None));
        let cluster = Self { member: founder, store_id, unix_time };
        cluster.check(is_empty).map(|()| cluster).map_err(BackupFault::Setup)
    }

    fn check(&self, is_empty: bool) -> Result<(), ConfigError> {
        let Member { me, config } = &self.member;
        require!(is_empty, "store", "has records: restore into a new one");
        config.validate(*me)?;
        require!(
            config.raft.voters == [*me],
            "nodes",
            "must name only {me}, as a voter: restore one node, and let the others join it"
        );
        Ok(())
    }

    /// The record that keeps a replica from starting on the new store, until a restore completes it. It does not
    /// name an owner, so that `new` accepts the store again if the source turns out to be unusable.
    pub(crate) fn unfinished_mark(&self) -> StoreRecord {
        let Member { me, config } = &self.member;
        let [mark, _owner] = Founding::new(config.raft_member(*me), Position::default()).first_records();
        mark
    }

    /// Lowers the highest version that the new cluster accepts to `version`.
    #[cfg(feature = "std")]
    pub(crate) fn limit_version(&mut self, version: u32) {
        let config = Arc::make_mut(&mut self.member.config);
        config.max_version = config.max_version.min(version);
    }

    /// Checks that the new cluster has a different id than the `old` one. Otherwise a leftover node of the
    /// old cluster could still redirect connections, and its certificate would be accepted.
    pub(super) fn check_differs(&self, old: ClusterId) -> Result<(), ConfigError> {
        let cluster = self.member.config.raft.cluster;
        require!(
            cluster != old,
            "cluster",
            "is {cluster}, as in the old cluster: give the new one another id"
        );
        Ok(())
    }
}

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

/// Produces the records of the new store: a mark that it is unfinished, the archive, the snapshot, and the completing records.
pub(super) struct Founder<S: Application> {
    pub(super) restored: Restored,
    /// `None` after the last records.
    founding: Option<Founding>,
    /// `None` after the last chunk.
    encoder: Option<EncoderOf<S>>,
    /// The archive pages that the old snapshot covers, and those of them that we have copied so far.
    covered: Sealed,
    copied: Sealed,
    /// The pages that the state has produced since that snapshot, while we replayed the log.
    later: Vec<Arc<Chunk>>,
    /// The copied pages that are in no record yet, and their size.
    group: Vec<Arc<Chunk>>,
    group_bytes: usize,
    /// The bytes of the pages and chunks in records, and how many of them were reported.
    written: u64,
    reported: u64,
}

impl<S: Application> Founder<S> {
    /// Returns the founder, and the first records to write, which mark the store as unfinished.
    pub(super) fn new(
        cluster: &NewCluster,
        source: Identity,
        age: Option<Duration>,
        state: Detached<S>,
    ) -> Result<(Self, Vec<StoreRecord>), BackupFault> {
        let Member { me, config } = &cluster.member;
        let Detached { last, covered, .. } = state;
        let index = next_index(last.index, cluster.unix_time).ok_or(BackupFault::IndexExhausted)?;
        let start = Position { term: Term(last.term.0.saturating_add(1)), index };
        let founding = Founding::new(config.raft_member(*me), start);
        let records = founding.first_records().into();
        let (encoder, later) = state.into_snapshot(index);
        let identity = Identity { cluster: config.raft.cluster, node: *me };
        let founder = Self {
            restored: Restored { source, last, age, founder: identity, index },
            founding: Some(founding),
            encoder: Some(encoder),
            covered,
            copied: Sealed::default(),
            later,
            group: Vec::new(),
            group_bytes: 0,
            written: 0,
            reported: 0,
        };
        Ok((founder, records))
    }

    /// Copies the next page of the old archive. Returns a record once enough pages wait.
    pub(super) fn add_page(&mut self, data: Run<u8>) -> Option<StoreRecord> {
        let page = self.copied.push(data);
        self.group_bytes = self.group_bytes.saturating_add(size_of_page(&page));
        self.group.push(page);
        if self.group_bytes >= GROUP_BYTES { self.page_record(Vec::new()) } else { None }
    }

    /// Checks that the copied pages are exactly the covered ones. Returns the record with the remaining pages.
    pub(super) fn end_pages(&mut self) -> Result<Option<StoreRecord>, BackupFault> {
        if self.copied != self.covered {
            return Err(BackupFault::Incompatible(Halt::ArchiveMismatch(self.copied.pages)));
        }
        let later = take(&mut self.later);
        Ok(self.page_record(later))
    }

    /// Returns the next records to write: one for each chunk of the snapshot, then those that complete the
    /// store, and then `None`.
    pub(super) fn next_state_records(
        &mut self,
        cluster: &NewCluster,
    ) -> Result<Option<Vec<StoreRecord>>, BackupFault> {
        let (Some(encoder), Some(founding)) = (&mut self.encoder, &mut self.founding) else {
            return Ok(self.founding.take().map(|founding| founding.last_records(cluster.store_id).into()));
        };
        let chunk = encoder.next_chunk(cluster.member.config.raft.max_chunk_bytes);
        let (data, is_last) = chunk.ok_or(BackupFault::NotEncodable)?;
        if is_last {
            self.encoder = None;
        }
        self.written = self.written.saturating_add(data.len() as u64);
        Ok(Some(Vec::from([founding.chunk_record(data)])))
    }

    /// The progress, if there is any since the last call.
    pub(super) fn take_progress(&mut self) -> Option<Progress> {
        let is_news = self.reported < self.written;
        self.reported = self.written;
        is_news
            .then_some(Progress { done: self.written, total: self.encoder.is_none().then_some(self.written) })
    }

    /// Builds one record from the buffered pages, followed by `later`.
    fn page_record(&mut self, later: Vec<Arc<Chunk>>) -> Option<StoreRecord> {
        let first = self.copied.pages.saturating_sub(self.group.len() as u64);
        let mut pages = take(&mut self.group);
        pages.extend(later);
        self.group_bytes = 0;
        self.written =
            pages.iter().map(|page| page.data.len() as u64).fold(self.written, u64::saturating_add);
        (!pages.is_empty()).then(|| archive::record(first, pages.into_iter()))
    }
}

/// The index after which a new cluster or a rescued shard continues, given that the old one reached at least
/// `last`. It is the Unix time in microseconds if the clock is plausible, so that it also exceeds the indices
/// that the old one used after `last`.
pub(crate) fn next_index(last: Index, unix_time: Duration) -> Option<Index> {
    let micros = u64::try_from(unix_time.as_micros()).ok();
    let usable =
        micros.filter(|micros| (EARLIEST_MICROS..MAX_SNAPSHOT_INDEX).contains(micros) && *micros > last.0);
    usable.or(last.0.checked_add(FALLBACK_JUMP)).filter(|index| *index <= MAX_SNAPSHOT_INDEX).map(Index)
}

/// Estimates when a cluster was restored, as Unix time, from a log `index` that it has reached. Returns
/// `None` if its indices never jumped to the clock (see `next_index`).
pub(super) fn founded_at(index: Index) -> Option<Duration> {
    (index.0 >= EARLIEST_MICROS).then(|| Duration::from_micros(index.0))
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
