//! A call with retries, hedges and a deadline in front of a policy, judged by the promises of `retry`.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::resilience::Outcome;
use quorate::resilience::retry::{Call, Class, Config, End, Next, Report};

use super::draws::at;
use super::reference::policy::Decisions;
use super::{Dice, retries};

pub(super) struct Caller {
    call: Call,
    config: Config,
    pub(super) deadline: Duration,
    /// The attempts in flight, by their number at the policy. Each admitted one has the time at which it is abandoned.
    pub(super) attempts: BTreeMap<usize, Option<Duration>>,
    admissions: u32,
    /// The admitted attempts that certainly had no effect.
    without_effect: u32,
    paused_until: Duration,
    is_answered: bool,
}

impl Caller {
    pub(super) fn new(dice: &mut Dice, tick: Duration, now: Duration) -> Self {
        let mut config = retries::rules(dice, tick);
        config.attempt_timeout = dice.one_in(2).then(|| tick * dice.roll(1..=9));
        Self {
            call: Call::new(config),
            config,
            deadline: now + config.timeout,
            attempts: BTreeMap::new(),
            admissions: 0,
            without_effect: 0,
            paused_until: now,
            is_answered: false,
        }
    }

    /// The time that an attempt has if it starts `now`.
    pub(super) fn attempt_time(&self, now: Duration) -> Duration {
        self.config.attempt_timeout.unwrap_or(Duration::MAX).min(self.deadline - now)
    }

    pub(super) fn poll(&mut self, now: Duration) -> Next {
        let next = self.call.poll(at(now));
        assert_eq!(next == Next::End(End::Answered), self.is_answered, "an answer ends its call");
        match next {
            Next::Begin(_) => assert!(
                (self.paused_until..self.deadline).contains(&now),
                "an attempt begins after the requested pause, and before the deadline"
            ),
            Next::Wait(wait) => assert!(now + wait <= self.deadline, "no wait outlasts the deadline"),
            Next::End(end) => assert!(
                self.is_answered || self.attempts.is_empty() || now >= self.deadline,
                "{end:?}, while an attempt may still succeed"
            ),
        }
        next
    }

    /// Reports the attempts that the policy has just admitted or refused.
    pub(super) fn observe(&mut self, decisions: &Decisions) {
        for (number, timeout) in self.attempts.clone() {
            let (None, Some((now, decision))) = (timeout, decisions[number]) else { continue };
            if decision.is_err() {
                self.attempts.remove(&number);
                self.call.report(Report::Refused, at(now), |_| 0);
                continue;
            }
            assert!(self.admissions <= self.config.max_retries, "max_retries holds, hedges included");
            assert!(
                self.config.idempotent || self.admissions == self.without_effect,
                "a call that is not idempotent takes effect at most once"
            );
            self.admissions += 1;
            self.attempts.insert(number, Some(now + self.attempt_time(now)));
            self.call.report(Report::Admitted, at(now), |_| 0);
        }
    }

    /// Ends an attempt with a result that has this `outcome`. An attempt that still waits is withdrawn.
    pub(super) fn end(&mut self, number: usize, outcome: Outcome, now: Duration, dice: &mut Dice) {
        let Some(timeout) = self.attempts.remove(&number).flatten() else {
            return self.call.report(Report::Refused, at(now), |_| 0);
        };
        let overloaded = Class::Overloaded { retry_after: self.config.timeout * dice.roll(0..=4) / 8 };
        let class = match outcome {
            Outcome::Succeeded => Class::Succeeded,
            Outcome::Ignored => dice.pick(&[Class::Permanent, overloaded]),
            Outcome::Failed if now < timeout => dice.pick(&[Class::Failed, Class::NotSent, overloaded]),
            Outcome::Failed | Outcome::Cancelled => Class::Failed,
        };
        if let Class::Overloaded { retry_after } = class {
            self.paused_until = self.paused_until.max(now + retry_after);
        }
        self.without_effect += u32::from(matches!(class, Class::NotSent | Class::Overloaded { .. }));
        self.is_answered |= matches!(class, Class::Succeeded | Class::Permanent);
        self.call.report(Report::Ended(class), at(now), |upto| dice.roll(0..=upto - 1));
    }
}
