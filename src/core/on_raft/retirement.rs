//! Graceful shutdown: a replica transfers its leadership before its node stops. See [`Request::Retire`](super::Request::Retire).

use super::replica::HANDOVER;
use super::{Notice, OnRaft, Replicated};
use crate::machine::Context;
use crate::raft;

/// How far the retirement of a replica is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Retirement {
    NotRequested,
    /// The machine gets no new input. Its earlier steps wait for their commits.
    Finishing,
    Transferring,
    Notified,
}

impl<M: Replicated> OnRaft<M> {
    pub(super) fn retire(&mut self, cx: &mut impl Context<Self>) {
        if !self.is_retiring() {
            self.retirement = Retirement::Finishing;
            // Otherwise the successor would return the leadership.
            self.applier.hides_priority = true;
            self.process_events(cx);
        }
    }

    pub(crate) fn is_retiring(&self) -> bool {
        self.retirement != Retirement::NotRequested
    }

    pub(super) fn continue_retirement(&mut self, cx: &mut impl Context<Self>) {
        if matches!(self.retirement, Retirement::NotRequested | Retirement::Notified) {
            return;
        }
        // The end of the leadership would drop the replies of these steps.
        if self.pending_steps() > 0 {
            return;
        }
        self.end_leadership(cx);
        // A transfer lasts until the successor is elected, which may need the vote of this replica.
        if self.raft().transfer_target().is_some() {
            return;
        }
        // After a transfer that has timed out, an election is as fast as another transfer.
        match self.raft().successors(cx.now()).first() {
            Some(&to) if self.retirement == Retirement::Finishing => {
                self.applier.request(raft::Request::TransferLeadership { id: HANDOVER, to }, cx);
                self.take_events(cx);
                // Raft refuses it during a change of the members. The next step then asks again.
                if self.raft().transfer_target().is_some() {
                    self.retirement = Retirement::Transferring;
                }
            }
            _ => {
                self.retirement = Retirement::Notified;
                // After the replies of the last steps.
                cx.notify(Notice::Retired);
            }
        }
    }
}
