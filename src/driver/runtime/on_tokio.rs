//! Tasks for users' futures that need tokio: asynchronous steps, handlers, loaders and health checks.

use core::time::Duration;

use super::{Abort, Boxed, Runtime};

impl Runtime {
    /// This runtime if it is tokio, otherwise that of the caller, if there is one.
    pub(crate) fn or_current_tokio(&self) -> Option<Self> {
        if_simulated!(|_| Some(self.clone()));
        match self {
            Self::Tokio(_) => Some(self.clone()),
            Self::Threads => tokio::runtime::Handle::try_current().ok().map(Self::Tokio),
        }
    }

    /// Spawns `task` on this tokio runtime. If this is the thread runtime, or tokio has shut down, `task` is
    /// dropped without running.
    pub(in crate::driver) fn spawn_abortable(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Abort {
        if_simulated!(|process| Abort::Simulated(process.spawn("step".to_owned(), Box::pin(task))));
        match self {
            Self::Tokio(handle) => Abort::Tokio(handle.spawn(task).abort_handle()),
            Self::Threads => Abort::Dropped,
        }
    }
}

/// Waits for `future` on the caller's tokio runtime, at most for `timeout`.
pub(crate) async fn timeout<F: Future>(timeout: Duration, future: F) -> Option<F::Output> {
    if_simulated!(|process| process.timeout(timeout, future).await);
    tokio::time::timeout(timeout, future).await.ok()
}

/// Sleeps on the caller's tokio runtime.
pub(crate) async fn sleep(duration: Duration) {
    if_simulated!(|process| process.sleep(duration).await);
    tokio::time::sleep(duration).await;
}

/// Spawns `work` immediately on the caller's tokio runtime, and returns a future for its output. Dropping
/// that future does not cancel `work`. If `work` panics, awaiting the future resumes the panic.
pub(crate) fn detach<T, F>(work: F) -> impl Future<Output = T> + Send
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let task = Detached::start(work);
    async {
        match task.join().await {
            Some(Ok(result)) => result,
            Some(Err(panic)) => std::panic::resume_unwind(panic),
            // The task was cancelled, so the runtime is shutting down. It will drop our task too, so just
            // wait for that.
            None => core::future::pending().await,
        }
    }
}

enum Detached<T> {
    Real(tokio::task::JoinHandle<T>),
    #[cfg(feature = "testing")]
    Simulated(Boxed<Option<std::thread::Result<T>>>),
}

impl<T: Send + 'static> Detached<T> {
    fn start(work: impl Future<Output = T> + Send + 'static) -> Self {
        if_simulated!(|process| {
            Self::Simulated(process.spawn_with_output("detached".to_owned(), Box::pin(super::catching(work))))
        });
        Self::Real(tokio::spawn(work))
    }

    /// The output or the panic of the task. `None` if the task was dropped.
    async fn join(self) -> Option<std::thread::Result<T>> {
        dispatch!(
            self, task =>
            match task.await {
                Ok(result) => Some(Ok(result)),
                Err(error) => error.try_into_panic().ok().map(Err),
            },
            task.await
        )
    }
}

/// Spawns each of `works` on the caller's tokio runtime, and calls `on_end` with each result as it arrives.
/// Dropping this future aborts the tasks that are still running.
pub(crate) async fn each<T: Send + 'static>(
    works: Vec<impl Future<Output = T> + Send + 'static>,
    mut on_end: impl FnMut(T),
) {
    if_simulated!(|_| super::as_each_ends(works, |_, result| on_end(result)).await);
    let mut tasks: tokio::task::JoinSet<T> = works.into_iter().collect();
    while let Some(ended) = tasks.join_next().await {
        ended.into_iter().for_each(&mut on_end);
    }
}
