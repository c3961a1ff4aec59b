//! Renewals of leases. Those that wait at the same time share one entry of the log.
//!
//! A renewal that runs twice only lengthens its lease, so a batch needs no session.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use super::STOPPED;
use crate::coordination::CoordinationError;
use crate::coordination::keyspace::{Command, KeyspaceError, LeaseId, Outcome};
use crate::replicated::{Cause, Error};

/// One batch is in flight at a time, so this bounds the leases that a node can renew in one round trip.
const MAX_BATCH: usize = 8192;
/// The most renewals that wait for a batch. Further ones are retried.
const MAX_WAITING: usize = 8 * MAX_BATCH;

/// The renewals that wait for a batch, each with its caller `C`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RenewalQueue<C> {
    waiting: VecDeque<(LeaseId, C)>,
    is_closed: bool,
}

/// The callers of the renewals in one command, in its order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RenewalBatch<C>(Vec<C>);

impl<C> Default for RenewalQueue<C> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), is_closed: false }
    }
}

impl<C> RenewalQueue<C> {
    /// Adds a renewal. A refusal returns the caller.
    pub fn push(&mut self, lease: LeaseId, caller: C) -> Result<(), (C, Error)> {
        if self.is_closed {
            return Err((caller, STOPPED));
        }
        if self.waiting.len() >= MAX_WAITING {
            return Err((caller, Error::NotApplied(Cause::Full)));
        }
        self.waiting.push_back((lease, caller));
        Ok(())
    }

    /// The next command to send, if a renewal waits.
    pub fn take_batch(&mut self) -> Option<(Command, RenewalBatch<C>)> {
        let (leases, callers): (Vec<_>, _) = self.waiting.drain(..self.waiting.len().min(MAX_BATCH)).unzip();
        (!leases.is_empty()).then(|| (Command::Renew(leases), RenewalBatch(callers)))
    }

    /// Refuses further renewals, and returns the callers that wait.
    pub fn close(&mut self) -> RenewalBatch<C> {
        self.is_closed = true;
        RenewalBatch(self.waiting.drain(..).map(|(_, caller)| caller).collect())
    }
}

impl<C> RenewalBatch<C> {
    /// Gives each caller the TTL of its lease, or `None` if that has ended. The batch is empty afterwards.
    pub fn answer(
        &mut self,
        response: &Result<Result<Outcome, KeyspaceError>, Error>,
        mut answer: impl FnMut(C, Result<Option<Duration>, Error>),
    ) {
        for (at, caller) in self.0.drain(..).enumerate() {
            let ttl = match response {
                Ok(Ok(Outcome::Renewed(renewed))) => Ok(renewed.ttls.get(at).copied().flatten()),
                Ok(_) => Ok(None),
                Err(error) => Err(*error),
            };
            answer(caller, ttl);
        }
    }
}

/// The result for the application, from the last answer to its renewal of `lease`.
pub fn renewal_result(
    lease: LeaseId,
    answer: Result<Option<Duration>, Error>,
) -> Result<Duration, CoordinationError> {
    Ok(answer?.ok_or(KeyspaceError::LeaseNotFound(lease))?)
}

/// What the result of a renewal says about its lease. `None` after a failure, which says nothing.
#[must_use]
pub fn is_alive(renewal: &Result<Duration, CoordinationError>) -> Option<bool> {
    match renewal {
        Ok(_) => Some(true),
        Err(CoordinationError::Refused(_)) => Some(false),
        Err(CoordinationError::Unavailable(_)) => None,
    }
}

/// The pause between two renewals of a lease without a [`Holder`](crate::coordination::Holder). It lets one renewal fail.
#[must_use]
pub fn keep_alive_interval(ttl: Duration) -> Duration {
    ttl / 3
}
