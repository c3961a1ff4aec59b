//! The set of visited worlds. For each fingerprint, it stores a bit set of the combinations of fault counters
//! (duplicates, crashes, ticks, wrong starts) with which that world was reached.

use std::cell::Cell;
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::{Mutex, PoisonError};

use crate::world::{Limits, Spent};

/// The number of separately locked shards of the visited set. It is high enough that workers rarely contend.
const SHARDS: usize = 256;
/// The maximum number of combinations of fault counters. An entry is a `u32` with one bit for each.
const COMBINATIONS_MAX: u64 = 32;

/// Assigns an index to each possible combination of fault counters, so that a set of them fits in a bit mask.
#[derive(Clone, Debug)]
pub(super) struct BudgetCombinations {
    /// The number of possible values for duplicates, crashes, ticks and wrong starts.
    values: [u64; 4],
    /// For each combination, a bit set of those that spend no more of any budget, itself included.
    at_most: Vec<u32>,
}

impl BudgetCombinations {
    /// The combinations within `limits`, or `None` if there are more than [`COMBINATIONS_MAX`].
    pub(super) fn within_limits(limits: &Limits) -> Option<Self> {
        // A counter with limit `n` has `n + 1` possible values. A counter without a limit is never
        // incremented, so it has just one.
        let wrong_starts = Some(limits.wrong_starts_max());
        let values = [limits.duplicates, limits.crashes, limits.ticks, wrong_starts]
            .map(|most| most.map_or(1, |most| most.saturating_add(1)));
        let all = values
            .iter()
            .try_fold(1_u64, |all, values| all.checked_mul(*values))
            .filter(|all| *all <= COMBINATIONS_MAX)?;
        let mut ways = Self { values, at_most: Vec::new() };
        let spent = |way: u64| {
            let mut rest = way;
            values.map(|of| {
                let spent = rest % of;
                rest /= of;
                spent
            })
        };
        for way in 0..all {
            let below = (0..all)
                .filter(|other| spent(*other).iter().zip(spent(way)).all(|(less, more)| *less <= more));
            ways.at_most.push(below.fold(0, |bits, other| bits | 1 << other));
        }
        Some(ways)
    }

    /// The index of the combination `spent`, computed as a mixed-radix number.
    pub(super) fn index(&self, spent: &Spent) -> usize {
        let [duplicates, crashes, ticks, _] = self.values;
        let way = spent.ticks + ticks * spent.wrong_starts;
        let way = spent.duplicates + duplicates * (spent.crashes + crashes * way);
        usize::try_from(way).unwrap_or(usize::MAX)
    }

    /// A bit mask of the combinations that spend no more of any budget than combination number `way`,
    /// including itself.
    fn at_most(&self, way: usize) -> u32 {
        self.at_most.get(way).copied().unwrap_or(0)
    }
}

/// A hasher that returns its input, because fingerprints are already hashes.
#[derive(Clone, Copy, Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = number;
    }
}

type Shard = HashMap<u64, u32, BuildHasherDefault<IdentityHasher>>;

pub(super) struct Visited {
    shards: Vec<Mutex<Shard>>,
    combinations: Option<BudgetCombinations>,
}

/// The fingerprints, with fault counters, of some worlds that one worker has recently found in the visited set.
///
/// A look-up in that set takes a lock and usually misses the processor's cache. A depth-first search mostly meets worlds
/// that it has seen a moment ago, so this small table answers most look-ups.
pub(super) struct RecentWorlds(Box<[Cell<u64>]>);

impl RecentWorlds {
    const SLOTS: usize = 1 << 15;

    pub(super) fn new() -> Self {
        Self(vec![Cell::new(0); Self::SLOTS].into())
    }

    pub(super) fn contains(&self, print: u64) -> bool {
        self.slot(print).get() == print
    }

    pub(super) fn insert(&self, print: u64) {
        self.slot(print).set(print);
    }

    fn slot(&self, print: u64) -> &Cell<u64> {
        &self.0[usize::try_from(print % Self::SLOTS as u64).unwrap_or(0)]
    }
}

/// Whether a world has to be expanded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Visit {
    /// This is the first visit, or every earlier visit had spent more of some budget.
    New,
    /// The world was reached before, with no more spent of any budget.
    Known,
}

impl Visited {
    /// An empty set. If `combinations` is `None`, the set does not track fault counters, so the caller must
    /// include them in the fingerprints.
    pub(super) fn new(combinations: Option<BudgetCombinations>) -> Self {
        Self { shards: (0..SHARDS).map(|_| Mutex::default()).collect(), combinations }
    }

    /// Records that the world with this fingerprint was reached after spending `spent`.
    pub(super) fn insert(&self, print: u64, spent: &Spent) -> Visit {
        let (bit, no_more) = self.bits(spent);
        let mut shard = self.shard(print);
        let ways = shard.entry(print).or_default();
        if *ways & no_more != 0 {
            return Visit::Known;
        }
        *ways |= bit;
        Visit::New
    }

    /// Whether `insert` would return [`Visit::Known`].
    pub(super) fn contains(&self, print: u64, spent: &Spent) -> bool {
        let (_, no_more) = self.bits(spent);
        self.shard(print).get(&print).is_some_and(|ways| ways & no_more != 0)
    }

    /// Whether the world with this fingerprint was also reached with strictly fewer faults than `spent`, so
    /// that it need not be expanded for `spent`.
    pub(super) fn is_covered(&self, print: u64, spent: &Spent) -> bool {
        let (bit, no_more) = self.bits(spent);
        let less = no_more & !bit;
        less != 0 && self.shard(print).get(&print).is_some_and(|ways| ways & less != 0)
    }

    fn bits(&self, spent: &Spent) -> (u32, u32) {
        let Some(ways) = &self.combinations else { return (1, 1) };
        let way = ways.index(spent);
        let bit = u32::try_from(way).ok().and_then(|way| 1_u32.checked_shl(way)).unwrap_or(0);
        (bit, ways.at_most(way))
    }

    fn shard(&self, print: u64) -> std::sync::MutexGuard<'_, Shard> {
        // Pick the shard by the middle bits of the fingerprint. `HashMap` uses the top seven bits and the
        // lowest ones, so those must still vary within a shard.
        let at = usize::try_from(print >> 32).unwrap_or(0) % SHARDS;
        self.shards[at].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spent(duplicates: u64, crashes: u64) -> Spent {
        Spent { duplicates, crashes, ..Spent::default() }
    }

    fn visited() -> Visited {
        let limits = Limits { duplicates: Some(1), crashes: Some(2), ..Limits::default() };
        Visited::new(BudgetCombinations::within_limits(&limits))
    }

    #[test]
    fn a_world_with_less_spent_covers_one_with_more() {
        let visited = visited();
        assert_eq!(visited.insert(7, &spent(0, 1)), Visit::New);
        assert_eq!(visited.insert(7, &spent(0, 1)), Visit::Known);
        assert_eq!(visited.insert(7, &spent(1, 1)), Visit::Known);
        assert_eq!(visited.insert(7, &spent(0, 2)), Visit::Known);
        assert_eq!(visited.insert(7, &spent(1, 0)), Visit::New, "neither spent less of everything");
        assert_eq!(visited.insert(7, &spent(0, 0)), Visit::New);
        assert_eq!(visited.insert(8, &spent(1, 2)), Visit::New, "another world");
        assert!(visited.is_covered(7, &spent(0, 1)) && !visited.is_covered(7, &spent(0, 0)));
        assert!(!visited.is_covered(8, &spent(1, 2)) && !visited.is_covered(9, &spent(1, 2)));
    }

    #[test]
    fn unlimited_budgets_are_not_distinguished() {
        let ways = BudgetCombinations::within_limits(&Limits::default()).expect("one way");
        assert_eq!(ways.at_most, [1]);
        let many = Limits { crashes: Some(5), duplicates: Some(5), ..Limits::default() };
        assert!(BudgetCombinations::within_limits(&many).is_none());
        let visited = Visited::new(None);
        assert_eq!(visited.insert(7, &spent(0, 1)), Visit::New);
        assert_eq!(visited.insert(7, &spent(0, 0)), Visit::Known, "the fingerprint tells them apart");
        assert!(!visited.is_covered(7, &spent(0, 1)));
    }

    #[test]
    fn every_combination_has_its_own_index() {
        let limits = Limits { duplicates: Some(1), crashes: Some(2), ticks: Some(3), ..Limits::default() };
        let ways = BudgetCombinations::within_limits(&limits).expect("24 ways");
        let mut numbers = Vec::new();
        for duplicates in 0..=1 {
            for crashes in 0..=2 {
                for ticks in 0..=3 {
                    let spent = Spent { duplicates, crashes, ticks, ..Spent::default() };
                    let way = ways.index(&spent);
                    numbers.push(way);
                    let below = (duplicates + 1) * (crashes + 1) * (ticks + 1);
                    assert_eq!(u64::from(ways.at_most(way).count_ones()), below, "{spent:?}");
                }
            }
        }
        numbers.sort_unstable();
        assert_eq!(numbers, (0..24).collect::<Vec<_>>());
    }
}
