//! Flow control: a replica that is behind receives what it lacks once.
//!
//! Such a replica replies to each push with a request. The first request is answered. Later ones are ignored until the replica has
//! the answer, or the answer counts as lost. An ignored request is the same as a lost message, so safety does not depend on time.
//!
//! **A digest is half a round trip old.** So a replica that keeps up seems to lack the pushes on their way. To repeat a few costs
//! little, but a transfer would suspend the pushes. Therefore a long answer is first *announced*, by a digest that travels behind the
//! pushes. It is sent only if the next request still lacks the announced events.

use super::transfer::Outgoing;
use super::{AntiEntropy, Digest, Purpose};
use crate::crdt::DotStore;
use crate::id::NodeId;
use crate::machine::Context;

/// The wait doubles with each loss, up to this multiple of the first.
const MAX_BACKOFF: u32 = 4;

/// Changes that were sent to a peer, which has not confirmed them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Flight {
    /// What the peer has once they arrive.
    pub(super) digest: Digest,
    /// The sync intervals until they count as lost: in all, and from now on.
    pub(super) wait: u32,
    pub(super) left: u32,
    /// Whether they were too long for one message.
    is_long: bool,
    /// Their bytes, while the peer fetches them in chunks.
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

    /// Whether a transfer to `peer` is unconfirmed. Pushes then contain only the digest. A long one would begin another flight, so
    /// under load the requests of a replica that is behind would be ignored for ever.
    pub(super) fn awaits_transfer(&self, peer: NodeId) -> bool {
        self.flights.get(&peer).is_some_and(|flight| flight.is_long)
    }

    /// Whether `peer`, whose exchange had this `purpose`, gets only an announcement of what it lacks.
    pub(super) fn announces(&mut self, peer: NodeId, purpose: Purpose, cx: &impl Context<Self>) -> bool {
        let Some(digest) = self.known.get(&peer) else { return false };
        // An answer may cross the announcement, and a replica that misses events sends a request.
        let is_request = purpose == Purpose::Ask;
        let announced = if is_request { self.announced.remove(&peer) } else { None };
        let is_lost = announced.is_some_and(|events| !digest.seen.is_superset(&events));
        if is_lost || self.config.resend_after_intervals == 0 || !self.has_generations(digest) {
            return false;
        }
        // The other half of a chunk is for the digest.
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

    /// Ends the flight to `peer`, if its digest shows that it needs none of the changes.
    pub(super) fn confirm_flight(&mut self, peer: NodeId, digest: &Digest) {
        // A peer that has all changes may still need the digest.
        let has_changes = |flight: &&Flight| flight.transfer.as_ref().is_none_or(|it| it.has_changes);
        if self.flights.get(&peer).filter(has_changes).is_some_and(|flight| !digest.lacks(&flight.digest)) {
            self.flights.remove(&peer);
        }
    }

    /// Counts one sync interval.
    pub(super) fn age_flights(&mut self) {
        for flight in self.flights.values_mut() {
            flight.left = flight.left.saturating_sub(1);
            flight.transfer.take_if(|_| flight.left == 0);
        }
    }
}
