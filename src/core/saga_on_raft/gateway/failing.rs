//! Which failed calls count towards a [yield](super::handover).
//!
//! One saga can fail on every node, because of its own input. So **only several different sagas make a step a failing one**. A success
//! shows that this leader reaches the service, so a saga that had failed before it does not count afterwards.
//!
//! After a success, only the first failure of a saga adds it. So the rule needs no list of the sagas that had failed before.

use alloc::collections::BTreeSet;

use crate::saga::SagaId;

/// So many different sagas make a step a failing one.
const SEVERAL: usize = 3;

/// The results of one step, or of its compensation, in the present leadership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Results {
    has_succeeded: bool,
    /// The sagas that count, up to [`SEVERAL`].
    failed: BTreeSet<SagaId>,
}

impl Results {
    pub(super) fn note_success(&mut self) {
        self.has_succeeded = true;
        self.failed.clear();
    }

    /// Until its first success, a leader counts each saga. Otherwise a second node without a route would retain the leadership.
    pub(super) fn note_failure(&mut self, saga: SagaId, is_first: bool) {
        if (is_first || !self.has_succeeded) && !self.is_failing() {
            self.failed.insert(saga);
        }
    }

    /// Whether more than a lone saga has failed.
    pub(super) fn is_doubtful(&self) -> bool {
        self.failed.len() > 1
    }

    pub(super) fn is_failing(&self) -> bool {
        self.failed.len() >= SEVERAL
    }
}
