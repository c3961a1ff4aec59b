//! What a node observes about itself: whether its disk works, and which links to other nodes are broken. It
//! also chooses a third node to relay traffic around a broken link.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::Timing;
use crate::id::{GroupId, NodeId};
use crate::replicated::adapter::allowance::HostSpace;
use crate::sharding::Epoch;
use crate::time::Time;

/// How often a node tests its disk with an fsync. An idle node would otherwise never notice that the disk
/// hangs.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// A link counts as broken once we have found it closed in this many consecutive report intervals.
const BROKEN_AFTER: u32 = 2;
/// For how many report intervals we stay with one relay before we try the next. That is long enough for an
/// election and a short move.
const DETOUR_INTERVALS: u32 = 8;

/// What a node sends to the leader of the map in each report interval.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NodeReport {
    /// The epoch of the node's layout. `space` may not include the shards of later moves.
    pub epoch: Epoch,
    /// `None` if no limit is known or enforced.
    pub space: Option<HostSpace>,
    pub is_disk_failing: bool,
    pub unreachable: BTreeSet<NodeId>,
    /// The groups that the node leads.
    pub led: BTreeSet<GroupId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Checkup {
    started: Time,
    synced: Time,
    /// Whether the last test fsync took longer than Raft's `disk_timeout`.
    is_slow: bool,
    /// For each other node, how many report intervals have passed since our link to it was last open.
    closed: BTreeMap<NodeId, u32>,
    /// Selects the relay for calls to the map. Each failure increments it, so that we try the relays in
    /// rotation.
    turn: usize,
    /// For each node whose Raft messages have recently reached us through a relay: that relay, and the report
    /// intervals since then.
    heard_through: BTreeMap<NodeId, (NodeId, u32)>,
}

impl Checkup {
    /// Creates the state of a node that has just opened its store, which counts as proof that its disk works.
    pub const fn new(now: Time) -> Self {
        Self {
            started: now,
            synced: now,
            is_slow: false,
            closed: BTreeMap::new(),
            turn: 0,
            heard_through: BTreeMap::new(),
        }
    }

    pub fn uptime(&self, now: Time) -> Duration {
        now.since(self.started)
    }

    pub fn is_probe_due(&self, now: Time) -> bool {
        now.since(self.synced) >= PROBE_INTERVAL
    }

    pub const fn on_synced(&mut self, is_slow: bool, now: Time) {
        self.synced = now;
        self.is_slow = is_slow;
    }

    /// Whether the disk hangs, or is too slow for a replica to be ready.
    pub fn is_disk_failing(&self, timing: &Timing, now: Time) -> bool {
        self.is_slow || self.is_disk_hung(timing, now)
    }

    pub fn since_sync(&self, now: Time) -> Duration {
        now.since(self.synced)
    }

    pub fn is_disk_hung(&self, timing: &Timing, now: Time) -> bool {
        now.since(self.synced) > timing.stuck_after.saturating_add(2 * PROBE_INTERVAL)
    }

    /// The disk id to put into a heartbeat: `disk`, or 0 if our disk hangs. The leader of the map ignores a
    /// heartbeat with the wrong id in every release, so it will treat us as dead, but it still answers with
    /// the layout.
    pub fn proven_disk(&self, disk: u64, timing: &Timing, now: Time) -> u64 {
        if self.is_disk_hung(timing, now) { 0 } else { disk }
    }

    /// Call this once per report interval, with each other node and whether our link to it is open. Returns
    /// the nodes to which the link is broken.
    pub fn on_links(&mut self, links: impl Iterator<Item = (NodeId, bool)>) -> BTreeSet<NodeId> {
        let longer = |node| self.closed.get(&node).map_or(1, |intervals| intervals.saturating_add(1));
        self.closed = links.map(|(node, is_open)| (node, if is_open { 0 } else { longer(node) })).collect();
        self.heard_through.retain(|_, (_, intervals)| {
            *intervals += 1;
            *intervals <= DETOUR_INTERVALS
        });
        self.closed.keys().copied().filter(|node| self.is_broken(*node)).collect()
    }

    /// Records that Raft messages from `author` have reached us through `relay` in this interval.
    pub fn on_relayed(&mut self, author: NodeId, relay: NodeId) {
        self.heard_through.insert(author, (relay, 0));
    }

    /// The node that should pass a call on to `leader`. `None` if the call should go directly.
    pub fn relay(&self, leader: NodeId, can_relay: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        if !self.is_broken(leader) {
            return None;
        }
        let relays = self.relays(can_relay);
        relays.get(self.turn.checked_rem(relays.len())?).copied()
    }

    /// For each node behind a broken link, the node that should relay our Raft messages to it. Without
    /// relays, a group of three with one dead member and one broken link could not elect a leader, and so
    /// could not be repaired.
    ///
    /// A relay may be unable to reach the receiver too. So we prefer the relay through which the receiver's
    /// own messages have recently come. If there is none, we try the relays in rotation.
    pub fn detours(&self, can_relay: impl Fn(NodeId) -> bool) -> BTreeMap<NodeId, NodeId> {
        let relays = self.relays(can_relay);
        let detour = |(node, intervals): (&NodeId, &u32)| {
            let turn = (intervals.checked_sub(BROKEN_AFTER)? / DETOUR_INTERVALS) as usize;
            let proven =
                self.heard_through.get(node).map(|(relay, _)| relay).filter(|relay| relays.contains(relay));
            Some((*node, *proven.or_else(|| relays.get(turn.checked_rem(relays.len())?))?))
        };
        self.closed.iter().filter_map(detour).collect()
    }

    fn relays(&self, can_relay: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let open = self.closed.iter().filter(|(_, intervals)| **intervals == 0).map(|(node, _)| *node);
        open.filter(|node| can_relay(*node)).collect()
    }

    pub const fn on_relay_failed(&mut self) {
        self.turn = self.turn.wrapping_add(1);
    }

    fn is_broken(&self, node: NodeId) -> bool {
        self.closed.get(&node).is_some_and(|intervals| *intervals >= BROKEN_AFTER)
    }
}
