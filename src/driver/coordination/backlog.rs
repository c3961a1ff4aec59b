//! Tracks work that the underlying service has not seen yet: writes that were begun but not submitted, and
//! the release of dropped locks and leases. A clean stop waits for this work before it stops the service.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::{KeyspaceNode, holder};
use crate::driver::runtime::monitor::Monitor;

/// The longest that a stop waits for unsent writes. A write advances only when its caller polls it, and that
/// caller may be the very thread that is blocked in the stop.
const UNSENT_WAIT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Backlog {
    /// The number of lease revocations in progress, for cancelled waiters and for dropped guards,
    /// registrations and leases.
    clean_ups: usize,
    unsent: usize,
    /// All locks and registrations that are held or being acquired, so that a stop can cancel those that
    /// still wait.
    ownerships: BTreeMap<u64, Arc<holder::Shared>>,
    last_ownership: u64,
    has_stop_begun: bool,
}

/// A guard that counts a write as unsent, while it waits for admission or for a session. Drop it once the
/// first attempt has been submitted to the service.
pub(super) struct Unsent<'a>(&'a Monitor<Backlog>);

impl Drop for Unsent<'_> {
    fn drop(&mut self) {
        self.0.change(|backlog| backlog.unsent -= 1);
    }
}

impl KeyspaceNode {
    /// Counts a new write as unsent, so that a stop waits for it. Returns `None` once a stop has begun,
    /// because a steady stream of new writes could otherwise prolong the stop.
    pub(super) fn accept_write(&self) -> Option<Unsent<'_>> {
        let is_accepted = self.shared.backlog.change(|backlog| {
            backlog.unsent += usize::from(!backlog.has_stop_begun);
            !backlog.has_stop_begun
        });
        is_accepted.then(|| Unsent(&self.shared.backlog))
    }

    /// Registers a new lock or registration, and returns its key in `ownerships`. Returns `None` once a stop
    /// has begun, because the stop would not cancel it and its key would be left behind.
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

    /// Runs `job` in the background, to release something that was dropped or cancelled.
    /// [`close`](Self::close) waits for it.
    pub(super) fn clean_up(&self, job: impl Future + Send + 'static) {
        self.shared.backlog.change(|backlog| backlog.clean_ups += 1);
        self.spawn_with(
            |_| async move { _ = job.await },
            |node| node.shared.backlog.change(|backlog| backlog.clean_ups -= 1),
        );
    }

    /// Begins a stop, and cancels all calls that are waiting for a lock. Returns how long the caller should
    /// wait for unsent writes, and how long it should wait in total.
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
