//! Before a cancelled call deletes a key that it may share with other calls (see `shared.rs`), it asks
//! whether any of them is still waiting. We call this a *challenge*. It is used from
//! [level](super::Claim::level) 2 on.
//!
//! A reference count would not work, because the node of another call may have died. Instead, the parity of
//! the key's version carries the question. If another call writes an even version, a waiting call answers by
//! rewriting the key once. That makes the version odd, which needs no answer, so two waiting calls do not
//! answer each other for ever.
//!
//! A cancelled call that has seen another call rewrites the key until its version is even, and waits for
//! `ANSWER_TIME`. It deletes the key only if nobody has written it since. This only affects who keeps a
//! position in the queue: mutual exclusion rests on the conditions in `shared.rs`.

use core::time::Duration;

use super::shared::Sharing;
use super::{Contender, Move};
use crate::coordination::keyspace::{Compare, KeyValue, Outcome, Put, Revision, Txn, TxnOutcome};
use crate::time::Time;

/// How long a cancelled call waits for an answer. We keep it short, because a key that reaches the front of
/// the queue in the meantime can no longer be deleted, and then holds the lock.
const ANSWER_TIME: Duration = Duration::from_millis(250);

/// How far a cancelled call has come in asking whether another call still waits for the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Challenge {
    Unasked,
    /// We must rewrite the key next, provided that it is still at this modification revision.
    Due(Revision),
    Asked,
}

impl Sharing {
    /// Whether another call has written an even version of our key, which asks us to show that we are still
    /// waiting.
    pub(super) fn must_answer(&self, own: &KeyValue) -> bool {
        own.mod_revision() > self.written && own.version().is_multiple_of(2)
    }

    /// Whether a cancelled call has seen another call use the key, and has not challenged it yet.
    pub(super) fn must_ask(&self) -> bool {
        self.has_later_call && self.challenge != Challenge::Asked
    }

    pub(super) const fn rewrote(&mut self, outcome: &TxnOutcome) {
        self.known = outcome.revision;
        if outcome.succeeded {
            self.written = outcome.revision;
        }
    }
}

impl Contender {
    /// Records that another call may be using our key too, so that we challenge it before we delete the key.
    pub(super) const fn found_other_call(&mut self, outcome: &TxnOutcome) {
        if let Some(sharing) = &mut self.attempt.sharing {
            sharing.known = outcome.revision;
            sharing.has_later_call = true;
        }
    }

    /// Handles the result of a cancelled call's rewrite. If that has made the version even, we wait for an
    /// answer. In either case we read the queue again next.
    pub(super) fn challenged(&mut self, outcome: &TxnOutcome, now: Time) {
        let Some(sharing) = &mut self.attempt.sharing else { return };
        sharing.rewrote(outcome);
        sharing.challenge = Challenge::Unasked;
        if replaced(outcome).is_some_and(|old| !old.version().is_multiple_of(2)) {
            sharing.challenge = Challenge::Asked;
            self.not_before = now.after(ANSWER_TIME);
        }
    }
}

/// A transaction that rewrites `key` if `condition` holds. It keeps the value and the lease, so only the
/// version and the modification revision change.
pub(super) fn rewrite_if(condition: Compare, key: &[u8]) -> Move {
    let put = Put { ignore_value: true, ignore_lease: true, ..Put::new(key, "").with_previous() };
    Move::Write(Txn::new().when(condition).then(put).into())
}

/// The entry that the first operation of a transaction has replaced.
pub(super) fn replaced(outcome: &TxnOutcome) -> Option<&KeyValue> {
    match outcome.outcomes.first() {
        Some(Outcome::Stored(stored)) => stored.previous.as_ref(),
        _ => None,
    }
}
