//! Retries with exponential backoff and jitter, and hedged requests, within a deadline.
//!
//! A [`Call`] decides when the attempts of one call begin. A [`Budget`], usually that of a [policy](super::policy), limits
//! the retries of all calls together. A *hedge* is a further attempt beside a slow one (Dean and Barroso, "The Tail at
//! Scale", 2013).
//!
//! # Promises
//! - A call that is not idempotent takes effect at most once: it is never hedged, and repeated only after an attempt
//!   that certainly had no effect.
//! - No attempt begins after the deadline, or before the time that an overloaded service asked for. Over a
//!   `driver::routing::BalanceService`, an attempt at another server need not wait for that time.
//! - A call gives up at once if its backoff would outlast the deadline, but never while an attempt may still succeed.
//!
//! ```
//! use quorate::resilience::retry::{Attempt, Call, Class, Config, End, Next, Report};
//! use quorate::time::Time;
//!
//! let mut call = Call::new(Config::default());
//! assert_eq!(call.poll(Time::ZERO), Next::Begin(Attempt::First));
//! call.report(Report::Ended(Class::NotSent), Time::ZERO, |n| n / 2);
//! let Next::Wait(backoff) = call.poll(Time::ZERO) else { panic!("a call that was not sent is repeated") };
//! let now = Time::ZERO.after(backoff);
//! assert_eq!(call.poll(now), Next::Begin(Attempt::Retry));
//! call.report(Report::Ended(Class::Failed), now, |n| n / 2);
//! assert_eq!(call.poll(now), Next::End(End::NotRepeatable)); // it may have taken effect
//! ```

mod budget;
#[cfg(feature = "serde")]
mod optional;

use core::time::Duration;

use super::backoff::draw;
use super::{Backoff, Deadline, Outcome};
use crate::id::no_nodes_inside;
use crate::machine::{Context, Input, InputOf, Machine, Never};
use crate::time::{Delay, Time};

pub use budget::Budget;

/// The rules for the attempts of one call. Every value is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Config {
    /// The deadline of the call, with all its attempts and waits. Default: 30 s.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::duration"))]
    pub timeout: Duration,
    /// The caller abandons an attempt after this time, and reports [`Class::Failed`]. Default: only at the deadline.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::optional"))]
    pub attempt_timeout: Option<Duration>,
    /// Whether the call may take effect more than once. Default: no.
    pub idempotent: bool,
    /// The most attempts after the first, hedges included. Default: 2.
    pub max_retries: u32,
    /// The backoff after [`Class::NotSent`]; `None` (in a file, `false`) for no retry.
    /// Default: full jitter from 50 ms to 10 s.
    #[cfg_attr(feature = "serde", serde(with = "optional"))]
    pub not_sent: Option<Backoff>,
    /// The same after [`Class::Failed`], if the call is idempotent. Default: from 100 ms.
    #[cfg_attr(feature = "serde", serde(with = "optional"))]
    pub failed: Option<Backoff>,
    /// The same after [`Class::Overloaded`], in addition to its `retry_after`. Default: from 1 s, or from 50 ms
    /// if a balancer sends the retry to another server. `HttpRules` also uses it for an idempotent call after a 503
    /// with `Retry-After`.
    #[cfg_attr(feature = "serde", serde(with = "optional"))]
    pub overloaded: Option<Backoff>,
    /// An idempotent call is hedged when its latest attempt has run for this long. Default: never.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::optional"))]
    pub hedge_after: Option<Duration>,
}

impl Default for Config {
    fn default() -> Self {
        let from = |ms| Some(Backoff::full_jitter(Duration::from_millis(ms), Duration::from_secs(10)));
        Self {
            timeout: Duration::from_secs(30),
            attempt_timeout: None,
            idempotent: false,
            max_retries: 2,
            not_sent: from(50),
            failed: from(100),
            overloaded: from(1000),
            hedge_after: None,
        }
    }
}

/// The class of a result. A *classifier* is a function from results to classes, such as [`Class::of`]. It decides both
/// what is repeated and [what a breaker counts](Self::availability).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub enum Class {
    /// The attempt succeeded.
    Succeeded,
    /// The service rejected the request itself, and would do so again: HTTP 400 or 404.
    Permanent,
    /// The request certainly did not reach the service: the connection was refused.
    NotSent,
    /// The attempt failed, and may have taken effect: a timeout, or HTTP 500 or 503.
    Failed,
    /// The service declined the request without effect: HTTP 429.
    Overloaded {
        /// The pause that the service asked for, or zero.
        retry_after: Duration,
    },
}

impl Class {
    /// The simplest classifier: every error is [`Failed`](Self::Failed).
    pub const fn of<T, E>(result: &Result<T, E>) -> Self {
        if result.is_ok() { Self::Succeeded } else { Self::Failed }
    }

    /// What a breaker counts: the [`health`](Self::health), except that a declined request is ignored. That request may concern
    /// only one user's quota.
    #[must_use]
    pub const fn availability(self) -> Outcome {
        match self {
            Self::Overloaded { .. } => Outcome::Ignored,
            _ => self.health(),
        }
    }

    /// What the result means for the health of the service. A permanent error such as "not found" is an answer, so it
    /// counts as a success. Otherwise a service with many such answers could never close its breaker.
    #[must_use]
    pub const fn health(self) -> Outcome {
        match self {
            Self::Permanent => Outcome::Succeeded,
            _ => self.outcome(),
        }
    }

    /// Like [`health`](Self::health), but a permanent error is ignored. Use it if such errors arise before the service is reached.
    #[must_use]
    pub const fn outcome(self) -> Outcome {
        match self {
            Self::Succeeded => Outcome::Succeeded,
            Self::Permanent => Outcome::Ignored,
            Self::NotSent | Self::Failed | Self::Overloaded { .. } => Outcome::Failed,
        }
    }
}

/// The kind of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub enum Attempt {
    /// The first attempt of a call.
    First,
    /// All earlier attempts have failed.
    Retry,
    /// An earlier attempt is still in flight.
    Hedge,
}

/// What happened to an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub enum Report {
    /// It was admitted and runs. [`Config::hedge_after`] counts from here, so that waiting in a queue causes no hedge.
    Admitted,
    /// A policy or a budget refused it.
    Refused,
    /// It has a result.
    Ended(Class),
}

/// What the caller does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub enum Next {
    /// Begin an attempt, and poll again.
    Begin(Attempt),
    /// Poll again after this time, or after the next report.
    Wait(Duration),
    /// Cancel the attempts in flight: the call has ended.
    End(End),
}

/// Why a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub enum End {
    /// An attempt succeeded, or had a permanent error.
    Answered,
    /// The class of the last error allows no retry of this call.
    NotRepeatable,
    /// [`Config::max_retries`] is reached.
    Exhausted,
    /// The last attempt was refused.
    Refused,
    /// The deadline has passed, or would pass during the backoff.
    Deadline,
}

/// The attempts of one call. See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Call {
    config: Config,
    deadline: Deadline,
    /// The attempts that began and were not refused.
    attempts: u32,
    in_flight: u32,
    /// When the next attempt begins, if one is planned.
    next: Option<Deadline>,
    /// The end of the pause that the service asked for.
    pause: Deadline,
    /// Whether the next attempt would go to a server that this call has not tried.
    has_alternative: bool,
    /// How many attempts a server has declined because of a quota, as opposed to an outage.
    quota_refusals: u32,
    end: Option<End>,
}

no_nodes_inside!(Call, Report, Next);

impl Call {
    /// Creates a call. Its timeout counts from the first [`poll`](Self::poll).
    #[must_use]
    pub const fn new(config: Config) -> Self {
        let over = Deadline::within(Duration::ZERO, Time::ZERO);
        // We don't know the time yet. A `Deadline` counts from the lowest clock reading that it has seen, so
        // starting at the maximum makes it count from the first `poll`.
        let deadline = Deadline::within(config.timeout, Time(u64::MAX));
        Self {
            config,
            deadline,
            attempts: 0,
            in_flight: 0,
            next: Some(over),
            pause: over,
            has_alternative: false,
            quota_refusals: 0,
            end: None,
        }
    }

    /// Decides what happens at `now`.
    pub fn poll(&mut self, now: Time) -> Next {
        let left = self.left(now);
        let pause = self.binding_pause(now);
        if left.is_zero() {
            self.end.get_or_insert(End::Deadline);
        }
        if let Some(end) = self.end {
            return Next::End(end);
        }
        let wait = self.next.as_mut().map_or(left, |next| next.left(now).max(pause).min(left));
        if !wait.is_zero() {
            return Next::Wait(wait);
        }
        let attempt = match (self.attempts, self.in_flight) {
            (0, _) => Attempt::First,
            (_, 0) => Attempt::Retry,
            _ => Attempt::Hedge,
        };
        self.next = None;
        self.attempts = self.attempts.saturating_add(1);
        self.in_flight = self.in_flight.saturating_add(1);
        Next::Begin(attempt)
    }

    /// The time until the deadline.
    pub fn left(&mut self, now: Time) -> Duration {
        self.deadline.left(now)
    }

    /// Makes the attempt that begins now the last one.
    #[cfg(feature = "std")]
    pub(crate) const fn forbid_retries(&mut self) {
        self.config.max_retries = 0;
    }

    /// Notes whether the next attempt would go to a server that this call has not tried.
    #[cfg(feature = "std")]
    pub(crate) const fn set_alternative(&mut self, has_alternative: bool) {
        self.has_alternative = has_alternative;
    }

    /// Counts an attempt that a server has declined because of a quota rather than an outage. Call this
    /// before `report`, which uses the count to plan the retry.
    #[cfg(feature = "std")]
    pub(crate) const fn count_refusal(&mut self, class: Class, is_outage: bool) {
        if matches!(class, Class::Overloaded { .. }) && !is_outage {
            self.quota_refusals = self.quota_refusals.saturating_add(1);
        }
    }

    /// Reports an attempt that may have taken effect, and after which the service asks for a pause.
    #[cfg(feature = "std")]
    pub(crate) fn report_outage(&mut self, pause: Duration, now: Time, choose: impl FnOnce(u32) -> u32) {
        // `Overloaded` implies that the attempt had no effect, and allows a retry. This attempt may have had
        // one, so we can treat it that way only if the call is idempotent.
        let class =
            if self.config.idempotent { Class::Overloaded { retry_after: pause } } else { Class::Failed };
        self.report(Report::Ended(class), now, choose);
    }

    /// Whether the next attempt may skip the pause that a server asked for, because it will go to a different
    /// server.
    fn evades_refusals(&mut self, now: Time) -> bool {
        // If two servers have declined us for a quota, the quota is probably the caller's, and a third server
        // would decline too. Then wait out the pause, provided that it ends before the deadline.
        let should_wait = self.quota_refusals >= 2 && self.pause.left(now) < self.left(now);
        self.has_alternative && !should_wait
    }

    /// How long the next attempt must wait for a pause that a server asked for. This is zero if
    /// `evades_refusals` lets it go to another server without waiting. We still keep `self.pause`, because a
    /// later attempt may return to the first server.
    fn binding_pause(&mut self, now: Time) -> Duration {
        if self.evades_refusals(now) { Duration::ZERO } else { self.pause.left(now) }
    }

    /// Reports on an attempt in flight. Changes nothing if there is none, or if the call has ended.
    pub fn report(&mut self, report: Report, now: Time, choose: impl FnOnce(u32) -> u32) {
        if self.end.is_some() || self.in_flight == 0 {
            return;
        }
        match report {
            Report::Admitted => {
                let hedges = self.config.idempotent && self.attempts <= self.config.max_retries;
                self.next =
                    self.config.hedge_after.filter(|_| hedges).map(|after| Deadline::within(after, now));
            }
            Report::Refused => {
                (self.attempts, self.in_flight) = (self.attempts - 1, self.in_flight - 1);
                self.end = (self.in_flight == 0).then_some(End::Refused);
            }
            Report::Ended(class) => {
                self.in_flight -= 1;
                self.end = self.plan_retry(class, now, choose).err();
            }
        }
    }

    fn plan_retry(&mut self, class: Class, now: Time, choose: impl FnOnce(u32) -> u32) -> Result<(), End> {
        let backoff = match class {
            Class::Succeeded | Class::Permanent => return Err(End::Answered),
            Class::NotSent => self.config.not_sent,
            Class::Failed => self.config.failed.filter(|_| self.config.idempotent),
            Class::Overloaded { retry_after } => {
                self.pause = Deadline::within(self.pause.left(now).max(retry_after), now);
                let default = Config::default();
                let is_prompt = self.evades_refusals(now) && self.config.overloaded == default.overloaded;
                if is_prompt { default.not_sent } else { self.config.overloaded }
            }
        };
        if self.in_flight > 0 {
            return Ok(());
        }
        let backoff = backoff.ok_or(End::NotRepeatable)?;
        if self.attempts > self.config.max_retries {
            return Err(End::Exhausted);
        }
        // Add the backoff to the pause instead of taking the maximum. That preserves the jitter, so callers
        // that were given the same pause do not all return at the same moment.
        let wait = draw(backoff.range(self.attempts - 1), choose).saturating_add(self.binding_pause(now));
        if wait >= self.left(now) {
            return Err(End::Deadline);
        }
        self.next = Some(Deadline::within(wait, now));
        Ok(())
    }
}

/// As a machine, a call emits a notice for each [`Next::Begin`] and for the final [`Next::End`], and uses its
/// timer for waits. It persists nothing, so there is no fsync to wait for, and the notices use
/// `notify_immediate`.
impl Machine for Call {
    type Config = Config;
    type Message = Never;
    type Timer = ();
    type Request = Report;
    type Cell = Never;
    type Entry = Never;
    type Notice = Next;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        if self.end.is_some() {
            return;
        }
        let now = cx.now();
        if let Input::Request(report) = input {
            self.report(report, now, |upto| cx.choose(upto));
        }
        loop {
            match self.poll(now) {
                begin @ Next::Begin(_) => cx.notify_immediate(begin),
                Next::Wait(wait) => return cx.set_timer((), Delay::exactly(wait)),
                end @ Next::End(_) => {
                    cx.cancel_timer(());
                    return cx.notify_immediate(end);
                }
            }
        }
    }
}
