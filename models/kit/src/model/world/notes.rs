//! Collects what the scope summary (see `scope_summary.rs`) must mention about the rules of a world: merged
//! messages, starts that were cut short, and a step that is not deterministic.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

use super::Rules;
use crate::spec::Spec;

const MERGED: &str = "equal messages in flight were merged into one, as `Spec::merges_equal_messages` allows";
const MERGED_IN_LEDGER: &str = "equal messages that waited for one fsync were merged into one, as in a real node; number them to keep both";

#[derive(Default)]
pub(crate) struct Notes {
    has_merged: AtomicBool,
    is_impure: AtomicBool,
    /// Whether the spec has its own `check_transition`, once `preview.rs` has found that out.
    pub(super) checks_transitions: OnceLock<bool>,
    lines: Mutex<Vec<String>>,
}

impl Notes {
    pub(super) fn note_merge(&self) {
        // Merges are frequent. Reading first keeps the workers from contending for the cache line.
        if !self.has_merged.load(Ordering::Relaxed) {
            self.has_merged.store(true, Ordering::Relaxed);
        }
    }

    /// Notes a step or a recovery that has different results. We describe only the first, because there may be thousands.
    pub(super) fn note_impurity(&self, describe: impl FnOnce() -> String) {
        if !self.is_impure.swap(true, Ordering::Relaxed) {
            self.add(describe());
        }
    }

    pub(super) fn is_impure(&self) -> bool {
        self.is_impure.load(Ordering::Relaxed)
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
    /// The line of the summary about equal messages, if some have merged and that may have hidden some behaviour.
    pub(crate) fn merge_note(&self) -> Option<&'static str> {
        // If the network can lose and duplicate any number of messages, the merged one can arrive as often as
        // both could.
        let is_harmless = self.limits.duplicates.is_none() && !self.is_lossless();
        let note = if self.keeps_equal_messages { MERGED_IN_LEDGER } else { MERGED };
        (self.notes.has_merged.load(Ordering::Relaxed) && !is_harmless).then_some(note)
    }

    /// Whether the network never loses a message. A simulation injects losses whatever the spec says.
    pub(crate) fn is_lossless(&self) -> bool {
        !self.is_simulation && !self.spec.loses_messages()
    }
}
