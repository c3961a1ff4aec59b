//! Waiting for a permit, and making a call with retries, hedges and a deadline. The logic is written once as
//! async code. The blocking methods run it with `block_on`.

use core::error::Error;
use core::future::{poll_fn, ready};
use core::ops::ControlFlow;
use core::pin::{Pin, pin};
use core::task::{Context, Poll};
use core::time::Duration;
use core::{fmt, mem};
use std::io;

use smallvec::SmallVec;

use super::shared::Unsent;
use super::{Permit, Retry, Rng, SharedBreaker, SharedPolicy};
use crate::driver::runtime::monitor::block_on;
use crate::driver::runtime::{Runtime, either, timing_out};
use crate::internal::resilience::{count_refusal, report_outage, set_alternative};
use crate::resilience::policy::{HangDetector, Refusal};
use crate::resilience::retry::{Attempt, Call, Class, Config, End, Next, Report};
use crate::resilience::{Outcome, breaker};
use crate::retryable::Retryable;
use crate::time::Time;

const TIMED_OUT: &str = "the call timed out, and may have taken effect";

/// Why a call has no value.
///
/// `E` need not implement [`Error`], so only a refusal is the source of a `dyn Error` of this type.
/// [`boxed`](Self::boxed) keeps the whole chain of causes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallError<E> {
    /// No attempt was made, so the call had no effect.
    Refused(Refusal),
    /// The last attempt did not end in time. It may take effect.
    TimedOut,
    /// The error of the last attempt.
    Failed(E),
}

/// We don't ask `E` whether the call may have run, because it describes only the last attempt, and an earlier
/// one may have taken effect. As in [`Class::of`], every `Failed` error counts as transient. An error that
/// your fallback returns describes only that fallback.
impl<E> Retryable for CallError<E> {
    fn may_have_run(&self) -> bool {
        !matches!(self, Self::Refused(_))
    }

    fn is_transient(&self) -> bool {
        !matches!(self, Self::Refused(Refusal::Breaker(breaker::Refusal::ForcedOpen)))
    }
}

impl<E: fmt::Display> fmt::Display for CallError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(refusal) => refusal.fmt(f),
            Self::TimedOut => f.write_str(TIMED_OUT),
            Self::Failed(error) => error.fmt(f),
        }
    }
}

impl<E: fmt::Debug + fmt::Display> Error for CallError<E> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        if let Self::Refused(refusal) = self { Some(refusal) } else { None }
    }
}

impl<E: Error + 'static> CallError<E> {
    /// The error of the last attempt, with which the chain of causes begins.
    pub fn source(&self) -> Option<&(dyn Error + 'static)> {
        if let Self::Failed(error) = self { Some(error) } else { None }
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> CallError<E> {
    /// Converts to an error with the same message and with all causes: `result.map_err(CallError::boxed)?`. The box holds
    /// the error of the last attempt, a [`Refusal`], or an [`io::Error`] of the kind `TimedOut`.
    pub fn boxed(self) -> Box<dyn Error + Send + Sync> {
        match self {
            Self::Refused(refusal) => refusal.into(),
            Self::TimedOut => io::Error::new(io::ErrorKind::TimedOut, TIMED_OUT).into(),
            Self::Failed(error) => error.into(),
        }
    }
}

impl SharedPolicy {
    /// Waits for a permit, for less than `max_wait`. Dropping the future leaves the queue.
    ///
    /// # Errors
    /// [`Refusal`]: the call must not be made.
    ///
    /// # Panics
    /// Outside of a tokio runtime with timers.
    #[cfg(feature = "tokio")]
    pub async fn acquire(&self, max_wait: Duration) -> Result<Permit, Refusal> {
        self.admit(&Runtime::current_tokio(), Attempt::First, max_wait, None).await
    }

    /// Blocks this thread until it has a permit, for less than `max_wait`.
    ///
    /// # Errors
    /// [`Refusal`]: the call must not be made.
    pub fn acquire_blocking(&self, max_wait: Duration) -> Result<Permit, Refusal> {
        block_on(self.admit(&Runtime::Threads, Attempt::First, max_wait, None))
    }

    /// Makes a call with [retries and hedges](crate::resilience::retry), each under a permit. `attempt` receives the time
    /// that it has, to pass it on to the service. Returns the result of the last attempt, even an `Ok` that `classify`
    /// regards as a failure. Dropping the future cancels all attempts. An attempt that panics counts as a failure.
    ///
    /// An attempt that exceeds [`Config::attempt_timeout`] counts as a failure of the service. An attempt that the deadline
    /// ends counts so only if there is no such timeout. The [`HangDetector`] then excuses a deadline that is too short, and counts
    /// an attempt that you drop only if the service hangs.
    ///
    /// Under overload, a call that has waited too long to succeed is [shed](crate::resilience::policy::Shedder), and a
    /// timeout that the wait explains is no failure. Both need the true deadline in [`Config::timeout`].
    ///
    /// A failed result is dropped just before the next attempt. Until then it is retained, because the retry may be
    /// refused. To free a pooled connection during the backoff too, read or drop the response within `attempt`.
    ///
    /// # Errors
    /// [`CallError`].
    ///
    /// # Panics
    /// Outside of a tokio runtime with timers.
    #[cfg(feature = "tokio")]
    pub async fn call<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        config: Config,
        classify: impl Fn(&Result<T, E>) -> Class,
        mut attempt: impl FnMut(Duration) -> F,
    ) -> Result<T, CallError<E>> {
        self.run(
            &Runtime::current_tokio(),
            config,
            classify,
            |_| Circumstances::default(),
            || false,
            |left, _| (attempt(left), None),
        )
        .await
    }

    /// Makes a call with [retries](crate::resilience::retry) on this thread, and returns the result of the last attempt.
    /// A thread cannot be interrupted: `attempt` must itself keep to the time that it receives, and is never hedged.
    ///
    /// # Errors
    /// [`CallError`], but never [`CallError::TimedOut`].
    pub fn call_blocking<T, E>(
        &self,
        config: Config,
        classify: impl Fn(&Result<T, E>) -> Class,
        mut attempt: impl FnMut(Duration) -> Result<T, E>,
    ) -> Result<T, CallError<E>> {
        block_on(self.run(
            &Runtime::Threads,
            config,
            classify,
            |_| Circumstances::default(),
            || false,
            |left, _| (ready(attempt(left)), None),
        ))
    }

    async fn admit(
        &self,
        runtime: &Runtime,
        attempt: Attempt,
        max_wait: Duration,
        full: Option<Duration>,
    ) -> Result<Permit, Refusal> {
        let mut permit = self.enter(attempt, max_wait, full)?;
        loop {
            let sleep = match poll_fn(|cx| Poll::Ready(permit.poll_start(cx.waker()))).await {
                ControlFlow::Break(decision) => return decision.map(|()| permit),
                ControlFlow::Continue(sleep) => sleep,
            };
            let mut polled = false;
            let woken =
                poll_fn(|_| if mem::replace(&mut polled, true) { Poll::Ready(()) } else { Poll::Pending });
            runtime.timeout(sleep, woken).await;
        }
    }

    /// The retry loop behind all `call` methods. It starts attempts when the core's `Call` asks for them,
    /// each under its own permit, and reports their results back.
    ///
    /// `explain` supplies extra facts about the attempt that has just finished, and gets `None` if it timed
    /// out. `has_alternative` says whether a balancer inside `attempt` would send the next attempt to an
    /// endpoint that has not been tried.
    pub(super) async fn run<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        runtime: &Runtime,
        config: Config,
        classify: impl Fn(&Result<T, E>) -> Class,
        explain: impl Fn(Option<&Result<T, E>>) -> Circumstances,
        has_alternative: impl Fn() -> bool,
        mut attempt: impl FnMut(Duration, &mut Call) -> (F, Option<Unsent>),
    ) -> Result<T, CallError<E>> {
        let (mut call, mut in_flight, mut last) = (Call::new(config), InFlight::new(), None);
        let (limit, mut waited) = (config.attempt_timeout.unwrap_or(Duration::MAX), Duration::ZERO);
        let (mut number, mut after) = (0, None);
        let jitter = |upto: u32| Rng::new().next_u32() % upto;
        loop {
            let ended = match call.poll(self.now()) {
                Next::Begin(kind) => {
                    // Yield before a retry or a hedge. With no backoff configured, attempts that fail
                    // immediately would otherwise keep other tasks from running.
                    runtime.yield_if(|| kind != Attempt::First).await;
                    let asked = self.now();
                    let full = call.left(asked).saturating_add(waited).min(limit);
                    // A hedge never queues for a permit. It adds load, which is only worthwhile if there is
                    // spare capacity.
                    let max_wait = if kind == Attempt::Hedge { Duration::ZERO } else { call.left(asked) };
                    let admitted = self.admit(runtime, kind, max_wait, Some(full)).await;
                    if kind != Attempt::First && admitted.is_ok() && !call.left(self.now()).is_zero() {
                        number += 1;
                        self.report_retry(Retry { attempt: kind, number, after });
                    }
                    // Read the clock again, because the retry listeners may have been slow.
                    let now = self.now();
                    waited += now.since(asked);
                    match (admitted, call.left(now)) {
                        (Ok(permit), left) if !left.is_zero() => {
                            // Drop the previous result first. It may hold a pooled connection that this
                            // attempt needs.
                            last = None;
                            let given = left.min(limit);
                            let mut running = Running { permit, began: now, given, full };
                            let future = running.start(|| attempt(given, &mut call));
                            in_flight.push((Box::pin(within(runtime, limit, future)), running));
                            call.report(Report::Admitted, now, jitter);
                        }
                        (refused, _) => {
                            call.report(Report::Refused, now, jitter);
                            let refusal = refused.err().unwrap_or(Refusal::TimedOut);
                            last.get_or_insert(Err(CallError::Refused(refusal)));
                        }
                    }
                    // Poll the attempts before the deadline is checked again. A result that is ready counts
                    // even if it is late, as a blocking attempt's may be.
                    poll_fn(|cx| Poll::Ready(take_ended(&mut in_flight, cx))).await
                }
                Next::Wait(wait) => {
                    let next =
                        poll_fn(|cx| take_ended(&mut in_flight, cx).map_or(Poll::Pending, Poll::Ready));
                    runtime.timeout(wait, next).await
                }
                Next::End(End::Deadline) if !in_flight.is_empty() => {
                    self.time_out(in_flight, &config, || explain(None));
                    return Err(CallError::TimedOut);
                }
                Next::End(_) => return last.unwrap_or(Err(CallError::Refused(Refusal::TimedOut))),
            };
            set_alternative(&mut call, has_alternative());
            if let Some((result, running)) = ended {
                let class = result.as_ref().map(&classify);
                let circumstances = explain(result.as_ref());
                self.finish(running, class, circumstances, &config);
                let class = class.unwrap_or(Class::Failed);
                after = Some(class);
                circumstances.report(class, &mut call, self.now(), jitter);
                // While another attempt is in flight, we will never return this one's failure. So drop it now
                // instead of keeping it in `last`.
                if in_flight.is_empty() || class.outcome() != Outcome::Failed {
                    last = Some(result.map_or(Err(CallError::TimedOut), |it| it.map_err(CallError::Failed)));
                }
            }
        }
    }

    /// Cancels the attempts that are still in flight at the deadline, and records each as timed out. They are
    /// dropped inside `timing_out::scope`, so that a balancer can tell this from an ordinary cancellation.
    fn time_out<F>(&self, in_flight: InFlight<F>, config: &Config, explain: impl Fn() -> Circumstances) {
        for (attempt, running) in in_flight {
            timing_out::scope(|| drop(attempt));
            self.finish(running, None, explain(), config);
        }
    }

    /// Releases the permit of a finished attempt, with the outcome that the breaker and the adaptive limit
    /// should see. `class` is `None` if the attempt timed out.
    fn finish(&self, running: Running, class: Option<Class>, circumstances: Circumstances, config: &Config) {
        let Circumstances { is_local, is_outage, outage_pause, is_excused } = circumstances;
        let outcome = match self.outcome(&running, class.unwrap_or(Class::Failed), config) {
            Outcome::Failed if is_excused => Outcome::Ignored,
            outcome => outcome,
        };
        let mut permit = running.permit;
        permit.awaits_result = false;
        permit.is_overloaded = class.is_none() && outcome == Outcome::Failed;
        permit.is_permanent = class == Some(Class::Permanent);
        let outcome = match (class, outage_pause) {
            (Some(Class::Overloaded { retry_after }), _) | (Some(Class::Failed), Some(retry_after)) => {
                // Start the pause while we still hold the permit. Releasing it first would let a queued call
                // start before the pause takes effect.
                self.pause(retry_after);
                permit.is_overloaded = !is_excused;
                let has_failed = (is_outage || class == Some(Class::Failed)) && !is_excused;
                // `outage` caps how long the breaker stays open. A cap of zero would effectively disable the
                // breaker, so ignore a `retry_after` of zero.
                permit.outage = (has_failed && !retry_after.is_zero()).then_some(retry_after);
                if has_failed { Outcome::Failed } else { Outcome::Ignored }
            }
            (Some(class @ Class::Permanent), _) if !is_local => class.health(),
            _ => outcome,
        };
        permit.finish(outcome);
    }

    /// The outcome that the breaker should record for an attempt that has just finished with `class`. Running
    /// out of time is not held against the service if waiting explains it, or if the caller's deadline was
    /// too short.
    fn outcome(&self, running: &Running, class: Class, config: &Config) -> Outcome {
        let Running { began, given, full, .. } = *running;
        let took = self.now().since(began);
        let nearly = |time: Duration| time - time / 16;
        let ran_out = matches!(class, Class::Failed | Class::NotSent) && took >= nearly(given);
        // The time before the request was sent is not the service's. But behind a limit on concurrent calls,
        // a service that hangs makes nearly every request wait, and then the breaker must still open.
        let hangs = ran_out && running.permit.give_up(began);
        let unsent = if hangs { Duration::ZERO } else { took.min(running.permit.time_unsent()) };
        let outcome =
            self.judge(class.outcome(), took.saturating_sub(unsent), given.saturating_sub(unsent), full);
        let is_impatient = || match config.attempt_timeout {
            Some(limit) => full < nearly(limit),
            None => !hangs && self.with_hangs(|it| it.is_too_short(full)),
        };
        if ran_out && is_impatient() {
            return Outcome::Cancelled;
        }
        if outcome == Outcome::Failed {
            self.with_hangs(HangDetector::record_failure);
        }
        outcome
    }
}

impl SharedBreaker {
    /// Makes one call on this thread, if the breaker admits it.
    ///
    /// # Errors
    /// [`CallError`], but never [`CallError::TimedOut`].
    #[inline]
    pub fn call_blocking<T, E>(
        &self,
        classify: impl FnOnce(&Result<T, E>) -> Class,
        call: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, CallError<E>> {
        let permit = self.try_acquire().map_err(|refusal| CallError::Refused(Refusal::Breaker(refusal)))?;
        let result = call();
        permit.finish(classify(&result).availability());
        result.map_err(CallError::Failed)
    }

    /// Awaits `call` on any runtime, if the breaker admits it. `timeout` is a timer of that runtime, such as
    /// `smol::Timer::after(limit)`. If it completes first, the call has failed. Dropping this future counts as nothing, so
    /// the clients of a server cannot open its breaker by disconnecting. A shorter timeout around this future hides a hang too.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn call<T, E>(
        &self,
        timeout: impl Future,
        classify: impl FnOnce(&Result<T, E>) -> Class,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, CallError<E>> {
        let timed_out = async {
            timeout.await;
            None
        };
        // We cannot tell how long the timer is, so a probe keeps the lease that is configured.
        self.guard(Duration::ZERO, classify, either(async { Some(call.await) }, timed_out)).await
    }

    /// Like [`call`](Self::call), with a timer of tokio.
    ///
    /// # Errors
    /// [`CallError`].
    ///
    /// # Panics
    /// Outside of a tokio runtime with timers.
    #[cfg(feature = "tokio")]
    pub async fn call_within<T, E>(
        &self,
        timeout: Duration,
        classify: impl FnOnce(&Result<T, E>) -> Class,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, CallError<E>> {
        self.guard(timeout, classify, async { Runtime::current_tokio().timeout(timeout, call).await }).await
    }

    /// Awaits `call` under a permit. `call` returns `None` if it has timed out.
    async fn guard<T, E>(
        &self,
        timeout: Duration,
        classify: impl FnOnce(&Result<T, E>) -> Class,
        call: impl Future<Output = Option<Result<T, E>>>,
    ) -> Result<T, CallError<E>> {
        let mut permit =
            self.try_acquire().map_err(|refusal| CallError::Refused(Refusal::Breaker(refusal)))?;
        permit.allow(timeout);
        let Some(result) = call.await else {
            permit.finish(Outcome::Failed);
            return Err(CallError::TimedOut);
        };
        permit.finish(classify(&result).availability());
        result.map_err(CallError::Failed)
    }
}

/// Facts about a finished attempt that its `Class` does not capture.
#[derive(Clone, Copy, Default)]
pub(super) struct Circumstances {
    /// The result was produced locally, for example by an inner policy, and not by the service.
    pub(super) is_local: bool,
    /// If the result is `Overloaded`: the service is unavailable for everyone, rather than limiting just this
    /// caller.
    pub(super) is_outage: bool,
    /// If the result is `Failed`: how long the service has asked us to wait, as with HTTP 503 and
    /// `Retry-After`.
    pub(super) outage_pause: Option<Duration>,
    /// An inner balancer has found that this failure says nothing about the service as a whole, so the
    /// breaker should ignore it.
    pub(super) is_excused: bool,
}

impl Circumstances {
    /// Reports the finished attempt to the retry state machine `call`, which decides whether and when to try
    /// again.
    fn report(self, class: Class, call: &mut Call, now: Time, choose: impl FnOnce(u32) -> u32) {
        if let (Class::Failed, Some(pause)) = (class, self.outage_pause) {
            return report_outage(call, pause, now, choose);
        }
        count_refusal(call, class, self.is_outage);
        call.report(Report::Ended(class), now, choose);
    }
}

/// Awaits `attempt` for at most `limit`. On a timeout it is dropped inside `timing_out::scope`, so that a
/// balancer inside it can tell the timeout from an ordinary cancellation.
async fn within<F: Future>(runtime: &Runtime, limit: Duration, attempt: F) -> Option<F::Output> {
    let mut attempt = pin!(Some(attempt));
    let running = attempt.as_mut().as_pin_mut()?;
    let result = runtime.timeout(limit, running).await;
    if result.is_none() {
        timing_out::scope(|| attempt.set(None));
    }
    result
}

/// The permit and the timing of one attempt in flight.
struct Running {
    permit: Permit,
    began: Time,
    /// How long the attempt may take: the time until the call's deadline, capped at `attempt_timeout`.
    given: Duration,
    /// What `given` would have been if the call had not spent time waiting for permits.
    full: Duration,
}

impl Running {
    /// Prepares the permit, and then calls `attempt`, which does all its work right away if it is a blocking one.
    fn start<F>(&mut self, attempt: impl FnOnce() -> (F, Option<Unsent>)) -> F {
        let permit = &mut self.permit;
        permit.allow(self.given);
        permit.awaits_result = true;
        let (future, unsent) = attempt();
        permit.unsent = unsent;
        future
    }
}

/// The attempts of a call that are in flight. The future comes first in the tuple, so it is dropped before
/// its permit. The concurrency limit therefore holds even while a call is being cancelled.
type InFlight<F> = SmallVec<(Pin<Box<F>>, Running), 2>;

/// Polls the attempts, and removes the first one that has a result.
fn take_ended<F: Future>(in_flight: &mut InFlight<F>, cx: &mut Context<'_>) -> Option<(F::Output, Running)> {
    for (at, (attempt, _)) in in_flight.iter_mut().enumerate() {
        if let Poll::Ready(result) = attempt.as_mut().poll(cx) {
            return Some((result, in_flight.remove(at).1));
        }
    }
    None
}
