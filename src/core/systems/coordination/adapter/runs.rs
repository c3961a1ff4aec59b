//! The steps of a job runner. It reads the job, and waits if no occurrence is due. Otherwise it takes the
//! job's lock, reads the job again, claims the occurrence, and marks it as finished after the work.

use core::time::Duration;

use crate::coordination::jobs::{Job, JobError, JobState, Occurrence};
use crate::coordination::keyspace::{Compare, Found, Get, KeyspaceError, Revision, Txn, TxnOutcome};
use crate::coordination::{RecipeError, UnixMillis};
use crate::time::Time;

/// The longest that a runner sleeps. Timers use the monotonic clock, but jobs are due by the wall clock,
/// which can jump, so we check that at least this often.
const LONGEST_SLEEP: Duration = Duration::from_secs(10);
/// The pause before a retry, after the cluster was unavailable or full, or the lock was lost.
const BACKOFF: Duration = Duration::from_millis(250);
/// A runner exits only after its job has been missing for this long. That lets an operator reset a job by
/// removing it and declaring it again, without losing its runners.
const REMOVAL_GRACE: Duration = Duration::from_secs(5);

/// What a runner does after it has read its job. It then reads the job again, unless the job has ended or a
/// run has begun.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum JobStep {
    /// The job has no further occurrence.
    End,
    /// Release the lock if we hold it. Then wait until the job's key changes at this revision or later, but
    /// no longer than this time.
    Wait(Revision, Duration),
    /// Acquire the job's lock. We read again afterwards, because the previous holder may have finished the
    /// occurrence in the meantime.
    Lock,
    /// Send the claim's transaction. If no run begins, release the lock.
    Claim(JobClaim),
}

/// A due occurrence that we want to claim, with the condition that proves that we still hold the job's lock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct JobClaim {
    occurrence: Occurrence,
    held: Compare,
}

/// An occurrence whose work may begin.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClaimedRun {
    claim: JobClaim,
    claimed: Revision,
}

/// The time since which a runner's reads have found no job. `None` if the last read found it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct JobAbsence(Option<Time>);

impl JobAbsence {
    /// Call this after each read. While the job has been missing for less than `REMOVAL_GRACE`, returns a
    /// `Wait` to use instead of [`JobStep::End`], because the job may be declared again.
    pub fn after_read(&mut self, found: &Found, now: Time) -> Option<JobStep> {
        self.0 = found.entries.is_empty().then(|| self.0.unwrap_or(now));
        let end = self.0?.after(REMOVAL_GRACE);
        (now < end).then(|| JobStep::Wait(found.revision.next(), end.since(now)))
    }
}

impl JobStep {
    /// Chooses the next step from a read of the job's key. If the runner held the lock before that read,
    /// `held` is the condition that checks in a transaction that it still does.
    pub fn after_read(
        job: &Job,
        found: &Found,
        now: UnixMillis,
        held: Option<Compare>,
    ) -> Result<Self, JobError> {
        Ok(match (job.poll(found.entries.first(), now)?, held) {
            (JobState::Ended, _) => Self::End,
            (JobState::Waiting(until), _) => {
                Self::Wait(found.revision.next(), until.since(now).min(LONGEST_SLEEP))
            }
            (JobState::Due(_), None) => Self::Lock,
            (JobState::Due(occurrence), Some(held)) => Self::Claim(JobClaim { occurrence, held }),
        })
    }
}

impl JobClaim {
    /// The occurrence.
    #[must_use]
    pub const fn occurrence(&self) -> &Occurrence {
        &self.occurrence
    }

    /// The transaction to send.
    #[must_use]
    pub fn txn(&self) -> Txn {
        self.occurrence.claim(self.held.clone())
    }

    /// The run, if the claim has succeeded and the lock is still valid.
    #[must_use]
    pub fn on_outcome(self, outcome: &TxnOutcome, is_lock_valid: bool) -> Option<ClaimedRun> {
        (outcome.succeeded && is_lock_valid).then_some(ClaimedRun { claim: self, claimed: outcome.revision })
    }
}

impl ClaimedRun {
    /// The occurrence.
    #[must_use]
    pub const fn occurrence(&self) -> &Occurrence {
        &self.claim.occurrence
    }

    /// The time from which this run holds up an occurrence that was not yet due when it began. The runner
    /// reports it then. `None` if the job has no further occurrence.
    #[must_use]
    pub fn overruns_at(&self) -> Option<UnixMillis> {
        self.claim.occurrence.next_after_claim()
    }

    /// The transaction to send after the work.
    #[must_use]
    pub fn finish(&self) -> Txn {
        let JobClaim { occurrence, held } = &self.claim;
        occurrence.finish(self.claimed, held.clone()).otherwise(Get::new(occurrence.key()))
    }

    /// Handles a [`finish`](Self::finish) that has failed only because the job's schedule was changed during
    /// the run. Returns the same run under the new schedule, to finish instead. `None` in every other case.
    #[must_use]
    pub fn rescheduled(self, outcome: &TxnOutcome) -> Option<Self> {
        let entry = outcome.found(0)?.entries.first()?;
        let occurrence = self.claim.occurrence.rescheduled(self.claimed, entry)?;
        Some(Self { claim: JobClaim { occurrence, ..self.claim }, claimed: entry.mod_revision() })
    }

    /// The result for the application, from the outcome of the final [`finish`](Self::finish) transaction.
    pub fn on_finished(outcome: &TxnOutcome) -> Result<(), JobError> {
        outcome.succeeded.then_some(()).ok_or(JobError::Superseded)
    }
}

/// How long a runner pauses before it retries after `error`. `None` if the error should be returned to the
/// application instead.
#[must_use]
pub fn pause_of_runner(error: &JobError) -> Option<Duration> {
    use RecipeError::{KeyLost, LeaseLost, Refused, Unavailable};
    let JobError::Keyspace(error) = error else { return None };
    matches!(error, Unavailable(_) | LeaseLost | KeyLost | Refused(KeyspaceError::NoSpace { .. }))
        .then_some(BACKOFF)
}
