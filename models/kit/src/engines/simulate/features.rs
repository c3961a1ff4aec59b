//! Pairwise feature coverage: which features and faults were active at the same moment. Many bugs need two of
//! them to coincide.

use std::collections::BTreeMap;

use crate::world::World;

/// The name of a feature, and whether it is in use in a world.
pub type Feature<S> = (&'static str, fn(&World<S>) -> bool);

/// Which pairs of features and faults have been active at the same moment in one run.
#[derive(Debug, Default)]
pub(super) struct FeaturePairs {
    /// For each feature or fault: its name, and a bit for each one that has been active at the same moment.
    met: Vec<(&'static str, u64)>,
}

impl FeaturePairs {
    /// Records which features and faults are active right now. `all` must list the same names in the same
    /// order on every call. Only the first 64 are tracked.
    pub(super) fn note(&mut self, all: impl Iterator<Item = (&'static str, bool)>) {
        let mut used = 0;
        for (at, (name, is_used)) in all.enumerate().take(64) {
            if at == self.met.len() {
                self.met.push((name, 0));
            }
            used |= u64::from(is_used) << at;
        }
        for (_, (_, met)) in self.met.iter_mut().enumerate().filter(|(at, _)| used >> at & 1 == 1) {
            *met |= used;
        }
    }

    /// Maps every pair to 1 if both were ever active at the same moment, and otherwise to 0.
    pub(super) fn counts(&self) -> BTreeMap<(&'static str, &'static str), u64> {
        let all = || self.met.iter().enumerate();
        let pairs = all().flat_map(|(first, (one, met))| {
            all().skip(first + 1).map(move |(second, (other, _))| ((*one, *other), met >> second & 1))
        });
        pairs.collect()
    }
}
