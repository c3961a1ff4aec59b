//! Checks that compacting a list never changes its order. The histories build long chains of tombstones. We
//! then compact each resulting list while the collecting replica and one other replica change it.

use quorate::crdt::{Crdt, Delta};
use quorate_check::crdt::{Origin, Replicated, Visible};

use super::types::replica_of;
use crate::crdt::indexed::{IndexOp, IndexedList};

type Numbers = Crdt<IndexedList<u64>>;

/// The length of each chain of tombstones. It exceeds `MAX_PASSIVE` in `list/garbage.rs`, so a compaction
/// replaces the chain by a bridge.
const TRAIL: usize = 18;

const AUTHOR: Origin = Origin { replica: 0, own: 0, time: 0 };
const COLLECTOR: Origin = Origin { replica: 9, own: 0, time: 0 };

#[derive(Clone, Copy, Debug)]
pub(super) enum Edit {
    /// Leaves one new item at this index, behind a chain of tombstones like the one that a queue produces.
    Forwards(usize),
    /// Leaves one new item at this index, in front of a chain of tombstones like the one that repeated moves
    /// to the top produce.
    Backwards(usize),
    Remove(usize),
}

impl Edit {
    fn ops(self, value: u64) -> Vec<IndexOp<u64>> {
        let (index, next, previous) = match self {
            Self::Forwards(index) => (index, index + 1, index),
            Self::Backwards(index) => (index, index, index + 1),
            Self::Remove(index) => return vec![IndexOp::Remove(index)],
        };
        let trail = (0..TRAIL).flat_map(|_| [IndexOp::Insert(next, value), IndexOp::Remove(previous)]);
        [IndexOp::Insert(index, value)].into_iter().chain(trail).collect()
    }
}

/// Treats the state after each history as stable, and collects it. The result must read the same as a copy
/// that was not collected.
pub(super) struct Compactions;

pub(super) const fn list_compactions() -> Compactions {
    Compactions
}

/// Whether collecting `stable` changes the order of the list, once any one of the concurrent `insertions` has
/// arrived.
///
/// If `load` is set, the collecting replica first applies it as a change that is not stable yet, and then
/// compacts. Otherwise it runs a plain collection, which builds no bridges.
fn misplaces(stable: &Numbers, load: Option<IndexOp<u64>>, insertions: &[Delta<IndexedList<u64>>]) -> bool {
    let mut collector = replica_of(stable, COLLECTOR);
    let compacts = load.is_some();
    let mut twin = stable.clone();
    // The removal is refused if the list is too short. We then simply compact a list with no unstable change.
    let _ = twin.apply_all(&mut collector, load);
    let mut collected = twin.clone();
    let result = if compacts {
        collected.compact(&mut collector, stable)
    } else {
        collected.collect(&mut collector, stable.seen())
    };
    result.is_err()
        || insertions.iter().any(|insertion| after(&collected, insertion) != after(&twin, insertion))
}

fn after(list: &Numbers, delta: &Delta<IndexedList<u64>>) -> Vec<u64> {
    let mut list = list.clone();
    list.join(delta);
    list.iter().copied().collect()
}

impl Replicated for Compactions {
    type State = Numbers;
    type Op = Edit;
    type Delta = Delta<IndexedList<u64>>;
    /// Whether an item ends up misplaced in each of three cases: a plain collection, a compaction after an
    /// unstable removal, and one after an unstable insertion.
    type View = [bool; 3];

    fn ops(&self) -> Vec<Edit> {
        vec![Edit::Forwards(1), Edit::Backwards(0), Edit::Remove(0)]
    }

    fn apply(&self, state: &mut Numbers, origin: Origin, edit: &Edit) -> Option<Self::Delta> {
        state.apply_all(&mut replica_of(state, origin), edit.ops(origin.time)).ok()
    }

    fn join(&self, state: &mut Numbers, delta: &Self::Delta) {
        state.join(delta);
    }

    fn view(&self, stable: &Numbers) -> Self::View {
        let insert =
            |index| stable.clone().apply(&mut replica_of(stable, AUTHOR), IndexOp::Insert(index, u64::MAX));
        let insertions: Vec<_> = (0..=stable.len()).flat_map(insert).collect();
        [None, Some(IndexOp::Remove(1)), Some(IndexOp::Push(u64::MAX - 1))]
            .map(|load| misplaces(stable, load, &insertions))
    }

    fn expected(&self, _: &Visible<'_, Edit>) -> Option<Self::View> {
        Some([false; 3])
    }
}
