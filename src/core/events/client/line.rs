//! The idle consumers of one group at one node stand in a line, so that a message causes no thundering herd.
//!
//! A fetch is an entry of the log, even if it finds nothing. So one job reads how many messages are ready, and *calls* only as many
//! consumers as these need, longest waiting first. A called consumer reserves its credit until its fetch has ended.
//!
//! An application may have stopped polling its consumer, for example after a timeout. A fetch on its behalf would withhold messages
//! from the others. So a consumer must accept its call, or it loses its place.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem::take;
use core::time::Duration;

use crate::time::Time;

/// The time to accept a call. A consumer that is merely slow causes at most two needless fetches.
const PATIENCE: Duration = Duration::from_millis(20);

/// A place in a [`Line`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PlaceId(u64);

/// The consumers that wait for messages or fetch them. `W` wakes one of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Line<W> {
    last: PlaceId,
    /// Each with its free credit.
    waiting: BTreeMap<PlaceId, (u32, W)>,
    called: BTreeMap<PlaceId, Called>,
    is_round_due: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Called {
    credit: u32,
    /// `None` once the consumer has accepted.
    lapses_at: Option<Time>,
}

/// The state of a line before the job reads its group. A fetch that ends during the read may be missing in the answer, so its
/// credit must still count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LineRound {
    reserved: u64,
    lapsed: usize,
}

/// The side of a consumer.
impl<W> Line<W> {
    /// Adds a consumer that can take `credit` messages.
    pub fn join(&mut self, credit: u32, waker: W) -> PlaceId {
        // While others wait, no message is left for this one.
        self.is_round_due |= self.waiting.is_empty();
        self.last.0 += 1;
        self.waiting.insert(self.last, (credit, waker));
        self.last
    }

    /// Returns whether a woken consumer may fetch. Otherwise it has lost its place, and checks the
    /// [`Readiness`](super::Readiness) itself.
    pub fn accept(&mut self, place: PlaceId) -> bool {
        let Some(called) = self.called.get_mut(&place) else { return false };
        called.lapses_at = None;
        true
    }

    /// The fetch has ended, or the consumer is dropped. It may have left messages for the next one.
    pub fn leave(&mut self, place: PlaceId) {
        self.waiting.remove(&place);
        self.is_round_due |= self.called.remove(&place).is_some();
    }
}

/// The side of the job.
impl<W> Line<W> {
    /// Whether a consumer waits for its call.
    pub fn has_waiters(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether the line needs another round. So do a change of the group, and the [next lapse](Self::next_lapse).
    pub const fn is_round_due(&self) -> bool {
        self.is_round_due
    }

    /// When the oldest call lapses, unless it is accepted.
    pub fn next_lapse(&self) -> Option<Time> {
        self.called.values().find_map(|called| called.lapses_at)
    }

    /// Removes the calls that have lapsed. Then read the group, and [`call`](Self::call).
    pub fn begin_round(&mut self, now: Time) -> LineRound {
        self.is_round_due = false;
        let before = self.called.len();
        self.called.retain(|_, called| called.lapses_at.is_none_or(|at| now < at));
        let reserved = self.called.values().map(|called| u64::from(called.credit)).sum();
        LineRound { reserved, lapsed: before - self.called.len() }
    }

    /// Returns the consumers to wake for `ready` messages.
    pub fn call(&mut self, round: LineRound, ready: u64, now: Time) -> Vec<W> {
        let mut unclaimed = ready.saturating_sub(round.reserved);
        // Doubling passes any number of abandoned consumers in a few rounds.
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

    /// The job ends. Returns all waiting consumers, which lose their places.
    pub fn dismiss(&mut self) -> Vec<W> {
        take(&mut self.waiting).into_values().map(|(_, waker)| waker).collect()
    }
}
