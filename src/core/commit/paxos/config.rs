//! The configuration of Paxos Commit: leaders, acceptors, limits and timing.

use alloc::vec::Vec;
use core::time::Duration;

use crate::commit::config::Config as Common;
use crate::commit::{Rejection, TxId};
pub use crate::config::ConfigError;
use crate::config::{require, tuning};
use crate::id::NodeId;
use crate::quorum::{MAX_NODES, majority};
use crate::time::Delay;

/// A node and its configuration.
pub type Member = crate::config::Member<Config>;

/// The members of the cluster with their roles, and the limits of a node. See [`Config::new`] for the defaults.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(deny_unknown_fields))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Config {
    /// The part shared with two-phase commit: the cluster, all members, limits and timing.
    ///
    /// `max_transactions` limits the transactions that a leader has begun and, separately, those that it has taken
    /// over. At an acceptor it limits the live transactions that votes can begin. Ballots, which finish stalled
    /// transactions, have the higher limit [`max_open_transactions`](Self::max_open_transactions).
    pub commit: Common,
    /// The leaders, by rank. Their order must be the same at all nodes and never change, since the rank is part of a
    /// ballot.
    pub leaders: Vec<NodeId>,
    /// The 2F+1 acceptors, ascending. Any F of them may fail.
    pub acceptors: Vec<NodeId>,
    /// How many acceptors a resource manager first sends its vote to. F+1 saves messages (Gray and Lamport 2006,
    /// section 4.3); all of them avoids waiting for a slow one. When a leader asks again, the vote goes to all.
    pub initial_acceptors: usize,
    /// A leader whose ballot was preempted begins a higher one after one to two of these periods. Use a
    /// random range, so that two leaders do not keep preempting each other. A leader that cannot reach a
    /// majority during a takeover gives up after the same time.
    pub ballot_timeout: Delay,
    /// An acceptor that has received nothing about a transaction for one to two of these delays asks a leader to finish
    /// it.
    pub idle_timeout: Delay,
    /// The most spans of finished numbers that an acceptor stores for each coordinator. Beyond it, the lowest are
    /// merged into the low watermark, and the acceptor accepts no new transaction in the gaps below it.
    #[cfg_attr(feature = "serde", serde(default = "max_gaps"))]
    pub(crate) max_gaps: usize,
}

tuning!(Config {
    max_gaps / set_max_gaps: usize,
});

const fn max_gaps() -> usize {
    64
}

impl Config {
    /// A configuration with these leaders, acceptors and resource managers. Timing and limits are those of [two-phase
    /// commit](Common::new). Votes go to all acceptors at first, `ballot_timeout` is 1 to 3 s, `idle_timeout` 10 to 15
    /// s.
    #[must_use]
    pub fn new(
        cluster: crate::id::ClusterId,
        leaders: impl IntoIterator<Item = NodeId>,
        acceptors: impl IntoIterator<Item = NodeId>,
        managers: impl IntoIterator<Item = NodeId>,
    ) -> Self {
        let leaders: Vec<NodeId> = leaders.into_iter().collect();
        let mut acceptors: Vec<NodeId> = acceptors.into_iter().collect();
        acceptors.sort_unstable();
        acceptors.dedup();
        let members = leaders.iter().chain(&acceptors).copied().chain(managers);
        Self {
            commit: Common::new(cluster, members),
            initial_acceptors: acceptors.len(),
            leaders,
            acceptors,
            ballot_timeout: Delay::between(Duration::from_secs(1), Duration::from_secs(3)),
            idle_timeout: Delay::between(Duration::from_secs(10), Duration::from_secs(15)),
            max_gaps: max_gaps(),
        }
    }

    /// Checks the configuration for node `me` in `role`.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn validate(&self, me: NodeId, role: Role) -> Result<(), ConfigError> {
        self.commit.validate(me)?;
        let (leaders, acceptors) = (&self.leaders, &self.acceptors);
        let count = leaders.len();
        require!((1..=MAX_NODES).contains(&count), "leaders", "has {count} nodes: use 1 to {MAX_NODES}");
        let count = acceptors.len();
        // One more acceptor than an odd number tolerates no more failures.
        let odd = !count.is_multiple_of(2) && count <= MAX_NODES;
        require!(odd, "acceptors", "has {count} nodes: use an odd number up to {MAX_NODES}");
        let sorted = acceptors.is_sorted_by(|a, b| a < b);
        require!(sorted, "acceptors", "must be ascending, without duplicates");
        for node in acceptors {
            require!(self.commit.is_member(*node), "acceptors", "contains {node}, which is not a member");
        }
        for (at, node) in leaders.iter().enumerate() {
            require!(self.commit.is_member(*node), "leaders", "contains {node}, which is not a member");
            let twice = leaders.iter().take(at).any(|it| it == node) || acceptors.contains(node);
            require!(!twice, "leaders", "contains {node}, which is listed twice among leaders and acceptors");
        }
        let (initial, quorum) = (self.initial_acceptors, self.quorum());
        let valid = (quorum..=count).contains(&initial);
        require!(valid, "initial_acceptors", "is {initial}, but must be {quorum} to {count}");
        require!(self.max_gaps > 0, "max_gaps", "is 0, but must be at least 1");
        let found = self.role(me);
        require!(found == role, "me", "is {me}, which has another role in the configuration: {found:?}");
        Ok(())
    }

    /// The role of a member: a resource manager, unless it is listed as a leader or an acceptor.
    #[must_use]
    pub fn role(&self, node: NodeId) -> Role {
        match (self.leaders.contains(&node), self.slot(node)) {
            (true, _) => Role::Leader,
            (false, Some(_)) => Role::Acceptor,
            (false, None) => Role::ResourceManager,
        }
    }

    /// The most live transactions at an acceptor. It is the number that can be open in the whole cluster:
    /// `max_transactions` for each member. With a lower limit, acceptors that are full of different
    /// transactions could block each other.
    #[must_use]
    pub fn max_open_transactions(&self) -> usize {
        self.commit.max_transactions.saturating_mul(self.commit.members.len())
    }

    /// The size of a majority of the acceptors: F+1.
    #[must_use]
    pub fn quorum(&self) -> usize {
        majority(self.acceptors.len())
    }

    /// The index of an acceptor in the sorted list of acceptors.
    pub(super) fn slot(&self, node: NodeId) -> Option<usize> {
        self.acceptors.binary_search(&node).ok()
    }

    pub(super) fn rank(&self, node: NodeId) -> Option<u8> {
        self.leaders.iter().position(|leader| *leader == node).and_then(|rank| u8::try_from(rank).ok())
    }

    pub(super) fn check_tx_id(&self, tx: TxId) -> Result<(), Rejection> {
        if self.role(tx.coordinator) != Role::Leader {
            return Err(Rejection::WrongRole);
        }
        if tx.number == 0 { Err(Rejection::NeverBegun) } else { Ok(()) }
    }

    /// Checks a message's list of resource managers. The list must be ascending, so that all nodes list a transaction's
    /// resource managers in the same way.
    pub(super) fn check_managers(
        &self,
        managers: impl ExactSizeIterator<Item = NodeId>,
    ) -> Result<(), Rejection> {
        if managers.len() == 0 || managers.len() > self.commit.max_participants {
            return Err(Rejection::Malformed);
        }
        let mut before = None;
        for manager in managers {
            if before.is_some_and(|before| before >= manager) || !self.is_manager(manager) {
                return Err(Rejection::Malformed);
            }
            before = Some(manager);
        }
        Ok(())
    }

    pub(super) fn is_manager(&self, node: NodeId) -> bool {
        self.commit.is_member(node) && self.role(node) == Role::ResourceManager
    }
}

/// The role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(clippy::exhaustive_enums, reason = "the roles of the paper")]
pub enum Role {
    /// Begins and decides transactions, and begins a new ballot when one stalls.
    Leader,
    /// Stores votes.
    Acceptor,
    /// Votes, and carries out the outcome.
    ResourceManager,
}
