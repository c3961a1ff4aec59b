//! The stored record of a job, and the transactions that change it.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::schedule::Rule;
use super::{JobError, Schedule};
use crate::config::ConfigError;
use crate::coordination::UnixMillis;
use crate::coordination::keyspace::{Compare, KeyValue, Put, Revision, Txn};
use crate::coordination::wall::{decode, encode, key_of, millis};

const FIRST_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(300);

/// A job as one runner declares it. Only the schedule is stored: give all runners the same limits.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Job {
    key: String,
    schedule: Schedule,
    /// Missed occurrences that are younger than this run one by one. Zero by default, so one run stands for all.
    pub catch_up: Duration,
    /// A runner refuses a job that is overdue by more, since a wrong clock would skip its future. 366 days by default.
    pub max_overdue: Duration,
    /// A runner reports a job that was changed by a clock so far ahead of its own, instead of waiting. The default is 26 hours,
    /// the span of all time zones, so a runner whose clock shows local time does not make the others fail.
    pub max_clock_error: Duration,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Record {
    rule: Rule,
    /// The oldest unfinished occurrence.
    next: Option<UnixMillis>,
    /// The latest finished occurrence. We keep it even when no occurrence is left, so that declaring the job
    /// again does not repeat a run.
    finished: Option<UnixMillis>,
    /// How often `next` was claimed.
    attempts: u32,
    /// The wall-clock time of the last declaration or claim, according to the process that made it.
    changed: UnixMillis,
}

/// What a runner does next.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "a driver must handle every variant")]
pub enum JobState {
    /// Poll again at this time, or when the key changes.
    Waiting(UnixMillis),
    /// Acquire the job's lock, and claim this occurrence.
    Due(Occurrence),
    /// No occurrence is left, or the job was removed.
    Ended,
}

/// One attempt of one occurrence.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Occurrence {
    /// Its time in the schedule. All attempts have the same.
    pub due: UnixMillis,
    /// The number of this attempt, from 1.
    pub attempt: u32,
    /// The occurrence that runs after it. Those in between are missed.
    pub following: Option<UnixMillis>,
    key: String,
    read: Revision,
    /// Occurrences of a recurring job up to this time count as missed. This run stands in for them, so
    /// `following` is later.
    missed: UnixMillis,
    claimed: Vec<u8>,
    finished: Vec<u8>,
}

impl Job {
    /// A job with the default limits.
    ///
    /// # Errors
    /// The name is empty or has a slash.
    pub fn new(name: &str, schedule: Schedule) -> Result<Self, ConfigError> {
        Ok(Self {
            key: Self::key_of(name)?,
            schedule,
            catch_up: Duration::ZERO,
            max_overdue: Duration::from_secs(366 * 86_400),
            max_clock_error: Duration::from_secs(26 * 3600),
        })
    }

    pub(crate) fn key_of(name: &str) -> Result<String, ConfigError> {
        key_of("quorate/jobs/", name)
    }

    /// The key of the job, which is also the name of its lock.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The transaction that creates the job or changes its schedule, given the `entry` of its key. `None` if it has this schedule
    /// already, so every start of a process may declare it. If the transaction fails, read the key and declare again.
    ///
    /// # Errors
    /// The entry is unreadable, or the clock does not fit it. Or the job is new, and all dates of its cron expression have passed.
    pub fn declare(&self, entry: Option<&KeyValue>, now: UnixMillis) -> Result<Option<Txn>, JobError> {
        let (rule, key) = (self.schedule.0.clone(), self.key());
        let (unchanged, old) = match entry {
            Some(entry) => (Compare::modified_at(key, entry.mod_revision()), Some(self.read(entry, now)?)),
            None => (Compare::absent(key), None),
        };
        let finished = old.as_ref().and_then(|old| old.finished);
        let record = match old {
            Some(old) if old.rule == rule => return Ok(None),
            // The schedule has changed, but the next occurrence is already due or has been claimed. Keep it,
            // and use the new schedule only for the ones after it.
            Some(old) if old.attempts > 0 || old.next.is_some_and(|next| next <= now) => {
                Record { rule, ..old }
            }
            _ => Record { next: rule.next(finished, now)?, rule, finished, attempts: 0, changed: now },
        };
        if let (None, None, Rule::Cron(expression)) = (entry, record.next, &record.rule) {
            let problem = format!("is {expression:?}, whose dates have all passed: check the year");
            return Err(ConfigError { field: "cron", problem }.into());
        }
        Ok(Some(Txn::new().when(unchanged).then(Put::new(key, encode(&record)))))
    }

    /// The state of the job at `now`, given the `entry` of its key. It follows the stored schedule.
    ///
    /// # Errors
    /// The entry is unreadable, or the clock does not fit it.
    pub fn poll(&self, entry: Option<&KeyValue>, now: UnixMillis) -> Result<JobState, JobError> {
        let Some(entry) = entry else { return Ok(JobState::Ended) };
        let record = self.read(entry, now)?;
        let Some(due) = record.next else { return Ok(JobState::Ended) };
        let retry = record.attempts.checked_sub(1).map_or(due, |repeated| {
            record
                .changed
                .after(FIRST_BACKOFF.saturating_mul(2_u32.saturating_pow(repeated)).min(MAX_BACKOFF))
        });
        if now < retry.max(due) {
            return Ok(JobState::Waiting(retry.max(due)));
        }
        let missed = UnixMillis(now.0.saturating_sub(millis(self.catch_up)));
        let (attempt, following) = (record.attempts.saturating_add(1), record.rule.next(Some(due), missed)?);
        let claimed = Record { attempts: attempt, changed: now, ..record };
        let finished = Record { next: following, finished: Some(due), attempts: 0, ..claimed.clone() };
        Ok(JobState::Due(Occurrence {
            due,
            attempt,
            following,
            key: self.key.clone(),
            read: entry.mod_revision(),
            missed,
            claimed: encode(&claimed),
            finished: encode(&finished),
        }))
    }

    /// How far `now` is behind the clock that last changed the job, given the `entry` of its key. The runners of this clock wait that
    /// much longer, because the other clock has run occurrences early.
    #[must_use]
    pub fn clock_lag(entry: Option<&KeyValue>, now: UnixMillis) -> Duration {
        let record: Option<Record> = entry.and_then(|entry| decode(entry.value()));
        record.map_or(Duration::ZERO, |record| record.changed.since(now))
    }

    fn read(&self, entry: &KeyValue, now: UnixMillis) -> Result<Record, JobError> {
        let record: Record = decode(entry.value()).ok_or_else(|| JobError::Unreadable(self.key.clone()))?;
        let overdue = record.next.map_or(Duration::ZERO, |next| now.since(next.max(record.changed)));
        match record.changed.since(now) {
            behind if behind > self.max_clock_error => Err(JobError::ClockBehind(behind)),
            _ if overdue > self.max_overdue => Err(JobError::ClockAhead(overdue)),
            _ => Ok(record),
        }
    }
}

impl Occurrence {
    /// The transaction that counts this attempt. `held` is true while the runner holds the lock. Begin only if it reports success.
    #[must_use]
    pub fn claim(&self, held: Compare) -> Txn {
        self.replace(self.read, held, &self.claimed)
    }

    /// The transaction that finishes the occurrence, after the work. `claimed` is the revision of the claim.
    /// If it fails, read the key: the job may only have been [rescheduled](Self::rescheduled).
    #[must_use]
    pub fn finish(&self, claimed: Revision, held: Compare) -> Txn {
        self.replace(claimed, held, &self.finished)
    }

    /// This attempt under the schedule in `entry`, if only declarations have changed the job since the revision `claimed`.
    /// [Finish](Self::finish) it with the modification revision of `entry`.
    #[must_use]
    pub fn rescheduled(&self, claimed: Revision, entry: &KeyValue) -> Option<Self> {
        let stored: Record = decode(entry.value())?;
        let expected = Record { rule: stored.rule.clone(), ..decode(&self.claimed)? };
        let is_same_attempt = entry.create_revision() <= self.read && stored == expected;
        if !is_same_attempt || entry.mod_revision() <= claimed {
            return None;
        }
        let following = stored.rule.next(Some(self.due), self.missed).ok()?;
        let record = Record { rule: stored.rule, next: following, ..decode(&self.finished)? };
        Some(Self { following, finished: encode(&record), ..self.clone() })
    }

    /// The first occurrence that falls due after this attempt was claimed. Unlike `following`, it is in the
    /// future even while the job catches up.
    pub(crate) fn next_after_claim(&self) -> Option<UnixMillis> {
        let claimed: Record = decode(&self.claimed)?;
        claimed.rule.next(Some(self.due), claimed.changed).ok()?
    }

    pub(crate) fn key(&self) -> &str {
        &self.key
    }

    fn replace(&self, revision: Revision, held: Compare, record: &[u8]) -> Txn {
        let unchanged = Compare::modified_at(self.key.as_str(), revision);
        Txn::new().when(unchanged).when(held).then(Put::new(self.key.as_str(), record))
    }
}
