//! Ends the requests whose time is up.
//!
//! A request's own deadline replaces `request_timeout`, with one exception: a write that was sent stays pending for at
//! least that timeout. It still costs the cluster its work. If it left at a short deadline, the congestion window would
//! never see a slow write, and nothing would limit the backlog.

use super::pending::{Key, Pending, Task};
use crate::machine::Context;
use crate::replicated::application::Application;
use crate::replicated::{Cause, Replica};

impl<S: Application> Replica<S> {
    /// Whether `request` has a deadline that has passed, and no work is spent on it yet that we must keep counting.
    pub(super) fn is_expired(request: &Pending<S::Query>, cx: &impl Context<Self>) -> bool {
        !request.is_under_way() && request.deadline.is_some_and(|deadline| deadline <= cx.now())
    }

    /// Called at each expiry of the retry timer, before the request's age is raised.
    pub(super) fn has_timed_out(&self, request: &Pending<S::Query>, cx: &impl Context<Self>) -> bool {
        // Use the age before this expiry, because the timer is shared and may have fired right after the
        // request arrived.
        let is_old = self.config.retry_interval.saturating_mul(request.age) >= self.config.request_timeout;
        Self::is_expired(request, cx)
            || (is_old && request.deadline.is_none_or(|deadline| deadline <= cx.now()))
    }

    pub(super) fn time_out(&mut self, key: Key, cx: &mut impl Context<Self>) {
        let Some(request) = self.pending.get(key) else { return };
        let cause = match request.task {
            // If we are not caught up, our version and level may be outdated, so don't blame them for the
            // timeout.
            _ if !self.is_caught_up() => Cause::TimedOut,
            Task::Write { version, .. } if version > self.version() => Cause::NeedsVersion(version),
            Task::Write { .. } if self.lacks_encoding() => Cause::NeedsLevel(1),
            _ => Cause::TimedOut,
        };
        self.window.on_timeout(request, &self.config);
        self.fail(key, cause, cx);
    }
}
