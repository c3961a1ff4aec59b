//! The reference models of a rate limit and of a policy, on a clock that never goes back.
//!
//! The adaptive limit and the shedder are heuristics, so the reference takes their decisions as facts. A policy must obey them.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::resilience::policy::Refusal;
use quorate::resilience::retry::Attempt;
use quorate::resilience::{Outcome, breaker, rate_limit};

use super::breaker::{BreakerModel, Ticket};

/// A token bucket.
#[derive(Clone, Copy)]
pub(crate) struct BucketModel {
    pub(crate) interval: Duration,
    pub(crate) burst: u32,
    pub(crate) full_at: Duration,
}

impl BucketModel {
    pub(crate) fn wait(&self, cells: u32, now: Duration) -> Duration {
        self.full_at.saturating_sub(now + self.interval * (self.burst - cells))
    }

    pub(crate) fn take(&mut self, cells: u32, now: Duration) {
        self.full_at = self.full_at.max(now) + self.interval * cells;
    }

    /// Takes `cells` if they are available within `max_wait`, and returns the wait.
    pub(crate) fn reserve(
        &mut self,
        cells: u32,
        max_wait: Duration,
        now: Duration,
    ) -> Result<Duration, rate_limit::Refusal> {
        if cells > self.burst {
            return Err(rate_limit::Refusal::ExceedsBurst);
        }
        let wait = self.wait(cells, now);
        if wait > max_wait {
            return Err(rate_limit::Refusal::Limited { retry_after: wait });
        }
        self.take(cells, now);
        Ok(wait)
    }

    /// The bucket `new`, with the used and the reserved cells of this one.
    pub(crate) fn moved_to(self, new: Self, now: Duration) -> Self {
        let scale = |time: Duration| {
            let nanos = (time.as_nanos() * new.interval.as_nanos()).div_ceil(self.interval.as_nanos());
            Duration::from_nanos(nanos.try_into().unwrap())
        };
        let debt = self.full_at.saturating_sub(now);
        let used = debt.min(self.interval * self.burst);
        Self { full_at: now + scale(used).min(new.interval * new.burst) + scale(debt - used), ..new }
    }
}

/// A bucket for each key, of which at most `max_keys` are in use.
pub(crate) struct KeyedModel {
    pub(crate) buckets: [BucketModel; 7],
    pub(crate) max_keys: usize,
}

impl KeyedModel {
    pub(crate) fn check(&mut self, key: usize, cells: u32, now: Duration) -> Result<(), rate_limit::Refusal> {
        let mut after = self.buckets;
        after[key].reserve(cells, Duration::ZERO, now)?;
        if after.iter().filter(|it| it.full_at > now).count() > self.max_keys {
            return Err(rate_limit::Refusal::TooManyKeys);
        }
        self.buckets = after;
        Ok(())
    }

    pub(crate) fn set_quota(&mut self, new: BucketModel, now: Duration) {
        self.buckets = self.buckets.map(|old| old.moved_to(new, now));
    }
}

/// A retry budget, in tenths of a retry.
#[derive(Clone, Copy)]
pub(crate) struct BudgetModel {
    pub(crate) deposit: u32,
    pub(crate) balance: u32,
    pub(crate) most: u32,
}

#[derive(Clone, Copy)]
pub(crate) struct Waiter {
    call: usize,
    attempt: Attempt,
    since: Duration,
    until: Duration,
    full: Option<Duration>,
}

/// When each call was admitted or refused, by its number.
pub(crate) type Decisions = Vec<Option<(Duration, Result<(), Refusal>)>>;

#[derive(Default)]
pub(crate) struct PolicyModel {
    pub(crate) now: Duration,
    pub(crate) breaker: Option<BreakerModel>,
    pub(crate) budget: Option<BudgetModel>,
    pub(crate) bucket: Option<BucketModel>,
    /// The calls that a shedder was seen to refuse.
    pub(crate) shed: Vec<usize>,
    pub(crate) limit: u32,
    pub(crate) max_waiting: usize,
    pub(crate) max_pause: Duration,
    pub(crate) paused_until: Duration,
    /// The start and the ticket of each running call.
    pub(crate) running: BTreeMap<usize, (Duration, Option<Ticket>)>,
    pub(crate) waiting: Vec<Waiter>,
    pub(crate) decisions: Decisions,
    /// Each waiting call that could start: its number, the rest of its wait, and whether it had rivals.
    pub(crate) candidates: Vec<(usize, Duration, bool)>,
}

impl PolicyModel {
    /// Returns the number of the call. Only a call with a `full` time can be shed.
    pub(crate) fn acquire(&mut self, attempt: Attempt, max_wait: Duration, full: Option<Duration>) -> usize {
        self.step();
        let call = self.decisions.len();
        self.decisions.push(None);
        let may_wait = !max_wait.is_zero() && self.waiting.len() < self.max_waiting;
        let retry_after = self.spare_cell_at() - self.now;
        match self.refusal(attempt) {
            Some(refusal) => self.refuse(call, refusal),
            None if self.can_start() => self.start(call, attempt),
            None if !may_wait && !self.has_place() => self.refuse(call, Refusal::Full),
            None if !may_wait || retry_after >= max_wait => {
                self.refuse(call, Refusal::Limited { retry_after });
            }
            None => {
                self.waiting.push(Waiter {
                    call,
                    attempt,
                    since: self.now,
                    until: self.now + max_wait,
                    full,
                });
            }
        }
        call
    }

    pub(crate) fn finish(&mut self, call: usize, outcome: Outcome) {
        self.step();
        let now = self.now;
        if let Some((breaker, ticket)) = self.lease_of(call) {
            _ = breaker.finish(ticket, outcome, now);
        }
        self.running.remove(&call);
        self.waiting.retain(|waiter| waiter.call != call);
        self.step();
    }

    pub(crate) fn lease_of(&mut self, call: usize) -> Option<(&mut BreakerModel, Ticket)> {
        let (_, ticket) = self.running.get(&call)?;
        self.breaker.as_mut().zip(*ticket)
    }

    pub(crate) fn set_mode(&mut self, mode: breaker::Mode) {
        self.step();
        self.breaker.iter_mut().for_each(|breaker| breaker.set_mode(mode));
        self.step();
    }

    pub(crate) fn set_quota(&mut self, bucket: Option<BucketModel>) {
        self.step();
        self.bucket = bucket.map(|new| self.bucket.map_or(new, |old| old.moved_to(new, self.now)));
        self.step();
    }

    pub(crate) fn pause(&mut self, retry_after: Duration) {
        self.paused_until = self.paused_until.max(self.now + retry_after.min(self.max_pause));
    }

    pub(crate) fn set_max_pause(&mut self, limit: Duration) {
        self.max_pause = limit;
        self.paused_until = self.paused_until.min(self.now + limit);
    }

    /// Ends the leases and the waits that can end now.
    pub(crate) fn step(&mut self) {
        self.breaker.iter_mut().for_each(|breaker| breaker.pass_time(self.now));
        let waiting = std::mem::take(&mut self.waiting);
        for (position, &waiter) in waiting.iter().enumerate() {
            match self.refusal(waiter.attempt) {
                _ if waiter.until <= self.now => self.refuse(waiter.call, Refusal::TimedOut),
                Some(refusal) if self.waiting.is_empty() => self.refuse(waiter.call, refusal),
                _ if !self.can_start() => self.waiting.push(waiter),
                _ => self.start_or_shed(waiter, &waiting[position + 1..]),
            }
        }
    }

    fn start_or_shed(&mut self, waiter: Waiter, behind: &[Waiter]) {
        let waited = |waiter: &Waiter| self.now.saturating_sub(waiter.since);
        let rivals = behind.iter().filter(|it| it.until > self.now && 2 * waited(it) < waited(&waiter));
        let has_rivals = rivals.count() >= 2;
        let left = waiter.until - self.now;
        self.candidates.push((waiter.call, left, has_rivals));
        if self.shed.contains(&waiter.call) {
            assert!(waiter.full.is_some_and(|full| left < full), "only a call that has lost time is shed");
            self.refuse(waiter.call, Refusal::TimedOut);
        } else {
            self.start(waiter.call, waiter.attempt);
        }
    }

    /// When time alone can next end a wait.
    pub(crate) fn next_change(&self) -> Option<Duration> {
        let timeout = self.waiting.iter().map(|waiter| waiter.until).min()?;
        let expiry = self.breaker.as_ref().and_then(BreakerModel::next_expiry).unwrap_or(timeout);
        let cell = if self.has_place() { self.next_cell_at() } else { timeout };
        Some(timeout.min(expiry).min(cell))
    }

    fn refusal(&self, attempt: Attempt) -> Option<Refusal> {
        let is_unpaid = attempt != Attempt::First && self.budget.is_some_and(|budget| budget.balance < 10);
        match self.breaker.as_ref().and_then(|breaker| breaker.refusal(self.now)) {
            None | Some(breaker::Refusal::Full { .. }) => is_unpaid.then_some(Refusal::Budget),
            Some(refusal) => Some(Refusal::Breaker(refusal)),
        }
    }

    fn has_place(&self) -> bool {
        self.running.len() < self.limit as usize
    }

    fn can_start(&self) -> bool {
        self.waiting.is_empty() && self.has_place() && self.next_cell_at() == self.now
    }

    fn next_cell_at(&self) -> Duration {
        let resumed = self.now.max(self.paused_until);
        resumed + self.bucket.map_or(Duration::ZERO, |bucket| bucket.wait(1, resumed))
    }

    /// A cell is left over once each waiting call has had one, or one interval after the last of them has left.
    fn spare_cell_at(&self) -> Duration {
        let mut at = self.next_cell_at();
        let last = self.waiting.iter().map(|waiter| waiter.until).max();
        let (Some(mut bucket), Some(last)) = (self.bucket, last) else { return at };
        for _ in &self.waiting {
            bucket.take(1, at);
            at += bucket.wait(1, at);
        }
        at.min(last + bucket.interval).max(self.paused_until)
    }

    fn start(&mut self, call: usize, attempt: Attempt) {
        match &mut self.budget {
            Some(budget) if attempt == Attempt::First => {
                budget.balance = budget.most.min(budget.balance + budget.deposit);
            }
            Some(budget) => budget.balance -= 10,
            None => {}
        }
        self.bucket.iter_mut().for_each(|bucket| bucket.take(1, self.now));
        let ticket = self.breaker.as_mut().map(|breaker| breaker.acquire(self.now).unwrap());
        self.running.insert(call, (self.now, ticket));
        self.decisions[call] = Some((self.now, Ok(())));
    }

    fn refuse(&mut self, call: usize, refusal: Refusal) {
        self.decisions[call] = Some((self.now, Err(refusal)));
    }
}
