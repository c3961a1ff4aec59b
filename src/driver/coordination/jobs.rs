//! Runs scheduled jobs on a node.

use core::time::Duration;
use std::sync::Arc;

use super::{KeyspaceCall, KeyspaceNode, LockGuard};
use crate::coordination::LeaseTerms;
use crate::coordination::jobs::{Job, JobError, Occurrence};
use crate::coordination::keyspace::Get;
use crate::driver::runtime::log::warn;
use crate::driver::runtime::monitor::Monitor;
use crate::driver::runtime::{Throttle, reached};
use crate::internal::coordination::{ClaimedRun, JobAbsence, JobStep, key_of_job, pause_of_runner};

/// A waiting runner prints a warning if its [clock lag](JobRunner::clock_lag) exceeds this.
const HARMLESS_LAG: Duration = Duration::from_secs(60);
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// [Scheduled jobs](crate::coordination::jobs).
impl KeyspaceNode {
    /// Declares a job, and returns a runner for it. Every process that can do the work calls this at each start.
    ///
    /// A run that stands for several occurrences has the `due` of the oldest. To make up for a run by hand, declare a job with another
    /// name and `Schedule::once(due)`; a past time is due at once. That job has its own lock, so it may overlap the regular one. Delete
    /// it afterwards with `remove_job`.
    ///
    /// A new job whose years have all passed is refused, because it would never run. A job that exists may still be declared after its
    /// last run.
    ///
    /// ```no_run
    /// # use quorate::coordination::jobs::{Job, Schedule};
    /// # async fn run(node: quorate::driver::coordination::KeyspaceNode) -> Result<(), Box<dyn std::error::Error>> {
    /// let hourly = Schedule::every(std::time::Duration::from_secs(3600))?;
    /// let runner = node.job(Job::new("report", hourly)?).await?;
    /// while let Some(run) = runner.next_run().await? {
    ///     println!("the report of {:?}, with token {}", run.occurrence().due, run.guard().token());
    ///     if let Err(error) = run.finish().await {
    ///         eprintln!("{error}");
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub fn job(&self, job: Job) -> KeyspaceCall<JobRunner, JobError> {
        let node = self.clone();
        KeyspaceCall::lazy(async move {
            while let Some(txn) = job.declare(node.get(job.key()).await?.as_ref(), node.wall_time())?
                && !node.txn(txn).await?.succeeded
            {}
            Ok(JobRunner { node, job, terms: LeaseTerms::default() })
        })
    }

    /// Removes a job with its record of finished occurrences, and returns whether it existed.
    ///
    /// Its runners end after 5 s, unless the job is [declared](Self::job) again by then. So these two calls reset a job.
    pub fn remove_job(&self, name: &str) -> KeyspaceCall<bool, JobError> {
        let (node, key) = (self.clone(), key_of_job(name));
        KeyspaceCall::lazy(async move { Ok(node.delete(key?).await? > 0) })
    }
}

/// Competes for the occurrences of one job. It holds nothing between runs.
#[derive(Clone, Debug)]
pub struct JobRunner {
    node: KeyspaceNode,
    job: Job,
    terms: LeaseTerms,
}

impl JobRunner {
    /// Sets the terms of the lock. A runner that dies during a run delays the next attempt by their TTL.
    #[must_use]
    pub fn with_terms(self, terms: LeaseTerms) -> Self {
        Self { terms, ..self }
    }

    /// Waits until this runner has claimed an occurrence. `None` once the job has no further one, or was [removed](KeyspaceNode::remove_job).
    ///
    /// It waits through outages of the cluster, and while the keyspace is full. It fails when the node stops.
    pub fn next_run(&self) -> KeyspaceCall<Option<JobRun>, JobError> {
        let runner = self.clone();
        KeyspaceCall::lazy(async move {
            loop {
                let result = runner.attempt().await;
                match result.as_ref().err().and_then(pause_of_runner) {
                    Some(pause) if !runner.node.is_stopped() => runner.node.sleep(pause).await,
                    _ => return result,
                }
            }
        })
    }

    /// How far this node's clock is behind the one that last ran or declared the job. More than a few seconds mean that one of them is
    /// wrong, and that this runner waits as much longer. Beyond a minute, a waiting runner also warns on standard error,
    /// every ten minutes.
    ///
    /// Each runner uses its own wall clock. Suppose one is two hours ahead: it runs each occurrence two hours early. The other runners wait for
    /// the next occurrence that is left, so the job pauses for two hours once that clock is corrected. `runner.clock_lag()` returns the
    /// difference for your monitoring.
    ///
    /// Beyond `max_clock_error`, `job` and `next_run` fail with `ClockBehind`. In both cases, correct the clock and reset the job: call
    /// `remove_job` and then `job`, in one program. Waiting runners continue, because they end only after their job has been missing for 5 s.
    /// Restart those that have failed.
    pub fn clock_lag(&self) -> KeyspaceCall<Duration, JobError> {
        let Self { node, job, .. } = self.clone();
        KeyspaceCall::lazy(async move {
            Ok(Job::clock_lag(node.get(job.key()).await?.as_ref(), node.wall_time()))
        })
    }

    async fn attempt(&self) -> Result<Option<JobRun>, JobError> {
        let Self { node, job, terms } = self;
        let mut guard = None;
        let mut absence = JobAbsence::default();
        let mut warnings = Throttle::new(WARNING_INTERVAL);
        loop {
            let found = node.range(Get::new(job.key())).await?;
            let step =
                JobStep::after_read(job, &found, node.wall_time(), guard.as_ref().map(LockGuard::held))?;
            match absence.after_read(&found, node.now()).unwrap_or(step) {
                JobStep::End => return Ok(None),
                JobStep::Wait(from, timeout) => {
                    guard = None;
                    let lag = Job::clock_lag(found.entries.first(), node.wall_time());
                    if lag > HARMLESS_LAG && warnings.admits(()) {
                        let key = job.key();
                        warn(&format!("{key} waits for a clock that is {lag:?} ahead: correct the clocks"));
                    }
                    // Wait until the job changes or the timeout passes. We can ignore the result, even an
                    // error, because we read the job again in any case.
                    let _ = node.timeout(timeout, node.watch_from(job.key(), from).next()).await;
                }
                JobStep::Lock => {
                    guard = Some(node.lock(job.key()).terms(*terms).await.map_err(JobError::Keyspace)?);
                }
                JobStep::Claim(claim) => {
                    let outcome = node.txn(claim.txn()).await?;
                    if let Some(guard) = guard.take()
                        && let Some(run) = claim.on_outcome(&outcome, guard.is_valid())
                    {
                        let alarm = OverrunAlarm::start(node, job, &run);
                        return Ok(Some(JobRun { node: node.clone(), run, guard, alarm }));
                    }
                }
            }
        }
    }
}

/// A claimed occurrence, with the job's lock. Dropping it counts as a failed attempt: the occurrence runs again.
///
/// The node renews the lock until then. So a run that hangs stops its job at all runners. If it still holds the lock when the next
/// occurrence falls due, the node warns once, on standard error and through `tracing`.
#[derive(Debug)]
#[must_use = "do the work, and then call `finish`"]
pub struct JobRun {
    node: KeyspaceNode,
    run: ClaimedRun,
    guard: LockGuard,
    alarm: OverrunAlarm,
}

impl JobRun {
    /// The occurrence, and the number of this attempt.
    #[must_use]
    pub const fn occurrence(&self) -> &Occurrence {
        self.run.occurrence()
    }

    /// The job's lock. Pass its token to the resource, and stop the work once it is lost.
    #[must_use]
    pub const fn guard(&self) -> &LockGuard {
        &self.guard
    }

    /// Records that the occurrence is done, and releases the lock. After an error it may run again.
    pub fn finish(self) -> KeyspaceCall<(), JobError> {
        KeyspaceCall::lazy(async move {
            let Self { node, mut run, guard: _held_until_the_end, alarm } = self;
            drop(alarm);
            loop {
                let outcome = node.txn(run.finish()).await?;
                match run.rescheduled(&outcome) {
                    Some(rescheduled) => run = rescheduled,
                    None => return ClaimedRun::on_finished(&outcome),
                }
            }
        })
    }
}

/// Reports a run that outlasts the next occurrence of its job, unless it is dropped first. The flag says whether
/// it has been dropped.
#[derive(Debug)]
struct OverrunAlarm(Arc<Monitor<bool>>);

impl OverrunAlarm {
    fn start(node: &KeyspaceNode, job: &Job, run: &ClaimedRun) -> Self {
        let alarm = Self(Arc::default());
        let Some(overruns_at) = run.overruns_at() else { return alarm };
        let (is_dropped, key) = (Arc::clone(&alarm.0), job.key().to_owned());
        let time_left = overruns_at.since(node.wall_time());
        let watch = move |node: KeyspaceNode| async move {
            let dropped = is_dropped.until(|is_dropped| is_dropped.then_some(()));
            if node.timeout(time_left, dropped).await.is_none() && !node.is_stopped() {
                reached("job: a run outlasts the next occurrence");
                warn(&format!(
                    "{key} still runs after {time_left:?}, and its next occurrence is due: no runner starts \
                     that until this run is finished or dropped"
                ));
            }
        };
        node.spawn_with(watch, |_| {});
        alarm
    }
}

impl Drop for OverrunAlarm {
    fn drop(&mut self) {
        self.0.change(|is_dropped| *is_dropped = true);
    }
}
