//! Records which rules a search has evaluated, so that its summary lists no others. For example, `MERGE` is
//! never evaluated for a type without `Replicated::merge`.

use std::sync::atomic::{AtomicBool, Ordering};

use super::search::CHANGES_MAX;
use super::{Bounds, DUPLICATES, Explored, LOCAL, MERGE, ORDER, VIEW};
use crate::numbers::count;
use crate::scope_summary::ScopeSummary;

pub(super) const RULES: [&str; 5] = [LOCAL, ORDER, DUPLICATES, MERGE, VIEW];

/// A line of the summary. We learn the name of an invariant only when it is violated, so we cannot list them.
pub(super) const INVARIANTS: &str = "the invariants in `Replicated::violated` hold too, if the type has any";

/// For each of [`RULES`], whether it was evaluated.
#[derive(Default)]
pub(super) struct Tested([AtomicBool; RULES.len()]);

impl Tested {
    pub(super) fn add(&self, rule: &str) {
        for (known, is_tested) in RULES.iter().zip(&self.0) {
            // Reading first keeps the workers from contending for the cache line.
            if !is_tested.load(Ordering::Relaxed) && *known == rule {
                is_tested.store(true, Ordering::Relaxed);
            }
        }
    }

    /// The rules that were evaluated if `wanted`, or else the others.
    pub(super) fn rules(&self, wanted: bool) -> Vec<&'static str> {
        let all = RULES.into_iter().zip(&self.0);
        all.filter(|(_, is_tested)| is_tested.load(Ordering::Relaxed) == wanted)
            .map(|(rule, _)| rule)
            .collect()
    }

    pub(super) fn summary(&self, Bounds { replicas, changes }: Bounds) -> ScopeSummary {
        let bounds =
            [("replicas", Some(replicas)), ("changes", Some(changes.min(CHANGES_MAX) as u64))].into();
        let mut summary = ScopeSummary::of_invariants(&self.rules(true), &bounds);
        summary.note(INVARIANTS.to_owned());
        summary
    }

    /// Prints the summary of an exhaustive search.
    pub(super) fn print(&self, bounds: Bounds, explored: Explored) {
        self.summary(bounds).print(&format!("holds in {} histories", count(explored.histories)));
    }
}
