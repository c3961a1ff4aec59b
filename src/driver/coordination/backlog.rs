//! The work that a clean stop waits for before it stops the service, which does not know of that work yet.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::{KeyspaceNode, holder};
use crate::driver::runtime::monitor::Monitor;

/// The longest wait for unsent writes. Only its caller can send one, and that may be the thread that stops the node.
const UNSENT_WAIT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Backlog {
    /// Revocations of cancelled waiters, and of dropped guards, registrations and leases.
    clean_ups: usize,
    unsent: usize,
    /// The running ownerships, by their numbers.
    ownerships: BTreeMap<u64, Arc<holder::Shared>>,
    last_ownership: u64,
    has_stop_begun: bool,
}

/// A write that waits for its turn or for a session. Drop it once the service has its first attempt.
pub(super) struct Unsent<'a>(&'a Monitor<Backlog>);

impl Drop for Unsent<'_> {
    fn drop(&mut self) {
        self.0.change(|backlog| backlog.unsent -= 1);
    }
}

impl KeyspaceNode {
    /// `None` during a stop, which a steady stream of new writes must not prolong.
    pub(super) fn accept_write(&self) -> Option<Unsent<'_>> {
        let is_accepted = self.shared.backlog.change(|backlog| {
            backlog.unsent += usize::from(!backlog.has_stop_begun);
            !backlog.has_stop_begun
        });
        is_accepted.then(|| Unsent(&self.shared.backlog))
    }

    /// Returns the number of a new ownership. `None` during a stop, which would leave its key behind.
    pub(super) fn accept_ownership(&self, ownership: &Arc<holder::Shared>) -> Option<u64> {
        self.shared.backlog.change(|backlog| {
            if backlog.has_stop_begun {
                return None;
            }
            backlog.last_ownership += 1;
            backlog.ownerships.insert(backlog.last_ownership, Arc::clone(ownership));
            Some(backlog.last_ownership)
        })
    }

    pub(super) fn forget_ownership(&self, number: u64) {
        self.shared.backlog.change(|backlog| backlog.ownerships.remove(&number));
    }

    /// Runs the end of something that was dropped. [`close`](Self::close) waits for it.
    pub(super) fn clean_up(&self, job: impl Future + Send + 'static) {
        self.shared.backlog.change(|backlog| backlog.clean_ups += 1);
        self.spawn_with(
            |_| async move { _ = job.await },
            |node| node.shared.backlog.change(|backlog| backlog.clean_ups -= 1),
        );
    }

    /// Begins a stop, and cancels the waiters. Returns the longest wait for the unsent writes, and the longest wait in all.
    pub(super) fn begin_stop(&self) -> (Duration, Duration) {
        let ownerships = self.shared.backlog.change(|backlog| {
            backlog.has_stop_begun = true;
            backlog.ownerships.clone()
        });
        ownerships.into_values().for_each(|ownership| ownership.cancel_waiter(self));
        let wait = if self.is_stopped() { Duration::ZERO } else { self.retry_timeout / 3 };
        (wait.min(UNSENT_WAIT), wait)
    }

    pub(super) async fn cleaned_up(&self) {
        self.shared.backlog.until(|backlog| (backlog.clean_ups == 0).then_some(())).await;
    }

    pub(super) fn has_stop_begun(&self) -> bool {
        self.shared.backlog.read(|backlog| backlog.has_stop_begun)
    }

    pub(super) async fn writes_sent(&self) {
        self.shared.backlog.until(|backlog| (backlog.unsent == 0).then_some(())).await;
    }
}
