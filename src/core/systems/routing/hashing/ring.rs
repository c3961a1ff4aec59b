//! The hash ring: a sorted list of virtual nodes (*points*). A table indexed by the leading bits of a
//! position leads close to the right point, so a look-up needs no binary search.
#![allow(clippy::cast_possible_truncation, reason = "MAX_POINTS bounds all counts")]

use alloc::format;
use alloc::vec::Vec;
use core::net::SocketAddr;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::POINTS_PER_WEIGHT;
use crate::config::{ConfigError, require};
use crate::routing::Endpoint;

/// The most virtual nodes on a ring. This many take 128 MiB, including the index.
const MAX_POINTS: u128 = 1 << 23;

/// A virtual node of one endpoint. It owns the part of the ring after the previous point, up to and including
/// `position`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Point {
    position: u32,
    endpoint: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Ring {
    /// The virtual nodes, sorted by position. The first one is repeated at position `u32::MAX`, so that a
    /// search never has to wrap around.
    points: Vec<Point>,
    /// Divides the ring into buckets by `position >> shift`, and gives the index of the first point at or
    /// after the start of each bucket.
    index: Vec<u32>,
    shift: u32,
}

#[inline]
pub(super) const fn position(hash: u64) -> u32 {
    (hash >> 32) as u32
}

impl Ring {
    /// Builds the ring. A point's position depends only on the endpoint's name and the point's number, so
    /// changing a weight adds or removes points without moving any.
    pub(super) fn new(endpoints: &[Endpoint], points_per_weight: u32) -> Result<Self, ConfigError> {
        let mut points = reserve(endpoints, points_per_weight)?;
        for (endpoint, Endpoint { name, weight, .. }) in (0..).zip(endpoints) {
            let seed = xxh3_64(name.as_bytes());
            let hashes = (0..weight * points_per_weight).map(|n| xxh3_64_with_seed(&n.to_le_bytes(), seed));
            points.extend(hashes.map(|hash| Point { position: position(hash), endpoint }));
        }
        // If points collide on a position, keep them all. They sort by endpoint, and so by name, which makes
        // the winner deterministic.
        points.sort_unstable();
        Ok(Self::indexed(points))
    }

    /// Builds a ring that is compatible with nginx's ketama. Each point's position is the CRC-32 of the host,
    /// a zero byte, the port, and the position of that endpoint's previous point.
    pub(super) fn ketama(endpoints: &[Endpoint]) -> Result<Self, ConfigError> {
        let (mut points, mut addresses) = (reserve(endpoints, POINTS_PER_WEIGHT)?, Vec::new());
        for (endpoint, Endpoint { name, weight, .. }) in (0..).zip(endpoints) {
            let address: SocketAddr = name.parse().map_err(|_| ConfigError {
                field: "name",
                problem: format!(
                    "{name:?} is no socket address: ketama needs a name such as \"10.0.0.1:80\""
                ),
            })?;
            addresses.push(address);
            let (mut prefix, mut position) = (crc32fast::Hasher::new(), 0_u32);
            prefix.update(format!("{}\0{}", address.ip(), address.port()).as_bytes());
            for _ in 0..weight * POINTS_PER_WEIGHT {
                let mut hasher = prefix.clone();
                hasher.update(&position.to_le_bytes());
                position = hasher.finalize();
                points.push(Point { position, endpoint });
            }
        }
        points.sort_by_key(|point| (point.position, addresses.get(point.endpoint as usize)));
        Ok(Self::indexed(points))
    }

    fn indexed(mut points: Vec<Point>) -> Self {
        let bits = points.len().next_power_of_two().ilog2() + 1;
        points.extend(points.first().map(|first| Point { position: u32::MAX, ..*first }));
        let (shift, mut at) = (32 - bits, 0);
        let index = (0..1_u32 << bits).map(|bucket| {
            while points.get(at).is_some_and(|point| point.position < bucket << shift) {
                at += 1;
            }
            at as u32
        });
        Self { index: index.collect(), points, shift }
    }

    /// Walks the ring clockwise from `position`, and returns the index of the first endpoint that `accept`
    /// allows.
    #[inline]
    pub(super) fn first(&self, position: u32, mut accept: impl FnMut(usize) -> bool) -> Option<usize> {
        let mut at = *self.index.get((position >> self.shift) as usize)? as usize;
        // Few buckets hold more than one point. So do the first step without a branch: the loop below then
        // rarely iterates, and the CPU predicts it well.
        at += usize::from(self.points.get(at)?.position < position);
        while self.points.get(at)?.position < position {
            at += 1;
        }
        let owner = self.points.get(at)?.endpoint as usize;
        if accept(owner) {
            return Some(owner);
        }
        let (before, after) = self.points.split_at_checked(at)?;
        after.iter().chain(before).map(|point| point.endpoint as usize).find(|endpoint| accept(*endpoint))
    }
}

fn reserve(endpoints: &[Endpoint], points_per_weight: u32) -> Result<Vec<Point>, ConfigError> {
    require!(points_per_weight > 0, "points_per_weight", "is 0: no endpoint would be on the ring");
    let weight: u128 = endpoints.iter().map(|endpoint| u128::from(endpoint.weight)).sum();
    let points = weight * u128::from(points_per_weight);
    require!(
        points <= MAX_POINTS,
        "weight",
        "adds up to {weight}, which makes {points} virtual nodes: scale the weights down to at most {}",
        MAX_POINTS / u128::from(points_per_weight)
    );
    Ok(Vec::with_capacity(points as usize + 1))
}
