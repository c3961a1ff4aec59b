//! The room in a record. On Raft, each record must fit into one command, and a step that has run cannot be refused.
//!
//! The largest record is the copy of a whole saga. So the engine refuses a value that would not fit beside the saga's key, names and
//! other values. It shortens errors to the room that remains.
//!
//! A saga that was stored under a higher limit continues with events. It stays in the journal until its retention ends, and
//! compaction waits for that. It retains the early signal of a skipped step, and cannot be given up while it is paused.

use alloc::sync::Arc;

use super::failures::shortened;
use super::{Config, MAX_NAME_BYTES, Outline, Refusal, Workflow};

/// Values leave this much room for errors.
const ERRORS_BYTES: usize = MAX_NAME_BYTES;
/// An upper bound for the fixed fields of a saga. Limits follow from it, so it is the same on every platform.
const SAGA_BYTES: usize = 216;
/// The same for each step.
const STEP_BYTES: usize = 64;

impl Config {
    /// Checks that `value` fits into the saga with this key and outline, whose values have `stored_bytes`.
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
            // The saga was stored under a higher limit. Only the event with the value must fit.
            (_, Some(_)) => (0, self.max_entry_bytes),
            // The plan is too large for any input.
            (None, None) => (reserved, self.max_entry_bytes),
        };
        let bytes = other_bytes.saturating_add(value.len());
        // A refusal names the lower limit.
        let named = limit.min(self.max_saga_bytes);
        if bytes <= limit { Ok(()) } else { Err(Refusal::TooLarge { bytes, limit: named }) }
    }

    /// The bytes that an entry has left for the errors of `saga`. `None` if no entry can hold the saga.
    pub(super) fn room_for_errors(&self, saga: &Workflow) -> Option<usize> {
        self.max_entry_bytes.checked_sub(bare_bytes(&saga.key, &saga.outline))?.checked_sub(saga.size_bytes())
    }

    /// Shortens the errors of `saga` alike, if it would otherwise exceed an entry.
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
    /// An upper bound for an entry with this saga.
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
