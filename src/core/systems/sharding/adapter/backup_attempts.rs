//! The retry logic of a backup: which member takes the snapshot of each group, and how often we start over or
//! retry a fetch. `backup.rs` describes the procedure.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{Answer, Contacts, Cut, Outcome};
use crate::id::{GroupId, NodeId};
use crate::replicated::Encoded;
use crate::sharding::{Layout, Obstacle};

/// How often a backup tries to take a consistent set of snapshots. The planner is paused, but each move that
/// was already in progress can invalidate one attempt.
const CUTS_MAX: u32 = 16;
/// How many consecutive fetches may fail before the backup gives up.
const FETCHES_MAX: u32 = 3;

/// Why a backup gives up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "a driver must report each")]
pub enum BackupFailure {
    NoSnapshot(GroupId),
    Obstructed(Obstacle),
    /// Shards have changed during each attempt.
    Unsettled,
}

/// Call [`begin`](Self::begin), make the captures, and repeat that until [`is_settled`](Self::is_settled). Then fetch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct BackupAttempts {
    spoiled_cuts: u32,
    /// The groups that have no snapshot yet, and the members of the first such group that we have already
    /// asked.
    waiting: VecDeque<GroupId>,
    asked: BTreeSet<NodeId>,
    /// The nodes that have failed to take a snapshot. We ask them last for other groups, because a dead node
    /// would otherwise cost one timeout for each of its groups.
    failed: BTreeSet<NodeId>,
    obstacle: Option<Obstacle>,
    holders: BTreeMap<GroupId, NodeId>,
    failed_fetches: u32,
}

impl BackupAttempts {
    /// Creates the state for fetching a single snapshot that `holder` has already taken.
    pub fn fetching(group: GroupId, holder: NodeId) -> Self {
        Self { holders: [(group, holder)].into(), ..Self::default() }
    }

    /// Begins an attempt, with a layout from a linearizable read.
    pub fn begin(&mut self, layout: &Layout) -> Result<Cut, BackupFailure> {
        let cut = Cut::new(layout).map_err(BackupFailure::NoSnapshot)?;
        let waiting = cut.sections().into_keys().collect();
        *self = Self { spoiled_cuts: self.spoiled_cuts, waiting, ..Self::default() };
        Ok(cut)
    }

    /// The next group that needs a snapshot, and the member to ask for it. `None` once every group has one,
    /// or if the next group cannot provide one.
    pub fn next_capture(&self, layout: &Layout, contacts: &Contacts) -> Option<(GroupId, NodeId)> {
        let group = *self.waiting.front()?;
        if self.obstacle.is_some() || layout.is_lost(group) {
            return None;
        }
        let fresh = contacts.members(layout, group).into_iter().filter(|node| !self.asked.contains(node));
        Some((group, fresh.min_by_key(|node| self.failed.contains(node))?))
    }

    /// Records the outcome of asking `node` for the snapshot that [`next_capture`](Self::next_capture) chose.
    pub fn on_capture(&mut self, node: NodeId, outcome: &Outcome) {
        match outcome {
            Ok(Answer::Captured(Ok(()))) => {
                self.holders.extend(self.waiting.pop_front().map(|group| (group, node)));
                self.asked.clear();
            }
            Ok(Answer::Captured(Err(obstacle))) => self.obstacle = Some(*obstacle),
            _ => {
                self.asked.insert(node);
                self.failed.insert(node);
            }
        }
    }

    /// Whether the snapshots form a consistent backup. `Ok(false)` means that a shard has changed and the
    /// caller should start over. `later` must come from a linearizable read after the last capture.
    pub fn is_settled(&mut self, cut: &Cut, later: &Layout) -> Result<bool, BackupFailure> {
        // Check the cut before reporting a missing snapshot. If shards have moved, the group that failed may
        // simply have been retired, and a new attempt can succeed.
        if !cut.holds(later) {
            self.spoiled_cuts = self.spoiled_cuts.saturating_add(1);
            return if self.spoiled_cuts < CUTS_MAX { Ok(false) } else { Err(BackupFailure::Unsettled) };
        }
        match (self.obstacle, self.waiting.front()) {
            (Some(obstacle), _) => Err(BackupFailure::Obstructed(obstacle)),
            (None, Some(group)) => Err(BackupFailure::NoSnapshot(*group)),
            (None, None) => Ok(true),
        }
    }

    /// The node to ask for the next bytes of `group`.
    pub fn next_fetch(&self, group: GroupId) -> Result<NodeId, BackupFailure> {
        let holder = self.holders.get(&group).filter(|_| self.failed_fetches < FETCHES_MAX);
        holder.copied().ok_or(BackupFailure::NoSnapshot(group))
    }

    /// Returns the fetched bytes, or `None` if the fetch has failed and should be retried.
    pub fn on_fetch(&mut self, outcome: Outcome) -> Option<Encoded> {
        let Ok(Answer::Encoded(bytes)) = outcome else {
            self.failed_fetches = self.failed_fetches.saturating_add(1);
            return None;
        };
        self.failed_fetches = 0;
        Some(bytes)
    }
}
