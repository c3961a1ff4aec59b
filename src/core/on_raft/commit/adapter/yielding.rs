//! A leader that cannot reach a shared resource answers its callers, and then [yields](crate::on_raft::adapter::yielding).

use super::Replica;
use crate::commit::adapter::{Slot, Work};
use crate::id::NodeId;
use crate::time::Time;

impl<W: Work> Replica<W> {
    /// Records the result of a scan. Once the scans of one resource have kept failing for `leader_timeout`,
    /// and another replica can take over, we schedule a leadership transfer.
    pub(super) fn note_scan(&mut self, slot: Slot, has_failed: bool, now: Time) {
        if self.yielding.note(slot, has_failed, now)
            && self.successor(now).is_some()
            && let Some(leading) = &mut self.leading
        {
            // Give running transactions time to finish. New requests are queued meanwhile, so wait at most
            // half of their timeout, which leaves them time to reach the next leader.
            let wait = self.hosted_config.drain_timeout.min(self.hosted_config.leader_timeout / 2);
            leading.yields_at.get_or_insert(now.after(wait));
        }
    }

    /// Returns the replica to transfer the leadership to, once a scheduled transfer is due or nothing is left
    /// in flight. This needs no timer of its own, because heartbeats step a leader often enough.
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
