//! Worlds for random walks: far larger than those that are explored exhaustively, with random configurations.

use super::{RaftSpec, members};
use quorate_check::walk::Walk;
use quorate_check::world::{Limits, Rules};

/// The highest term of a walk.
const TERMS: u64 = 20;

/// The configuration of the cluster in a random walk. Which bugs a run can find depends on the configuration,
/// so each run picks a different one (swarm testing).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Swarm {
    /// The number of nodes.
    pub nodes: u64,
    /// Whether nodes use pre-vote.
    pub pre_vote: bool,
    /// Whether leaders without a quorum step down.
    pub check_quorum: bool,
    /// Whether followers receive a new commit index at once.
    pub eager_commit: bool,
    /// Whether the cache holds one entry, so that the others are read from disk.
    pub small_cache: bool,
    /// Whether an append holds one entry.
    pub small_appends: bool,
    /// Whether only one append to a peer may be unacknowledged.
    pub small_window: bool,
}

impl Swarm {
    /// The switches as the bits of one byte, for `nodes` nodes.
    #[must_use]
    pub fn from_switches(nodes: u64, switches: u8) -> Self {
        let on = |bit: u8| switches >> bit & 1 == 1;
        Self {
            nodes,
            pre_vote: on(0),
            check_quorum: on(1),
            eager_commit: on(2),
            small_cache: on(3),
            small_appends: on(4),
            small_window: on(5),
        }
    }

    /// The protocol with this configuration.
    #[must_use]
    pub fn spec(&self) -> RaftSpec {
        RaftSpec::new(self.nodes, TERMS).configured(|config| {
            config.pre_vote = self.pre_vote;
            config.check_quorum = self.check_quorum;
            config.eager_commit = self.eager_commit;
            config.max_cached_entries = if self.small_cache { 1 } else { 64 };
            config.max_append_entries = if self.small_appends { 1 } else { 3 };
            config.set_max_gathered_entries(config.max_append_entries);
            config.max_inflight_messages = if self.small_window { 1 } else { 4 };
        })
    }

    /// The limits on faults and requests.
    #[must_use]
    pub const fn limits() -> Limits {
        Limits {
            in_flight: Some(30),
            duplicates: Some(10),
            requests: Some(20),
            crashes: Some(10),
            ticks: Some(0),
            drift: None,
            wrong_starts: None,
        }
    }

    /// The rules of such a walk.
    #[must_use]
    pub fn rules(&self) -> Rules<RaftSpec> {
        Rules::new(self.spec(), Self::limits()).without_symmetry()
    }
}

/// Runs a random walk of a three-node cluster. The first byte selects the configuration, and each later pair
/// of bytes picks an action.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn cluster(bytes: &[u8]) -> Result<Walk<RaftSpec>, String> {
    let (switches, bytes) = bytes.split_first().map_or((0, bytes), |(first, rest)| (*first, rest));
    walk(&Swarm::from_switches(3, switches).rules(), bytes)
}

/// Like `cluster`, but with membership changes and snapshots. The cluster starts with two voters, and two
/// more nodes wait to join. The second byte selects the operator's first change.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn changing_cluster(bytes: &[u8]) -> Result<Walk<RaftSpec>, String> {
    let (first, bytes) = bytes.split_at_checked(2).unwrap_or((&[0, 0], bytes));
    let mut changes = members::every_kind_of_change();
    let begin = usize::from(first[1]) % changes.len();
    changes.rotate_left(begin);
    let swarm = Swarm::from_switches(2, first[0]);
    let spec = swarm.spec().configured(|config| config.trailing_entries = 0);
    let spec = RaftSpec { joiners: 2, member_changes: changes, saves_snapshots: true, ..spec };
    walk(&Rules::new(spec, Swarm::limits()).without_symmetry(), bytes)
}

fn walk(rules: &Rules<RaftSpec>, bytes: &[u8]) -> Result<Walk<RaftSpec>, String> {
    let walk = quorate_check::walk::walk(rules, bytes);
    match walk.report(rules) {
        Some(report) => Err(report),
        None => Ok(walk),
    }
}
