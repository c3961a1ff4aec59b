//! Fallbacks: another source of a result, for a call that has failed or was refused.

use core::ops::ControlFlow;
#[cfg(feature = "tower")]
use core::pin::Pin;
use core::time::Duration;

use super::{CallError, SharedPolicy};
use crate::resilience::Outcome;
use crate::resilience::retry::{Class, Config};

type Called<T, E> = Result<T, CallError<E>>;

impl SharedPolicy {
    /// Like [`call_blocking`](Self::call_blocking), with a fallback.
    ///
    /// `fallback` receives a refusal, a timeout, or a last result that `classify` regards as a failure, even an `Ok` such
    /// as HTTP 500. It does not receive a [permanent](Class::Permanent) error, which is an answer. It runs after the
    /// breaker has counted the failures, and holds no permit. To give up, it returns its argument.
    ///
    /// # Errors
    /// A permanent error, or the error of `fallback`.
    pub fn call_blocking_or<T, E>(
        &self,
        config: Config,
        classify: impl Fn(&Result<T, E>) -> Class,
        attempt: impl FnMut(Duration) -> Result<T, E>,
        fallback: impl FnOnce(Result<T, CallError<E>>) -> Result<T, CallError<E>>,
    ) -> Result<T, CallError<E>> {
        match answer(self.call_blocking(config, &classify, attempt), &classify) {
            ControlFlow::Break(answer) => answer,
            ControlFlow::Continue(failure) => fallback(failure),
        }
    }

    /// Like [`call`](Self::call), with a fallback as in [`call_blocking_or`](Self::call_blocking_or). The deadline of the
    /// call does not cover the fallback.
    ///
    /// # Errors
    /// A permanent error, or the error of `fallback`.
    ///
    /// # Panics
    /// Outside of a tokio runtime with timers.
    #[cfg(feature = "tokio")]
    pub async fn call_or<T, E, F, G>(
        &self,
        config: Config,
        classify: impl Fn(&Result<T, E>) -> Class,
        attempt: impl FnMut(Duration) -> F,
        fallback: impl FnOnce(Result<T, CallError<E>>) -> G,
    ) -> Result<T, CallError<E>>
    where
        F: Future<Output = Result<T, E>>,
        G: Future<Output = Result<T, CallError<E>>>,
    {
        match answer(self.call(config, &classify, attempt).await, &classify) {
            ControlFlow::Break(answer) => answer,
            ControlFlow::Continue(failure) => fallback(failure).await,
        }
    }
}

/// Decides whether a call needs its fallback. Returns `Continue` if it was rejected, timed out or failed, and
/// `Break` if the result is a final answer, such as a success or a permanent error.
fn answer<T, E>(
    called: Called<T, E>,
    classify: impl Fn(&Result<T, E>) -> Class,
) -> ControlFlow<Called<T, E>, Called<T, E>> {
    let result = match called {
        Ok(value) => Ok(value),
        Err(CallError::Failed(error)) => Err(error),
        Err(CallError::Refused(_) | CallError::TimedOut) => return ControlFlow::Continue(called),
    };
    let has_failed = classify(&result).outcome() == Outcome::Failed;
    let called = result.map_err(CallError::Failed);
    if has_failed { ControlFlow::Continue(called) } else { ControlFlow::Break(called) }
}

#[cfg(feature = "tower")]
type Replace<T, E> = dyn FnOnce(Called<T, E>) -> Pin<Box<dyn Future<Output = Called<T, E>> + Send>> + Send;

/// The fallback for one request through a layer: see [`CallRules::fallback`](super::CallRules::fallback).
#[cfg(feature = "tower")]
pub struct Fallback<T, E>(Box<Replace<T, E>>);

#[cfg(feature = "tower")]
impl<T, E> Fallback<T, E> {
    /// Wraps a fallback as in [`SharedPolicy::call_or`].
    pub fn new<G>(fallback: impl FnOnce(Result<T, CallError<E>>) -> G + Send + 'static) -> Self
    where
        G: Future<Output = Result<T, CallError<E>>> + Send + 'static,
    {
        Self(Box::new(|failure| Box::pin(fallback(failure))))
    }

    pub(super) async fn after(
        self,
        called: Called<T, E>,
        classify: impl Fn(&Result<T, E>) -> Class,
    ) -> Called<T, E> {
        match answer(called, classify) {
            ControlFlow::Break(answer) => answer,
            ControlFlow::Continue(failure) => self.0(failure).await,
        }
    }
}

#[cfg(feature = "tower")]
impl<T, E> core::fmt::Debug for Fallback<T, E> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Fallback")
    }
}
