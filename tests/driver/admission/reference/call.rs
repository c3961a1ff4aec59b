//! The reference model of one call through a policy: its retries, hedges and timeouts, and what each part counts.

use std::time::Duration;

use quorate::driver::admission::CallError;
use quorate::resilience::Outcome;
use quorate::resilience::adaptive::Signal;
use quorate::resilience::retry::{Attempt, Class, Config};

use super::expiry;
use super::policy::PolicyModel;
use crate::generated::twins::Twins;

/// What the service does with one attempt.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Reply {
    pub(crate) number: u32,
    pub(crate) takes: Duration,
    pub(crate) class: Class,
    pub(crate) is_outage: bool,
    pub(crate) outage_pause: Option<Duration>,
    pub(crate) is_local: bool,
}

pub(crate) type Called = Result<Reply, CallError<()>>;

/// What the application observes during a call.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Observed {
    /// When each attempt began, and how much time it was given.
    pub(crate) attempts: Vec<(Duration, Duration)>,
    /// The fields of each `Retry`.
    pub(crate) retries: Vec<(Attempt, u32, Option<Class>)>,
}

struct Running {
    permit: usize,
    began: Duration,
    given: Duration,
    full: Duration,
    ends: Duration,
    /// `None` if the attempt times out.
    reply: Option<Reply>,
}

pub(crate) struct CallModel<'a> {
    pub(crate) observed: Observed,
    policy: &'a mut PolicyModel,
    twins: &'a mut Twins,
    config: Config,
    script: &'a [Reply],
    deadline: Duration,
    /// The time that the call has spent in the queue.
    waited: Duration,
    next_attempt: Option<Duration>,
    paused_until: Duration,
    running: Vec<Running>,
    last: Option<(Class, Called)>,
}

impl<'a> CallModel<'a> {
    /// The backoffs of `config` must have no jitter.
    pub(crate) fn new(
        policy: &'a mut PolicyModel,
        twins: &'a mut Twins,
        config: Config,
        script: &'a [Reply],
    ) -> Self {
        Self {
            observed: Observed::default(),
            deadline: policy.now + config.timeout,
            waited: Duration::ZERO,
            next_attempt: Some(policy.now),
            paused_until: Duration::ZERO,
            running: Vec::new(),
            last: None,
            policy,
            twins,
            config,
            script,
        }
    }

    /// Makes the call, and moves the clock of the policy to its end.
    pub(crate) fn run(&mut self) -> Called {
        while self.next_attempt.is_some() || !self.running.is_empty() {
            if self.policy.now == self.deadline {
                for attempt in std::mem::take(&mut self.running) {
                    self.count(&Running { reply: None, ..attempt });
                }
                return Err(CallError::TimedOut);
            }
            let next = self.next_attempt.unwrap_or(Duration::MAX).max(self.paused_until);
            if next <= self.policy.now {
                self.begin()?;
            } else {
                self.policy.now =
                    self.running.iter().map(|it| it.ends).fold(next.min(self.deadline), Duration::min);
            }
            if let Some(at) = self.running.iter().position(|it| it.ends == self.policy.now) {
                self.end(at);
            }
        }
        self.last.take().unwrap().1
    }

    /// Fails only if the first attempt is refused.
    fn begin(&mut self) -> Result<(), CallError<()>> {
        self.next_attempt = None;
        let reply = self.script[self.observed.attempts.len()];
        let asked = self.policy.now;
        let (kind, max_wait) = match (reply.number, self.running.len()) {
            (0, _) => (Attempt::First, self.deadline - asked),
            (_, 0) => (Attempt::Retry, self.deadline - asked),
            _ => (Attempt::Hedge, Duration::ZERO),
        };
        let limit = self.config.attempt_timeout.unwrap_or(Duration::MAX);
        let full = limit.min(self.deadline - asked + self.waited);
        let permit = self.policy.acquire(kind, max_wait, Some(full));
        while let Some(due) = self.policy.next_change() {
            let is_shed = self.twins.sheds(self.deadline - expiry(due), full);
            self.policy.shed = Vec::from_iter(is_shed.then_some(permit));
            self.policy.serve_until(due);
        }
        let (began, decision) = self.policy.decisions[permit].unwrap();
        match (kind, decision) {
            (Attempt::First, _) => decision.map_err(CallError::Refused)?,
            (_, Ok(())) => {
                self.observed.retries.push((kind, reply.number, self.last.as_ref().map(|it| it.0)));
            }
            (_, Err(_)) => return Ok(()),
        }

        self.waited += began - asked;
        let given = limit.min(self.deadline - began);
        if let Some((breaker, ticket)) = self.policy.lease_of(permit) {
            breaker.allow(ticket, given);
        }
        self.observed.attempts.push((began, given));
        if self.config.idempotent && self.has_retries() {
            self.next_attempt = self.config.hedge_after.map(|after| began + after);
        }
        let ends = began + reply.takes.min(limit);
        self.running.push(Running {
            permit,
            began,
            given,
            full,
            ends,
            reply: (reply.takes <= limit).then_some(reply),
        });
        Ok(())
    }

    fn end(&mut self, at: usize) {
        let attempt = self.running.remove(at);
        self.count(&attempt);
        let now = self.policy.now;
        let class = attempt.reply.map_or(Class::Failed, |reply| reply.class);
        self.last = Some((class, attempt.reply.ok_or(CallError::TimedOut)));
        let backoff = match class {
            Class::NotSent => self.config.not_sent,
            Class::Failed if !self.config.idempotent => None,
            Class::Failed => match attempt.reply.and_then(|reply| reply.outage_pause) {
                Some(pause) => {
                    self.paused_until = self.paused_until.max(now + pause);
                    self.config.overloaded
                }
                None => self.config.failed,
            },
            Class::Overloaded { retry_after } => {
                self.paused_until = self.paused_until.max(now + retry_after);
                self.config.overloaded
            }
            _ => {
                for loser in self.running.drain(..) {
                    self.twins.finish(self.policy, loser.permit, Outcome::Cancelled, Signal::Unsuccessful);
                }
                None
            }
        };
        if self.running.is_empty() {
            let factor = 1 << (self.observed.attempts.len() - 1);
            let retry = backoff.map(|it| now.max(self.paused_until) + it.max.min(it.first.max * factor));
            self.next_attempt = retry.filter(|at| *at < self.deadline && self.has_retries());
        }
    }

    fn has_retries(&self) -> bool {
        self.observed.attempts.len() <= self.config.max_retries as usize
    }

    /// Passes the end of an attempt to the shedder, the breaker and the adaptive limit.
    fn count(&mut self, attempt: &Running) {
        let Running { permit, began, given, full, reply, .. } = *attempt;
        let took = self.policy.now - began;
        let is_answer = reply.is_some_and(|it| matches!(it.class, Class::Succeeded | Class::Permanent));
        let result = if is_answer { Outcome::Succeeded } else { Outcome::Failed };
        let has_waited_too_long = self.twins.shedder.judge(result, took, given, full) == Outcome::Ignored;
        if is_answer {
            self.twins.record_answer(took, self.policy.now);
        }
        let ran_out = 16 * took >= 15 * given
            && reply.is_none_or(|it| matches!(it.class, Class::Failed | Class::NotSent));
        let is_too_short = ran_out && self.twins.excuses(began, self.policy.now, full);
        let is_impatient = self.config.attempt_timeout.map_or(is_too_short, |limit| 16 * full < 15 * limit);
        let is_excused = has_waited_too_long || (is_impatient && ran_out);
        let (outcome, signal) = match reply {
            Some(Reply { class: Class::Succeeded, .. }) => (Outcome::Succeeded, Signal::Succeeded),
            Some(Reply { class: Class::Permanent, is_local, .. }) => {
                let outcome = if is_local { Outcome::Ignored } else { Outcome::Succeeded };
                return self.policy.finish(permit, outcome);
            }
            Some(Reply { class: Class::Overloaded { retry_after }, is_outage: false, .. }) => {
                self.policy.pause(retry_after);
                (Outcome::Ignored, Signal::Overloaded)
            }
            Some(
                Reply { class: Class::Overloaded { retry_after: pause }, .. }
                | Reply { class: Class::Failed, outage_pause: Some(pause), .. },
            ) => {
                self.policy.pause(pause);
                if !pause.is_zero()
                    && let Some((breaker, ticket)) = self.policy.lease_of(permit)
                {
                    breaker.limit_open_time(ticket, pause);
                }
                (Outcome::Failed, Signal::Overloaded)
            }
            _ if is_excused => (Outcome::Ignored, Signal::Unsuccessful),
            Some(_) => (Outcome::Failed, Signal::Unsuccessful),
            None => (Outcome::Failed, Signal::Overloaded),
        };
        self.twins.finish(self.policy, permit, outcome, signal);
    }
}
