//! Leases and their deadlines. Deadlines are in *log time*, which the leader advances through log entries, so
//! that all replicas expire a lease at the same entry.
//!
//! An advance may cover time that passed before a grant or a renewal. Counting that time would expire the
//! lease early. So a grant or a renewal leaves the lease *waiting*, without a deadline, and its TTL starts at
//! the end of the next advance.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{KeyspaceError, LeaseId};
use crate::sequence::Sequence;

/// The ids that the keyspace chooses start above this, far from the small numbers that clients tend to choose
/// themselves.
const FIRST_ID: u64 = 1 << 56;
/// Log time is rounded to milliseconds, so an interval can appear almost this much longer than it was. We add
/// this to each deadline, so that no lease expires early.
const ROUNDING: Duration = Duration::from_millis(1);
/// The TTL of a granted or renewed lease starts at the next advance of log time. We ask for one after a tenth
/// of the TTL, but after no more than this. The delay lets many renewals share one advance.
const MAX_START_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Lease {
    pub(super) id: LeaseId,
    pub(super) ttl: Duration,
    deadline: Option<Duration>,
    /// Whether the lease comes from a restored backup. It cannot be renewed then, because its holder may have
    /// created keys that the backup lacks, and must find out that they are gone.
    is_restored: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Leases {
    pub(super) by_id: Sequence<Lease>,
    /// The leases whose TTL starts at the next advance, sorted by TTL and id.
    waiting: Sequence<(Duration, LeaseId)>,
    /// The leases that have a deadline, sorted by deadline and id.
    running: Sequence<(Duration, LeaseId)>,
    /// The current log time. Only differences matter, so we reset it to zero while no lease has a deadline.
    pub(super) now: Duration,
    /// The number of ids that the keyspace has chosen or skipped.
    pub(super) issued: u64,
    /// A random offset for lease ids, which differs between clusters. It is not in the snapshot, because the
    /// replica sets it again after loading one.
    pub(super) id_offset: u64,
}

impl Leases {
    fn find(&self, id: LeaseId) -> Option<(usize, Lease)> {
        let rank = self.by_id.rank(|lease| lease.id < id);
        self.by_id.get(rank).filter(|lease| lease.id == id).map(|lease| (rank, *lease))
    }

    /// Looks up a lease. A lease exists until it is removed together with its keys, which can be a few
    /// advances after its deadline.
    pub(super) fn get(&self, id: LeaseId) -> Result<Lease, KeyspaceError> {
        self.find(id).map(|(_, lease)| lease).ok_or(KeyspaceError::LeaseNotFound(id))
    }

    /// Like `get`, but treats a lease from a restored backup as missing. Use this for renewals and for
    /// attaching keys.
    pub(super) fn get_usable(&self, id: LeaseId) -> Result<Lease, KeyspaceError> {
        self.get(id).ok().filter(|lease| !lease.is_restored).ok_or(KeyspaceError::LeaseNotFound(id))
    }

    pub(super) fn remaining(&self, lease: Lease) -> Duration {
        lease.deadline.map_or(lease.ttl, |deadline| deadline.saturating_sub(self.now).min(lease.ttl))
    }

    pub(super) fn new_id(&mut self) -> LeaseId {
        loop {
            self.issued = self.issued.wrapping_add(1);
            let id = LeaseId(FIRST_ID.wrapping_add(self.id_offset).wrapping_add(self.issued));
            if id.0 != 0 && self.find(id).is_none() {
                return id;
            }
        }
    }

    /// Grants or renews a lease.
    pub(super) fn restart(&mut self, id: LeaseId, ttl: Duration) {
        self.set(Lease { id, ttl, deadline: None, is_restored: false });
    }

    /// After a restore, gives each lease its full TTL one last time, and prevents it from being renewed.
    pub(super) fn mark_restored(&mut self) {
        let leases = self.by_id.clone();
        for lease in leases.all() {
            self.set(Lease { deadline: None, is_restored: true, ..*lease });
        }
    }

    pub(super) fn set(&mut self, lease: Lease) {
        self.remove(lease.id);
        self.by_id.insert(self.by_id.rank(|other| other.id < lease.id), lease);
        let (queue, item) = self.queue_of(lease);
        queue.insert(queue.rank(|other| *other < item), item);
    }

    pub(super) fn remove(&mut self, id: LeaseId) {
        let Some((rank, lease)) = self.find(id) else { return };
        self.by_id.remove(rank);
        let (queue, item) = self.queue_of(lease);
        queue.remove(queue.rank(|other| *other < item));
    }

    const fn queue_of(&mut self, lease: Lease) -> (&mut Sequence<(Duration, LeaseId)>, (Duration, LeaseId)) {
        match lease.deadline {
            Some(deadline) => (&mut self.running, (deadline, lease.id)),
            None => (&mut self.waiting, (lease.ttl, lease.id)),
        }
    }

    /// Adds `elapsed` to log time, and then gives up to `max_leases` waiting leases their deadlines.
    pub(super) fn advance(&mut self, elapsed: Duration, max_leases: usize) {
        self.now = if self.running.len() == 0 { Duration::ZERO } else { self.now.saturating_add(elapsed) };
        for _ in 0..max_leases {
            let Some((_, lease)) = self.waiting.get(0).and_then(|(_, id)| self.find(*id)) else { return };
            let deadline = self.now.saturating_add(lease.ttl).saturating_add(ROUNDING);
            self.set(Lease { deadline: Some(deadline), ..lease });
        }
    }

    pub(super) fn first_due(&self) -> Option<LeaseId> {
        self.running.get(0).filter(|(deadline, _)| *deadline <= self.now).map(|(_, id)| *id)
    }

    /// How soon we need the next advance of log time, either to start the TTL of a waiting lease or to expire
    /// a running one.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        let start = self.waiting.get(0).map(|(ttl, _)| MAX_START_DELAY.min(*ttl / 10));
        let end = self.running.get(0).map(|(deadline, _)| deadline.saturating_sub(self.now));
        start.into_iter().chain(end).min()
    }
}
