//! A policy: circuit breaker, retry budget, bulkhead and rate limiter, composed into one state machine.
//!
//! Applications use `driver::admission::SharedPolicy`. An event loop of your own uses [`Policy`], which guards each attempt:
//!
//! ```text
//! deadline, retries, hedges      breaker -> retry budget -> bulkhead -> rate limit      the service
//! '----- retry::Call -----'  ->  '------------ Policy, for each attempt ---------'  ->
//! ```
//!
//! # Promises
//! Below, a *place* is one of the bulkhead's `max_calls` slots, and a *cell* is one unit of the rate limit.
//! - **Admission is atomic.** The policy first asks every part, and then charges either all of them or none.
//!   So the order above only decides which reason a refusal names. With nested layers, in contrast, a cell is
//!   lost whenever an inner layer refuses.
//! - **No permit is lost.** A call has one token from its request until it finishes. [`Request::Finish`]
//!   frees its place and its probe, whether the call is waiting or running, and whatever the breaker has done
//!   meanwhile.
//! - **Calls wait only for a place, a cell or the end of a [pause](Policy::pause)**, first come, first
//!   served. While the breaker refuses calls, no call waits.
//! - **A call that the quota cannot serve in time is refused immediately.** The estimate assumes one cell for
//!   each call ahead of it in the queue.
//! - **The breaker is consulted when a call starts.** So a call never passes a breaker that opened while it
//!   waited, and its time in the queue does not count towards being slow.
//! - **A call that is shed consumes nothing.** A [`Shedder`] finds the calls that have waited too long to
//!   meet their deadline.
//! - **A call keeps its place after its lease has expired.** The breaker counts a failure, but the service is
//!   still busy with the call.
//!
//! ```
//! use core::time::Duration;
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::resilience::policy::{Config, Notice, Policy, Request};
//! use quorate::resilience::{breaker, retry::Attempt};
//! use quorate::{id::RequestId, time::Time};
//!
//! let policy = Policy::new(Config { breaker: Some(breaker::Config::consecutive(5)), ..Config::default() })?;
//! let acquire = Request::Acquire { id: RequestId(1), attempt: Attempt::First, max_wait: Duration::ZERO };
//! let (policy, effects) = policy.stepped(Input::Request(acquire), Time::ZERO, &[]);
//! assert!(matches!(effects[..], [Effect::Notify { notice: Notice::Admitted { .. }, .. }]));
//! assert_eq!(policy.running(), 1);
//! # Ok::<(), quorate::config::ConfigError>(())
//! ```

mod hang;
mod interface;
mod shedder;

use core::time::Duration;

use super::breaker::{self, Breaker, Change, Event};
use super::queue::Queue;
use super::rate_limit::{Bucket, Quota};
use super::retry::{Attempt, Budget};
use super::{Deadline, Outcome, Token};
use crate::config::{ConfigError, require};
use crate::durable::{DurableState, Image, Recover, RecoverError};
use crate::id::{RequestId, no_nodes_inside};
use crate::machine::{Context, Input, InputOf, Machine, Never};
use crate::time::{Delay, Time};

pub use hang::HangDetector;
pub use interface::{Config, Notice, Refusal, Request};
pub use shedder::{Candidate, Shedder};

/// A policy. See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Policy {
    breaker: Option<Breaker>,
    budget: Option<Budget>,
    queue: Queue<Stage>,
    quota: Option<Quota>,
    bucket: Bucket,
    /// The end of the pause that the service has asked for. No call starts before then.
    #[cfg_attr(feature = "serde", serde(skip))]
    pause: Option<Deadline>,
    #[cfg_attr(feature = "serde", serde(skip))]
    max_pause: Duration,
}

/// The state of a call.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
enum Stage {
    Waiting(Attempt),
    /// Holds the token that the breaker issued for this call, if the policy has a breaker.
    Running(Option<Token>),
}

no_nodes_inside!(Policy, Request, Notice);

#[cfg(feature = "serde")]
crate::serial::deserialize_checked!(
    Policy<> { breaker, budget, queue, quota, bucket; pause, max_pause }
    |policy| policy.check()
);

impl Machine for Policy {
    type Config = Config;
    type Message = Never;
    /// The timer is set while calls are waiting. Every request also processes whatever is due, just as the
    /// timer does.
    type Timer = ();
    type Request = Request;
    type Cell = Never;
    type Entry = Never;
    type Notice = Notice;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        self.step_shedding(input, cx, |_| false);
    }
}

/// A policy has no durable state: after a restart it is new.
impl Recover for Policy {
    fn recover(
        config: Config,
        _stored: &(impl DurableState<Never, Never> + ?Sized),
        _applied: u64,
    ) -> Result<Self, RecoverError> {
        Self::new(config).map_err(RecoverError::config)
    }

    fn check_durable_state(&self, _image: &Image<Never, Never>) -> Result<(), &'static str> {
        Ok(())
    }
}

impl Policy {
    /// Creates a policy without calls, and allocates all its memory.
    ///
    /// # Errors
    /// [`ConfigError`], if `config` is invalid.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        let Config { breaker, budget, bulkhead, quota } = config;
        bulkhead.validate()?;
        let (calls, tokens) = (bulkhead.max_calls, breaker.map_or(u32::MAX, |breaker| breaker.max_in_flight));
        require!(tokens >= calls, "max_in_flight", "is {tokens}, but must be at least max_calls, {calls}");
        let breaker = breaker.map(Breaker::new).transpose()?;
        Ok(Self {
            breaker,
            budget,
            queue: Queue::new(bulkhead),
            quota,
            bucket: Bucket::default(),
            pause: None,
            max_pause: Duration::ZERO,
        })
    }

    /// Like [`step`](Machine::step), but asks `sheds` before a waiting call starts. If it returns `true`, the call is
    /// dismissed with [`Refusal::TimedOut`], and its place and its cell go to the next call. See [`Shedder`].
    pub fn step_shedding(
        &mut self,
        input: InputOf<Self>,
        cx: &mut impl Context<Self>,
        sheds: impl Fn(&Candidate) -> bool,
    ) {
        // A policy persists nothing, so there is no fsync to wait for, and every notice in this file can use
        // `notify_immediate`.
        let (now, had_timer) = (cx.now(), self.waiting() > 0);
        self.pass_time(now, cx);
        self.serve_queue(now, cx, &sheds);
        if let Input::Request(request) = input {
            self.on_request(request, now, cx);
            self.serve_queue(now, cx, &sheds);
        }
        match self.next_change(now) {
            Some(after) => cx.set_timer((), Delay::exactly(after)),
            None if had_timer => cx.cancel_timer(()),
            None => {}
        }
    }

    fn pass_time(&mut self, now: Time, cx: &mut impl Context<Self>) {
        self.bucket.observe(now);
        self.pause.take_if(|pause| pause.left(now).is_zero());
        while let Some(event) = self.breaker.as_mut().and_then(|it| it.poll(now, |upto| cx.choose(upto))) {
            match event {
                Event::HalfOpened => cx.notify_immediate(Notice::Changed(Change::HalfOpened)),
                Event::LeaseExpired { change: Some(change), .. } => {
                    cx.notify_immediate(Notice::Changed(change));
                }
                Event::LeaseExpired { change: None, .. } => {}
            }
        }
        while let Some(token) = self.queue.time_out(now) {
            cx.notify_immediate(Notice::Dismissed { token, reason: Refusal::TimedOut });
        }
    }

    /// Starts or dismisses waiting calls in order, and stops at the first one that must keep waiting.
    fn serve_queue(&mut self, now: Time, cx: &mut impl Context<Self>, sheds: &impl Fn(&Candidate) -> bool) {
        while let Some((token, &Stage::Waiting(attempt))) = self.queue.first_waiting() {
            if let Some(reason) = self.refusal(attempt, now) {
                _ = self.queue.end(&token);
                cx.notify_immediate(Notice::Dismissed { token, reason });
            } else if self.queue.has_place() && self.next_cell(now).is_zero() {
                if sheds(&self.candidate(token.clone(), now)) {
                    _ = self.queue.end(&token);
                    cx.notify_immediate(Notice::Dismissed { token, reason: Refusal::TimedOut });
                    continue;
                }
                let running = self.take_from_all(attempt, now);
                self.queue.start(running);
                cx.notify_immediate(Notice::Started { token });
            } else {
                return;
            }
        }
    }

    /// Describes the call at the head of the queue, whose token is `token`, so that the shedder can decide
    /// whether to drop it.
    fn candidate(&self, token: Token, now: Time) -> Candidate {
        let mut waits = self.queue.waits(now);
        let (waited, left) = waits.next().unwrap_or_default();
        let has_rivals = waits.nth_back(1).is_some_and(|(other, _)| other.saturating_mul(2) < waited);
        Candidate { token, left, has_rivals }
    }

    fn on_request(&mut self, request: Request, now: Time, cx: &mut impl Context<Self>) {
        let reply = match request {
            Request::Acquire { id, attempt, max_wait } => self.acquire(id, attempt, max_wait, now),
            Request::Finish { token, outcome } => return self.finish(token, outcome, now, cx),
            Request::SetMode(mode) => Notice::ModeSet(self.breaker.as_mut().map(|breaker| {
                breaker.set_mode(mode);
                mode
            })),
            Request::SetQuota(quota) => {
                match (self.quota, quota) {
                    (Some(from), Some(to)) => self.bucket.convert(from, to, now),
                    _ => self.bucket = Bucket::new(0, now),
                }
                self.quota = quota;
                Notice::QuotaSet
            }
        };
        cx.notify_immediate(reply);
    }

    fn acquire(&mut self, id: RequestId, attempt: Attempt, max_wait: Duration, now: Time) -> Notice {
        if let Some(reason) = self.refusal(attempt, now) {
            return Notice::Refused { id, reason };
        }
        let (next_cell, may_wait) = (self.next_cell(now), self.queue.may_wait(max_wait));
        if self.queue.may_run() && next_cell.is_zero() {
            let running = self.take_from_all(attempt, now);
            Notice::Admitted { id, token: self.queue.run(running) }
        } else if may_wait && self.spare_cell(now) < max_wait {
            Notice::Queued { id, token: self.queue.wait(Stage::Waiting(attempt), max_wait, now) }
        } else if may_wait || self.queue.has_place() {
            Notice::Refused { id, reason: Refusal::Limited { retry_after: self.spare_cell(now) } }
        } else {
            Notice::Refused { id, reason: Refusal::Full }
        }
    }

    fn finish(&mut self, token: Token, outcome: Outcome, now: Time, cx: &mut impl Context<Self>) {
        // Free the bulkhead slot before we tell the breaker. The breaker may reject the outcome because it
        // has changed state since, and the slot must not leak then.
        let stage = match self.queue.end(&token) {
            Ok(stage) => stage,
            Err(reason) => return cx.notify_immediate(Notice::FinishRefused { token, reason }),
        };
        cx.notify_immediate(Notice::Finished { token, outcome });
        if let (Stage::Running(Some(inner)), Some(breaker)) = (stage, &mut self.breaker)
            && let Ok(Some(change)) = breaker.finish(inner, outcome, now, |upto| cx.choose(upto))
        {
            cx.notify_immediate(Notice::Changed(change));
        }
    }

    /// Why the call must be refused outright, if the breaker or the retry budget rejects it. Calls never
    /// queue for either.
    fn refusal(&self, attempt: Attempt, now: Time) -> Option<Refusal> {
        match self.breaker.as_ref().map(|breaker| breaker.admits(now)) {
            // Ignore a full breaker. It has at least as many slots as the bulkhead, so the bulkhead is full
            // too, and the call may queue for that.
            None | Some(Ok(()) | Err(breaker::Refusal::Full { .. })) => {}
            Some(Err(refusal)) => return Some(Refusal::Breaker(refusal)),
        }
        let unpaid = attempt != Attempt::First && self.budget.is_some_and(|budget| budget.available() == 0);
        unpaid.then_some(Refusal::Budget)
    }

    /// How long until the rate limit has a cell (one unit) available and any pause is over.
    fn next_cell(&self, now: Time) -> Duration {
        let replenished = Duration::from_nanos(self.quota.map_or(0, |quota| self.bucket.wait(quota, 1, now)));
        replenished.max(self.pause_left(now))
    }

    fn pause_left(&self, now: Time) -> Duration {
        self.pause.map_or(Duration::ZERO, |mut pause| pause.left(now))
    }

    /// How long a new call would have to wait for the rate limit, given that each call already in the queue
    /// takes one cell (one unit of the quota) first.
    fn spare_cell(&self, now: Time) -> Duration {
        let pause = self.pause_left(now);
        let Some(quota) = self.quota else { return pause };
        let interval = quota.interval();
        let claimed = interval.saturating_mul(u32::try_from(self.waiting()).unwrap_or(u32::MAX));
        // Cells accumulate during a pause, but only up to the burst. So if the pause outlasts the debt, count
        // from the end of the pause.
        let all_replenished = Duration::from_nanos(self.bucket.debt(now)).max(pause).saturating_add(claimed);
        let all_served = all_replenished.saturating_sub(interval.saturating_mul(quota.burst() - 1));
        let all_gone = self.queue.last_timeout().map_or(Duration::MAX, |last| last.since(now));
        all_served.min(all_gone.saturating_add(interval)).max(pause)
    }

    /// Charges a call that is starting to the retry budget, the rate limit and the breaker. The caller has
    /// checked that all of them admit it.
    fn take_from_all(&mut self, attempt: Attempt, now: Time) -> Stage {
        match &mut self.budget {
            Some(budget) if attempt == Attempt::First => budget.deposit(),
            Some(budget) => _ = budget.withdraw(),
            None => {}
        }
        if let Some(quota) = self.quota {
            _ = self.bucket.take(quota, 1, 0, now);
        }
        Stage::Running(self.breaker.as_mut().and_then(|breaker| breaker.acquire(now, |_| 0).ok()))
    }

    /// When to set the timer: the earliest time at which a waiting call times out, the rate limit lets one
    /// start, or a lease expires, which may open the breaker. Returns `None` if no call is waiting.
    fn next_change(&self, now: Time) -> Option<Duration> {
        let timeout = self.queue.next_timeout()?.since(now);
        let cell = self.queue.has_place().then(|| self.next_cell(now));
        let busy = self.breaker.as_ref().filter(|breaker| breaker.in_flight() > 0);
        let lease = busy.map(|breaker| breaker.next_lease_expires_in(now));
        [Some(timeout), cell, lease].into_iter().flatten().min()
    }

    /// Starts no call for `retry_after`, because the service asked for that; but at most for the [limit](Self::set_max_pause).
    /// A longer pause that has begun continues. Call this before you finish the declined call, whose place would start another.
    ///
    /// A call waits for the end of the pause if its `max_wait` allows that. Otherwise it gets [`Refusal::Limited`].
    pub fn pause(&mut self, retry_after: Duration, now: Time) {
        let wait = retry_after.min(self.max_pause);
        if wait > self.pause_left(now) {
            self.pause = Some(Deadline::within(wait, now));
        }
    }

    /// Limits each [pause](Self::pause), and the rest of the current one. The default is 0: the policy never pauses. Waiting calls
    /// start at the next step. A serialised policy omits the pause and this limit.
    pub fn set_max_pause(&mut self, limit: Duration, now: Time) {
        self.max_pause = limit;
        if self.pause_left(now) > limit {
            self.pause = Some(Deadline::within(limit, now));
        }
    }

    /// [Extends the lease](Breaker::extend_lease) of a running call.
    pub fn extend_lease(&mut self, token: &Token, length: Duration) {
        if let (Some(Stage::Running(Some(inner))), Some(breaker)) = (self.queue.get(token), &mut self.breaker)
        {
            breaker.extend_lease(inner, length);
        }
    }

    /// [Limits the open time](Breaker::limit_open_time) to the `pause` with which the service has refused a running call.
    pub fn limit_open_time(&mut self, token: &Token, pause: Duration) {
        if let (Some(Stage::Running(Some(inner))), Some(breaker)) = (self.queue.get(token), &mut self.breaker)
        {
            breaker.limit_open_time(inner, pause);
        }
    }

    /// Lets only `limit` calls run, but at least 1 and at most `max_calls`: for an [adaptive limit](super::adaptive).
    /// Running calls keep their places. Waiting calls start at the next step. A serialised policy omits this limit.
    pub fn set_limit(&mut self, limit: u32) {
        self.queue.set_limit(limit);
    }

    /// How many calls may run at once.
    #[must_use]
    pub const fn limit(&self) -> u32 {
        self.queue.limit()
    }

    /// The breaker, as of the last step.
    #[must_use]
    pub const fn breaker(&self) -> Option<&Breaker> {
        self.breaker.as_ref()
    }

    /// The retry budget.
    #[must_use]
    pub const fn budget(&self) -> Option<&Budget> {
        self.budget.as_ref()
    }

    /// The number of running calls.
    #[must_use]
    pub fn running(&self) -> usize {
        self.queue.running()
    }

    /// The number of waiting calls.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.queue.waiting()
    }

    /// The tokens of the running calls and then of the waiting ones, oldest first.
    pub fn outstanding(&self) -> impl Iterator<Item = Token> {
        self.queue.calls().into_iter().map(|(token, _)| token)
    }

    /// The representative of all policies that behave alike, as in [`Breaker::canonicalize`]. `now` is the time of the
    /// last step.
    #[must_use]
    pub fn canonicalize(&self, now: Time) -> Self {
        let queue = self.queue.canonicalize(now, |stage| match (stage, &self.breaker) {
            (Stage::Running(Some(inner)), Some(breaker)) => {
                Stage::Running(Some(breaker.canonicalize_token(inner)))
            }
            _ => stage.clone(),
        });
        let breaker = self.breaker.as_ref().map(|breaker| breaker.canonicalize(now));
        let pause = self.pause.map(|pause| pause.canonicalize(now));
        Self { breaker, queue, pause, bucket: self.bucket.canonicalize(now), ..*self }
    }

    /// The name of `token` in [canonical form](Self::canonicalize). All ended tokens become one.
    pub fn canonicalize_token(&self, token: &Token) -> Token {
        self.queue.canonicalize_token(token)
    }

    /// Checks the invariants that hold for every policy made by [`new`](Self::new).
    ///
    /// # Errors
    /// A short description of the violated invariant.
    pub fn check(&self) -> Result<(), &'static str> {
        self.queue.check(|stage| matches!(stage, Stage::Waiting(_)))?;
        let Some(breaker) = &self.breaker else { return Ok(()) };
        if breaker.config().max_in_flight < self.queue.config().max_calls {
            return Err("the breaker has fewer places than the bulkhead");
        }
        breaker.check()
    }
}
