//! The steps of a job's runner: read, wait or lock, read again, claim, and finish.

use core::time::Duration;

use crate::coordination::jobs::{Job, JobError, JobState, Occurrence};
use crate::coordination::keyspace::{Compare, Found, Get, KeyspaceError, Revision, Txn, TxnOutcome};
use crate::coordination::{RecipeError, UnixMillis};
use crate::time::Time;

/// Timers are monotonic, so a runner looks at the wall clock at least this often.
const LONGEST_SLEEP: Duration = Duration::from_secs(10);
/// The pause after the cluster has failed to answer, or has had no space.
const BACKOFF: Duration = Duration::from_millis(250);
/// A runner ends once its job has been missing for this time. So a removal and a new declaration reset a job, and retain its runners.
const REMOVAL_GRACE: Duration = Duration::from_secs(5);

/// What a runner does after a read of its job. Unless the step ends the search, the runner then reads again.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum JobStep {
    /// The job has no further occurrence.
    End,
    /// Release the lock. Wait for an event of the job's key from this revision on, at most for this time.
    Wait(Revision, Duration),
    /// Acquire the lock. Its previous holder may finish the occurrence meanwhile.
    Lock,
    /// Send the claim. Release the lock, unless a run begins.
    Claim(JobClaim),
}

/// An occurrence that the holder of the lock claims.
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

/// Since when the reads of a runner have not found its job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct JobAbsence(Option<Time>);

impl JobAbsence {
    /// Receives each read. Returns the step that replaces [`JobStep::End`] while the job may still be declared again.
    pub fn after_read(&mut self, found: &Found, now: Time) -> Option<JobStep> {
        self.0 = found.entries.is_empty().then(|| self.0.unwrap_or(now));
        let end = self.0?.after(REMOVAL_GRACE);
        (now < end).then(|| JobStep::Wait(found.revision.next(), end.since(now)))
    }
}

impl JobStep {
    /// The step after a read of the job's key. `held` is the condition of the lock, if the runner had it before the read.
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

    /// The transaction to send after the work.
    #[must_use]
    pub fn finish(&self) -> Txn {
        let JobClaim { occurrence, held } = &self.claim;
        occurrence.finish(self.claimed, held.clone()).otherwise(Get::new(occurrence.key()))
    }

    /// The run to finish instead, if [`finish`](Self::finish) has met a new schedule.
    #[must_use]
    pub fn rescheduled(self, outcome: &TxnOutcome) -> Option<Self> {
        let entry = outcome.found(0)?.entries.first()?;
        let occurrence = self.claim.occurrence.rescheduled(self.claimed, entry)?;
        Some(Self { claim: JobClaim { occurrence, ..self.claim }, claimed: entry.mod_revision() })
    }

    /// What the outcome of the last [`finish`](Self::finish) means to the application.
    pub fn on_finished(outcome: &TxnOutcome) -> Result<(), JobError> {
        outcome.succeeded.then_some(()).ok_or(JobError::Superseded)
    }
}

/// The pause after which a runner begins again. `None` if the application gets the error.
#[must_use]
pub fn pause_of_runner(error: &JobError) -> Option<Duration> {
    use RecipeError::{KeyLost, LeaseLost, Refused, Unavailable};
    let JobError::Keyspace(error) = error else { return None };
    matches!(error, Unavailable(_) | LeaseLost | KeyLost | Refused(KeyspaceError::NoSpace { .. }))
        .then_some(BACKOFF)
}
