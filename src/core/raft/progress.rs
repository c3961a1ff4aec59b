//! The leader's view of one follower: how far its log matches, and flow control of the appends to it (thesis, 10.2).

mod transfer;

use alloc::collections::VecDeque;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use super::lagging::GapReports;
use super::{Config, Index};
use crate::time::Time;

pub use transfer::Transfer;

/// The leader's view of one peer's log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Progress {
    /// The peer's log durably equals the leader's up to this index.
    pub matched: Index,
    /// The next entry to send. Invariant: `next > matched`.
    pub next: Index,
    /// The highest commit index that was sent to the peer. Stays 0 unless
    /// [`eager_commit`](super::Config::eager_commit) is on, since nothing else needs it.
    pub commit_sent: Index,
    /// The number of the replication session. Each loss of acknowledged entries begins another one. Replies contain the
    /// number, so that an acknowledgement from before a loss does not count after it.
    pub session: u64,
    /// How entries are sent.
    pub mode: Mode,
    /// The latest round of heartbeats that the peer has answered.
    pub round: u64,
    /// Until when the peer elects no other leader, on the leader's clock.
    pub promised_until: Time,
    /// Whether the peer was removed from the cluster, and we have stopped sending to it (see
    /// `membership/leave.rs`).
    #[cfg_attr(feature = "serde", serde(default))]
    pub(crate) is_retired: bool,
    #[cfg_attr(feature = "serde", serde(default))]
    pub(super) contact: Contact,
    /// Whether the peer has installed a snapshot, and is still working through the entries that were appended
    /// meanwhile. The leader delays its next snapshot for such a peer (see `lagging/retention.rs`).
    #[cfg_attr(feature = "serde", serde(default))]
    #[cfg_attr(feature = "arbitrary", arbitrary(default))]
    pub(super) is_catching_up: bool,
}

/// What the leader knows about a peer's health: whether it replies, and whether it stores what it is sent.
///
/// The leader uses this to decide whether to accept a membership change, to delay a snapshot, or to stop
/// sending to a removed peer.
#[derive(Clone, Copy, Debug, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::struct_excessive_bools, reason = "independent observations")]
pub(super) struct Contact {
    /// When the peer last replied. Before its first reply, when the leader began to wait for one.
    pub(super) at: Time,
    pub(super) has_replied: bool,
    /// Whether the peer has shown in this term that its disk works, by granting a vote or by acknowledging an
    /// entry or a chunk.
    #[cfg_attr(feature = "serde", serde(default))]
    #[cfg_attr(feature = "arbitrary", arbitrary(default))]
    pub(super) has_stored: bool,
    /// Since when the peer has been missing entries without acknowledging anything new. `None` if it has all
    /// entries. Used to detect a stall (see `lagging/stalls.rs`).
    #[cfg_attr(feature = "serde", serde(default))]
    #[cfg_attr(feature = "arbitrary", arbitrary(default))]
    pub(super) lacks_since: Option<Time>,
    #[cfg_attr(feature = "serde", serde(skip))]
    #[cfg_attr(feature = "arbitrary", arbitrary(default))]
    pub(super) gap: Option<GapReports>,
    /// Whether the peer's disk is full. Raft does not measure this itself: the machine that embeds it calls
    /// `set_full`.
    #[cfg_attr(feature = "serde", serde(skip))]
    #[cfg_attr(feature = "arbitrary", arbitrary(default))]
    pub(super) is_full: bool,
    /// Whether the machine that embeds Raft forbids the peer's promotion, through `hold_promotion`.
    #[cfg_attr(feature = "serde", serde(skip))]
    #[cfg_attr(feature = "arbitrary", arbitrary(default))]
    pub(super) is_held: bool,
    /// Whether `take_new_transfers` has reported that this peer is waiting for a snapshot, which gives its
    /// caller one chance to save a fresher one.
    #[cfg_attr(feature = "serde", serde(skip))]
    #[cfg_attr(feature = "arbitrary", arbitrary(default))]
    pub(super) is_transfer_known: bool,
}

impl Contact {
    pub(super) fn silence(self, now: Time) -> Duration {
        now.since(self.at)
    }

    /// The fields that `PartialEq` and `Hash` use. `gap` is left out because it only leads to a diagnostic,
    /// and its counter would make every duplicated reply a new state for the model checker.
    fn compared(self) -> impl Eq + Hash {
        let Self { at, has_replied, has_stored, lacks_since, gap: _, is_full, is_held, is_transfer_known } =
            self;
        (at, has_replied, has_stored, lacks_since, is_full, is_held, is_transfer_known)
    }
}

impl PartialEq for Contact {
    fn eq(&self, other: &Self) -> bool {
        self.compared() == other.compared()
    }
}

impl Eq for Contact {}

impl Hash for Contact {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.compared().hash(state);
    }
}

/// How entries are sent to a peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Mode {
    /// The leader does not know where the logs diverge: it sends one append at a time.
    Probe {
        /// The last entry of the unanswered append, or the one before it if the append has none. Nothing more is sent
        /// until the reply, except tail probes, which name this entry.
        sent: Option<Index>,
    },
    /// The peer's log is known to match before `next`. Appends are sent without waiting for replies.
    Replicate(Inflight),
    /// The peer needs entries that a snapshot has replaced in the leader's log, so it receives the snapshot.
    Snapshot(Transfer),
}

/// The unacknowledged appends to one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct Inflight {
    /// The last index of each append and its bytes, oldest first.
    window: VecDeque<(Index, usize)>,
    bytes: usize,
}

impl Inflight {
    #[inline]
    pub(super) fn is_full(&self, config: &Config) -> bool {
        self.window.len() >= config.max_inflight_messages
            || (self.bytes >= config.max_inflight_bytes && !self.window.is_empty())
    }

    #[inline]
    pub(super) fn push(&mut self, last: Index, bytes: usize) {
        self.window.push_back((last, bytes));
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Removes every append that ends at or before `matched`.
    #[inline]
    fn acknowledge(&mut self, matched: Index) {
        while let Some((last, bytes)) = self.window.front().copied()
            && last <= matched
        {
            self.window.pop_front();
            self.bytes = self.bytes.saturating_sub(bytes);
        }
    }
}

impl Progress {
    /// When the peer last replied to this leader, on the leader's clock. `None` before its first reply.
    #[must_use]
    pub const fn last_reply(&self) -> Option<Time> {
        if self.contact.has_replied { Some(self.contact.at) } else { None }
    }

    /// Checks the invariants, for a leader whose log ends at `last`.
    pub(super) fn check(&self, last: Index, config: &Config) -> Result<(), &'static str> {
        let next_max = last.0.saturating_add(1);
        if self.matched >= self.next || self.matched > last || self.next.0 > next_max {
            return Err("a peer's progress is out of order");
        }
        let inflight = match &self.mode {
            Mode::Probe { sent: Some(sent) } if sent.0.saturating_add(1) < self.next.0 || *sent > last => {
                return Err("the append that probes a peer is not in the leader's log");
            }
            Mode::Probe { .. } | Mode::Snapshot(_) => return Ok(()),
            Mode::Replicate(inflight) => inflight,
        };
        let lasts = inflight.window.iter().map(|(last, _)| *last);
        let between = [self.matched].into_iter().chain(lasts).chain([self.next]);
        if !between.is_sorted_by(|a, b| a < b) {
            return Err("the appends on their way to a peer are out of order");
        }
        let last_sent = inflight.window.back().map_or(self.matched, |(last, _)| *last);
        if last_sent.0.saturating_add(1) != self.next.0 {
            return Err("an append on its way to a peer is missing");
        }
        let bytes = inflight.window.iter().try_fold(0_usize, |sum, (_, bytes)| sum.checked_add(*bytes));
        if bytes != Some(inflight.bytes) || inflight.window.len() > config.max_inflight_messages {
            return Err("the appends on their way to a peer are miscounted");
        }
        Ok(())
    }

    /// The progress of a peer whose log is unknown. Probing begins with the entry at `next`.
    pub(super) fn unknown(next: Index) -> Self {
        Self {
            matched: Index(0),
            next,
            commit_sent: Index(0),
            session: 0,
            mode: Mode::Probe { sent: None },
            round: 0,
            promised_until: Time::ZERO,
            is_retired: false,
            contact: Contact::default(),
            is_catching_up: false,
        }
    }

    #[inline(always)]
    pub(super) fn update_matched(&mut self, index: Index) {
        self.matched = self.matched.max(index);
        self.next = self.next.max(Index(self.matched.0.saturating_add(1)));
        match &mut self.mode {
            Mode::Replicate(inflight) => inflight.acknowledge(index),
            Mode::Probe { .. } => {
                self.next = Index(self.matched.0.saturating_add(1));
                self.mode = Mode::Replicate(Inflight::default());
            }
            // An acknowledgement below the end of the snapshot is a late reply to an earlier append. The peer
            // still needs the snapshot, so continue the transfer.
            Mode::Snapshot(transfer) if index < transfer.last => {}
            Mode::Snapshot(_) => self.mode = Mode::Replicate(Inflight::default()),
        }
    }

    /// Handles a rejected append: the peer does not have our entry at `at`, and none of its entries after
    /// `hint` can match. Returns whether to retry now from an earlier index.
    ///
    /// In `Probe` mode, a conflict never moves `next` forward. Otherwise a late reply could undo the progress
    /// of a newer one, and probing could go on forever.
    ///
    /// We never go back beyond `matched`. If the peer reports a conflict there, its disk may have lost an
    /// entry that it acknowledged. We leave that to the next heartbeat, whose reply can prove the loss (see
    /// `lead.rs`).
    pub(super) fn handle_conflict(&mut self, at: Index, hint: Index) -> bool {
        let before_next = self.next.0.saturating_sub(1);
        let late = match self.mode {
            Mode::Replicate(_) => at <= self.matched,
            Mode::Probe { sent } => at.0 != before_next && Some(at) != sent,
            Mode::Snapshot(_) => true,
        };
        if late || at.0 == 0 {
            return false;
        }
        let fits = hint.0.min(at.0 - 1).min(before_next).max(self.matched.0);
        let earlier = fits < at.0;
        self.next = Index(fits.saturating_add(1));
        self.mode = Mode::Probe { sent: if earlier { None } else { Some(at) } };
        earlier
    }

    /// Restarts probing after the peer's disk has lost acknowledged entries. None of its entries after `hint`
    /// can match. Starts a new session, so that late acknowledgements from before the loss are ignored.
    pub(super) fn handle_lost_entries(&mut self, hint: Index) {
        let next = Index(hint.0.saturating_add(1)).min(self.next);
        *self =
            Self { session: self.session.saturating_add(1), contact: self.contact, ..Self::unknown(next) };
    }

    /// Whether the peer is in `Replicate` mode, and has been sent every entry up to `commit`. It may not have
    /// acknowledged them yet.
    #[inline]
    pub(super) fn keeps_up(&self, commit: Index) -> bool {
        matches!(self.mode, Mode::Replicate(_)) && self.next > commit
    }

    /// Whether the peer has not answered all appends yet.
    #[inline]
    pub(super) fn awaits_reply(&self) -> bool {
        match &self.mode {
            Mode::Probe { sent } => sent.is_some(),
            Mode::Replicate(inflight) => !inflight.window.is_empty(),
            Mode::Snapshot(transfer) => transfer.sent,
        }
    }

    /// The index of the last entry that we sent. A tail probe (an empty append) asks the peer about this
    /// entry, which is cheaper than resending entries.
    pub(super) fn last_sent(&self) -> Index {
        match self.mode {
            Mode::Probe { sent: Some(last) } => last,
            Mode::Probe { sent: None } | Mode::Replicate(_) | Mode::Snapshot(_) => {
                Index(self.next.0.saturating_sub(1))
            }
        }
    }

    /// Whether we have more to send to the peer: entries up to `last`, or chunks of a snapshot.
    #[inline]
    pub(super) fn has_unsent(&self, last: Index) -> bool {
        self.next <= last || matches!(self.mode, Mode::Snapshot(_))
    }

    #[inline]
    pub(super) fn can_send(&self, config: &Config) -> bool {
        match &self.mode {
            _ if self.is_retired => false,
            Mode::Probe { sent } => sent.is_none(),
            Mode::Replicate(inflight) => !inflight.is_full(config),
            Mode::Snapshot(transfer) => transfer.can_send(),
        }
    }

    #[inline]
    pub(super) fn record_sent(&mut self, entries: usize, last: Index, bytes: usize) {
        match &mut self.mode {
            Mode::Probe { sent } => *sent = Some(last),
            Mode::Replicate(inflight) if entries > 0 => {
                inflight.push(last, bytes);
                self.next = Index(last.0.saturating_add(1));
            }
            Mode::Replicate(_) | Mode::Snapshot(_) => {}
        }
    }
}
