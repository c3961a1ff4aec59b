//! One record for most generators, because each replicated type adds a copy of anti-entropy to the build.

use quorate::crdt::{Crdt, Document, Fields, GCounter, LwwMap, LwwSet, MapOp, OrMap};
use quorate::id::NodeId;

use super::Network;
use crate::crdt::indexed::IndexedList;

#[derive(Clone, Debug, Default, PartialEq, Fields)]
pub(super) struct Board {
    pub(super) views: OrMap<usize, GCounter>,
    pub(super) tags: LwwSet<usize>,
    pub(super) lists: OrMap<usize, IndexedList<usize>>,
    pub(super) texts: LwwMap<usize, IndexedList<usize>>,
}

pub(super) type Boards = Network<Document<Board>>;

/// Adds to the counter that [`Boards::count`] reads.
pub(super) const fn add(amount: u64) -> BoardOp {
    BoardOp::Views(MapOp::Update(0, amount))
}

impl Boards {
    pub(super) fn board(&self, node: usize) -> &Crdt<Document<Board>> {
        self.peers[node].machine.state()
    }

    pub(super) fn count(&self, node: usize) -> usize {
        self.board(node).views.get(&0).map_or(0, |counter| counter.value().try_into().unwrap())
    }

    /// How many prunings of `node` the replica `at` has.
    pub(super) fn prunings(&self, at: usize, node: usize) -> usize {
        let generations = self.peers[at].machine.digest().generations;
        generations.get(&NodeId(node as u64)).map_or(0, |last| last.number().try_into().unwrap())
    }
}
