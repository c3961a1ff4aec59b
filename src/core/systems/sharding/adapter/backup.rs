//! A backup of a running cluster is one snapshot of each group, taken while no key changes its owner.
//!
//! 1. Read the layout linearizably. It must form a [`Cut`]: every shard is served by the group that owns it.
//! 2. Let one replica of each group take a snapshot, after a linearizable read.
//! 3. Read the layout again. Unless the cut still [holds](Cut::holds), start over.
//! 4. Fetch the snapshots. Shards may move again meanwhile.
//!
//! From each snapshot we use only the shards that its group owns in the cut. A snapshot may contain other
//! keys too, from a partial import or from a range that the group is still dropping.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::Timing;
use crate::id::GroupId;
use crate::sharding::{Epoch, KeyRange, Layout, MovePhase};
use crate::time::Time;

/// The maximum number of concurrent backups for which a node keeps snapshots.
const BACKUPS_MAX: usize = 4;
/// How long a node keeps the snapshots of a backup after the last call from that backup.
const RETENTION: Duration = Duration::from_secs(60);

/// The shards of a layout, each with its owner and epoch. It assigns every key to one group's snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Cut(Vec<(KeyRange, GroupId, Epoch)>);

impl Cut {
    /// Fails with the id of a group that owns a shard in the layout but may not have committed the end of
    /// that move. Its snapshot might not include the shard as its own.
    pub fn new(layout: &Layout) -> Result<Self, GroupId> {
        let mut complete = layout.moves().filter(|it| matches!(it.phase, MovePhase::Complete(_)));
        match complete.find(|it| layout.takes_part(it.to, it.id) || layout.needs_source(it)) {
            Some(arriving) => Err(arriving.to),
            None => Ok(Self(layout.shards().map(|it| (it.range.clone(), it.group, it.epoch)).collect())),
        }
    }

    /// Whether no shard was moved, split or merged between this cut and `later`. We compare epochs rather
    /// than owners, which also reveals a shard that has left its group and returned.
    pub fn holds(&self, later: &Layout) -> bool {
        self.0.iter().map(|(_, _, epoch)| *epoch).eq(later.shards().map(|shard| shard.epoch))
    }

    /// The shards of each group that has any.
    pub fn sections(&self) -> BTreeMap<GroupId, Vec<KeyRange>> {
        let mut sections = BTreeMap::<_, Vec<_>>::new();
        for (range, group, _) in &self.0 {
            sections.entry(*group).or_default().push(range.clone());
        }
        sections
    }
}

/// What a backup asks of a node with replicas.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BackupCall {
    /// Take a snapshot of this group. A backup sends this at most once to each replica, so a delayed call
    /// cannot replace a snapshot that is being fetched.
    Capture(GroupId),
    /// Send the bytes of this group's snapshot, starting at this offset. An empty answer marks the end.
    Fetch(GroupId, u64),
    /// The backup is still running, so keep its snapshots.
    Renew,
    End,
}

/// The snapshots that this node holds for running backups, by backup id and group, with the time at which we
/// last heard from each backup.
pub struct Captures<T>(BTreeMap<u64, (Time, BTreeMap<GroupId, T>)>);

impl<T> Default for Captures<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> Captures<T> {
    /// Stores a snapshot. Returns false if too many other backups are running. We do not evict a live backup
    /// for a new one, because overlapping backups could then keep evicting each other and never finish.
    pub fn insert(&mut self, backup: u64, group: GroupId, snapshot: T, timing: &Timing, now: Time) -> bool {
        if self.is_full_for(backup) {
            // A backup's `End` call may have been lost. Evict the backups that have stopped renewing.
            self.0.retain(|_, (heard, _)| now.since(*heard) < timing.lease());
        }
        if self.is_full_for(backup) {
            return false;
        }
        self.0.entry(backup).or_insert((now, BTreeMap::new())).1.insert(group, snapshot);
        true
    }

    fn is_full_for(&self, backup: u64) -> bool {
        self.0.len() >= BACKUPS_MAX && !self.0.contains_key(&backup)
    }

    /// Returns the snapshots of `backup`, and restarts their retention period.
    pub fn renew(&mut self, backup: u64, now: Time) -> Option<&mut BTreeMap<GroupId, T>> {
        let (heard, snapshots) = self.0.get_mut(&backup)?;
        *heard = now;
        Some(snapshots)
    }

    pub fn end(&mut self, backup: u64) {
        self.0.remove(&backup);
    }

    pub fn expire(&mut self, now: Time) {
        self.0.retain(|_, (heard, _)| now.since(*heard) < RETENTION);
    }
}

/// Buffers the encoded bytes of a snapshot until the reader acknowledges them, so that it can retry a fetch
/// whose answer was lost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Spool {
    offset: u64,
    bytes: VecDeque<u8>,
}

impl Spool {
    /// Returns up to `limit` bytes from `offset`, and discards the bytes before it as acknowledged. If the
    /// buffer is empty, we call `encode` for more bytes, which returns an empty vector at the end.
    ///
    /// Returns `None` if `encode` fails, or if `offset` is outside the buffer, as it is for a delayed fetch.
    pub fn fetch(
        &mut self,
        offset: u64,
        limit: usize,
        encode: impl FnOnce() -> Option<Vec<u8>>,
    ) -> Option<Vec<u8>> {
        let acknowledged = usize::try_from(offset.checked_sub(self.offset)?).ok();
        self.bytes.drain(..acknowledged.filter(|count| *count <= self.bytes.len())?);
        self.offset = offset;
        if self.bytes.is_empty() {
            self.bytes = encode()?.into();
        }
        Some(self.bytes.make_contiguous().chunks(limit.max(1)).next().unwrap_or_default().to_vec())
    }
}
