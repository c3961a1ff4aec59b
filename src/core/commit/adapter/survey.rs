//! Finds branches that another coordinator's store has left prepared at a resource, so that they can be
//! reported. This happens, for example, if our store replaces one that was lost.
//!
//! An ordinary scan lists only our own branches. A *survey* is a scan that also lists those of all other
//! stores.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{BranchId, CallLimits};
use crate::time::Time;

/// About one scan in this many is a survey. The next survey comes sooner if a foreign branch is due to be
/// reported.
const SCANS_PER_SURVEY: u32 = 12;

/// Decides which scans of a resource also list the branches of other stores, and when to report those
/// branches.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Survey {
    due: Time,
    /// Whether the current scan includes a survey.
    pub(super) is_running: bool,
    /// The foreign branches that the last survey found, each with the time at which to report it, or `None`
    /// if it has been reported.
    branches: BTreeMap<BranchId, Option<Time>>,
}

impl Survey {
    pub(super) const fn new() -> Self {
        Self { due: Time::ZERO, is_running: true, branches: BTreeMap::new() }
    }

    pub(super) fn begin_scan(&mut self, now: Time) {
        self.is_running = self.due <= now;
    }

    /// Handles the branches of other stores that a survey has listed. Returns those that have been there for
    /// at least `vote_timeout`, each only once.
    pub(super) fn listed(
        &mut self,
        foreign: impl Iterator<Item = BranchId>,
        now: Time,
        limits: &CallLimits,
    ) -> Vec<BranchId> {
        let mut overdue = Vec::new();
        if !self.is_running {
            return overdue;
        }
        let earlier = core::mem::take(&mut self.branches);
        for branch in foreign {
            let mut due = earlier.get(&branch).copied().unwrap_or(Some(now.after(limits.vote_timeout)));
            if due.take_if(|due| *due <= now).is_some() {
                overdue.push(branch.clone());
            }
            self.branches.insert(branch, due);
        }
        let pause = limits.scan_interval.saturating_mul(SCANS_PER_SURVEY);
        self.due = self.branches.values().flatten().copied().fold(now.after(pause), Time::min);
        overdue
    }
}
