//! The invariants of one service, as far as its own state shows them.

use super::{Service, Stage};
use crate::Payload;
use crate::saga::Action;

impl<D: Payload> Service<D> {
    /// Checks the service's own invariants.
    ///
    /// # Errors
    /// The violated invariant: a bug in this crate.
    pub fn check(&self) -> Result<(), &'static str> {
        if !self.identified && (!self.owners.is_empty() || !self.journal.is_empty()) {
            return Err("durable state exists without an identity");
        }
        // The limit on the log has two exceptions. If `max_keys` was lowered, we may have recovered more keys
        // than it allows, and we skip the check. And a crash during compaction can leave both the copied
        // entries and the old ones in the log, so we allow for `copied` extra entries.
        let limited = self.keys.len() <= self.config.max_keys;
        let copied = self.keys.len() as u64 + 1;
        if limited && self.log_entries() > self.config.log_limit().saturating_add(copied) {
            return Err("the log is longer than its limit");
        }
        self.keys.iter().try_for_each(|(key, known)| {
            if self.owners.get(&key.owner).is_none_or(|owner| key.saga < owner.low_watermark) {
                return Err("a key is retained although its orchestrator has forgotten it");
            }
            match (known.pending_call.map(|awaited| awaited.action), known.stage) {
                (None, _)
                | (Some(Action::Do | Action::Probe), Stage::Doing)
                | (Some(Action::Undo), Stage::Undoing) => Ok(()),
                _ => Err("a pending call does not match the stage of its key"),
            }
        })?;
        self.journal.check(self.keys.iter().map(|(key, known)| (*key, known.log_index)))
    }
}
