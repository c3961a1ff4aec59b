//! Records which `sometimes` properties have held in some state.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::basics::Kind;
use crate::erased::{AnyRules, AnyWorld};

/// Tracks which `sometimes` properties have held in some state. Each entry has the property's index in
/// `Rules::properties`, and a flag that any worker thread can set.
pub(super) struct ReachedProperties(Vec<(usize, AtomicBool)>);

impl ReachedProperties {
    /// The `sometimes` properties of `rules`, none reached yet.
    pub(super) fn of(rules: &dyn AnyRules) -> Self {
        let sometimes = rules.properties().enumerate().filter(|(_, (_, kind))| *kind == Kind::Sometimes);
        Self(sometimes.map(|(at, _)| (at, AtomicBool::new(false))).collect())
    }

    /// Records the properties that hold in `world`.
    pub(super) fn note(&self, rules: &dyn AnyRules, world: &AnyWorld) {
        for (at, is_reached) in &self.0 {
            if !is_reached.load(Ordering::Relaxed) && rules.predicate(*at, world) == Some(true) {
                is_reached.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Whether the property at this index among the rules' properties was reached.
    pub(super) fn is_reached(&self, place: usize) -> bool {
        self.0.iter().any(|(at, is_reached)| *at == place && is_reached.load(Ordering::Relaxed))
    }
}
