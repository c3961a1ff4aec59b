//! Batches lease renewals, so that all those that are waiting at the same time share one log entry.
//!
//! Applying a renewal twice only makes its lease last longer, so a batch needs no session for deduplication.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use super::STOPPED;
use crate::coordination::CoordinationError;
use crate::coordination::keyspace::{Command, KeyspaceError, LeaseId, Outcome};
use crate::replicated::{Cause, Error};

/// The maximum number of renewals in one command. Only one batch is in flight at a time, so this is also how
/// many leases a node can renew per round trip.
const MAX_BATCH: usize = 8192;
/// The maximum number of queued renewals. Further ones are rejected, and their callers retry.
const MAX_WAITING: usize = 8 * MAX_BATCH;

/// The renewals that wait for a batch, each with its caller `C`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RenewalQueue<C> {
    waiting: VecDeque<(LeaseId, C)>,
    is_closed: bool,
}

/// The callers of the renewals in one `Command::Renew`, in the same order as its leases.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RenewalBatch<C>(Vec<C>);

impl<C> Default for RenewalQueue<C> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), is_closed: false }
    }
}

impl<C> RenewalQueue<C> {
    /// Queues a renewal. If the queue is closed or full, hands the caller back with the error.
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
    /// Answers each caller with the TTL of its lease, or `None` if that lease no longer exists, or with the
    /// error if the command has failed. The batch is empty afterwards.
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

/// Converts the final answer to a renewal of `lease` into the application's result. `None` becomes
/// `LeaseNotFound`.
pub fn renewal_result(
    lease: LeaseId,
    answer: Result<Option<Duration>, Error>,
) -> Result<Duration, CoordinationError> {
    Ok(answer?.ok_or(KeyspaceError::LeaseNotFound(lease))?)
}

/// Whether the result of a renewal shows that the lease still exists. `None` if the cluster did not answer,
/// which proves nothing either way.
#[must_use]
pub fn is_alive(renewal: &Result<Duration, CoordinationError>) -> Option<bool> {
    match renewal {
        Ok(_) => Some(true),
        Err(CoordinationError::Refused(_)) => Some(false),
        Err(CoordinationError::Unavailable(_)) => None,
    }
}

/// The interval between renewals of a lease that has no [`Holder`](crate::coordination::Holder). At a third
/// of the TTL, the lease survives one failed renewal.
#[must_use]
pub fn keep_alive_interval(ttl: Duration) -> Duration {
    ttl / 3
}
