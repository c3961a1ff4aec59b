//! `SharedPolicy`, which puts the core's `Policy` machine behind a mutex, and the `Permit` that an admitted
//! call holds.
//!
//! There is no background task. The caller at the front of the queue sleeps until the policy's timer is due,
//! and then fires that timer for everyone.

use core::ops::ControlFlow;
use core::task::Waker;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use smallvec::SmallVec;

use super::listeners::{Listeners, Retry, Transition, Transitions, state_after};
use super::{Moment, Mutex, Rng, Telemetry, lock};
use crate::config::ConfigError;
use crate::id::RequestId;
use crate::machine::{Context, Effect, EffectOf, Input, InputOf};
use crate::resilience::adaptive::{self, AdaptiveLimit, Signal};
use crate::resilience::breaker::{self, Breaker, Mode};
use crate::resilience::policy::{Config, HangDetector, Notice, Policy, Refusal, Request, Shedder};
use crate::resilience::rate_limit::Quota;
use crate::resilience::retry::{Attempt, Budget};
use crate::resilience::{Outcome, Token};
use crate::time::Time;

/// The longest that a queued caller sleeps if it is not at the front. Normally the front caller fires the
/// policy's timer for everyone, but its future may no longer be polled, so the others check now and then.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);

/// A [`Policy`] for many threads and tasks. Clones refer to the same policy.
///
/// An attempt takes a permit from all parts or from none. For example, a call that the breaker refuses uses none of the quota.
#[derive(Clone, Debug)]
pub struct SharedPolicy(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    origin: Moment,
    /// A copy of the breaker's configuration, so that `Permit::allow` can read it without taking the lock.
    breaker: Option<breaker::Config>,
    telemetry: Telemetry,
    transitions: Transitions,
    retries: Listeners<Retry>,
    state: Mutex<(Policy, Option<AdaptiveLimit>, Callers, Deadlines)>,
}

#[derive(Debug, Default)]
struct Deadlines {
    shedder: Shedder,
    /// For each attempt that was queued, its [full time](Shedder): how long it would have had without
    /// queueing. Calls that are not listed, such as those from `acquire`, have no deadline and are never
    /// shed.
    full_times: BTreeMap<Token, Duration>,
    hangs: HangDetector,
}

/// How long an attempt has waited for the service inside a tower layer to be ready, which happens before the
/// request is sent. It is `Duration::MAX` while the attempt is still waiting.
pub(super) type Unsent = Arc<Mutex<Duration>>;

#[derive(Debug)]
struct Callers {
    rng: Rng,
    /// When the policy's timer is due. The caller at the front of the queue sleeps until then.
    timer: Time,
    /// The queued calls in order of arrival, each with the waker of its task.
    waiting: BTreeMap<Token, Option<Waker>>,
    /// The queued calls that the policy has now started or rejected. Each stays here until its caller polls
    /// and picks up the decision.
    decided: BTreeMap<Token, Result<(), Refusal>>,
}

/// The state of a policy at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The state of the breaker, if there is one.
    pub breaker: Option<breaker::State>,
    /// The outcomes that the breaker counts now.
    pub calls: u32,
    /// The failures among them.
    pub failures: u32,
    /// The slow calls among them.
    pub slow_calls: u32,
    /// The running calls.
    pub running: usize,
    /// The waiting calls.
    pub waiting: usize,
    /// The retries that the budget allows, if there is one.
    pub retries: Option<u32>,
    /// How many calls may run: `max_calls`, or the [adaptive limit](SharedPolicy::adaptive).
    pub limit: u32,
}

/// The guard of one admitted call. If it is dropped without [`finish`](Self::finish), the call is cancelled. If a panic
/// drops it, the call has failed.
#[derive(Debug)]
#[must_use = "dropping a permit cancels its call"]
pub struct Permit {
    policy: SharedPolicy,
    token: Token,
    /// The outcome that `drop` reports to the policy.
    pub(super) outcome: Outcome,
    /// While the call is queued, the time at which it gives up. This is internal: a user receives the permit
    /// only after the call has started.
    waits_until: Option<Time>,
    /// When the call started. `None` while it is queued, or if it was rejected.
    began: Option<Time>,
    /// Whether this is an attempt of a `call` method that has no result yet.
    pub(super) awaits_result: bool,
    pub(super) unsent: Option<Unsent>,
    /// Whether the call timed out, or the service declined it.
    pub(super) is_overloaded: bool,
    /// Whether the result is a permanent error. Its latency may be far from that of a success, so an adaptive limit ignores it.
    pub(super) is_permanent: bool,
    /// The `retry_after` with which the service reported itself unavailable. If the breaker opens, it stays
    /// open for at most this long.
    pub(super) outage: Option<Duration>,
}

impl SharedPolicy {
    /// Creates a policy. `name` appears in its metrics and events.
    ///
    /// # Errors
    /// [`ConfigError`], if `config` is invalid.
    pub fn new(name: &str, config: Config) -> Result<Self, ConfigError> {
        Ok(Self::assemble(name, Policy::new(config)?, None))
    }

    /// Creates a policy whose limit on running calls [adapts](adaptive) to the service, up to the bulkhead's `max_calls`.
    ///
    /// Each overloaded result, such as HTTP 429, counts as overload here. So users with quotas of their own need a policy each.
    /// A permanent error, such as HTTP 404, neither raises nor lowers the limit, however long it takes.
    /// So if nearly all answers are 404, the limit hardly grows, and you should set a higher adaptive `min`.
    ///
    /// **A mix of fast and slow calls can mislead that limit.** Suppose 20 to 40 % of the successes take three or more times as long as the others, as the
    /// misses of a cache do. A run of slow calls then looks like a queue, and for a while the limit falls below what an idle service could take. If the slow calls also
    /// scatter widely, the limit can stay too high under overload. Give each kind of call its own policy, or set the adaptive `min` to your usual number of
    /// concurrent calls.
    ///
    /// # Errors
    /// [`ConfigError`], if a configuration is invalid.
    pub fn adaptive(name: &str, config: Config, limit: adaptive::Config) -> Result<Self, ConfigError> {
        let mut policy = Policy::new(config)?;
        let adaptive = AdaptiveLimit::new(limit, config.bulkhead.max_calls)?;
        policy.set_limit(adaptive.limit());
        Ok(Self::assemble(name, policy, Some(adaptive)))
    }

    fn assemble(name: &str, policy: Policy, adaptive: Option<AdaptiveLimit>) -> Self {
        let callers = Callers {
            rng: Rng::new(),
            timer: Time::ZERO,
            waiting: BTreeMap::new(),
            decided: BTreeMap::new(),
        };
        Self(Arc::new(Shared {
            origin: Moment::now(),
            breaker: policy.breaker().map(|breaker| *breaker.config()),
            telemetry: Telemetry::new(name),
            transitions: Transitions::new(),
            retries: Listeners::new(),
            state: Mutex::new((policy, adaptive, callers, Deadlines::default())),
        }))
    }

    /// Adds a listener for each later [`Transition`] of the breaker.
    pub fn on_transition(&self, listener: impl Fn(Transition) + Send + Sync + 'static) {
        self.0.transitions.listeners.add(Arc::new(listener));
    }

    /// Adds a listener for each later [`Retry`]. It runs in the task of the call, which its panic does not end.
    pub fn on_retry(&self, listener: impl Fn(Retry) + Send + Sync + 'static) {
        self.0.retries.add(Arc::new(listener));
    }

    pub(super) fn report_retry(&self, retry: Retry) {
        self.0.retries.notify(retry);
    }

    /// Requests a permit without waiting.
    ///
    /// # Errors
    /// [`Refusal`]: the call must not be made.
    pub fn try_acquire(&self) -> Result<Permit, Refusal> {
        self.enter(Attempt::First, Duration::ZERO, None)
    }

    /// Sets the [mode](Breaker::set_mode) of the breaker. Returns `false` if the policy has no breaker.
    #[allow(clippy::must_use_candidate, reason = "most callers know that there is a breaker")]
    pub fn set_mode(&self, mode: Mode) -> bool {
        self.step(Input::Request(Request::SetMode(mode)), |policy, _, _| policy.breaker().is_some())
    }

    /// Changes or removes the rate limit, also for the calls that wait.
    pub fn set_quota(&self, quota: Option<Quota>) {
        self.step(Input::Request(Request::SetQuota(quota)), |_, _, _| ());
    }

    /// Lets the `Retry-After` of one call [pause](Policy::pause) all calls, each time for at most `limit`. This also limits the
    /// rest of the current pause.
    ///
    /// The default is 0: only the declined call waits, because the answer may concern a single user or server.
    ///
    /// Suppose a service answers 429 with `Retry-After: 120`. By default only that call waits, because the answer may concern one user or one
    /// server. If it concerns your whole process, as with a quota for your API key, let it pause all calls:
    ///
    /// ```
    /// use quorate::driver::admission::SharedPolicy;
    /// use quorate::resilience::policy::Refusal;
    /// use quorate::resilience::retry::{self, Class};
    /// use std::time::Duration;
    ///
    /// fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let search = SharedPolicy::new("search", Default::default())?;
    ///     search.set_max_pause(Duration::from_secs(300));
    ///
    ///     let declined = Class::Overloaded { retry_after: Duration::from_secs(120) };
    ///     let _ = search.call_blocking(retry::Config::default(), |_| declined, |_| Err::<(), _>(429));
    ///     assert!(matches!(search.try_acquire(), Err(Refusal::Limited { .. })));
    ///     Ok(())
    /// }
    /// ```
    ///
    /// A new call waits for the end of the pause if its deadline allows that. Otherwise it is refused at once, with the remaining time. The limit
    /// protects you from a wrong header: here, a request to pause for a day stops the calls for 5 minutes.
    pub fn set_max_pause(&self, limit: Duration) {
        self.change(|policy, now| policy.set_max_pause(limit, now));
        self.step(Input::Timer(()), |_, _, _| ());
    }

    /// [Pauses](Policy::pause) all calls, within the [limit](Self::set_max_pause). Only the holder of a [`Permit`] needs this:
    /// a call with a classifier does it for each overloaded result.
    pub fn pause(&self, retry_after: Duration) {
        self.change(|policy, now| policy.pause(retry_after, now));
    }

    /// The current state.
    #[must_use]
    pub fn status(&self) -> Status {
        self.step(Input::Timer(()), |policy, _, _| Status {
            breaker: policy.breaker().map(Breaker::state),
            calls: policy.breaker().map_or(0, Breaker::calls),
            failures: policy.breaker().map_or(0, Breaker::failures),
            slow_calls: policy.breaker().map_or(0, Breaker::slow_calls),
            running: policy.running(),
            waiting: policy.waiting(),
            retries: policy.budget().map(Budget::available),
            limit: policy.limit(),
        })
    }

    /// Asks the policy for a permit. If the call is queued, the caller must [wait](Permit::poll_start) before
    /// using the permit. Passing a [`full` time](Shedder) declares that `max_wait` is the call's deadline,
    /// which lets the policy shed it.
    pub(super) fn enter(
        &self,
        attempt: Attempt,
        max_wait: Duration,
        full: Option<Duration>,
    ) -> Result<Permit, Refusal> {
        let request = Request::Acquire { id: RequestId(0), attempt, max_wait };
        // Create the `Permit` inside the step, before any waker or listener runs. If one of those panics, the
        // permit's destructor still frees the call's slot.
        self.step(Input::Request(request), |_, step, deadlines| {
            let permit = |token: &Token, waits_until: Option<Time>| {
                Ok(Permit {
                    policy: self.clone(),
                    token: token.clone(),
                    outcome: Outcome::Cancelled,
                    waits_until,
                    began: waits_until.is_none().then_some(step.now),
                    awaits_result: false,
                    unsent: None,
                    is_overloaded: false,
                    is_permanent: false,
                    outage: None,
                })
            };
            let reply = step.notices.iter().find_map(|notice| match notice {
                Notice::Admitted { token, .. } => Some(permit(token, None)),
                Notice::Queued { token, .. } => {
                    deadlines.full_times.extend(full.map(|full| (token.clone(), full)));
                    Some(permit(token, Some(step.now.after(max_wait))))
                }
                Notice::Refused { reason, .. } => Some(Err(*reason)),
                _ => None,
            });
            reply.unwrap_or(Err(Refusal::Full))
        })
    }

    /// See [`Shedder::judge`].
    pub(super) fn judge(&self, outcome: Outcome, took: Duration, given: Duration, full: Duration) -> Outcome {
        let (.., deadlines) = &mut *lock(&self.0.state);
        if matches!(outcome, Outcome::Succeeded | Outcome::Ignored) {
            deadlines.hangs.record_answer(took, self.now());
        }
        deadlines.shedder.judge(outcome, took, given, full)
    }

    /// Calls `consult` with the detector, under the lock.
    pub(super) fn with_hangs<R>(&self, consult: impl FnOnce(&mut HangDetector) -> R) -> R {
        let (.., deadlines) = &mut *lock(&self.0.state);
        consult(&mut deadlines.hangs)
    }

    pub(super) fn now(&self) -> Time {
        Time::ZERO.after(self.0.origin.elapsed())
    }

    /// Calls `change` with the locked policy and the current time. This is for direct changes that produce no
    /// notices or wake-ups.
    fn change(&self, change: impl FnOnce(&mut Policy, Time)) {
        let (policy, ..) = &mut *lock(&self.0.state);
        change(policy, self.now());
    }

    fn step<R>(
        &self,
        input: InputOf<Policy>,
        then: impl FnOnce(&Policy, &mut Step<'_>, &mut Deadlines) -> R,
    ) -> R {
        self.step_after(None, input, then)
    }

    /// Steps the policy with `input` and then calls `then`, both under the lock. If a call has `ended`, its
    /// result first adjusts the breaker's open time and the adaptive limit. Wakers, listeners and telemetry
    /// run after the lock is released.
    fn step_after<R>(
        &self,
        ended: Option<&Permit>,
        input: InputOf<Policy>,
        then: impl FnOnce(&Policy, &mut Step<'_>, &mut Deadlines) -> R,
    ) -> R {
        let (mut notices, mut wakers) = (SmallVec::new(), SmallVec::new());
        let mut state = lock(&self.0.state);
        let (policy, adaptive, callers, deadlines) = &mut *state;
        let (timer, first) = (callers.timer, callers.waiting.keys().next().cloned());
        let before = [policy.running(), policy.waiting()];
        // Read the clock under the lock, so that the policy never sees time go backwards.
        let mut step = Step { now: self.now(), callers, notices: &mut notices, wakers: &mut wakers };
        if let Some(Permit { token, outage: Some(pause), .. }) = ended {
            policy.limit_open_time(token, *pause);
        }
        if let (Some(adaptive), Some((signal, began))) = (adaptive, ended.and_then(Permit::signal)) {
            adaptive.record(signal, policy.running().try_into().unwrap_or(u32::MAX), began, step.now);
            policy.set_limit(adaptive.limit());
        }
        policy.step_shedding(input, &mut step, |call| {
            deadlines.full_times.get(&call.token).is_some_and(|full| deadlines.shedder.sheds(call, *full))
        });
        // The caller at the front of the queue sleeps until the policy's timer. Wake it if that timer has
        // moved earlier, or if it has only just reached the front, so that it recomputes its sleep.
        if let Some((token, waker)) = step.callers.waiting.iter_mut().next()
            && (step.callers.timer < timer || first.as_ref() != Some(token))
        {
            step.wakers.extend(waker.take());
        }
        let (result, after) = (then(policy, &mut step, deadlines), [policy.running(), policy.waiting()]);
        let states = notices.iter().filter_map(|notice| match notice {
            Notice::Changed(change) => Some(state_after(*change)),
            Notice::ModeSet(_) => policy.breaker().map(Breaker::state),
            _ => None,
        });
        let mut has_changed = false;
        for next in states {
            self.0.transitions.push(next);
            has_changed = true;
        }
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        if has_changed {
            self.0.transitions.deliver();
        }
        self.0.telemetry.report(&notices, before, after);
        result
    }
}

impl Permit {
    /// Ends the call with this outcome.
    pub fn finish(mut self, outcome: Outcome) {
        self.outcome = outcome;
    }

    /// Ends the call as failed, because it timed out or the service declined it. Unlike other failures, this lowers an
    /// [adaptive limit](SharedPolicy::adaptive) even if the call was fast.
    pub fn finish_overloaded(mut self) {
        (self.outcome, self.is_overloaded) = (Outcome::Failed, true);
    }

    /// Declares that the call may take `timeout`, so that a [default lease](breaker::Config::DEFAULT_LEASE) does not count it as
    /// failed sooner. Call this when the call begins. It does not enforce the timeout.
    pub fn allow(&self, timeout: Duration) {
        if let Some(length) = self.policy.0.breaker.as_ref().and_then(|config| config.extended_lease(timeout))
        {
            self.policy.change(|policy, _| policy.extend_lease(&self.token, length));
        }
    }

    /// See [`Unsent`].
    pub(super) fn time_unsent(&self) -> Duration {
        self.unsent.as_ref().map_or(Duration::ZERO, |unsent| *lock(unsent))
    }

    /// Records that this attempt, which `began` at that time, ends without a result. Returns whether it shows that
    /// the service hangs.
    pub(super) fn give_up(&self, began: Time) -> bool {
        let was_held_back = !self.time_unsent().is_zero();
        self.policy.with_hangs(|hangs| hangs.give_up(began, self.policy.now(), was_held_back))
    }

    /// What this call tells the adaptive limit, along with the time at which it started. `None` if it never
    /// started, or if it got a permanent error, whose latency is not representative.
    fn signal(&self) -> Option<(Signal, Time)> {
        let signal = match self.outcome {
            _ if self.is_overloaded => Signal::Overloaded,
            _ if self.is_permanent => return None,
            Outcome::Succeeded => Signal::Succeeded,
            _ => Signal::Unsuccessful,
        };
        self.began.map(|began| (signal, began))
    }

    /// Checks whether this queued call may start. Returns `Break` with the policy's decision, or `Continue`
    /// with how long to sleep before checking again, unless `waker` is woken sooner.
    pub(super) fn poll_start(&mut self, waker: &Waker) -> ControlFlow<Result<(), Refusal>, Duration> {
        let Some(timeout) = self.waits_until else { return ControlFlow::Break(Ok(())) };
        // Cloning or dropping a waker runs user code. So clone it before taking the lock, and swap the old
        // one into this variable, to be dropped after the lock is released.
        let mut waker = Some(waker.clone());
        self.policy.step(Input::Timer(()), |_, Step { now, callers, .. }, _| {
            if let Some(decision) = callers.decided.remove(&self.token) {
                (self.waits_until, self.began) = (None, decision.is_ok().then_some(*now));
                return ControlFlow::Break(decision);
            }
            waker = callers.waiting.insert(self.token.clone(), waker.take()).flatten();
            let is_first = callers.waiting.keys().next() == Some(&self.token);
            let due = if is_first { callers.timer } else { timeout.min(now.after(LONGEST_SLEEP)) };
            ControlFlow::Continue(due.since(*now))
        })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let (Outcome::Cancelled, Some(began)) = (self.outcome, self.began)
            && (std::thread::panicking() || (self.awaits_result && self.give_up(began)))
        {
            self.outcome = Outcome::Failed;
            self.policy.with_hangs(HangDetector::record_failure);
        }
        let finish = Request::Finish { token: self.token.clone(), outcome: self.outcome };
        self.policy.step_after(Some(self), Input::Request(finish), |_, step, deadlines| {
            step.callers.decided.remove(&self.token);
            deadlines.full_times.remove(&self.token);
        });
    }
}

/// The `Context` for one step of the policy. It collects the notices and wakers that must be handled after
/// the lock is released.
struct Step<'a> {
    now: Time,
    callers: &'a mut Callers,
    notices: &'a mut SmallVec<Notice, 4>,
    wakers: &'a mut SmallVec<Waker, 2>,
}

impl Context<Policy> for Step<'_> {
    fn now(&self) -> Time {
        self.now
    }

    fn choose(&mut self, upto: u32) -> u32 {
        self.callers.rng.next_u32() % upto.max(1)
    }

    fn emit(&mut self, effect: EffectOf<Policy>) {
        let Callers { timer, waiting, decided, .. } = self.callers;
        if let Effect::SetTimer { after, .. } = effect {
            *timer = self.now.after(after.min);
        }
        let Effect::Notify { notice, .. } = effect else { return };
        match &notice {
            Notice::Queued { token, .. } => _ = waiting.insert(token.clone(), None),
            Notice::Started { token } => _ = decided.insert(token.clone(), Ok(())),
            Notice::Dismissed { token, reason } => _ = decided.insert(token.clone(), Err(*reason)),
            _ => {}
        }
        if let Notice::Started { token } | Notice::Dismissed { token, .. } | Notice::Finished { token, .. } =
            &notice
        {
            self.wakers.extend(waiting.remove(token).flatten());
        }
        self.notices.push(notice);
    }
}
