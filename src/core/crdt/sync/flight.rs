//! Flow control: a replica that is behind should receive what it lacks only once.
//!
//! Such a replica replies to every push with a request for the missing changes. We answer the first request,
//! and remember the answer as a `Flight`. Further requests are ignored until the peer's digest shows that the
//! answer has arrived, or until the flight times out. An ignored request is the same as a lost message, so
//! safety does not depend on timing.
//!
//! A digest is half a round trip old when we read it. So even a replica that keeps up appears to lack the
//! pushes that are in flight. Resending a few of them is cheap, but a chunked transfer would suspend the
//! pushes. So before a long answer, we send an *announcement*: just our digest, which travels behind the
//! pushes. We send the long answer only if the peer's next request still lacks some of the announced events.

use super::transfer::Outgoing;
use super::{AntiEntropy, Digest, Purpose};
use crate::crdt::DotStore;
use crate::id::NodeId;
use crate::machine::Context;

/// The resend timeout doubles after each loss, up to this multiple of `resend_after_intervals`.
const MAX_BACKOFF: u32 = 4;

/// Changes that were sent to a peer, which has not confirmed them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Flight {
    /// Our digest when we sent the changes. The peer has all of it once they arrive.
    pub(super) digest: Digest,
    /// The timeout in sync intervals, after which the changes count as lost. `left` is the part that remains.
    pub(super) wait: u32,
    pub(super) left: u32,
    /// Whether the changes needed a chunked transfer. Stays set after `transfer` is dropped.
    is_long: bool,
    /// The encoded message, while the peer fetches it in chunks.
    #[cfg_attr(feature = "check", permute(skip))]
    pub(super) transfer: Option<Outgoing>,
}

impl<S: DotStore> AntiEntropy<S> {
    pub(super) fn is_in_flight(&self, peer: NodeId) -> bool {
        self.flights.get(&peer).is_some_and(|flight| flight.left > 0)
    }

    pub(super) fn is_transferring(&self, peer: NodeId) -> bool {
        self.flights.get(&peer).is_some_and(|flight| flight.transfer.is_some())
    }

    /// Whether `peer` has yet to confirm a chunked transfer. Until it does, our pushes carry only the digest.
    /// Otherwise a long push would start another flight, and we ignore requests during a flight. Under load,
    /// a replica that is behind would then never get its request answered.
    pub(super) fn awaits_transfer(&self, peer: NodeId) -> bool {
        self.flights.get(&peer).is_some_and(|flight| flight.is_long)
    }

    /// Whether to reply to `peer` with only our digest (an announcement, see the module header) instead of
    /// the changes that it lacks. `purpose` is from the peer's message.
    pub(super) fn announces(&mut self, peer: NodeId, purpose: Purpose, cx: &impl Context<Self>) -> bool {
        let Some(digest) = self.known.get(&peer) else { return false };
        // Only a request shows that the announced events were lost. An answer may have been sent before the
        // announcement arrived, and a peer that really lacks events will send a request.
        let is_request = purpose == Purpose::Ask;
        let announced = if is_request { self.announced.remove(&peer) } else { None };
        let is_lost = announced.is_some_and(|events| !digest.seen.is_superset(&events));
        if is_lost || self.config.resend_after_intervals == 0 || !self.has_generations(digest) {
            return false;
        }
        // The changes count as long above half a chunk, which leaves the other half for the digest.
        let is_long = self.recent.bytes_beyond(&digest.seen) > Self::chunk_bytes(cx) as u64 / 2;
        if is_long && is_request {
            self.announced.insert(peer, self.state().seen().clone());
        }
        is_long
    }

    pub(super) fn begin_flight(&mut self, peer: NodeId, transfer: Option<Outgoing>) {
        let first = self.config.resend_after_intervals;
        let wait = self.flights.get(&peer).map_or(first, |lost| lost.wait.saturating_mul(2));
        let wait = wait.min(first.saturating_mul(MAX_BACKOFF));
        let left = if transfer.is_some() { wait.max(Outgoing::UNANSWERED_INTERVALS) } else { wait };
        if left > 0 {
            self.flights.insert(
                peer,
                Flight { digest: self.digest(), wait, left, is_long: transfer.is_some(), transfer },
            );
        }
    }

    /// Forgets the flight to `peer` if the peer's `digest` shows that it has everything that we sent.
    pub(super) fn confirm_flight(&mut self, peer: NodeId, digest: &Digest) {
        // Keep a transfer that carries only our digest: the peer may need it even if it has all our changes.
        let has_changes = |flight: &&Flight| flight.transfer.as_ref().is_none_or(|it| it.has_changes);
        if self.flights.get(&peer).filter(has_changes).is_some_and(|flight| !digest.lacks(&flight.digest)) {
            self.flights.remove(&peer);
        }
    }

    /// Advances the timeout of every flight by one sync interval, and drops the encoded message of a flight
    /// that has timed out.
    pub(super) fn age_flights(&mut self) {
        for flight in self.flights.values_mut() {
            flight.left = flight.left.saturating_sub(1);
            flight.transfer.take_if(|_| flight.left == 0);
        }
    }
}
