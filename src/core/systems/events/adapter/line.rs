//! A FIFO queue (the *line*) of the idle consumers of one group at one node. It keeps a new message from
//! causing a thundering herd.
//!
//! A fetch costs a log entry even if it finds nothing. So one background job works in *rounds*: it reads how
//! many messages are ready, and *calls* (wakes) only as many consumers as are needed to take them, longest
//! waiting first. Until a called consumer's fetch has finished, its credit counts as reserved, so that nobody
//! else is called for the same messages.
//!
//! The application may have stopped polling a consumer, for example after a timeout. Fetching on its behalf
//! would withhold messages from the other consumers. So a called consumer must accept the call within
//! `PATIENCE`. Otherwise the call *lapses*, and other consumers are called instead.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem::take;
use core::time::Duration;

use crate::time::Time;

/// How long a woken consumer has to accept its call before we wake others instead. If it was only slow, the
/// cost is at most two unnecessary fetches.
const PATIENCE: Duration = Duration::from_millis(20);

/// Identifies one consumer's position in a [`Line`]. Lower ids have waited longer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PlaceId(u64);

/// The consumers of one group that are waiting for messages or have been woken to fetch them. `W` is the
/// handle that wakes a consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Line<W> {
    last: PlaceId,
    /// The consumers that have not been woken yet, each with the number of messages that it can take.
    waiting: BTreeMap<PlaceId, (u32, W)>,
    called: BTreeMap<PlaceId, Called>,
    is_round_due: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Called {
    credit: u32,
    /// When we give up on this consumer unless it accepts the call. `None` once it has accepted.
    lapses_at: Option<Time>,
}

/// What `begin_round` saw before the job reads the number of ready messages: the credit of the consumers
/// already called, and how many calls had lapsed. It is captured beforehand because a fetch that finishes
/// during the read may not be reflected in the answer, so its credit must still count as reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LineRound {
    reserved: u64,
    lapsed: usize,
}

/// Methods that a consumer calls.
impl<W> Line<W> {
    /// Adds a consumer that can take `credit` messages.
    pub fn join(&mut self, credit: u32, waker: W) -> PlaceId {
        // Only the first waiter needs a new round. If others are already waiting, the last round had no ready
        // messages left for them, so there are none for this consumer either.
        self.is_round_due |= self.waiting.is_empty();
        self.last.0 += 1;
        self.waiting.insert(self.last, (credit, waker));
        self.last
    }

    /// Accepts the call after a consumer has been woken, and returns whether it may fetch. False means that
    /// the call has lapsed or the job has exited. The consumer must then check the
    /// [`Readiness`](super::Readiness) of the group itself.
    pub fn accept(&mut self, place: PlaceId) -> bool {
        let Some(called) = self.called.get_mut(&place) else { return false };
        called.lapses_at = None;
        true
    }

    /// Removes a consumer whose fetch has finished, or that was dropped. If it had been called, it may have
    /// left ready messages behind, so another round is due.
    pub fn leave(&mut self, place: PlaceId) {
        self.waiting.remove(&place);
        self.is_round_due |= self.called.remove(&place).is_some();
    }
}

/// Methods that the background job calls.
impl<W> Line<W> {
    /// Whether any consumer is still waiting to be woken.
    pub fn has_waiters(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether a consumer has joined or left in a way that needs another round. The job must also start a
    /// round when the group changes, and at the [next lapse](Self::next_lapse).
    pub const fn is_round_due(&self) -> bool {
        self.is_round_due
    }

    /// The deadline of the oldest call that its consumer has not accepted yet, if there is one.
    pub fn next_lapse(&self) -> Option<Time> {
        self.called.values().find_map(|called| called.lapses_at)
    }

    /// Starts a round by dropping the calls that were not accepted in time. The job must then read the number
    /// of ready messages, and pass it to [`call`](Self::call).
    pub fn begin_round(&mut self, now: Time) -> LineRound {
        self.is_round_due = false;
        let before = self.called.len();
        self.called.retain(|_, called| called.lapses_at.is_none_or(|at| now < at));
        let reserved = self.called.values().map(|called| u64::from(called.credit)).sum();
        LineRound { reserved, lapsed: before - self.called.len() }
    }

    /// Picks enough waiting consumers to take the `ready` messages that are not already reserved, and returns
    /// their wakers.
    pub fn call(&mut self, round: LineRound, ready: u64, now: Time) -> Vec<W> {
        let mut unclaimed = ready.saturating_sub(round.reserved);
        // For each consumer that ignored its call, wake at least two others. The number doubles in each
        // round, so even a long run of abandoned consumers is skipped in a few rounds.
        let least = if unclaimed > 0 { 2 * round.lapsed } else { 0 };
        let mut wakers = Vec::new();
        while (unclaimed > 0 || wakers.len() < least)
            && let Some((place, (credit, waker))) = self.waiting.pop_first()
        {
            unclaimed = unclaimed.saturating_sub(credit.into());
            self.called.insert(place, Called { credit, lapses_at: Some(now.after(PATIENCE)) });
            wakers.push(waker);
        }
        wakers
    }

    /// Removes all waiting consumers and returns their wakers, because the job is exiting and would never
    /// call them.
    pub fn dismiss(&mut self) -> Vec<W> {
        take(&mut self.waiting).into_values().map(|(_, waker)| waker).collect()
    }
}
