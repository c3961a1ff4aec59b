//! A leader that cannot reach a shared resource answers its callers, and then [yields](crate::on_raft::yielding).

use super::Replica;
use crate::commit::hosted::{Slot, Work};
use crate::id::NodeId;
use crate::time::Time;

impl<W: Work> Replica<W> {
    /// Begins to yield once all scans of a resource have failed for as long as a request waits for a leader.
    pub(super) fn note_scan(&mut self, slot: Slot, has_failed: bool, now: Time) {
        if self.yielding.note(slot, has_failed, now)
            && self.successor(now).is_some()
            && let Some(leading) = &mut self.leading
        {
            // New requests wait meanwhile, and must still reach the successor in time.
            let wait = self.hosted_config.drain_timeout.min(self.hosted_config.leader_timeout / 2);
            leading.yields_at.get_or_insert(now.after(wait));
        }
    }

    /// The next leader, if the transfer is due. Heartbeats step a leader often enough, so this needs no timer.
    pub(super) fn take_due_transfer(&mut self, now: Time) -> Option<NodeId> {
        let leading = self.leading.as_mut()?;
        let is_idle = leading.callers.is_empty() && self.group.node().pending_steps() == 0;
        leading.yields_at.take_if(|at| is_idle || *at <= now)?;
        let to = self.successor(now)?;
        self.yielding.transferring(self.group.node().raft().term(), to, now);
        Some(to)
    }

    fn successor(&self, now: Time) -> Option<NodeId> {
        let raft = self.on_raft().raft();
        self.yielding.target(raft.term(), &raft.successors(now), now)
    }
}
