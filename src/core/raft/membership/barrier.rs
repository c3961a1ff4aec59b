//! The *barrier* tests the new voters before a membership change: the leader appends an empty entry, and
//! starts the change only when a majority of the new voters has stored it.
//!
//! In an idle cluster, a voter whose disk hangs looks healthy, because it has all entries and answers
//! heartbeats. Only a new entry reveals the problem. Without the barrier, that entry would be the joint
//! membership itself. It could then neither be committed nor be taken back, and the cluster would be stuck.
//!
//! The barrier only delays or refuses requests, so safety does not depend on it. The machines that embed Raft
//! turn it on with `require_barrier`. Plain Raft does not use it.

use alloc::vec::Vec;

use super::lead::Evidence;
use super::{ChangeError, MemberChange};
use crate::id::RequestId;
use crate::machine::Context;
use crate::raft::{EntryPayload, Index, Notice, Payload, Raft, Refusal};
use crate::time::Time;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::raft) struct Barrier {
    pub(super) is_required: bool,
    /// The change that is waiting for the barrier. Always `None` unless we are the leader.
    pub(in crate::raft) waiting: Option<WaitingChange>,
}

/// A membership change that has been requested, but is not appended until the barrier's entry is stored.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::raft) struct WaitingChange {
    id: RequestId,
    pub(in crate::raft) changes: Vec<MemberChange>,
    /// The index of the barrier's empty entry. `since` is when it was appended.
    index: Index,
    since: Time,
}

impl<C: Payload> Raft<C> {
    /// Turns on the barrier for every change of the voters that is not forced. Only the machines that embed Raft
    /// call this, so it also leaves the tracking of proposals and reads to the caller (see `layer.rs`).
    #[cfg(feature = "wire")]
    pub(crate) const fn require_barrier(&mut self) {
        self.barrier.is_required = true;
        self.layer.tracks_requests = true;
    }

    /// Drops the request `id` without an answer, if it is waiting for the barrier. The caller has given up on
    /// it, and it would block other changes.
    #[cfg(feature = "wire")]
    pub(crate) fn abandon_change(&mut self, id: RequestId) {
        self.barrier.waiting.take_if(|waiting| waiting.id == id);
    }

    pub(super) fn begin_barrier(
        &mut self,
        id: RequestId,
        changes: Vec<MemberChange>,
        cx: &mut impl Context<Self>,
    ) {
        // Append the gathered proposals first. The machine that embeds Raft has predicted their indices with
        // `next_proposed`, and the empty entry must not shift them.
        self.append_gathered(cx);
        self.append_as_leader(EntryPayload::Noop, cx);
        self.barrier.waiting = Some(WaitingChange { id, changes, index: self.last().index, since: cx.now() });
    }

    /// Checks on the waiting change. Appends it if a majority of the new voters has stored the empty entry,
    /// and refuses it if that has not happened within `disk_timeout`.
    #[inline]
    pub(in crate::raft) fn continue_barrier(&mut self, cx: &mut impl Context<Self>) {
        if self.barrier.waiting.is_some() {
            self.check_waiting_change(cx);
        }
    }

    #[cold]
    fn check_waiting_change(&mut self, cx: &mut impl Context<Self>) {
        let Some(waiting) = &self.barrier.waiting else { return };
        let id = waiting.id;
        let has_time = cx.now().since(waiting.since) < self.config.disk_timeout;
        // Repeat all checks, because a promotion or a leadership transfer may have begun while we waited.
        match self.check_change(&waiting.changes, Evidence::Stored(waiting.index), cx.now()) {
            Ok(members) => {
                self.barrier.waiting = None;
                self.accept_change(id, members, cx);
            }
            Err(Refusal::MemberChange(ChangeError::NoLiveMajority(_))) if has_time => {}
            Err(reason) => self.refuse_waiting_change(reason, cx),
        }
    }

    pub(in crate::raft) fn refuse_waiting_change(&mut self, reason: Refusal, cx: &mut impl Context<Self>) {
        if let Some(waiting) = self.barrier.waiting.take() {
            // The change never entered a log, so the refusal need not wait for an fsync.
            cx.notify_immediate(Notice::Refused { id: waiting.id, reason });
        }
    }
}
