//! Several calls that wait for a lock under the same lease of the caller share one key. That happens when a
//! remote client retries its request. Cancelling one call must not delete a key through which another call
//! has acquired the lock.
//!
//! Each call writes the key when it enters the queue. A cancelled call deletes the key (*withdraws*) only if
//! its own write is the latest, and if no other call can have succeeded. One transaction checks that, in one
//! of two ways:
//!
//! - This call has created the key and nobody has written it since, so no other call has used it.
//! - Older contenders still take up all permits. So the key has never been at the front of the queue, and no
//!   replica can show it there.
//!
//! Otherwise the key stays, because the client may hold the lock. This rule needs no cooperation from the
//! call that succeeds, so it also protects a call on a node of an older release. It needs a `max_txn_ops` of
//! twice the number of permits, plus one.
//!
//! `challenge.rs` describes how a call that is still waiting keeps the key from being deleted. If the key is
//! deleted anyway, that call enters the queue again.

use alloc::vec::Vec;

use super::challenge::{Challenge, rewrite_if};
use super::{Claim, Contender, Move, Pending, RecipeError, Standing, children, has_lease};
use crate::coordination::keyspace::{
    Compare, Delete, Found, Get, KeyValue, LeaseId, Revision, Txn, TxnOutcome,
};
use crate::time::Time;

/// What one call knows about its shared key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Sharing {
    /// The revision of this call's latest write.
    pub(super) written: Revision,
    /// The latest revision that our transactions have seen. A read from a replica that is behind it is too
    /// stale to plan a deletion from.
    pub(super) known: Revision,
    pub(super) has_later_call: bool,
    pub(super) challenge: Challenge,
    deletion: Option<Txn>,
}

impl Sharing {
    pub(super) const fn new(written: Revision) -> Self {
        Self { written, known: written, has_later_call: false, challenge: Challenge::Unasked, deletion: None }
    }

    pub(super) fn observe(&mut self, own: &KeyValue) {
        self.has_later_call |= own.mod_revision() > self.written;
    }

    /// Our key has disappeared. Returns whether a later, cancelled call has deleted it, so that we should
    /// queue again. We assume that only if older contenders still block our position, because a key at the
    /// front may have been deleted by a real unlock.
    pub(super) fn was_withdrawn(&self, claim: &Claim, found: &Found, place: Revision) -> bool {
        self.has_later_call && blockers(claim, found, place).is_some()
    }

    /// Whether other calls may use our key, so that a cancelled call must read the queue before it deletes
    /// the key. If not, a simple compare-and-delete is enough.
    pub(super) fn is_shared(&self, claim: &Claim, place: Revision) -> bool {
        self.written != place || (claim.has_challenges() && self.has_later_call)
    }

    /// The next step of a cancelled call that shares its key.
    pub(super) fn withdraw(&self, claim: &Claim, lease: LeaseId, place: Revision) -> (Pending, Move) {
        if let Challenge::Due(latest) = self.challenge {
            let key = claim.key(lease);
            return (Pending::Challenge, rewrite_if(Compare::modified_at(&key, latest), &key));
        }
        match &self.deletion {
            Some(deletion) => (Pending::Withdraw, Move::Write(deletion.clone().into())),
            None => (Pending::Look, Move::Read(Get::prefix(claim.prefix.clone()).max_create(place))),
        }
    }
}

impl Contender {
    /// Handles the read through the log that checks whether our key still exists, after a possibly stale
    /// replica has shown it at the front. If it does, we hold the lock.
    pub(super) fn confirmed(&mut self, outcome: &TxnOutcome) {
        let own = outcome.found(0).and_then(|found| found.entries.first());
        match own.filter(|own| own.lease() == self.attempt.lease) {
            _ if self.attempt.is_over => {}
            Some(own) => {
                self.attempt.entry = Some(own.clone());
                self.attempt.confirmed_at = Some(outcome.revision);
                self.standing = Standing::Holding;
                self.has_held = true;
            }
            None => self.fail(RecipeError::KeyLost),
        }
    }

    /// Decides from a read of the queue whether a cancelled call can delete its key.
    pub(super) fn plan_withdrawal(&mut self, found: &Found, lease: LeaseId, place: Revision, now: Time) {
        let Some(sharing) = self.attempt.sharing.as_mut().filter(|it| it.is_shared(&self.claim, place))
        else {
            return;
        };
        if found.revision < sharing.known {
            return self.pause(now);
        }
        let key = self.claim.key(lease);
        let own = found.entries.iter().find(|it| (it.key(), it.create_revision()) == (&key, place));
        let Some((own, blockers)) = own.zip(blockers(&self.claim, found, place)) else {
            self.attempt.left = Some(Ok(()));
            return;
        };
        sharing.observe(own);
        if self.claim.has_challenges() && own.lease() == Some(lease) && sharing.must_ask() {
            sharing.challenge = Challenge::Due(own.mod_revision());
            return;
        }
        if own.mod_revision() != sharing.written {
            // Another call has written the key after us, so deleting it is now that call's job.
            self.attempt.left = Some(Ok(()));
            return;
        }
        let mut deletion = Txn::new().when(Compare::modified_at(&key, sharing.written));
        for blocker in blockers {
            deletion.compares.extend(still_waits_or_holds(blocker));
        }
        sharing.deletion = Some(deletion.then(Delete::new(key)));
    }

    /// Handles the result of the conditional deletion. If a condition has failed, the queue has changed, so
    /// we read it again and reconsider.
    pub(super) fn withdrawn(&mut self, outcome: &TxnOutcome) {
        if outcome.succeeded {
            self.attempt.left = Some(Ok(()));
        } else if let Some(sharing) = &mut self.attempt.sharing {
            sharing.known = outcome.revision;
            sharing.deletion = None;
        }
    }
}

/// Finds `permits` contenders that are older than our key, which was created at `place`. They prove that our
/// key cannot have held the lock. `None` if there are fewer.
fn blockers<'a>(claim: &'a Claim, found: &'a Found, place: Revision) -> Option<Vec<&'a KeyValue>> {
    // A key without a lease is not a contender. So an older key that has a lease now may have gained it only
    // after our key had passed it and held the lock. Count only keys that are unchanged since before ours was
    // created, or are named after their lease, as a contender's key is from the start.
    let was_always_ahead = |entry: &&KeyValue| {
        entry.create_revision() < place
            && entry
                .lease()
                .is_some_and(|lease| entry.mod_revision() < place || entry.key() == claim.key(lease))
    };
    let permits = claim.permits? as usize;
    let older: Vec<_> =
        children(&claim.prefix, &found.entries).filter(was_always_ahead).take(permits).collect();
    (older.len() == permits).then_some(older)
}

fn still_waits_or_holds(entry: &KeyValue) -> [Compare; 2] {
    [Compare::created_at(entry.key(), entry.create_revision()), has_lease(entry.key(), entry.lease())]
}
