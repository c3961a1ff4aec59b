//! Leadership transfer away from a leader that cannot reach a shared resource. Raft sees no fault in such a leader.
//!
//! The resource may be down for all replicas. So a leader first answers its callers, and each replica yields only seldom.

use core::time::Duration;

use super::Replica;
use crate::commit::hosted::{Slot, Work};
use crate::id::{NodeId, RequestId};
use crate::time::Time;

/// The id of the transfer. The requests of operators count from 1.
pub(super) const YIELD: RequestId = RequestId(0);
/// The least time between two transfers of one replica.
const PAUSE: Duration = Duration::from_secs(600);

impl<W: Work> Replica<W> {
    /// Begins to yield once all scans of a resource have failed for as long as a request waits for a leader.
    pub(super) fn note_scan(&mut self, slot: Slot, has_failed: bool, now: Time) {
        let has_successor = self.successor(now).is_some();
        let Some(leading) = &mut self.leading else { return };
        if !has_failed {
            leading.failing_since.remove(&slot);
            return;
        }
        let since = *leading.failing_since.entry(slot).or_insert(now);
        if has_successor && now >= since.after(self.charter.leader_timeout).max(self.next_yield) {
            self.next_yield = now.after(PAUSE);
            // New requests wait meanwhile, and must still reach the successor in time.
            let wait = self.charter.drain_timeout.min(self.charter.leader_timeout / 2);
            leading.yields_at = Some(now.after(wait));
        }
    }

    /// The next leader, if the transfer is due. Heartbeats step a leader often enough, so this needs no timer.
    pub(super) fn take_due_transfer(&mut self, now: Time) -> Option<NodeId> {
        let leading = self.leading.as_mut()?;
        let is_idle = leading.callers.is_empty() && self.group.node().pending_steps() == 0;
        leading.yields_at.take_if(|at| is_idle || *at <= now)?;
        self.successor(now)
    }

    fn successor(&self, now: Time) -> Option<NodeId> {
        self.on_raft().raft().successors(now).first().copied()
    }
}
