//! Hands the failure detector's state from one leader of the map to the next, without writing it to the log.
//! Otherwise each election would restart the repair delay of a dead node.
//!
//! The leader answers each node's periodic report with a [`Briefing`], and the node sends its latest copy
//! back with the next report. A new leader continues from the newest briefing that it receives this way.
//!
//! If all copies are lost, the wait for a dead node starts over. If no founder is left either, we also forget
//! how many voters the map should have, and go by the number that it has at that time.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::Timing;
use super::diagnosis::Record;
use crate::id::{GroupId, NodeId};
use crate::raft::Term;
use crate::sharding::Layout;
use crate::time::Time;

/// Orders briefings by age: the term of the leader that wrote one, and the time on that leader's clock.
pub(super) type Stamp = (Term, Duration);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Briefing {
    pub(super) stamp: Stamp,
    /// The highest number of voters that the map has had, which it tries to regain after losing one.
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
    /// `founders` is the number of founders, which were the map's first voters. A node that has joined later
    /// does not know it, and passes 0.
    pub fn new(founders: usize) -> Self {
        Self { latest: Briefing { voters: founders, ..Briefing::default() }, received: Time::ZERO }
    }

    pub fn update(&mut self, briefing: Briefing, now: Time) {
        // A deposed leader may still answer our reports, so ignore a briefing that is older than ours.
        if briefing.stamp >= self.latest.stamp {
            self.latest = Briefing { voters: briefing.voters.max(self.latest.voters), ..briefing };
            self.received = now;
        }
    }

    /// The briefing to pass on to a leader. If our copy is older than the longest probation, the nodes that
    /// it lists as failing may have recovered since, so we keep only the number of voters.
    pub fn current(&self, layout: &Layout, timing: &Timing, now: Time) -> Briefing {
        if now.since(self.received) > timing.longest_probation(layout).max(timing.lease()) {
            return Briefing { voters: self.latest.voters, ..Briefing::default() };
        }
        self.latest.clone()
    }

    /// Whether a recent briefing from the leader of the map lists `group` as having no leader.
    pub fn is_leaderless(&self, group: GroupId, timing: &Timing, now: Time) -> bool {
        now.since(self.received) <= timing.lease() && self.latest.leaderless.contains(&group)
    }
}
