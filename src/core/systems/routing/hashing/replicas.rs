//! Places the replicas of a key in distinct failure domains, and plans the moves that take replicas from one
//! placement to another.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;

use smallvec::SmallVec;

use super::Placement;
use crate::routing::Endpoint;

/// More replicas were requested than there are failure domains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TooFewDomains {
    /// The requested replicas.
    pub replicas: usize,
    /// The distinct failure domains.
    pub domains: usize,
}

impl fmt::Display for TooFewDomains {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { replicas, domains } = self;
        write!(
            f,
            "replicas is {replicas}, but there are {domains} failure domains: lower it, or add a domain"
        )
    }
}

impl core::error::Error for TooFewDomains {}

/// One replica of a key that changes its endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Move<'a, K> {
    /// The key.
    pub key: K,
    /// The endpoint that loses the replica. Delete it there only after the copy is complete.
    pub from: &'a Endpoint,
    /// The endpoint that gains it.
    pub to: &'a Endpoint,
    /// The moves of one wave may run together, after all earlier waves. Counts from 0.
    pub wave: usize,
}

/// The hierarchy of failure domains (such as zones, then racks), parsed from each endpoint's `domain`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Domains {
    /// `levels[depth][endpoint]` is the endpoint's domain at that depth, where depth 0 is the largest. A
    /// domain is identified by the index of its first endpoint.
    levels: Vec<Vec<usize>>,
    /// The number of domains at the top level.
    roots: usize,
    /// The distinct domains at the lowest level, each identified by the index of its first endpoint.
    leaves: Vec<usize>,
}

impl Domains {
    pub(super) fn new(endpoints: &[Endpoint]) -> Self {
        let depth = endpoints.iter().map(|endpoint| endpoint.domain.split('/').count()).max().unwrap_or(0);
        let level = |level| {
            let mut names = BTreeMap::new();
            let domains = endpoints.iter().enumerate().map(|(at, Endpoint { domain, .. })| {
                let end = domain.match_indices('/').nth(level).map_or(domain.len(), |(end, _)| end);
                if domain.is_empty() { at } else { *names.entry(domain.get(..end)).or_insert(at) }
            });
            domains.collect::<Vec<_>>()
        };
        let levels: Vec<_> = (0..depth).map(level).collect();
        let distinct = |level: Option<&Vec<usize>>| -> Vec<usize> {
            level
                .into_iter()
                .flatten()
                .enumerate()
                .filter(|(at, first)| at == *first)
                .map(|(at, _)| at)
                .collect()
        };
        Self { roots: distinct(levels.first()).len(), leaves: distinct(levels.last()), levels }
    }

    /// For each level from the top, how many of the endpoints already `chosen` are in the same domain as
    /// `endpoint`. Fewer is better for the next replica.
    fn crowding(&self, endpoint: usize, chosen: &[usize]) -> impl DoubleEndedIterator<Item = usize> {
        self.levels.iter().map(move |level| chosen.iter().filter(|at| level[**at] == level[endpoint]).count())
    }
}

impl Placement {
    /// The endpoints for `replicas` copies of `key`, beginning with its owner. No two have the same
    /// [failure domain](Endpoint#structfield.domain).
    ///
    /// Each copy goes to the zone with the fewest copies that has a free rack, and likewise at every level of the domains. So
    /// the spread outranks the weights.
    ///
    /// # Errors
    /// There are fewer domains than `replicas`.
    pub fn replicas(&self, key: impl AsRef<[u8]>, replicas: usize) -> Result<Vec<&Endpoint>, TooFewDomains> {
        let domains = &self.domains;
        let too_few = TooFewDomains { replicas, domains: domains.leaves.len() };
        let mut chosen = SmallVec::<usize, 8>::new();
        while chosen.len() < replicas {
            let crowding = |at| domains.crowding(at, &chosen);
            let next = if chosen.len() < domains.roots {
                self.first(key.as_ref(), |at| crowding(at).next() == Some(0))
            } else {
                let free = domains.leaves.iter().filter(|leaf| crowding(**leaf).next_back() == Some(0));
                let best =
                    *free.min_by(|one, other| crowding(**one).cmp(crowding(**other))).ok_or(too_few)?;
                self.first(key.as_ref(), |at| crowding(at).eq(crowding(best)))
            };
            chosen.push(next.ok_or(too_few)?);
        }
        Ok(chosen.iter().filter_map(|at| self.endpoints.get(*at)).collect())
    }

    /// The moves that take the `replicas` copies of `keys` (or of your partitions) from this placement to `next`, sorted by wave.
    ///
    /// In one wave, a key moves at most one copy, and an endpoint takes part in at most `max_moves` moves (0 counts as 1). A
    /// copy stays in its failure domain where it can.
    ///
    /// # Errors
    /// One of the placements has fewer domains than `replicas`.
    pub fn plan<'a, K: AsRef<[u8]> + Clone>(
        &'a self,
        next: &'a Self,
        keys: impl IntoIterator<Item = K>,
        replicas: usize,
        max_moves: usize,
    ) -> Result<Vec<Move<'a, K>>, TooFewDomains> {
        let (mut moves, mut waves) = (Vec::new(), Waves { max_moves: max_moves.max(1), ..Waves::default() });
        for key in keys {
            let (old, new) = (self.replicas(&key, replicas)?, next.replicas(&key, replicas)?);
            let (mut leaving, mut arriving) = (difference(&old, &new), difference(&new, &old));
            let mut earliest = 0;
            // Pair each leaving replica with the arriving one whose domain is closest, best match first.
            // Otherwise a domain could hold two copies of the key partway through the plan.
            while let Some((from, to)) = closest(&leaving, &arriving) {
                let (from, to) = (leaving.remove(from), arriving.remove(to));
                let wave = waves.reserve([&from.name, &to.name], earliest);
                moves.push(Move { key: key.clone(), from, to, wave });
                earliest = wave + 1;
            }
        }
        moves.sort_by_key(|step| step.wave);
        Ok(moves)
    }
}

fn difference<'a>(these: &[&'a Endpoint], those: &[&Endpoint]) -> Vec<&'a Endpoint> {
    these.iter().filter(|this| those.iter().all(|that| this.name != that.name)).copied().collect()
}

/// The indexes in `leaving` and `arriving` of the two endpoints whose failure domains have the most levels in
/// common.
fn closest(leaving: &[&Endpoint], arriving: &[&Endpoint]) -> Option<(usize, usize)> {
    let pairs = (0..leaving.len()).flat_map(|from| (0..arriving.len()).map(move |to| (from, to)));
    pairs.max_by_key(|&(from, to)| {
        let (from, to) = (&leaving[from].domain, &arriving[to].domain);
        (from == to, from.split('/').zip(to.split('/')).take_while(|(one, other)| one == other).count())
    })
}

#[derive(Default)]
struct Waves<'a> {
    max_moves: usize,
    /// How many moves each endpoint takes part in, by its name and the wave.
    moves: BTreeMap<(&'a str, usize), usize>,
    /// For each endpoint, the first wave that may still have capacity. In all earlier waves it already has
    /// `max_moves` moves.
    first_free: BTreeMap<&'a str, usize>,
}

impl<'a> Waves<'a> {
    /// Schedules a move between the two endpoints in `pair`, in the first wave from `earliest` on in which
    /// both have fewer than `max_moves` moves. Returns that wave.
    fn reserve(&mut self, pair: [&'a str; 2], earliest: usize) -> usize {
        let is_full = |name, wave| self.moves.get(&(name, wave)) == Some(&self.max_moves);
        let mut wave = earliest;
        for name in pair {
            let free = self.first_free.entry(name).or_default();
            while is_full(name, *free) {
                *free += 1;
            }
            wave = wave.max(*free);
        }
        while pair.iter().any(|name| is_full(name, wave)) {
            wave += 1;
        }
        for name in pair {
            *self.moves.entry((name, wave)).or_default() += 1;
        }
        wave
    }
}
