//! Records which `sometimes` properties have held in some state.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::check::Kind;
use crate::erased::{AnyRules, AnyWorld};

/// The largest number of tracked `sometimes` properties. Further ones are ignored.
const TRACKED_MAX: usize = 64;

/// The `sometimes` properties of some rules, and which of them have held.
pub(super) struct ReachedProperties {
    reached: AtomicU64,
    /// The index of each among all properties.
    sometimes: Vec<usize>,
}

impl ReachedProperties {
    /// The `sometimes` properties of `rules`, none reached yet.
    pub(super) fn of(rules: &dyn AnyRules) -> Self {
        let sometimes = rules.properties().enumerate().filter(|(_, (_, kind))| *kind == Kind::Sometimes);
        let sometimes = sometimes.map(|(at, _)| at).take(TRACKED_MAX).collect();
        Self { reached: AtomicU64::new(0), sometimes }
    }

    /// Records the properties that hold in `world`.
    pub(super) fn note(&self, rules: &dyn AnyRules, world: &AnyWorld) {
        let seen = self.reached.load(Ordering::Relaxed);
        for (bit, at) in self.sometimes.iter().enumerate() {
            if seen & (1 << bit) == 0 && rules.predicate(*at, world) == Some(true) {
                self.reached.fetch_or(1 << bit, Ordering::Relaxed);
            }
        }
    }

    /// Whether the property at this index among the rules' properties was reached.
    pub(super) fn is_reached(&self, place: usize) -> bool {
        let seen = self.reached.load(Ordering::Relaxed);
        self.sometimes.iter().enumerate().any(|(bit, at)| *at == place && seen & (1 << bit) != 0)
    }
}
