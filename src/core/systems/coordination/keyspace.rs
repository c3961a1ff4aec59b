//! A replicated key-value store with revisions (MVCC), transactions, leases and watches. It has the semantics of etcd 3.5.
//!
//! [`Keyspace`] is a pure [`StateMachine`]. `driver::coordination` runs it, and [`docs/systems/coordination.md`] shows its use.
//!
//! ```
//! use std::time::Duration;
//! use quorate::coordination::keyspace::{Command, KeyRange, Keyspace, LeaseId, Put, Revision};
//! use quorate::{raft::Index, replicated::StateMachine};
//!
//! let (mut keyspace, lease) = (Keyspace::default(), LeaseId(7));
//! keyspace.apply(Index(1), Command::Grant { id: Some(lease), ttl: Duration::from_secs(10) })?;
//! keyspace.apply(Index(2), Put::new("primary", "db1").lease(lease).into())?;
//! keyspace.advance(Index(3), Duration::from_secs(60)); // this time may precede the grant, so it does not count
//! assert!(keyspace.get(b"primary").is_some());
//! keyspace.advance(Index(4), Duration::from_secs(11));
//!
//! let page = keyspace.events(&KeyRange::all(), Revision(3))?;
//! assert!(page.events[0].is_delete());
//! assert_eq!(page.next, Revision(4));
//! # Ok::<(), quorate::coordination::keyspace::KeyspaceError>(())
//! ```
//!
//! # Leases
//! A lease lasts at least for its time to live after its grant or its last renewal was sent, as measured by the leaders'
//! clocks. Renewals go through the log, and every replica ends a lease at the same entry. Log time stops while there is no
//! leader, so an election delays the end by its own duration, but does not renew the lease.
//!
//! The ids that the keyspace chooses begin at the cluster's random [offset](ActiveLevel::id_offset). So after a cluster is
//! created anew, the renewal of an old holder fails, and does not extend the lease of another client.
//!
//! # Watches
//! A watcher holds a cursor, and reads [pages of events](History::events) from any replica. The keyspace has no state for it.
//!
//! # Restored backups
//! The old cluster may have issued revisions and lease ids that the backup lacks, so both jump beyond them. All history is
//! compacted, so old watchers must read the keys again. The leases of the backup retain their keys for one whole time to live,
//! but cannot be renewed: their holders may have had keys that the backup lacks. A holder from the old cluster may act until its
//! own deadline, at most [`max_ttl`](KeyspaceLimits::max_ttl) after that cluster has stopped. Until then, only fencing tokens protect.
//!
//! [`docs/systems/coordination.md`]: ../../../quorate/manual/coordination/index.html

// | file | concern |
// |---|---|
// | `key.rs`, `request.rs`, `response.rs`, `error.rs` | the types of the interface |
// | `validate.rs`, `txn.rs` | checks and execution of writes |
// | `store.rs`, `history.rs` | the versions of keys; events and compaction |
// | `leases.rs` | deadlines |
// | `sequence.rs`, `snapshot.rs` | the copy-on-write tree that holds all state (in the crate root); the parts of a snapshot |

mod error;
mod history;
mod key;
mod leases;
mod request;
mod response;
mod snapshot;
mod store;
mod txn;
mod validate;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use crate::raft::Index;
use crate::replicated::{ActiveLevel, StateMachine};
use leases::Leases;
use store::Store;

pub use error::KeyspaceError;
pub(crate) use history::{Block, KeyOrder};
pub use history::{EventPage, History, KeyEvent};
pub use key::{KeyRange, KeyValue, LeaseId, Revision};
pub use request::{
    Command, Compare, Delete, Get, KeyspaceLimits, Operand, Put, Query, Relation, SortBy, SortOrder, Txn,
    TxnOp,
};
pub use response::{
    Answer, Deleted, Found, Granted, KeyspaceStatus, LeaseInfo, Outcome, Renewed, Stored, TxnOutcome,
};

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::snapshot::{KeyspacePart, KeyspaceSnapshot};
}
pub(crate) use hidden::*;

/// The memory overhead that we count for each key, event or lease, in addition to the bytes of keys and
/// values.
const OVERHEAD_BYTES: u64 = 128;
/// Bounds the work of one `advance` of log time: about this many leases are started, this many leases and
/// keys are removed, and this many extra events are freed. Later advances do the rest.
const WORK_PER_ADVANCE: usize = 4096;

/// The state of a keyspace. See the [module](self). A clone takes constant time, and shares the memory.
#[derive(Clone, Debug, Default)]
pub struct Keyspace {
    store: Store,
    leases: Leases,
    limits: KeyspaceLimits,
    restored: Option<Revision>,
}

/// Reads.
impl Keyspace {
    /// The current revision.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        self.store.history.revision
    }

    /// The current entry of `key`.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&KeyValue> {
        self.store.get(key)
    }

    /// Reads a range of keys.
    ///
    /// # Errors
    /// The key is empty, or the revision is compacted or in the future.
    pub fn range(&self, get: &Get) -> Result<Found, KeyspaceError> {
        validate::keys(&get.keys)?;
        get.revision.map_or(Ok(()), |at| self.store.history.check_readable(at))?;
        Ok(self.store.range(get))
    }

    /// See [`History::events`].
    ///
    /// # Errors
    /// [`KeyspaceError::Compacted`].
    pub fn events(&self, keys: &KeyRange, from: Revision) -> Result<EventPage, KeyspaceError> {
        self.store.history.events(keys, from)
    }

    /// Describes a lease.
    ///
    /// # Errors
    /// [`KeyspaceError::LeaseNotFound`].
    pub fn lease(&self, id: LeaseId, with_keys: bool) -> Result<LeaseInfo, KeyspaceError> {
        let lease = self.leases.get(id)?;
        let keys = if with_keys { self.store.attached(id).cloned().collect() } else { Vec::new() };
        Ok(LeaseInfo {
            revision: self.revision(),
            id,
            ttl: lease.ttl,
            remaining: self.leases.remaining(lease),
            keys,
        })
    }

    /// The ids of all leases, in ascending order.
    pub fn leases(&self) -> impl Iterator<Item = LeaseId> {
        self.leases.by_id.all().map(|lease| lease.id)
    }

    /// The revision, the sizes and the limits.
    #[must_use]
    pub const fn status(&self) -> KeyspaceStatus {
        let leases = self.leases.by_id.len() as u64;
        KeyspaceStatus {
            revision: self.revision(),
            compacted: self.store.history.compacted,
            restored: self.restored,
            keys: self.store.live.len() as u64,
            leases,
            bytes: self.store.bytes + leases * OVERHEAD_BYTES,
            history_bytes: self.store.history.retained_bytes(),
            limits: self.limits,
        }
    }
}

/// Writes. Puts, deletions and transactions are in `txn.rs`.
impl Keyspace {
    fn execute(&mut self, command: Command) -> Result<Outcome, KeyspaceError> {
        match command {
            Command::Put(put) => return self.apply_put(&put).map(Outcome::Stored),
            Command::Delete(delete) => return self.apply_delete(&delete).map(Outcome::Deleted),
            Command::Txn(txn) => return self.apply_txn(&txn).map(Outcome::Txn),
            Command::Grant { id, ttl } => return self.grant(id, ttl).map(Outcome::Granted),
            Command::Renew(ids) => {
                let ttls = ids.into_iter().map(|id| self.renew(id)).collect();
                return Ok(Outcome::Renewed(Renewed { revision: self.revision(), ttls }));
            }
            Command::Revoke(id) => _ = self.end_lease(self.leases.get(id)?.id),
            Command::Compact(revision) => self.compact(revision)?,
            Command::SetLimits(limits) => {
                if !(1..=validate::MAX_TXN_OPS).contains(&limits.max_txn_ops) {
                    return Err(KeyspaceError::InvalidMaxTxnOps(limits.max_txn_ops));
                }
                self.limits = limits;
            }
        }
        Ok(Outcome::Done(self.revision()))
    }

    fn grant(&mut self, id: Option<LeaseId>, ttl: Duration) -> Result<Granted, KeyspaceError> {
        if ttl > self.limits.max_ttl {
            return Err(KeyspaceError::TtlTooLarge { ttl, max: self.limits.max_ttl });
        }
        if let Some(id) = id.filter(|id| self.leases.get(*id).is_ok()) {
            return Err(KeyspaceError::LeaseExists(id));
        }
        self.check_quota(OVERHEAD_BYTES)?;
        let id = id.filter(|id| id.0 != 0).unwrap_or_else(|| self.leases.new_id());
        self.leases.restart(id, ttl);
        Ok(Granted { revision: self.revision(), id, ttl })
    }

    fn renew(&mut self, id: LeaseId) -> Option<Duration> {
        let ttl = self.leases.get_usable(id).ok()?.ttl;
        self.leases.restart(id, ttl);
        Some(ttl)
    }

    /// Removes the lease and deletes its keys. Returns the number of deleted keys.
    fn end_lease(&mut self, id: LeaseId) -> usize {
        self.leases.remove(id);
        self.store.delete_attached(id)
    }

    fn compact(&mut self, requested: Revision) -> Result<(), KeyspaceError> {
        let history = &mut self.store.history;
        history.check_readable(requested)?;
        if history.compacted == Some(requested) {
            return Err(KeyspaceError::Compacted { requested, compacted: requested });
        }
        history.compact(requested);
        Ok(())
    }

    const fn check_quota(&self, growth: u64) -> Result<(), KeyspaceError> {
        let (bytes, max) = (self.status().bytes.saturating_add(growth), self.limits.max_bytes);
        if growth > 0 && bytes > max { Err(KeyspaceError::NoSpace { bytes, max }) } else { Ok(()) }
    }

    /// Compacts the history if it exceeds its limit, and frees up to `max_events` compacted events. Callers
    /// pass at least the number of events that they have just added, so that freeing keeps up with writing.
    fn bound_history(&mut self, max_events: usize) {
        self.store.history.compact_to_fit(self.limits.max_history_bytes);
        self.store.sweep(max_events);
    }

    /// If the log entry at `index` has compacted the history, records that index for the watchers. `oldest`
    /// is the oldest retained revision from before that entry.
    fn note_compaction(&mut self, index: Index, oldest: Revision) {
        if self.store.history.oldest() != oldest {
            self.store.history.compacted_by = index;
        }
    }
}

impl StateMachine for Keyspace {
    type Command = Command;
    type Response = Result<Outcome, KeyspaceError>;
    type Query = Query;
    type Answer = Result<Answer, KeyspaceError>;
    type Snapshot = KeyspaceSnapshot;

    const APPLICATION: &'static str = "quorate-keyspace";
    // Golden files pin these types, so they need no checksum.
    const ENCODING: crate::wire::Encoding = crate::wire::Encoding::Postcard;

    fn apply(&mut self, index: Index, command: Command) -> Self::Response {
        let oldest = self.store.history.oldest();
        let before = self.store.history.len();
        let response = self.execute(command);
        self.bound_history(self.store.history.len() - before + 16);
        self.note_compaction(index, oldest);
        response
    }

    fn query(&self, query: Query) -> Self::Answer {
        match query {
            Query::Get(get) => self.range(&get).map(Answer::Found),
            Query::Txn(txn) => self.read_txn(&txn).map(Answer::Txn),
            Query::Events { keys, from } => self.events(&keys, from).map(Answer::Events),
            Query::Lease { id, with_keys } => self.lease(id, with_keys).map(Answer::Lease),
            Query::Status => Ok(Answer::Status(self.status())),
            Query::History => Ok(Answer::History(self.store.history.clone())),
            Query::View => Ok(Answer::View(Box::new(self.clone()))),
        }
    }

    fn advance(&mut self, index: Index, elapsed: Duration) {
        let oldest = self.store.history.oldest();
        self.leases.advance(elapsed, WORK_PER_ADVANCE);
        let mut work = 0;
        while work < WORK_PER_ADVANCE
            && let Some(id) = self.leases.first_due()
        {
            work += 1 + self.end_lease(id);
        }
        self.bound_history(work + WORK_PER_ADVANCE);
        self.note_compaction(index, oldest);
    }

    fn next_deadline(&self) -> Option<Duration> {
        let sweep = self.store.history.needs_sweep().then_some(Duration::from_millis(10));
        self.leases.next_deadline().into_iter().chain(sweep).min()
    }

    fn snapshot(&self) -> KeyspaceSnapshot {
        KeyspaceSnapshot::new(self.clone())
    }

    fn restore(&mut self, part: KeyspacePart) {
        self.add_part(part);
    }

    fn set_level(&mut self, active: ActiveLevel) {
        self.leases.id_offset = active.id_offset;
    }

    fn is_keep_alive(command: &Command) -> bool {
        matches!(command, Command::Renew(_))
    }

    fn may_grow(command: &Command) -> bool {
        match command {
            Command::Put(_) | Command::Grant { .. } => true,
            Command::Txn(txn) => txn.has_op(|op| matches!(op, TxnOp::Put(_))),
            _ => false,
        }
    }

    fn index_jumped(&mut self, from: Index, to: Index) {
        let entries = to.0.saturating_sub(from.0);
        // Skip past every revision that the old cluster may have issued after the backup. A lost entry used
        // at most one, except for an advance of log time, which uses one for each lease that it expires. A
        // grant uses none, so a lost grant's entry pays for that lease's expiry. That leaves the backup's
        // leases.
        let lost = entries.saturating_add(self.leases.by_id.len() as u64);
        // Also jump to at least `to`, which is derived from the time of the restore. That keeps us above the
        // revisions issued after an earlier restore from a different backup.
        let revision = Revision(self.revision().0.saturating_add(lost)).next().max(Revision(to.0));
        self.store.history.revision = revision;
        self.store.history.compact(revision);
        self.store.history.forget_compacted();
        self.restored = Some(revision);
        self.leases.issued = self.leases.issued.saturating_add(entries).max(to.0);
        self.leases.mark_restored();
    }

    fn digest(&self) -> Option<u64> {
        let KeyspaceStatus { revision, leases, history_bytes, .. } = self.status();
        let words = [self.store.hash, revision.0, self.store.history.oldest().0, leases, history_bytes];
        Some(xxhash_rust::xxh3::xxh3_64(words.map(u64::to_le_bytes).as_flattened()))
    }
}

/// Equality and hashing ignore the shape of the trees, and compacted events that have not been freed yet.
impl Keyspace {
    const fn identity(&self) -> (KeyspaceStatus, Duration, u64, &History) {
        (self.status(), self.leases.now, self.leases.issued, &self.store.history)
    }
}

impl PartialEq for Keyspace {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
            && self.store.live.all().eq(other.store.live.all())
            && self.leases.by_id.all().eq(other.leases.by_id.all())
    }
}

impl Eq for Keyspace {}

impl Hash for Keyspace {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.identity().hash(state);
        self.store.live.all().for_each(|entry| entry.hash(state));
        self.leases.by_id.all().for_each(|lease| lease.hash(state));
    }
}
