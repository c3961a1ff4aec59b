//! Lease reads: a leader answers reads without a round trip, as long as no other leader can be elected
//! (thesis, 6.4.1).
//!
//! With each reply to a heartbeat, a node *promises* neither to vote nor to campaign for some time. The leader counts that
//! time from when it sent the heartbeat, and subtracts [`max_clock_error`](super::Config::max_clock_error). It has a *lease*
//! while the promises of a quorum last.
//!
//! - A promise ends only when the clock says so. A timer does not end it, because timers may fire early, and
//!   neither does a new term.
//! - A node persists the duration before it first promises it. After a restart it waits for the persisted
//!   duration, even if its configuration has changed.
//! - A leadership transfer overrides promises, so the leader gives up its lease first: see `transfer.rs`.

use alloc::collections::VecDeque;
use core::time::Duration;

use super::{Cell, Message, PROMISE, Payload, Raft, Role};
use crate::durable::Record;
use crate::machine::Context;
use crate::time::Time;

/// The most heartbeat rounds whose send times a leader remembers. A reply to an older round does not extend
/// the lease.
const MAX_ROUNDS: usize = 64;

/// A follower's promise to its leaders not to vote or campaign.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Promise {
    /// When the last of our promises expires.
    until: Time,
    /// The promise duration that we last wrote to disk. The write may still be in flight.
    pub(super) emitted: Duration,
    /// The duration that is known to be on disk.
    durable: Duration,
}

impl Promise {
    pub(super) const fn recovered(duration: Duration) -> Self {
        Self { until: Time::ZERO, emitted: duration, durable: duration }
    }

    /// Assumes that we made a promise just before the restart. We cannot know when it expires, because the
    /// clock may count from a different origin now, so we honour the full duration from `now`.
    pub(super) fn on_start(&mut self, now: Time) {
        self.extend(now, self.durable);
    }

    pub(super) const fn on_persisted(&mut self) {
        self.durable = self.emitted;
    }

    pub(super) fn is_binding(&self, now: Time) -> bool {
        now < self.until
    }

    fn extend(&mut self, now: Time, duration: Duration) {
        // With leases off, leave `until` at zero. If it were set to `now`, a clock that steps back would make
        // a promise appear that we never made.
        if !duration.is_zero() {
            self.until = self.until.max(now.after(duration));
        }
    }
}

/// The leader's state for its lease. The expiry of each peer's promise is in `Progress::promised_until`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub(super) struct Lease {
    /// Recent heartbeat rounds in ascending order, each with the time at which it began. No heartbeat of that
    /// round or a later one was sent earlier, so a promise can safely be counted from that time.
    rounds: VecDeque<(u64, Time)>,
    /// Whether the leader has given up leases for the rest of its term.
    pub(super) is_revoked: bool,
}

impl<C: Payload> Raft<C> {
    /// Promises not to vote or campaign for a while, in reply to a heartbeat. Returns the duration, which
    /// never exceeds the one on disk, so that the promise survives a crash.
    pub(super) fn renew_promise(&mut self, cx: &mut impl Context<Self>) -> Duration {
        let (now, wanted, promise) = (cx.now(), self.config.lease, &mut self.promise);
        // Persist the configured duration if it has changed. If it has become shorter, wait until it covers
        // what remains of our earlier promises. Otherwise a restart could make us break one of them.
        if promise.emitted != wanted && promise.until <= now.after(wanted) {
            promise.emitted = wanted;
            cx.persist(Record::Put { cell: PROMISE, value: Cell::Promise(wanted) });
            cx.send(self.me, Message::Persisted { cell: PROMISE });
        }
        let duration = wanted.min(promise.durable);
        promise.extend(now, duration);
        duration
    }

    /// If leases are on, begins a new heartbeat round and records `now` as its send time.
    pub(super) fn record_heartbeat_time(&mut self, now: Time) {
        let Role::Leader(leader) = &mut self.role else { return };
        let rounds = &mut leader.lease.rounds;
        if self.config.lease.is_zero() || rounds.back().is_some_and(|(_, sent)| *sent == now) {
            return;
        }
        rounds.retain(|(_, sent)| now.since(*sent) < self.config.lease);
        if rounds.len() >= MAX_ROUNDS {
            rounds.pop_front();
        }
        leader.round = leader.round.saturating_add(1);
        rounds.push_back((leader.round, now));
    }

    /// Records the promise with which the peer at `slot` has replied to `round`.
    pub(super) fn record_promise(&mut self, slot: usize, round: u64, promise: Duration) {
        let Role::Leader(leader) = &mut self.role else { return };
        // Use at most our own `lease` of the peer's promise, because `max_clock_error` only bounds the drift
        // over that duration.
        let usable = promise.min(self.config.lease).saturating_sub(self.config.max_clock_error);
        if !usable.is_zero()
            && let Some((_, sent)) = leader.lease.rounds.iter().rfind(|(first, _)| *first <= round)
            && let Some(peer) = leader.progress.get_mut(slot)
        {
            peer.promised_until = peer.promised_until.max(sent.after(usable));
        }
    }

    /// Whether we can answer a read without a round of heartbeats, because no other leader can exist: we hold
    /// a lease, or we are the only voter.
    pub(super) fn may_read_locally(&self, now: Time) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        !leader.lease.is_revoked
            && self.is_supported(|peer| now < peer.promised_until)
            && self.has_committed_own_term()
    }
}
