//! Ghost state for Raft's properties: a record of past events that the properties need, but that no node
//! keeps.
//!
//! We keep it as small as possible, because two states that differ only in their history must both be
//! explored.

use quorate::id::{NodeId, Permutation, Permute};
use quorate::raft::{Entry, Term};
use smallvec::SmallVec;

use super::Command;
use super::fates::Proposals;
use super::reads::ReadHistory;
use super::recovery::Acknowledgements;

/// A set of nodes with ids below 64, as a bit mask.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct NodeSet(u64);

impl NodeSet {
    /// Whether the set contains `node`.
    #[must_use]
    pub fn contains(self, node: NodeId) -> bool {
        self.0 & Self::bit(node) != 0
    }

    /// The number of nodes in the set.
    #[must_use]
    pub const fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Whether the set is empty.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(super) const fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// The set of the nodes with ids `0..nodes`.
    pub(super) fn first(nodes: usize) -> Self {
        Self(
            u32::try_from(nodes).ok().and_then(|nodes| 1_u64.checked_shl(nodes)).unwrap_or(0).wrapping_sub(1),
        )
    }

    pub(super) fn insert(&mut self, node: NodeId) {
        self.0 |= Self::bit(node);
    }

    pub(super) fn remove(&mut self, node: NodeId) {
        self.0 &= !Self::bit(node);
    }

    fn bit(node: NodeId) -> u64 {
        u32::try_from(node.0).ok().and_then(|at| 1_u64.checked_shl(at)).unwrap_or(0)
    }

    fn iter(self) -> impl Iterator<Item = NodeId> {
        (0..u64::from(u64::BITS)).map(NodeId).filter(move |node| self.contains(*node))
    }
}

impl std::fmt::Debug for NodeSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

impl Permute for NodeSet {
    fn permute(&mut self, by: &Permutation<'_>) {
        let mut renamed = Self::default();
        self.iter().for_each(|node| renamed.insert(by.apply(node)));
        *self = renamed;
    }
}

/// A committed entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CommittedEntry<C = Command> {
    /// The entry.
    pub entry: Entry<C>,
    /// The term of the node that first considered the entry committed. Every leader of a later term must have the
    /// entry.
    pub committed_in_term: Term,
}

/// The past events that properties need, with commands `C` and a replica `R` on each node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct History<C = Command, R = ()> {
    /// The elected leaders, by term.
    pub leaders: SmallVec<(Term, NodeId), 4>,
    /// The committed log: index 1 is first.
    pub committed: SmallVec<CommittedEntry<C>, 4>,
    /// The last vote that each node has sent, as its term and candidate, indexed by node. A vote is forgotten
    /// once the node's disk has a later term, because the node can then never vote in that term again. A
    /// separate check ensures that terms never decrease.
    pub votes: SmallVec<Option<(Term, NodeId)>, 5>,
    /// The nodes whose disks were wiped, and that have not taken part since. They count as still holding the
    /// committed entries, because a node that stays out cannot help to elect a leader without them.
    pub emptied: NodeSet,
    /// The nodes that were started with an older copy of their disks. Entries that they acknowledged before may be
    /// lost.
    pub outdated: NodeSet,
    /// The nodes in `outdated` whose loss no leader has reported yet.
    pub unreported: NodeSet,
    /// The state of the application's replica, by node ([`Application`](super::Application)).
    pub replicas: Vec<R>,
    pub(super) reads: ReadHistory,
    pub(super) proposals: Proposals,
    pub(super) acknowledged: Acknowledgements,
}

impl<C, R> Default for History<C, R> {
    fn default() -> Self {
        let (leaders, committed, votes) = (SmallVec::new(), SmallVec::new(), SmallVec::new());
        let none = NodeSet::default;
        Self {
            leaders,
            committed,
            votes,
            emptied: none(),
            outdated: none(),
            unreported: none(),
            replicas: Vec::new(),
            reads: ReadHistory::default(),
            proposals: Proposals::default(),
            acknowledged: Acknowledgements::default(),
        }
    }
}

impl<C, R: Clone + Default> History<C, R> {
    pub(super) fn new(nodes: usize) -> Self {
        let (votes, replicas) = (std::iter::repeat_n(None, nodes).collect(), vec![R::default(); nodes]);
        Self { votes, replicas, ..Self::default() }
    }
}

impl<C, R> History<C, R> {
    /// The replica of `node`.
    #[must_use]
    pub fn replica(&self, node: NodeId) -> Option<&R> {
        usize::try_from(node.0).ok().and_then(|at| self.replicas.get(at))
    }

    pub(super) fn replica_mut(&mut self, node: NodeId) -> Option<&mut R> {
        usize::try_from(node.0).ok().and_then(|at| self.replicas.get_mut(at))
    }

    /// Records that `node` leads `term`. Returns whether no other node led it.
    pub(super) fn record_leader(&mut self, term: Term, node: NodeId) -> bool {
        match self.leaders.binary_search_by_key(&term, |(term, _)| *term) {
            Ok(at) => self.leaders.get(at).is_some_and(|(_, leader)| *leader == node),
            Err(at) => {
                self.leaders.insert(at, (term, node));
                true
            }
        }
    }

    /// Records that `node` sent a vote for `candidate` in `term`. Returns whether it is consistent with its earlier
    /// votes.
    pub(super) fn record_vote(&mut self, node: NodeId, term: Term, candidate: NodeId) -> bool {
        let Some(vote) = self.vote_mut(node) else { return false };
        match *vote {
            Some((said, whom)) if said > term || (said == term && whom != candidate) => false,
            _ => {
                *vote = Some((term, candidate));
                true
            }
        }
    }

    pub(super) fn record_durable_term(&mut self, node: NodeId, term: Term) {
        if let Some(vote) = self.vote_mut(node)
            && vote.is_some_and(|(said, _)| said < term)
        {
            *vote = None;
        }
    }

    /// Records that the disk of `node` was emptied, and its vote lost.
    pub(super) fn record_emptied_disk(&mut self, node: NodeId) {
        self.emptied.insert(node);
        if let Some(vote) = self.vote_mut(node) {
            *vote = None;
        }
    }

    pub(super) fn vote(&self, node: NodeId) -> Option<(Term, NodeId)> {
        *self.votes.get(usize::try_from(node.0).ok()?)?
    }

    fn vote_mut(&mut self, node: NodeId) -> Option<&mut Option<(Term, NodeId)>> {
        usize::try_from(node.0).ok().and_then(|at| self.votes.get_mut(at))
    }
}

/// Commands and replica states contain no node ids, so they only move with their nodes and need no renaming
/// inside.
impl<C, R: Clone> Permute for History<C, R> {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.leaders.iter_mut().for_each(|(_, node)| node.permute(by));
        self.emptied.permute(by);
        self.reads.permute(by);
        self.proposals.permute(by);
        self.acknowledged.permute(by);
        self.outdated.permute(by);
        self.unreported.permute(by);
        let replicas = self.replicas.clone();
        for (at, replica) in replicas.into_iter().enumerate() {
            if let Some(place) = self.replica_mut(by.apply(NodeId(at as u64))) {
                *place = replica;
            }
        }
        let votes = self.votes.clone();
        for (at, vote) in votes.into_iter().enumerate() {
            if let Some(place) = self.vote_mut(by.apply(NodeId(at as u64))) {
                *place = vote.map(|(term, whom)| (term, by.apply(whom)));
            }
        }
    }
}
