//! What a node observes about itself: whether its disk works, and which links are broken.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::Timing;
use crate::id::{GroupId, NodeId};
use crate::replicated::allowance::HostSpace;
use crate::sharding::Epoch;
use crate::time::Time;

/// How often a node proves its disk by a sync. An idle node would otherwise never notice that the disk hangs.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// A link is broken once it was closed in this many report intervals in a row.
const BROKEN_AFTER: u32 = 2;
/// For how many report intervals one node relays the letters for a broken link. That suffices for an election and a short move.
const DETOUR_INTERVALS: u32 = 8;

/// What a node sends to the leader of the map in each report interval.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NodeReport {
    /// The epoch of the node's layout. The space may not reflect later moves.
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
    /// Whether that sync has exceeded the disk timeout of Raft.
    is_slow: bool,
    /// For each other node, the intervals since its link was last open.
    closed: BTreeMap<NodeId, u32>,
    /// Counts the failures of relays, so that they take turns.
    turn: usize,
    /// For each node whose letters have lately come through a relay: that relay, and the intervals since then.
    heard_through: BTreeMap<NodeId, (NodeId, u32)>,
}

impl Checkup {
    /// The node has just opened its store.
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

    /// The disk that a heartbeat names. No release counts a heartbeat without the right one, but each answers it with the layout.
    pub fn proven_disk(&self, disk: u64, timing: &Timing, now: Time) -> u64 {
        if self.is_disk_hung(timing, now) { 0 } else { disk }
    }

    /// Ends a report interval, with each other node and whether its link is open. Returns the nodes behind broken links.
    pub fn on_links(&mut self, links: impl Iterator<Item = (NodeId, bool)>) -> BTreeSet<NodeId> {
        let longer = |node| self.closed.get(&node).map_or(1, |intervals| intervals.saturating_add(1));
        self.closed = links.map(|(node, is_open)| (node, if is_open { 0 } else { longer(node) })).collect();
        self.heard_through.retain(|_, (_, intervals)| {
            *intervals += 1;
            *intervals <= DETOUR_INTERVALS
        });
        self.closed.keys().copied().filter(|node| self.is_broken(*node)).collect()
    }

    /// Letters of `author` have come through `relay` in this interval.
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

    /// For each node behind a broken link, the node that should pass on the letters of groups. Otherwise one dead member and one
    /// broken link would leave a group without a leader, and so without a repair.
    ///
    /// A relay may not reach the receiver either. So letters return by the way on which the receiver's own have come. While none
    /// come, the relays take turns.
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
