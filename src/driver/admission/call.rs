//! Waiting for a permit, and calls with retries, hedges and a deadline. Written once, for threads and for tokio.

use core::future::{poll_fn, ready};
use core::ops::ControlFlow;
use core::pin::Pin;
use core::task::{Context, Poll};
use core::time::Duration;
use core::{fmt, mem};

use smallvec::SmallVec;

use super::{Permit, Rng, SharedPolicy};
use crate::driver::Runtime;
use crate::driver::monitor::block_on;
use crate::resilience::Outcome;
use crate::resilience::policy::Refusal;
use crate::resilience::retry::{Attempt, Call, Class, Config, End, Next, Report};

/// Why a call has no value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallError<E> {
    /// No attempt was made, so the call had no effect.
    Refused(Refusal),
    /// The last attempt did not end in time. It may take effect.
    TimedOut,
    /// The error of the last attempt.
    Failed(E),
}

impl<E: fmt::Display> fmt::Display for CallError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(refusal) => refusal.fmt(f),
            Self::TimedOut => f.write_str("the call timed out, and may have taken effect"),
            Self::Failed(error) => error.fmt(f),
        }
    }
}

impl<E: fmt::Debug + fmt::Display> core::error::Error for CallError<E> {}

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
        self.admit(&Runtime::Tokio(tokio::runtime::Handle::current()), Attempt::First, max_wait).await
    }

    /// Blocks this thread until it has a permit, for less than `max_wait`.
    ///
    /// # Errors
    /// [`Refusal`]: the call must not be made.
    pub fn acquire_blocking(&self, max_wait: Duration) -> Result<Permit, Refusal> {
        block_on(self.admit(&Runtime::Threads, Attempt::First, max_wait))
    }

    /// Makes a call with [retries and hedges](crate::resilience::retry), each under a permit. `attempt` receives the time
    /// that it has, to pass it on to the service. Returns the result of the last attempt, even an `Ok` that `classify`
    /// regards as a failure. Dropping the future cancels all attempts.
    ///
    /// An attempt that exceeds [`Config::attempt_timeout`] counts as a failure of the service. An attempt that the deadline
    /// ends counts so only if there is no such timeout. Set one if deadlines come from outside: otherwise, one impatient
    /// caller can open the breaker for all.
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
        attempt: impl FnMut(Duration) -> F,
    ) -> Result<T, CallError<E>> {
        self.run(&Runtime::Tokio(tokio::runtime::Handle::current()), config, classify, attempt).await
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
        block_on(self.run(&Runtime::Threads, config, classify, |left| ready(attempt(left))))
    }

    async fn admit(
        &self,
        runtime: &Runtime,
        attempt: Attempt,
        max_wait: Duration,
    ) -> Result<Permit, Refusal> {
        let mut permit = self.enter(attempt, max_wait)?;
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

    async fn run<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        runtime: &Runtime,
        config: Config,
        classify: impl Fn(&Result<T, E>) -> Class,
        mut attempt: impl FnMut(Duration) -> F,
    ) -> Result<T, CallError<E>> {
        let (mut call, mut in_flight, mut last) = (Call::new(config), InFlight::new(), None);
        let limit = config.attempt_timeout.unwrap_or(Duration::MAX);
        let jitter = |upto: u32| Rng::new().next_u32() % upto;
        loop {
            let ended = match call.poll(self.now()) {
                Next::Begin(kind) => {
                    // A hedge is only worth its load if there is spare capacity.
                    let max_wait =
                        if kind == Attempt::Hedge { Duration::ZERO } else { call.left(self.now()) };
                    let (admitted, now) = (self.admit(runtime, kind, max_wait).await, self.now());
                    match (admitted, call.left(now)) {
                        (Ok(permit), left) if !left.is_zero() => {
                            call.report(Report::Admitted, now, jitter);
                            in_flight
                                .push((Box::pin(runtime.timeout(limit, attempt(left.min(limit)))), permit));
                        }
                        (refused, _) => {
                            call.report(Report::Refused, now, jitter);
                            last.get_or_insert(Err(CallError::Refused(
                                refused.err().unwrap_or(Refusal::TimedOut),
                            )));
                        }
                    }
                    // A result that is already there counts, however long it took.
                    poll_fn(|cx| Poll::Ready(take_ended(&mut in_flight, cx))).await
                }
                Next::Wait(wait) => {
                    let next =
                        poll_fn(|cx| take_ended(&mut in_flight, cx).map_or(Poll::Pending, Poll::Ready));
                    runtime.timeout(wait, next).await
                }
                Next::End(End::Deadline) if !in_flight.is_empty() => {
                    if config.attempt_timeout.is_none() {
                        in_flight.iter_mut().for_each(|(_, permit)| permit.outcome = Outcome::Failed);
                    }
                    return Err(CallError::TimedOut);
                }
                Next::End(_) => return last.unwrap_or(Err(CallError::Refused(Refusal::TimedOut))),
            };
            if let Some((result, permit)) = ended {
                let class = result.as_ref().map_or(Class::Failed, &classify);
                permit.finish(class.outcome());
                call.report(Report::Ended(class), self.now(), jitter);
                last =
                    Some(result.map_or(Err(CallError::TimedOut), |result| result.map_err(CallError::Failed)));
            }
        }
    }
}

/// The attempts of a call. Each is dropped before its permit, so the limit also holds during a cancellation.
type InFlight<F> = SmallVec<[(Pin<Box<F>>, Permit); 2]>;

/// Polls the attempts, and removes the first one that has a result.
fn take_ended<F: Future>(in_flight: &mut InFlight<F>, cx: &mut Context<'_>) -> Option<(F::Output, Permit)> {
    for (at, (attempt, _)) in in_flight.iter_mut().enumerate() {
        if let Poll::Ready(result) = attempt.as_mut().poll(cx) {
            return Some((result, in_flight.remove(at).1));
        }
    }
    None
}
