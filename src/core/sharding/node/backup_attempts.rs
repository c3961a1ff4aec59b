//! The attempts of a backup: which member takes the snapshot of each group, and how often a cut or a fetch is repeated.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{Answer, Contacts, Cut, Outcome};
use crate::id::{GroupId, NodeId};
use crate::replicated::Encoded;
use crate::sharding::{Layout, Obstacle};

/// How often a backup takes its snapshots. Each move that was under way at its start can spoil one attempt.
const CUTS_MAX: u32 = 16;
/// How often a backup asks for the same bytes.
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
    /// The groups without a snapshot, and the members of the first one that were asked.
    waiting: VecDeque<GroupId>,
    asked: BTreeSet<NodeId>,
    /// The nodes that have failed to take a snapshot. They are asked last, or each of their groups would cost a timeout.
    failed: BTreeSet<NodeId>,
    obstacle: Option<Obstacle>,
    holders: BTreeMap<GroupId, NodeId>,
    failed_fetches: u32,
}

impl BackupAttempts {
    /// For the fetches of one snapshot, which `holder` has taken already.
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

    /// The next group, and the member to ask for its snapshot. `None` once each group has one, or one cannot get any.
    pub fn next_capture(&self, layout: &Layout, contacts: &Contacts) -> Option<(GroupId, NodeId)> {
        let group = *self.waiting.front()?;
        if self.obstacle.is_some() || layout.is_lost(group) {
            return None;
        }
        let fresh = contacts.members(layout, group).into_iter().filter(|node| !self.asked.contains(node));
        Some((group, fresh.min_by_key(|node| self.failed.contains(node))?))
    }

    /// The call to `node` for the last [capture](Self::next_capture) has ended.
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

    /// Whether the snapshots belong together. `later` is a layout from a linearizable read after the last capture.
    pub fn is_settled(&mut self, cut: &Cut, later: &Layout) -> Result<bool, BackupFailure> {
        // A change may also explain a failure: the group may be retired.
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

    /// The bytes in the outcome of a fetch. Without any, repeat the fetch.
    pub fn on_fetch(&mut self, outcome: Outcome) -> Option<Encoded> {
        let Ok(Answer::Encoded(bytes)) = outcome else {
            self.failed_fetches = self.failed_fetches.saturating_add(1);
            return None;
        };
        self.failed_fetches = 0;
        Some(bytes)
    }
}
