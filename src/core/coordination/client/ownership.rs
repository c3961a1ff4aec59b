//! A [`Contender`] between its node and the application: what the results of calls mean, and what the application learns.

use core::time::Duration;

use super::{STOPPED, is_alive};
use crate::config::ConfigError;
use crate::coordination::keyspace::{EventPage, Found, KeyRange, KeyValue, LeaseId, Outcome, Revision};
use crate::coordination::locks::{Claim, Contender, Move, Standing};
use crate::coordination::{CoordinationError, RecipeError};
use crate::time::Time;

/// One lock, permit, leadership or registration, until its node has released it or has stopped.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Ownership {
    /// The application changes it directly.
    pub contender: Contender,
    /// The result of the release, once the node makes no further calls.
    done: Option<Result<(), RecipeError>>,
    caller: Caller,
}

/// The state of the call that acquires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Caller {
    Waiting,
    /// It has succeeded, so the application may rely on the key.
    Served,
    /// A clean stop has cancelled it.
    Cancelled,
}

/// The result of a [`Move`], or an event.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Report {
    /// Of [`Move::Write`].
    Written(Result<Outcome, CoordinationError>),
    /// Of [`Move::Read`].
    Read(Result<Found, CoordinationError>),
    /// Of the [`Move::Renew`] for this lease that was polled at this time.
    Renewed(LeaseId, Time, Result<Duration, CoordinationError>),
    /// The first page of the [watch](Contender::watched) of these keys from this revision.
    Events(KeyRange, Revision, EventPage),
    /// A watch has failed.
    Changed,
}

/// The interface to the node.
impl Ownership {
    /// An ownership that has not sent anything yet.
    pub fn new(claim: Claim) -> Result<Self, ConfigError> {
        Ok(Self { contender: Contender::new(claim)?, done: None, caller: Caller::Waiting })
    }

    /// The next move.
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
                // The contender repeats a renewal that has failed.
                let Some(is_alive) = is_alive(&result) else { return };
                self.contender.renewed(lease, sent, is_alive, now);
            }
            Report::Events(keys, from, page) => self.contender.notified(&keys, from, &page),
            Report::Changed => self.contender.changed(),
        }
    }

    /// A clean stop begins. Cancels the acquisition, unless the application has received it. Returns whether it is cancelled.
    pub fn cancel_waiter(&mut self) -> bool {
        if self.caller == Caller::Served {
            return false;
        }
        self.caller = Caller::Cancelled;
        self.contender.release();
        true
    }

    /// The node makes no further calls.
    pub fn stop(&mut self) {
        self.done.get_or_insert(Err(RecipeError::Unavailable(STOPPED)));
    }
}

/// The interface to the application. A method returns `None` while its caller must wait.
impl Ownership {
    /// Whether the contender holds, or why it has ended.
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

    /// The result of the acquisition: the own key.
    pub fn acquired(&mut self, now: Time) -> Option<Result<KeyValue, RecipeError>> {
        if self.caller == Caller::Cancelled {
            // A process may exit at this error, so the key is deleted first.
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

    /// Why the contender does not hold, if it has failed. It may be trying again.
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
