//! Local reads, and catching up after a restart.
//!
//! The state is in memory only, and the commit index is not stored. So a node that has restarted cannot tell
//! by itself how much of its log it had applied, and a local read could go back in time. To catch up, it
//! makes one linearizable read. The index of that read, the [fence](Fence), is at least as high as anything
//! that the node had applied before.
//!
//! A replica makes that read as soon as it knows a leader. At its first `ReadCaughtUp`, the majority may be gone.

use super::dispatch::Fence;
use super::pending::{FENCE, Key, Pending, Task, Wait};
use crate::id::RequestId;
use crate::machine::Context;
use crate::raft::{self, Index};
use crate::replicated::application::Application;
use crate::replicated::{Halt, Notice, Replica};

impl<S: Application> Replica<S> {
    pub(in crate::replicated) fn read_local(
        &mut self,
        id: RequestId,
        query: S::Query,
        cx: &mut impl Context<Self>,
    ) {
        // Don't query a state that is being copied for a snapshot: the read waits instead. After a panic the
        // state may be half changed, so `admit` fails the read.
        if !self.state().is_copying_snapshot() && !matches!(self.halt, Some(Halt::Panicked(_))) {
            // The state has only committed entries, so the answer need not wait for an fsync.
            cx.notify_immediate(Notice::Answered { id, answer: self.state().query(query) });
        } else if let Some(key) = self.admit(Pending::new(id, Task::ReadLocal(query)), cx) {
            self.pending.set_wait(key, Wait::Applied(Index(0)));
        }
    }

    /// Whether we have applied every entry that was committed before this node last started.
    pub(in crate::replicated) fn is_past_fence(&self) -> bool {
        matches!(self.fence, Fence::At(fence) if fence <= self.applier.applied.index)
    }

    pub(in crate::replicated) fn wait_for_fence(&mut self, key: Key, cx: &mut impl Context<Self>) {
        match self.fence {
            Fence::At(fence) => self.pending.set_wait(key, Wait::Applied(fence)),
            Fence::Unknown | Fence::Reading => self.catch_up(cx),
        }
    }

    /// For model checks: postpones the read of the fence until a request needs it. That read would multiply the
    /// states of each world with a restart, also of those in which nothing depends on it.
    pub(crate) const fn defer_catching_up(&mut self) {
        self.is_catching_up = false;
    }

    pub(in crate::replicated) fn catch_up(&mut self, cx: &mut impl Context<Self>) {
        self.is_catching_up = true;
        self.continue_catching_up(cx);
    }

    /// Retries the read that determines the fence, if Raft has refused the previous one.
    pub(in crate::replicated) fn continue_catching_up(&mut self, cx: &mut impl Context<Self>) {
        if self.is_catching_up && self.halt.is_none() && self.raft().leader().is_some() {
            self.read_fence(cx);
        }
    }

    pub(in crate::replicated) fn read_fence(&mut self, cx: &mut impl Context<Self>) {
        if self.fence == Fence::Unknown {
            self.fence = Fence::Reading;
            self.applier.request(raft::Request::Read { id: FENCE }, cx);
        }
    }
}
