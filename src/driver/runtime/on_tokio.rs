//! Tasks for users' futures that need tokio: asynchronous steps, handlers, loaders and health checks.

use core::time::Duration;

use super::{Boxed, Runtime};

impl Runtime {
    /// This runtime if it is tokio, otherwise that of the caller, if there is one.
    pub(crate) fn or_current_tokio(&self) -> Option<Self> {
        match self {
            Self::Tokio(_) => Some(self.clone()),
            Self::Threads => tokio::runtime::Handle::try_current().ok().map(Self::Tokio),
        }
    }

    /// Starts a task on this runtime of tokio. On threads, or after the runtime's end, `task` is dropped.
    pub(crate) fn spawn_abortable(&self, task: Boxed<()>) -> super::Abort {
        match self {
            Self::Tokio(handle) => super::Abort(Some(handle.spawn(task).abort_handle())),
            Self::Threads => super::Abort(None),
        }
    }
}

/// Waits for `future` on the caller's tokio runtime, at most for `timeout`.
pub(crate) async fn timeout<F: Future>(timeout: Duration, future: F) -> Option<F::Output> {
    tokio::time::timeout(timeout, future).await.ok()
}

/// Sleeps on the caller's tokio runtime.
pub(crate) async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Starts `work` at once in a task of the caller's tokio runtime. Dropping the result does not interrupt it, and awaiting the
/// result passes its panic on.
pub(crate) fn detach<T, F>(work: F) -> impl Future<Output = T> + Send + use<T, F>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let task = tokio::spawn(work);
    async {
        match task.await.map_err(tokio::task::JoinError::try_into_panic) {
            Ok(result) => result,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and drops the waiting task too.
            Err(Err(_)) => core::future::pending().await,
        }
    }
}

/// Runs each of `works` in a task of the caller's tokio runtime, and passes its result to `on_end` as soon as there is one.
/// Dropping this future drops those that still run.
pub(crate) async fn each<T: Send + 'static>(
    works: Vec<impl Future<Output = T> + Send + 'static>,
    mut on_end: impl FnMut(T),
) {
    let mut tasks: tokio::task::JoinSet<T> = works.into_iter().collect();
    while let Some(ended) = tasks.join_next().await {
        ended.into_iter().for_each(&mut on_end);
    }
}
