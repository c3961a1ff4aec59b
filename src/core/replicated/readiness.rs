//! The readiness of a replica: whether it can serve requests, or what it waits for.
//!
//! Raft alone cannot tell, because its commit index ends with its log. How far a replica lags shows only in the
//! leader's messages, and in the time that it takes to apply them. So each replica has an [`Observer`],
//! which sees both.

use core::fmt;
use core::hash::{Hash, Hasher};

use super::application::Application;
use super::watch::{Loads, Observer};
use super::{Condition, Replica};
use crate::time::Time;

/// The `Observer` of a replica. It records times, but no effect depends on it. So it is left out of comparisons
/// and hashes, where it would multiply the states of a model check.
#[derive(Clone, Default)]
pub(super) struct Unhashed(pub(super) Observer);

/// The answers for a readiness probe, by the same rules as those of the driver's services.
///
/// They are as of the latest step, so poll your node before you ask. A machine sees neither a stalled loop, nor
/// a write that hangs, nor its connections. In particular, a ready follower that can no longer send stays ready
/// while it receives its leader's heartbeats.
impl<S: Application> Replica<S> {
    /// Whether this replica has a leader and a current state. See [`Condition::Ready`] for the limit of this answer.
    ///
    /// ```
    /// use quorate::replicated::{Replica, StateMachine};
    ///
    /// /// The status and the body of an HTTP probe.
    /// fn probe<S: StateMachine>(replica: &Replica<S>) -> (u16, String) {
    ///     let status = if replica.is_ready() { 200 } else { 503 };
    ///     (status, replica.condition().to_string())
    /// }
    /// ```
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.condition() == Condition::Ready
    }

    /// Whether this replica is ready, or what it waits for. One that has [halted](Self::halt) is `Stopped`.
    /// `Joining` names no store here: take it from [`Notice::Joining`](crate::raft::Notice::Joining), which waits
    /// until the store is durable.
    #[must_use]
    pub fn condition(&self) -> Condition {
        // A halted replica ignores its timers, so its Raft node never forgets its leader, and would look ready
        // for ever.
        if self.halt.is_some() {
            return Condition::Stopped;
        }
        self.condition_by(&self.observer.0)
    }

    /// The condition of this replica, given what `observer` has seen.
    pub(crate) fn condition_by(&self, observer: &Observer) -> Condition {
        match observer.condition(self.raft(), self.loads(), self.applied()) {
            Condition::Removed => Condition::Removed,
            _ if self.is_overruled() => Condition::Diverged,
            _ if self.is_outgrown() => Condition::DiskFull,
            condition => condition,
        }
    }

    /// Lets the observer see the result of a step.
    pub(super) fn observe_step(&mut self, now: Time) {
        let loads = self.loads();
        self.observer.0.on_step(&self.applier.raft, loads, self.applier.applied, now);
    }

    pub(crate) fn loads(&self) -> Loads {
        Loads {
            chunks: self.applier.restored_chunks(),
            pages: self.fetched_pages(),
            awaits_fence: !self.is_past_fence(),
            max_backlog: self.config.request_timeout,
        }
    }
}

impl PartialEq for Unhashed {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Unhashed {}

impl Hash for Unhashed {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// Equal replicas must print alike.
impl fmt::Debug for Unhashed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Unhashed").finish_non_exhaustive()
    }
}
