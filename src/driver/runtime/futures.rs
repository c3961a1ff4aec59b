//! Small combinators of futures.

use core::any::Any;
use core::future::poll_fn;
use core::panic::AssertUnwindSafe;
use core::pin::{Pin, pin};
use core::task::Poll;

use super::catch_unwind;

pub(crate) type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The output of the future that is ready first. `first` wins a tie.
pub(crate) async fn either<T>(first: impl Future<Output = T>, second: impl Future<Output = T>) -> T {
    let mut first = pin!(first);
    let mut second = pin!(second);
    poll_fn(|cx| match first.as_mut().poll(cx) {
        Poll::Pending => second.as_mut().poll(cx),
        ready => ready,
    })
    .await
}

/// Runs all `futures` concurrently in this task. As each one completes, calls `on_end` with its index and its
/// output.
pub(crate) async fn as_each_ends<F: Future>(futures: Vec<F>, mut on_end: impl FnMut(usize, F::Output)) {
    let mut running: Vec<_> = futures.into_iter().map(Box::pin).enumerate().collect();
    poll_fn(|cx| {
        running.retain_mut(|(index, future)| {
            future.as_mut().poll(cx).map(|output| on_end(*index, output)).is_pending()
        });
        if running.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// Turns a panic of `future` into an error.
pub(crate) async fn catching<T>(future: impl Future<Output = T>) -> Result<T, Box<dyn Any + Send>> {
    let mut future = pin!(future);
    poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx))) {
        Ok(polled) => polled.map(Ok),
        Err(panic) => {
            #[cfg(feature = "testing")]
            super::simulated::unwind_if_killed();
            Poll::Ready(Err(panic))
        }
    })
    .await
}

/// A guard that runs a closure when it is dropped. Move one into a future to run cleanup, such as waking its
/// waiters, even if the future is dropped without ever being polled.
pub(crate) struct OnDrop<F: FnMut()>(pub(crate) F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}
