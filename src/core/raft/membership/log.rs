//! Tracks the membership entries in the log, to tell which membership is in effect at a given index.
//!
//! The latest membership entry is in effect, whether or not it is committed. If there is none, the snapshot's
//! membership applies, and failing that, the founding voters. We keep earlier entries too, because a
//! truncation can put them back into effect.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};

use super::Membership;
use crate::raft::{Entry, EntryPayload, Index};

/// The memberships in the snapshot and in the log after it.
///
/// All of them stay in memory. That is affordable, because they only result from operators' requests, and
/// each snapshot removes the earlier ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(in crate::raft) struct Memberships {
    /// The last index of the snapshot, and the members in it.
    in_snapshot: (Index, Option<Arc<Membership>>),
    /// The entries after the snapshot that contain members.
    later: Vec<(Index, Arc<Membership>)>,
    /// The index and value of the entry that gives the cluster its identity, if one was appended (see
    /// `identity.rs`).
    #[cfg_attr(feature = "serde", serde(default))]
    identity: Option<(Index, u64)>,
}

/// Hashes only the number of membership entries. Their content need not be hashed here, because the hash of
/// the log covers its cached entries.
impl Hash for Memberships {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.later.len().hash(state);
    }
}

impl Memberships {
    /// The memberships of a log whose snapshot ends at `last` and contains `members`.
    pub(in crate::raft) const fn after_snapshot(last: Index, members: Option<Arc<Membership>>) -> Self {
        Self { in_snapshot: (last, members), later: Vec::new(), identity: None }
    }

    pub(in crate::raft) const fn identity(&self) -> Option<(Index, u64)> {
        self.identity
    }

    #[inline]
    pub(in crate::raft) fn latest(&self) -> Option<&Arc<Membership>> {
        self.later.last().map(|(_, members)| members).or(self.in_snapshot.1.as_ref())
    }

    /// The index of the latest entry with members. If a snapshot has replaced it, the last index of the snapshot.
    #[inline]
    pub(in crate::raft) fn latest_index(&self) -> Index {
        self.later.last().map_or(self.in_snapshot.0, |(index, _)| *index)
    }

    /// The members that a snapshot up to `index` contains.
    pub(in crate::raft) fn at(&self, index: Index) -> Option<Arc<Membership>> {
        let later = self.later.iter().rev().find(|(at, _)| *at <= index);
        later.map(|(_, members)| members).or(self.in_snapshot.1.as_ref()).cloned()
    }

    /// Records any membership or identity entries among `entries`, which were appended after the index
    /// `before`.
    #[inline]
    pub(in crate::raft) fn append<C>(&mut self, before: Index, entries: &[Entry<C>]) {
        for (entry, before) in entries.iter().zip(before.0..) {
            if let EntryPayload::Members(members) = &entry.payload
                && before >= self.in_snapshot.0.0
            {
                self.later.push((Index(before.saturating_add(1)), Arc::clone(members)));
            } else if let EntryPayload::Identity(identity) = entry.payload {
                self.identity.get_or_insert((Index(before.saturating_add(1)), identity));
            }
        }
    }

    /// Forgets the membership and identity entries after `last`, because the log was truncated there.
    pub(in crate::raft) fn truncate(&mut self, last: Index) {
        self.identity.take_if(|(index, _)| *index > last);
        while self.later.last().is_some_and(|(index, _)| *index > last) {
            self.later.pop();
        }
    }

    /// A new snapshot ends at `last`. Keeps the membership in effect at that index as the snapshot's, and
    /// forgets the entries up to there.
    pub(in crate::raft) fn compact(&mut self, last: Index) {
        self.in_snapshot = (last, self.at(last));
        self.later.retain(|(index, _)| *index > last);
    }

    /// The members in the snapshot.
    pub(in crate::raft) fn in_snapshot(&self) -> Option<Arc<Membership>> {
        self.in_snapshot.1.clone()
    }

    /// The last index of the snapshot; 0 if there is none.
    pub(in crate::raft) const fn snapshot_end(&self) -> Index {
        self.in_snapshot.0
    }

    /// The entries with members after the snapshot.
    pub(in crate::raft) fn later(&self) -> &[(Index, Arc<Membership>)] {
        &self.later
    }

    #[cfg(feature = "check")]
    pub(in crate::raft) fn all_mut(&mut self) -> impl Iterator<Item = &mut Arc<Membership>> {
        self.in_snapshot.1.iter_mut().chain(self.later.iter_mut().map(|(_, members)| members))
    }
}
