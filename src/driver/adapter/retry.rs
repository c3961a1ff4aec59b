//! Retries one request. The pure [`RetrySchedule`] decides whether and when to retry, and this file does the
//! sleeping.

use std::sync::Arc;

use crate::driver::runtime::Executor;
use crate::internal::replicated::client::{Attempts, RetrySchedule, RetryTiming};
use crate::replicated::{Cause, Error};

/// Repeats `attempt` until it succeeds, `attempts` forbids another one, the time is up, or the executor is closed.
pub(in crate::driver) async fn retry<T, F: Future<Output = Result<T, Error>>>(
    executor: &Arc<Executor>,
    timing: RetryTiming,
    attempts: &mut Attempts,
    mut attempt: impl FnMut() -> F,
) -> Result<T, Error> {
    let mut schedule = RetrySchedule::new(timing, executor.now());
    loop {
        let error = match attempt().await {
            Ok(result) => return Ok(result),
            Err(error) => error,
        };
        let pause = schedule.on_failure(attempts, error, executor.now())?;
        // On a closed executor, `sleep` returns immediately, so the loop would spin until its deadline. Give
        // up instead.
        if executor.is_closed() {
            return Err(attempts.give_up(Cause::Stopped));
        }
        executor.sleep(pause).await;
    }
}
