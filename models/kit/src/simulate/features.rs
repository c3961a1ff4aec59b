//! Pairwise feature coverage: which features and faults were in use at the same moment. Many bugs need two at once.

use std::collections::BTreeMap;

use crate::world::World;

/// The name of a feature, and whether it is in use in a world.
pub type Feature<S> = (&'static str, fn(&World<S>) -> bool);

/// The features and faults of one run that have met.
#[derive(Debug, Default)]
pub(super) struct FeaturePairs {
    /// Each name, with one bit for each name that it has met.
    met: Vec<(&'static str, u64)>,
}

impl FeaturePairs {
    /// Records one moment. Every call names the same features and faults; only the first 64 count.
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

    /// Every pair: 1 if it has met, otherwise 0.
    pub(super) fn counts(&self) -> BTreeMap<(&'static str, &'static str), u64> {
        let all = || self.met.iter().enumerate();
        let pairs = all().flat_map(|(first, (one, met))| {
            all().skip(first + 1).map(move |(second, (other, _))| ((*one, *other), met >> second & 1))
        });
        pairs.collect()
    }
}
