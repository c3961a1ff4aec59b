//! Consistent hashing: maps keys to endpoints so that a change of the endpoints moves few keys.
//!
//! ```
//! use quorate::routing::Endpoint;
//! use quorate::routing::hashing::Placement;
//!
//! let servers = [("a", "east"), ("b", "east"), ("c", "west"), ("d", "north")];
//! let servers = servers.map(|(name, zone)| Endpoint::new(name).domain(zone));
//! let before = Placement::ring(servers.clone())?;
//! let copies = before.replicas("user:7", 3)?; // one in each zone
//! assert_eq!(before.get("user:7"), Some(copies[0]));
//!
//! // Without `a`, only the keys of `a` move.
//! let after = Placement::ring(servers.into_iter().skip(1))?;
//! let moves = before.plan(&after, (0..100_u32).map(u32::to_be_bytes), 1, 4)?;
//! assert!(!moves.is_empty() && moves.iter().all(|step| &*step.from.name == "a"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Each key has an order of preference among the endpoints. Owners, replicas and bounded load all follow it. The order depends only
//! on the key, and on names and weights: not on the platform, the release, or the order of the list.
//!
//! | method | look-up | memory | balance |
//! |---|---|---|---|
//! | [ring](Placement::ring) with virtual nodes (Karger et al. 1997) | constant | up to 4 kB for each unit of weight | a deviation of 8 % at weight 1 |
//! | [rendezvous](Placement::rendezvous) (Thaler and Ravishankar 1998) | linear in the endpoints | 8 bytes for each endpoint | exact |
//! | [ketama](Placement::ketama) | as the ring | as the ring | as the ring |

mod replicas;
mod ring;

use alloc::vec::Vec;
use core::cmp::Ordering;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::math::negative_log2;
use super::{Endpoint, normalize};
use crate::config::ConfigError;
use replicas::Domains;
use ring::Ring;

pub use replicas::{Move, TooFewDomains};

/// The virtual nodes for each unit of weight.
const POINTS_PER_WEIGHT: u32 = 160;

/// An immutable map from keys to endpoints. Keys are bytes: encode integers with `to_be_bytes`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Placement {
    /// Sorted by name.
    endpoints: Vec<Endpoint>,
    total_weight: u64,
    domains: Domains,
    method: Method,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Method {
    Ring(Ring),
    Ketama(Ring),
    /// The hash of each endpoint's name, in the order of `endpoints`. It seeds that endpoint's score for a
    /// key.
    Rendezvous(Vec<u64>),
}

impl Placement {
    /// A hash ring with 160 virtual nodes for each unit of weight.
    ///
    /// # Errors
    /// A name occurs twice, or the ring would have more than 2^23 virtual nodes.
    pub fn ring(endpoints: impl IntoIterator<Item = Endpoint>) -> Result<Self, ConfigError> {
        Self::ring_with_points(endpoints, POINTS_PER_WEIGHT)
    }

    /// A hash ring with this many virtual nodes for each unit of weight. Four times as many halve the imbalance.
    ///
    /// # Errors
    /// As [`ring`](Self::ring), or `points_per_weight` is 0.
    pub fn ring_with_points(
        endpoints: impl IntoIterator<Item = Endpoint>,
        points_per_weight: u32,
    ) -> Result<Self, ConfigError> {
        let endpoints = normalize(endpoints)?;
        Ok(Self::new(Method::Ring(Ring::new(&endpoints, points_per_weight)?), endpoints))
    }

    /// The ring of nginx and of `pingora-ketama`. Each name is a socket address, such as `10.0.0.1:80`.
    ///
    /// If virtual nodes of two endpoints have the same 32-bit hash, the lower address wins, as in version 2 of `pingora-ketama`.
    /// In its version 1 the winner depends on the order of the list.
    ///
    /// # Errors
    /// As [`ring`](Self::ring), or a name is no socket address.
    pub fn ketama(endpoints: impl IntoIterator<Item = Endpoint>) -> Result<Self, ConfigError> {
        let endpoints = normalize(endpoints)?;
        Ok(Self::new(Method::Ketama(Ring::ketama(&endpoints)?), endpoints))
    }

    /// Weighted rendezvous hashing (highest random weight): for few endpoints, or for large weights.
    ///
    /// # Errors
    /// A name occurs twice.
    pub fn rendezvous(endpoints: impl IntoIterator<Item = Endpoint>) -> Result<Self, ConfigError> {
        let endpoints = normalize(endpoints)?;
        let seeds = endpoints.iter().map(|endpoint| xxh3_64(endpoint.name.as_bytes())).collect();
        Ok(Self::new(Method::Rendezvous(seeds), endpoints))
    }

    fn new(method: Method, endpoints: Vec<Endpoint>) -> Self {
        let total_weight = endpoints.iter().map(|endpoint| u64::from(endpoint.weight)).sum();
        Self { domains: Domains::new(&endpoints), total_weight, endpoints, method }
    }

    /// The endpoints whose weight is above 0, sorted by name.
    #[must_use]
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// The owner of `key`; `None` if there is no endpoint. Does not allocate.
    #[must_use]
    #[inline]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&Endpoint> {
        self.find(key, |_| true)
    }

    /// The endpoint that `key` prefers among those that `accept` allows. The keys of a rejected endpoint spread over all others,
    /// as if it were absent.
    #[inline]
    pub fn find(
        &self,
        key: impl AsRef<[u8]>,
        mut accept: impl FnMut(&Endpoint) -> bool,
    ) -> Option<&Endpoint> {
        self.endpoints.get(self.first(key.as_ref(), |at| self.endpoints.get(at).is_some_and(&mut accept))?)
    }

    /// Consistent hashing with bounded loads (Mirrokni, Thorup and Zadimoghaddam 2018): the endpoint that `key` prefers among those
    /// that stay within `max_load_percent` of their share, rounded up. A percentage below 100 counts as 100.
    ///
    /// `total_load` is the sum of `load` over all endpoints; then there always is such an endpoint. The
    /// [balancer](super::balancer::Strategy::Hash) counts the loads for you.
    pub fn bounded(
        &self,
        key: impl AsRef<[u8]>,
        max_load_percent: u32,
        total_load: u32,
        mut load: impl FnMut(&Endpoint) -> u32,
    ) -> Option<&Endpoint> {
        let bound = LoadBound { percent: max_load_percent, total_load, total_weight: self.total_weight };
        self.find(key, |endpoint| bound.has_room(load(endpoint), endpoint.weight))
    }

    /// Goes through the endpoints in the order that `key` prefers them, and returns the index in `endpoints`
    /// of the first one that `accept` allows.
    #[inline]
    pub(super) fn first(&self, key: &[u8], accept: impl FnMut(usize) -> bool) -> Option<usize> {
        match &self.method {
            Method::Ring(ring) => ring.first(ring::position(xxh3_64(key)), accept),
            Method::Ketama(ring) => ring.first(crc32fast::hash(key), accept),
            Method::Rendezvous(seeds) => self.highest_score(seeds, key, accept),
        }
    }

    /// Rendezvous hashing: returns the accepted endpoint with the highest score for `key`. The score is
    /// `weight / -log(hash)`, with which each endpoint wins in proportion to its weight (Schindelhauer and
    /// Schomaker 2005).
    fn highest_score(
        &self,
        seeds: &[u64],
        key: &[u8],
        mut accept: impl FnMut(usize) -> bool,
    ) -> Option<usize> {
        let key = xxh3_64(key).to_le_bytes();
        let scores = seeds.iter().zip(&self.endpoints).enumerate().filter(|(at, _)| accept(*at));
        let scores =
            scores.map(|(at, (seed, endpoint))| (at, xxh3_64_with_seed(&key, *seed), endpoint.weight));
        let product = |weight: u32, hash| u128::from(weight) * u128::from(negative_log2(hash));
        let best = scores.max_by(|&(_, hash, weight), &(_, other_hash, other_weight)| {
            // With equal weights the higher hash has the higher score, so skip the logarithms and let the
            // comparison of hashes below decide.
            let order = if weight == other_weight {
                Ordering::Equal
            } else {
                product(weight, other_hash).cmp(&product(other_weight, hash))
            };
            order.then(hash.cmp(&other_hash))
        });
        best.map(|(at, ..)| at)
    }
}

/// The load limit of consistent hashing with bounded loads: an endpoint may carry at most `percent` of its
/// weighted share of `total_load`, rounded up.
pub(super) struct LoadBound {
    pub(super) percent: u32,
    pub(super) total_load: u32,
    pub(super) total_weight: u64,
}

impl LoadBound {
    /// Whether an endpoint with this `load` and `weight` may take one more call. Its share is computed from
    /// `total_load + 1`, to include that call.
    #[inline]
    pub(super) fn has_room(&self, load: u32, weight: u32) -> bool {
        let share =
            (u128::from(self.total_load) + 1) * u128::from(weight) * u128::from(self.percent.max(100));
        u128::from(load) * u128::from(self.total_weight) * 100 < share
    }
}
