//! What the leader of the map has counted survives an election, and a rolling restart, without an entry in its log.
//!
//! The leader answers each report with a [`Briefing`], and each report returns the last one. A new leader continues from the latest
//! briefing of its predecessors. If all copies are lost, the wait for a dead node begins anew. If no founder is left
//! either, the goal of the map falls to the voters that it has then.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::Timing;
use super::diagnosis::Record;
use crate::id::{GroupId, NodeId};
use crate::raft::Term;
use crate::sharding::Layout;
use crate::time::Time;

/// The term of a leader, and a reading of its clock.
pub(super) type Stamp = (Term, Duration);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Briefing {
    pub(super) stamp: Stamp,
    /// The number of voters that the map has had.
    pub(super) voters: usize,
    /// For how long each silent node has missed its heartbeats.
    pub(super) silences: BTreeMap<NodeId, Duration>,
    pub(super) records: BTreeMap<NodeId, Record>,
    pub(super) leaderless: BTreeSet<GroupId>,
}

/// A node's copy of the latest briefing.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BriefingCopy {
    latest: Briefing,
    received: Time,
}

impl BriefingCopy {
    /// Only a founder knows the number of `founders`. For any other node it is 0.
    pub fn new(founders: usize) -> Self {
        Self { latest: Briefing { voters: founders, ..Briefing::default() }, received: Time::ZERO }
    }

    pub fn update(&mut self, briefing: Briefing, now: Time) {
        // A deposed leader may still answer.
        if briefing.stamp >= self.latest.stamp {
            self.latest = Briefing { voters: briefing.voters.max(self.latest.voters), ..briefing };
            self.received = now;
        }
    }

    /// What still holds of the briefing. After the longest probation, a node may have returned, and have been forgiven.
    pub fn current(&self, layout: &Layout, timing: &Timing, now: Time) -> Briefing {
        if now.since(self.received) > timing.longest_probation(layout).max(timing.lease()) {
            return Briefing { voters: self.latest.voters, ..Briefing::default() };
        }
        self.latest.clone()
    }

    /// Whether the leader of the map has lately found `group` without a leader.
    pub fn is_leaderless(&self, group: GroupId, timing: &Timing, now: Time) -> bool {
        now.since(self.received) <= timing.lease() && self.latest.leaderless.contains(&group)
    }
}
