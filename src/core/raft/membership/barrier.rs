//! The barrier before a change of the voters: their new majority first stores an empty entry.
//!
//! In a quiet cluster, a voter whose disk hangs lacks nothing and answers heartbeats. Only a new entry shows that it stores nothing.
//! Without the barrier, the joint members would be that entry, and a change that cannot commit cannot be taken back.
//!
//! The barrier only delays or refuses a request, so no safety rests on it. The layers above Raft require it. Bare Raft answers at once.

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
    /// `None` unless this node leads.
    pub(in crate::raft) waiting: Option<WaitingChange>,
}

/// A request that is in no log yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::raft) struct WaitingChange {
    id: RequestId,
    pub(in crate::raft) changes: Vec<MemberChange>,
    /// The empty entry, and when it was appended.
    index: Index,
    since: Time,
}

impl<C: Payload> Raft<C> {
    /// Lets each change of the voters wait for the barrier, unless it is forced.
    #[cfg(feature = "wire")]
    pub(crate) const fn require_barrier(&mut self) {
        self.barrier.is_required = true;
    }

    /// Drops the request `id` without an answer, if it waits. Its caller has given up, and may ask for another change.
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
        // The layer above expects its gathered proposals at the next indices.
        self.append_gathered(cx);
        self.append_as_leader(EntryPayload::Noop, cx);
        self.barrier.waiting = Some(WaitingChange { id, changes, index: self.last().index, since: cx.now() });
    }

    /// Appends or refuses the waiting change, unless its new majority still has time to store the empty entry.
    pub(in crate::raft) fn continue_barrier(&mut self, cx: &mut impl Context<Self>) {
        let Some(waiting) = &self.barrier.waiting else { return };
        let id = waiting.id;
        let has_time = cx.now().since(waiting.since) < self.config.disk_timeout;
        // All checks are repeated: a promotion or a transfer of the leadership may have begun meanwhile.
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
            // Immediate: the change is in no log.
            cx.notify_immediate(Notice::Refused { id: waiting.id, reason });
        }
    }
}
