//! How a leader deals with followers that lag behind. Each reply shows the leader how far a follower has got,
//! and each submodule uses that to detect or handle one situation.

// | file | concern |
// |---|---|
// | `lagging/retention.rs` | whether a snapshot may begin, or the log is retained for a follower |
// | `lagging/stalls.rs` | a follower replies, but stores nothing |
// | `lagging/losses.rs` | the path to a follower loses long messages |
// | `lagging/full_disks.rs` | the disk of a follower is full |

#[cfg(feature = "wire")]
mod full_disks;
mod losses;
mod retention;
mod stalls;

use super::{Index, Mode, Outcome, Payload, Progress, Raft, Role};
use crate::machine::Context;

#[cfg(feature = "wire")]
pub(crate) use losses::Gap;
pub(super) use losses::GapReports;
#[cfg(feature = "wire")]
pub(crate) use retention::BUDGET_FACTOR;
pub(crate) use retention::SnapshotReason;

/// A peer's acknowledged progress: its last matching entry, and the number of stored chunks if it is
/// receiving a snapshot.
#[derive(Clone, Copy)]
pub(super) struct Acknowledged {
    entry: Index,
    chunks: Option<u64>,
}

impl Progress {
    pub(super) const fn acknowledged(&self) -> Acknowledged {
        let chunks = if let Mode::Snapshot(transfer) = &self.mode { Some(transfer.chunk) } else { None };
        Acknowledged { entry: self.matched, chunks }
    }
}

impl<C: Payload> Raft<C> {
    /// Updates what we know about the lag of the peer at `slot`, after its reply `outcome` has been handled.
    /// `before` is its progress before that reply.
    #[inline]
    pub(super) fn observe_outcome(
        &mut self,
        slot: usize,
        before: Acknowledged,
        outcome: Outcome,
        cx: &mut impl Context<Self>,
    ) {
        self.observe_storing(slot, before, outcome, cx.now());
        self.observe_catching_up(slot, before);
        self.observe_loss(slot, outcome, cx);
    }

    /// The progress of each member, by slot. Empty unless this node leads.
    #[inline]
    pub(crate) fn peers(&self) -> &[Progress] {
        if let Role::Leader(leader) = &self.role { &leader.progress } else { &[] }
    }
}
