//! Leases and their deadlines in log time.
//!
//! An advance of log time may include time from before a grant or a renewal. So both leave the lease without a deadline, and
//! its time to live starts at the end of the next advance.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{KeyspaceError, LeaseId};
use crate::sequence::Sequence;

/// The keyspace chooses ids after this one, far from the small numbers that clients choose.
const FIRST_ID: u64 = 1 << 56;
/// Log time is rounded to milliseconds, so an interval may exceed real time by less than this.
const ROUNDING: Duration = Duration::from_millis(1);
/// A lease waits for its start for a tenth of its time to live, and at most so long. Renewals share that advance.
const MAX_START_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Lease {
    pub(super) id: LeaseId,
    pub(super) ttl: Duration,
    deadline: Option<Duration>,
    /// Whether the lease comes from a backup. Its holder may have keys that the backup lacks, so it must learn of a loss.
    is_restored: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Leases {
    pub(super) by_id: Sequence<Lease>,
    /// The leases that wait for their start, by time to live and id.
    waiting: Sequence<(Duration, LeaseId)>,
    /// The other leases, by deadline and id.
    running: Sequence<(Duration, LeaseId)>,
    /// Log time. It returns to zero while no lease is running.
    pub(super) now: Duration,
    /// The number of ids that the keyspace has chosen or skipped.
    pub(super) issued: u64,
    /// The cluster's random offset of these ids. The replica sets it again after a snapshot.
    pub(super) id_offset: u64,
}

impl Leases {
    fn find(&self, id: LeaseId) -> Option<(usize, Lease)> {
        let rank = self.by_id.rank(|lease| lease.id < id);
        self.by_id.get(rank).filter(|lease| lease.id == id).map(|lease| (rank, *lease))
    }

    /// A lease ends when it is removed together with its keys, which may be some advances after its deadline.
    pub(super) fn get(&self, id: LeaseId) -> Result<Lease, KeyspaceError> {
        self.find(id).map(|(_, lease)| lease).ok_or(KeyspaceError::LeaseNotFound(id))
    }

    /// A lease that may be renewed, and may get keys.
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

    /// Gives each lease its whole time to live once more, and for the last time.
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

    /// Adds `elapsed` to log time, and then starts at most `max_leases`.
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

    /// The log time until a lease is to start or to end.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        let start = self.waiting.get(0).map(|(ttl, _)| MAX_START_DELAY.min(*ttl / 10));
        let end = self.running.get(0).map(|(deadline, _)| deadline.saturating_sub(self.now));
        start.into_iter().chain(end).min()
    }
}
