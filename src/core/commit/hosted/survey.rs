//! The search for branches that another store has left. This store may be the successor of a lost one.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{BranchId, CallLimits};
use crate::time::Time;

/// One in so many scans is a survey, unless a branch waits for its report.
const SCANS_PER_SURVEY: u32 = 12;

/// Lets some scans of a resource also list the branches of all stores.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Survey {
    due: Time,
    /// Whether the current scan includes a survey.
    pub(super) is_running: bool,
    /// The branches of the last survey, each with the time of its report. `None` once it is reported.
    branches: BTreeMap<BranchId, Option<Time>>,
}

impl Survey {
    pub(super) const fn new() -> Self {
        Self { due: Time::ZERO, is_running: true, branches: BTreeMap::new() }
    }

    pub(super) fn begin_scan(&mut self, now: Time) {
        self.is_running = self.due <= now;
    }

    /// Takes the branches of other stores. Returns those that have been listed for `vote_timeout`, each once.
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
