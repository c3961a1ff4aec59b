//! Graceful shutdown: a replica transfers its leadership before its node stops. See [`Request::Retire`](super::Request::Retire).

use super::replica::HANDOVER;
use super::{Notice, OnRaft, Replicated};
use crate::machine::Context;
use crate::raft;

/// The progress of a graceful shutdown (`Request::Retire`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Retirement {
    NotRequested,
    /// The machine gets no new input, and we wait for its pending steps to commit.
    Finishing,
    Transferring,
    Notified,
}

impl<M: Replicated> OnRaft<M> {
    pub(super) fn retire(&mut self, cx: &mut impl Context<Self>) {
        if !self.is_retiring() {
            self.retirement = Retirement::Finishing;
            // Hide our election priority. Otherwise, if it is the highest, our successor would transfer the
            // leadership back to us.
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
        // Wait for the pending steps to commit, because stopping the machine would drop their replies.
        if self.pending_steps() > 0 {
            return;
        }
        self.end_leadership(cx);
        // Don't report `Retired` while a transfer is in progress, because the successor may still need our
        // vote.
        if self.raft().transfer_target().is_some() {
            return;
        }
        // Try only one transfer. If it has timed out, we just stop, because the ordinary election that
        // follows is as fast as a second attempt.
        match self.raft().successors(cx.now()).first() {
            Some(&to) if self.retirement == Retirement::Finishing => {
                self.applier.request(raft::Request::TransferLeadership { id: HANDOVER, to }, cx);
                self.take_events(cx);
                // Raft refuses a transfer during a membership change. We then stay in `Finishing`, and try
                // again on the next step.
                if self.raft().transfer_target().is_some() {
                    self.retirement = Retirement::Transferring;
                }
            }
            _ => {
                self.retirement = Retirement::Notified;
                // Use `notify` and not `notify_immediate`, so that `Retired` cannot overtake the replies of
                // the last steps.
                cx.notify(Notice::Retired);
            }
        }
    }
}
