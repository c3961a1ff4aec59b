//! Collects what the scope summary (see `scope_summary.rs`) must mention about the rules of a world: merged
//! messages, and starts that were cut short.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use super::Rules;
use crate::spec::Spec;

#[derive(Default)]
pub(crate) struct Notes {
    has_merged: AtomicBool,
    lines: Mutex<Vec<String>>,
}

impl Notes {
    pub(super) fn note_merge(&self) {
        // Merges are frequent. Reading first keeps the workers from contending for the cache line.
        if !self.has_merged.load(Ordering::Relaxed) {
            self.has_merged.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn add(&self, line: String) {
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        if !lines.contains(&line) {
            lines.push(line);
        }
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl<S: Spec> Rules<S> {
    /// Whether equal messages have merged, and that may have hidden some behaviour.
    pub(crate) fn has_merged(&self) -> bool {
        // If the network can lose and duplicate any number of messages, the merged one can arrive as often as
        // both could. If the spec keeps equal messages, only the ledger merges them, as in a real node.
        let is_harmless =
            self.keeps_equal_messages || (self.limits.duplicates.is_none() && !self.is_lossless());
        self.notes.has_merged.load(Ordering::Relaxed) && !is_harmless
    }

    /// Whether the network never loses a message. A simulation injects losses whatever the spec says.
    pub(crate) fn is_lossless(&self) -> bool {
        !self.is_simulation && !self.spec.extensions().environment.loses_messages()
    }
}
