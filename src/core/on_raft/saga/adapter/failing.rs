//! Decides when a step counts as *failing* on this leader. The leader may then [yield](super::handover), that
//! is, transfer its leadership, in case another node can reach the step's service.
//!
//! One saga can fail on every node because of its own input, and moving the leadership would not help it. So
//! **a step is failing only if it has failed in several different sagas**. A success shows that this leader
//! can reach the service, so it resets the count, and sagas that had failed before it do not count
//! afterwards.
//!
//! To avoid keeping a list of those sagas, we count only a saga's very first failure at the step once there
//! has been a success.

use alloc::collections::BTreeSet;

use crate::saga::SagaId;

/// The number of different sagas in which a step must fail before we suspect this node and not the sagas.
const SEVERAL: usize = 3;

/// How the calls of one step, or of its compensation, have fared since this node became leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Results {
    has_succeeded: bool,
    /// The sagas whose failures count, since the last success. We stop adding at [`SEVERAL`].
    failed: BTreeSet<SagaId>,
}

impl Results {
    pub(super) fn note_success(&mut self) {
        self.has_succeeded = true;
        self.failed.clear();
    }

    /// Notes that the step failed in `saga`. `is_first` says that the saga had not failed at this step
    /// before.
    ///
    /// Until the step has succeeded once under this leader, we also count sagas that had failed before,
    /// perhaps under the previous leader. Otherwise a new leader that cannot reach the service either would
    /// see only retries, and would never yield.
    pub(super) fn note_failure(&mut self, saga: SagaId, is_first: bool) {
        if (is_first || !self.has_succeeded) && !self.is_failing() {
            self.failed.insert(saga);
        }
    }

    /// Whether the step has failed in at least two sagas, so that the cause may not be one saga's input.
    pub(super) fn is_doubtful(&self) -> bool {
        self.failed.len() > 1
    }

    pub(super) fn is_failing(&self) -> bool {
        self.failed.len() >= SEVERAL
    }
}
