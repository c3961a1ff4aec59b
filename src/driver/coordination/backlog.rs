//! The work that a clean stop waits for before it stops the service, which does not know of that work yet.

use super::KeyspaceNode;
use crate::driver::monitor::Monitor;

#[derive(Default)]
pub(super) struct Backlog {
    /// Revocations of what was dropped, and writes that have not reached the service.
    jobs: usize,
    has_stop_begun: bool,
}

/// A write that waits for its turn or for a session. Drop it once the service has its first attempt.
pub(super) struct Unsent<'a>(&'a Monitor<Backlog>);

impl Drop for Unsent<'_> {
    fn drop(&mut self) {
        self.0.change(|backlog| backlog.jobs -= 1);
    }
}

impl KeyspaceNode {
    /// `None` during a stop, which a steady stream of new writes must not prolong.
    pub(super) fn accept_write(&self) -> Option<Unsent<'_>> {
        let is_accepted = self.shared.backlog.change(|backlog| {
            backlog.jobs += usize::from(!backlog.has_stop_begun);
            !backlog.has_stop_begun
        });
        is_accepted.then(|| Unsent(&self.shared.backlog))
    }

    /// Runs the end of something that was dropped. [`close`](Self::close) waits for it.
    pub(super) fn clean_up(&self, job: impl Future + Send + 'static) {
        self.shared.backlog.change(|backlog| backlog.jobs += 1);
        self.spawn_with(
            |_| async move { _ = job.await },
            |node| node.shared.backlog.change(|backlog| backlog.jobs -= 1),
        );
    }

    pub(super) fn begin_stop(&self) {
        self.shared.backlog.change(|backlog| backlog.has_stop_begun = true);
    }

    pub(super) async fn backlog_done(&self) {
        self.shared.backlog.until(|backlog| (backlog.jobs == 0).then_some(())).await;
    }
}
