//! The reference model of the attempts of one call, on a clock that never goes back.

use std::time::Duration;

use quorate::resilience::retry::{Attempt, Class, Config, End, Next, Report};
use quorate::resilience::{Backoff, JITTER_STEPS};

/// The default backoff after a refusal of an overloaded service.
const PATIENT: Backoff = Backoff::full_jitter(Duration::from_secs(1), Duration::from_secs(10));
/// It replaces that default if the retry goes to another server.
const PROMPT: Backoff = Backoff::full_jitter(Duration::from_millis(50), Duration::from_secs(10));

#[derive(Default)]
pub(crate) struct RetryModel {
    pub(crate) config: Config,
    pub(crate) deadline: Duration,
    pub(crate) has_alternative: bool,
    pub(crate) quota_refusals: u32,
    /// The attempts that began and were not refused.
    attempts: u32,
    running: u32,
    next_at: Option<Duration>,
    paused_until: Duration,
    end: Option<End>,
}

impl RetryModel {
    pub(crate) fn new(config: Config, now: Duration) -> Self {
        Self { config, deadline: now + config.timeout, next_at: Some(now), ..Self::default() }
    }

    pub(crate) fn poll(&mut self, now: Duration) -> Next {
        self.end = self.end.or((now >= self.deadline).then_some(End::Deadline));
        if let Some(end) = self.end {
            return Next::End(end);
        }
        let due = self.next_at.unwrap_or(Duration::MAX).max(self.resumes_at(now));
        if due > now {
            return Next::Wait(due.min(self.deadline) - now);
        }
        self.next_at = None;
        self.attempts += 1;
        self.running += 1;
        Next::Begin(match (self.attempts, self.running) {
            (1, _) => Attempt::First,
            (_, 1) => Attempt::Retry,
            _ => Attempt::Hedge,
        })
    }

    /// `jitter` is below [`JITTER_STEPS`].
    pub(crate) fn report(&mut self, report: Report, now: Duration, jitter: u32) {
        if self.end.is_some() || self.running == 0 {
            return;
        }
        match report {
            Report::Admitted if self.config.idempotent && self.has_retries() => {
                self.next_at = self.config.hedge_after.map(|after| now + after);
            }
            Report::Admitted => self.next_at = None,
            Report::Refused => {
                self.attempts -= 1;
                self.running -= 1;
                self.end = (self.running == 0).then_some(End::Refused);
            }
            Report::Ended(Class::Succeeded | Class::Permanent) => self.end = Some(End::Answered),
            Report::Ended(class) => self.fail(class, now, jitter),
        }
    }

    fn fail(&mut self, class: Class, now: Duration, jitter: u32) {
        self.running -= 1;
        if let Class::Overloaded { retry_after } = class {
            self.paused_until = self.paused_until.max(now.saturating_add(retry_after));
        }
        if self.running > 0 {
            return;
        }
        let backoff = match class {
            Class::NotSent => self.config.not_sent,
            Class::Failed if self.config.idempotent => self.config.failed,
            Class::Overloaded { .. } if self.evades(now) && self.config.overloaded == Some(PATIENT) => {
                Some(PROMPT)
            }
            Class::Overloaded { .. } => self.config.overloaded,
            _ => None,
        };
        self.next_at = backoff.map(|backoff| self.resumes_at(now).saturating_add(self.wait(backoff, jitter)));
        self.end = match self.next_at {
            None => Some(End::NotRepeatable),
            Some(_) if !self.has_retries() => Some(End::Exhausted),
            Some(at) => (at >= self.deadline).then_some(End::Deadline),
        };
    }

    fn wait(&self, backoff: Backoff, jitter: u32) -> Duration {
        let longest = (backoff.first.max * (1 << (self.attempts - 1))).min(backoff.max).as_nanos();
        let shortest = backoff.first.min.as_nanos() * longest / backoff.first.max.as_nanos().max(1);
        let part = (longest - shortest) * u128::from(jitter) / u128::from(JITTER_STEPS - 1);
        Duration::from_nanos((shortest + part).try_into().unwrap())
    }

    const fn has_retries(&self) -> bool {
        self.attempts <= self.config.max_retries
    }

    /// Another server lifts the pause, unless two have enforced a quota and the call has the time to wait.
    fn evades(&self, now: Duration) -> bool {
        self.has_alternative && (self.quota_refusals < 2 || self.paused_until.max(now) >= self.deadline)
    }

    fn resumes_at(&self, now: Duration) -> Duration {
        if self.evades(now) { now } else { now.max(self.paused_until) }
    }
}
