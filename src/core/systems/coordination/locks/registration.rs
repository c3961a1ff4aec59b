//! How an instance in the service registry differs from a lock.
//!
//! An instance excludes nobody, so it has no reason to give up a lease that the keyspace still has. It keeps
//! renewing after its local deadline, and retries a failed write under the same lease. Otherwise, after an
//! outage, all instances would delete their keys at the same time.
//!
//! A write that seemed to fail may still be applied later. So each write is a compare-and-swap on the key's
//! revision, and cannot overwrite a newer value.

use super::{Contender, Move, RecipeError, Standing};
use crate::coordination::keyspace::{Compare, Get, KeyspaceError, Outcome, Put, Revision, Txn, TxnOutcome};
use crate::time::Time;

/// What an instance knows about the writes of its key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Publication {
    /// The latest known modification revision of the key.
    modified: Option<Revision>,
    /// Whether the latest write is pending or has failed.
    pub(super) is_unconfirmed: bool,
    /// The error of the last attempt to write the current value, if it has failed.
    pub(super) failure: Option<RecipeError>,
}

impl Publication {
    /// Creates or replaces the key.
    pub(super) fn write(&mut self, put: Put) -> Move {
        self.is_unconfirmed = true;
        let key = put.key.clone();
        let unchanged = match self.modified {
            Some(revision) => Compare::modified_at(&key, revision),
            None => Compare::absent(&key),
        };
        Move::Write(Txn::new().when(unchanged).then(put).otherwise(Get::new(key)).into())
    }
}

impl Contender {
    /// Receives the result of [`Publication::write`].
    pub(super) fn registered(&mut self, result: Result<Outcome, RecipeError>, now: Time) {
        match result {
            Ok(Outcome::Txn(outcome)) if outcome.succeeded => {
                self.attempt.place.get_or_insert(outcome.revision);
                self.attempt.publication =
                    Publication { modified: Some(outcome.revision), ..Publication::default() };
            }
            Ok(Outcome::Txn(outcome)) => self.found_other_write(&outcome),
            Err(RecipeError::Refused(KeyspaceError::LeaseNotFound(_))) => self.fail(RecipeError::LeaseLost),
            Err(error) if self.has_held => {
                self.attempt.publication.failure = Some(error);
                self.pause(now);
            }
            result => self.fail(result.err().unwrap_or(RecipeError::KeyLost)),
        }
    }

    /// Handles a compare-and-swap that has failed because the key has changed, usually through an earlier
    /// write of ours that seemed to fail. If the key still has our lease, we adopt its revision, so that the
    /// retry succeeds.
    fn found_other_write(&mut self, outcome: &TxnOutcome) {
        let attempt = &mut self.attempt;
        let entry = outcome.found(0).and_then(|found| found.entries.first());
        let Some(own) = entry.filter(|entry| entry.lease() == attempt.lease) else {
            return self.fail(RecipeError::KeyLost);
        };
        attempt.place = Some(own.create_revision());
        attempt.publication.modified = Some(own.mod_revision());
    }

    /// Updates the standing of an instance. It is `Holding` only while its last write has not failed and its
    /// lease's deadline has not passed. Otherwise it is `Retrying`, and can recover.
    pub(super) fn review_registration(&mut self, now: Time) {
        if self.attempt.is_over {
            return;
        }
        if let Some(failure) = &self.attempt.publication.failure {
            self.standing = Standing::Retrying(failure.clone());
        } else if self.deadline().is_some_and(|deadline| now >= deadline) {
            self.standing = Standing::Retrying(RecipeError::LeaseLost);
        } else if self.attempt.entry.is_some() {
            self.standing = Standing::Holding;
        }
    }
}
