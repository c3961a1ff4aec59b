//! Keeps each saga small enough for one log entry. On Raft, a record must fit into one command, which sets
//! `Config::max_entry_bytes`. We must enforce that in advance, because once a step has run we have to record
//! its outcome.
//!
//! The largest entry is a copy of a whole saga. So we reject an input, result or signal that would not fit
//! alongside the saga's key, step names and other values. Error messages are not rejected, but truncated to
//! the space that remains.
//!
//! If the limit was lowered, a stored saga may be *oversized*: too large to be copied. It still makes
//! progress, because its individual events fit. But it cannot be archived, so it stays in the journal and
//! holds up compaction until its retention period is over. Other changes that need a copy do not happen
//! either: a skipped step keeps a signal that arrived early, and the saga cannot be given up while it is
//! paused.

use alloc::sync::Arc;

use super::failures::shortened;
use super::{Config, MAX_NAME_BYTES, Outline, Refusal, Workflow};

/// The space in an entry that we reserve for error messages, and so do not let values use.
const ERRORS_BYTES: usize = MAX_NAME_BYTES;
/// An upper bound for the encoded size of a saga's fixed fields. It is a constant and not a `size_of`,
/// because it determines which values are rejected, and that must not depend on the platform.
const SAGA_BYTES: usize = 216;
/// Like `SAGA_BYTES`, for the fixed fields of each step.
const STEP_BYTES: usize = 64;

impl Config {
    /// Checks that the saga with this key and outline still fits into one log entry once `value` is added.
    /// `stored_bytes` is the size of its existing values, or `None` if `value` is the input of a new saga.
    pub(super) fn check_room(
        &self,
        (key, outline): (&str, &Outline),
        stored_bytes: Option<usize>,
        value: &[u8],
    ) -> Result<(), Refusal> {
        let reserved = bare_bytes(key, outline).saturating_add(ERRORS_BYTES);
        let (other_bytes, limit) = match (self.max_entry_bytes.checked_sub(reserved), stored_bytes) {
            (Some(room), None) => (0, room),
            (Some(room), Some(stored)) if stored <= room => (stored, room),
            // The saga is already too large for an entry, because the limit was lowered after it was stored.
            // It will not be copied, so only the event that carries `value` has to fit.
            (_, Some(_)) => (0, self.max_entry_bytes),
            // The key and the step names leave no space even for an empty input, so this is always rejected.
            (None, None) => (reserved, self.max_entry_bytes),
        };
        let bytes = other_bytes.saturating_add(value.len());
        // In the error, report `max_saga_bytes` if that is lower, because a smaller value must satisfy both
        // limits.
        let named = limit.min(self.max_saga_bytes);
        if bytes <= limit { Ok(()) } else { Err(Refusal::TooLarge { bytes, limit: named }) }
    }

    /// The bytes that remain for error messages in a log entry with all of `saga`. `None` if the saga is too
    /// large for an entry even without them, and so cannot be copied (see the module header).
    pub(super) fn room_for_errors(&self, saga: &Workflow) -> Option<usize> {
        self.max_entry_bytes.checked_sub(bare_bytes(&saga.key, &saga.outline))?.checked_sub(saga.size_bytes())
    }

    /// If `saga` is too large for a log entry, truncates each of its error messages to an equal share of the
    /// remaining space.
    pub(super) fn fit_errors(&self, saga: &mut Arc<Workflow>) {
        if saga.entry_bytes() <= self.max_entry_bytes {
            return;
        }
        let Some(room) = self.room_for_errors(saga) else { return };
        let max_bytes = room / saga.errors().count().max(1);
        for error in Arc::make_mut(saga).steps.iter_mut().filter_map(|step| step.error.as_mut()) {
            *error = shortened(error, max_bytes).into();
        }
    }
}

impl Workflow {
    /// An upper bound for the encoded size of a log entry that holds this whole saga.
    pub(crate) fn entry_bytes(&self) -> usize {
        let own = bare_bytes(&self.key, &self.outline).saturating_add(self.size_bytes());
        self.errors().map(str::len).fold(own, usize::saturating_add)
    }

    fn errors(&self) -> impl Iterator<Item = &str> {
        self.steps.iter().filter_map(|step| step.error.as_deref())
    }
}

/// The size of a saga without its values and errors.
fn bare_bytes(key: &str, outline: &Outline) -> usize {
    let steps = outline.steps.iter().map(|name| name.len().saturating_add(STEP_BYTES));
    steps.chain([key.len(), outline.name.len()]).fold(SAGA_BYTES, usize::saturating_add)
}
