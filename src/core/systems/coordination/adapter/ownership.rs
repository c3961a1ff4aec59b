//! Connects a [`Contender`] to its node and to the application. It translates the results of the node's calls
//! for the contender, and the contender's state into results for the application.

use core::time::Duration;

use super::{STOPPED, is_alive};
use crate::config::ConfigError;
use crate::coordination::keyspace::{EventPage, Found, KeyRange, KeyValue, LeaseId, Outcome, Revision};
use crate::coordination::locks::{Claim, Contender, Move, Standing};
use crate::coordination::{CoordinationError, RecipeError};
use crate::time::Time;

/// One lock, permit, leadership or registration, from its acquisition until it is released or the node stops.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Ownership {
    /// The state machine of the lock. The application calls it directly to set a value or to release.
    pub contender: Contender,
    /// The result of the release. Set once the node will make no further calls for this contender.
    done: Option<Result<(), RecipeError>>,
    caller: Caller,
}

/// The state of the application's call that acquires the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Caller {
    Waiting,
    /// The call has returned success, so the application may be relying on the lock.
    Served,
    /// A clean stop of the node has cancelled the call before it returned.
    Cancelled,
}

/// An input for the contender: the result of a [`Move`] that it asked for, or an event on a watched key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Report {
    /// The result of [`Move::Write`].
    Written(Result<Outcome, CoordinationError>),
    /// The result of [`Move::Read`].
    Read(Result<Found, CoordinationError>),
    /// The result of [`Move::Renew`], with the lease and the time at which the renewal was sent.
    Renewed(LeaseId, Time, Result<Duration, CoordinationError>),
    /// The first page of the [watch](Contender::watched) of these keys from this revision.
    Events(KeyRange, Revision, EventPage),
    /// A watch has failed, so the contender must read its keys again.
    Changed,
}

/// The interface to the node.
impl Ownership {
    /// Creates an ownership that has not sent anything yet.
    pub fn new(claim: Claim) -> Result<Self, ConfigError> {
        Ok(Self { contender: Contender::new(claim)?, done: None, caller: Caller::Waiting })
    }

    /// The next thing that the node must do for the contender.
    pub fn poll(&mut self, now: Time) -> Move {
        let next = self.contender.poll(now);
        if let Move::Done(result) = &next {
            self.done = Some(result.clone());
        }
        next
    }

    /// Passes a result to the contender.
    pub fn report(&mut self, report: Report, now: Time) {
        match report {
            Report::Written(result) => self.contender.written(result.map_err(RecipeError::from), now),
            Report::Read(result) => self.contender.read(result.map_err(RecipeError::from), now),
            Report::Renewed(lease, sent, result) => {
                // A failed renewal says nothing about the lease, so ignore it. The contender retries on its
                // own schedule.
                let Some(is_alive) = is_alive(&result) else { return };
                self.contender.renewed(lease, sent, is_alive, now);
            }
            Report::Events(keys, from, page) => self.contender.notified(&keys, from, &page),
            Report::Changed => self.contender.changed(),
        }
    }

    /// Called when a clean stop begins. Cancels the acquisition, unless the application has already been told
    /// that it holds the lock. Returns whether it was cancelled.
    pub fn cancel_waiter(&mut self) -> bool {
        if self.caller == Caller::Served {
            return false;
        }
        self.caller = Caller::Cancelled;
        self.contender.release();
        true
    }

    /// Records that the node will make no further calls. If the release has not finished, it fails with
    /// `STOPPED`.
    pub fn stop(&mut self) {
        self.done.get_or_insert(Err(RecipeError::Unavailable(STOPPED)));
    }
}

/// The interface to the application. A method returns `None` while its caller must wait.
impl Ownership {
    /// `Some(Ok)` while the contender holds the lock, `Some(Err)` once it has ended or the node has stopped,
    /// and `None` while it is still waiting or retrying.
    pub fn verdict(&mut self, now: Time) -> Option<Result<(), RecipeError>> {
        match (self.contender.standing(now), &self.done) {
            (Standing::Ended(reason), _) => Some(Err(reason.clone())),
            (_, Some(_)) => Some(Err(RecipeError::Unavailable(STOPPED))),
            (standing, None) => (*standing == Standing::Holding).then_some(Ok(())),
        }
    }

    /// Whether the application may rely on its lock.
    pub fn is_valid(&mut self, now: Time) -> bool {
        self.verdict(now) == Some(Ok(()))
    }

    /// The time for which the lock is held without another renewal.
    pub fn remaining(&mut self, now: Time) -> Duration {
        let deadline = self.contender.deadline().filter(|_| self.is_valid(now));
        deadline.map_or(Duration::ZERO, |deadline| deadline.since(now))
    }

    /// The result of the acquisition. On success, this is the contender's own key.
    pub fn acquired(&mut self, now: Time) -> Option<Result<KeyValue, RecipeError>> {
        if self.caller == Caller::Cancelled {
            // Report the cancellation only after the clean-up has finished. The process may exit as soon as
            // it sees this error, and our key would then block other contenders until its lease expires.
            return self.done.is_some().then_some(Err(RecipeError::Unavailable(STOPPED)));
        }
        match self.verdict(now)? {
            Ok(()) => {
                self.caller = Caller::Served;
                self.contender.entry().cloned().map(Ok)
            }
            Err(reason) => Some(Err(reason)),
        }
    }

    /// The result of the latest [`Contender::set_value`].
    pub fn published(&mut self, now: Time) -> Option<Result<(), RecipeError>> {
        match self.verdict(now) {
            Some(Ok(())) => self.contender.is_published().then_some(Ok(())),
            Some(failed) => Some(failed),
            None => self.trouble(now).map(Err),
        }
    }

    /// The latest failure that keeps the contender from holding, if any. The contender may be retrying.
    pub fn trouble(&mut self, now: Time) -> Option<RecipeError> {
        match self.contender.standing(now) {
            Standing::Retrying(reason) => Some(reason.clone()),
            _ => self.verdict(now)?.err(),
        }
    }

    /// The result of the release.
    #[must_use]
    pub fn released(&self) -> Option<Result<(), RecipeError>> {
        self.done.clone()
    }
}
