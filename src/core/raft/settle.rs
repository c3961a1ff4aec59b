//! Tells the application what has become of each accepted proposal ([`Notice::Settled`]).
//!
//! A proposal is *open* from its append until it is *settled*, which means that we have reported its fate. The
//! fate follows from the last entry that we have delivered to the application:
//! - If that entry has the proposal's term, and is the proposal's last entry or a later one, the whole proposal
//!   is committed, because only we have appended entries in that term.
//! - If that entry has a later term, no further entry of the proposal's term can commit, because terms never
//!   decrease along the log. The commands that have been delivered are committed, and the others are lost.
//!
//! Nothing else proves a loss. In particular, we may truncate a proposal from our own log, and a later leader
//! that still has it may then commit it (paper, figure 8).
//!
//! We append proposals in the order of their terms and indices. So if the oldest open proposal cannot be settled
//! yet, no other can, and we only ever look at the front of the queue.

use core::ops::RangeInclusive;
use core::time::Duration;

use super::{Fate, Index, Notice, Payload, Position, Raft, Term};
use crate::id::RequestId;
use crate::machine::Context;
use crate::time::Time;

/// A proposal stays open for this many [delivery timeouts](Raft::delivery_timeout). That is enough for a
/// leader with a hung disk to step down, and for its successor to be elected and to commit.
const OPEN_TIMEOUTS: u32 = 4;

/// An accepted proposal, or an accepted change of the members, that is not settled yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct OpenProposal {
    pub(super) id: RequestId,
    pub(super) term: Term,
    /// The indices of its first and its last entry.
    pub(super) first: Index,
    pub(super) last: Index,
    pub(super) accepted_at: Time,
}

impl<C: Payload> Raft<C> {
    /// The number of accepted proposals and changes of the members whose [`Notice::Settled`] is still to come.
    #[must_use]
    pub fn unsettled_proposals(&self) -> usize {
        self.open_proposals.len()
    }

    /// Settles the proposals that are decided by `delivered`, the last entry that the application has received
    /// or restored.
    #[inline]
    pub(super) fn settle(&mut self, delivered: Position, cx: &mut impl Context<Self>) {
        let mut still_open = self.open_proposals.len();
        for &OpenProposal { id, term, first, last, .. } in &self.open_proposals {
            // `notify` keeps each notice behind `Accepted` and `Committed`, which wait for the disk.
            if delivered.term == term && delivered.index >= last {
                cx.notify(Notice::Settled { id, outcome: Fate::Committed { index: first } });
            } else if delivered.term > term {
                let outcome = self.fate_after_term(term, first..=last, delivered.index);
                cx.notify(Notice::Settled { id, outcome });
            } else {
                break;
            }
            still_open -= 1;
        }
        self.open_proposals.retain_back(still_open);
    }

    /// The fate of the proposal with these `entries` of `term`, given that the entry at `delivered` has a later
    /// term.
    #[cold]
    fn fate_after_term(&self, term: Term, entries: RangeInclusive<Index>, delivered: Index) -> Fate {
        let (first, last) = entries.into_inner();
        let end = self.log.find_conflict_by_term(delivered, term);
        // A snapshot has replaced the entries up to `end`, and does not say where the proposal's term ended.
        if end.term > term && first < end.index {
            return Fate::Unknown;
        }
        if end.term != term || end.index < first {
            Fate::Lost
        } else if end.index < last {
            Fate::Partial { index: first, commands: (end.index.0 - first.0).saturating_add(1) }
        } else {
            Fate::Committed { index: first }
        }
    }

    /// Gives up on the proposals that have been open for too long. A node that is cut off or was removed may
    /// never receive another entry.
    ///
    /// This has no timer of its own, because setting and cancelling one would slow down every write. A leader's
    /// heartbeat timer always runs, and any other node either receives messages or has an election timeout.
    #[cold]
    pub(super) fn expire_proposals(&mut self, cx: &mut impl Context<Self>) {
        let timeout = self.delivery_timeout().saturating_mul(OPEN_TIMEOUTS);
        while let Some(&OpenProposal { id, accepted_at, .. }) = self.open_proposals.front()
            && cx.now().since(accepted_at) >= timeout
        {
            self.open_proposals.pop_front();
            // `notify` keeps the notice behind `Accepted`, and behind the fates of earlier proposals.
            cx.notify(Notice::Settled { id, outcome: Fate::Unknown });
        }
    }

    /// How long we wait for entries to be delivered. A disk may be slow for `disk_timeout` without counting as
    /// hung, so we wait at least that long.
    pub(super) fn delivery_timeout(&self) -> Duration {
        self.config.disk_timeout.max(self.request_timeout().max)
    }
}
