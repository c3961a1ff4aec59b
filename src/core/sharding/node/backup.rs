//! A backup of a running cluster is one snapshot of each group, taken while no key changes its owner.
//!
//! 1. Read the layout, linearizably. It must form a [`Cut`].
//! 2. Let one replica of each group take a snapshot, after a linearizable read.
//! 3. Read the layout again. Unless the cut [holds](Cut::holds), begin anew.
//! 4. Fetch the snapshots. Shards may move again meanwhile.
//!
//! Each snapshot counts only for the shards of its group in the cut. It may also contain a partial copy, or keys that it drops.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::Timing;
use crate::id::GroupId;
use crate::sharding::{Epoch, KeyRange, Layout, MovePhase};
use crate::time::Time;

/// The most backups for which a node retains snapshots.
const BACKUPS_MAX: usize = 4;
/// For how long a node retains the snapshots of a backup that it does not hear from.
const RETENTION: Duration = Duration::from_secs(60);

/// The owner of each key at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Cut(Vec<(KeyRange, GroupId, Epoch)>);

impl Cut {
    /// The error is a group that owns a shard in the layout, and may not serve it yet.
    pub fn new(layout: &Layout) -> Result<Self, GroupId> {
        let mut complete = layout.moves().filter(|it| matches!(it.phase, MovePhase::Complete(_)));
        match complete.find(|it| layout.takes_part(it.to, it.id) || layout.needs_source(it)) {
            Some(arriving) => Err(arriving.to),
            None => Ok(Self(layout.shards().map(|it| (it.range.clone(), it.group, it.epoch)).collect())),
        }
    }

    /// Whether no shard has changed until `later`. The epochs reveal one that has left and returned.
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
    /// Take a snapshot. A backup asks each replica once, so no late call replaces a snapshot.
    Capture(GroupId),
    /// Send the bytes of the snapshot from this offset. No bytes mean its end.
    Fetch(GroupId, u64),
    /// Retain the snapshots.
    Renew,
    End,
}

/// The snapshots that a node retains, by backup and group.
pub struct Captures<T>(BTreeMap<u64, (Time, BTreeMap<GroupId, T>)>);

impl<T> Default for Captures<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> Captures<T> {
    /// Returns false if too many other backups run. A new one displaces none of them, or backups that overlap might never end.
    pub fn insert(&mut self, backup: u64, group: GroupId, snapshot: T, timing: &Timing, now: Time) -> bool {
        if self.is_full_for(backup) {
            // The last call of a backup may be lost.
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

    /// The snapshots of a backup, which are retained for longer.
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

/// The encoded bytes of a snapshot that its reader has not acknowledged. So a fetch may be repeated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Spool {
    offset: u64,
    bytes: VecDeque<u8>,
}

impl Spool {
    /// Up to `limit` bytes from `offset`, which acknowledges the earlier ones. `encode` returns further bytes, and none at the end.
    /// `None` if it fails, or if the fetch was overtaken.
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
