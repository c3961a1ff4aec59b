//! A leader steps down when its own disk hangs.
//!
//! Nothing else would depose it, because it still sends heartbeats and its followers still commit entries.
//! But the cluster would be unusable. The leader's notices to the application wait for its disk, so no
//! proposal is acknowledged, and a follower that needs entries which are no longer in memory does not receive
//! them. A slow disk is tolerated, as long as it completes an operation within each `disk_timeout`.

use core::mem::replace;

use super::{Payload, Raft, Role, Timer};
use crate::machine::Context;
use crate::quorum::SlotSet;
use crate::time::Delay;

impl<C: Payload> Raft<C> {
    /// Whether our disk is holding up the cluster: either a peer waits for us to read from it, or a quorum of
    /// other voters has stored more of the log than we have.
    #[inline(always)]
    pub(super) fn is_disk_lagging(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        if leader.awaits_read() {
            return true;
        }
        let own = self.own_progress().filter(|own| own.matched < self.last().index);
        let Some(own) = own else { return false };
        let mut ahead = SlotSet::EMPTY;
        let others = leader.progress.iter().enumerate().filter(|(_, other)| other.matched > own.matched);
        others.for_each(|(slot, _)| ahead.insert(slot));
        !ahead.is_empty() && self.membership().is_quorum(ahead)
    }

    /// Starts or cancels the disk timer, so that it runs while our disk lags. `finished` means that the disk
    /// has just completed a write or a read, which restarts the timer.
    #[inline(always)]
    pub(super) fn watch_disk(&mut self, finished: bool, cx: &mut impl Context<Self>) {
        let lags = self.is_disk_lagging();
        let Role::Leader(leader) = &mut self.role else { return };
        match (replace(&mut leader.watches_disk, lags), lags) {
            (true, true) if !finished => {}
            (_, true) => cx.set_timer(Timer::Disk, Delay::exactly(self.config.disk_timeout)),
            (true, false) => cx.cancel_timer(Timer::Disk),
            (false, false) => {}
        }
    }

    pub(super) fn on_disk_timeout(&mut self, cx: &mut impl Context<Self>) {
        // If we are a quorum by ourselves, no other node could take over, so stay leader.
        if self.is_disk_lagging() && !self.membership().is_quorum(self.own_vote()) {
            self.disk_hangs = true;
            self.become_follower(self.term, None, cx);
        } else if let Role::Leader(leader) = &mut self.role {
            leader.watches_disk = false;
        }
    }
}
