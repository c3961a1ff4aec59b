//! Late deltas, repeated writes, and operations with many parts.

use proptest::prelude::*;
use quorate::clock::{Dot, Epoch};
use quorate::crdt::{
    AddWinsSet, BoundedCounter, BoundedOp, Change, Crdt, Delta, DisableWinsFlag, DotStore, GCounter, GSet,
    Join, MapOp, MaxRegister, MinRegister, MvRegister, OrMap, PnCounter, Refusal, Replica, SetOp,
    TwoPhaseSet,
};
use quorate::id::NodeId;

use crate::convergence::{histories, map_ops};
use crate::history::History;

/// Applies several operations in one change.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Batch<S>(S);

impl<S: DotStore> DotStore for Batch<S> {
    type Op = Vec<S::Op>;

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn apply(&mut self, ops: Self::Op, change: &mut Change<'_>) -> Result<Self, Refusal> {
        let mut delta = S::default();
        for op in ops {
            let later = self.0.apply(op, change)?;
            change.combine(&mut delta, &later);
        }
        Ok(Self(delta))
    }

    fn clear(&mut self, change: &mut Change<'_>) -> Self {
        Self(self.0.clear(change))
    }

    fn join(&mut self, other: &Self, join: &Join<'_>) {
        self.0.join(&other.0, join);
    }

    fn dots(&self, dots: &mut Vec<Dot>) {
        self.0.dots(dots);
    }
}

/// The state with all operations of node 1, except the last but one.
fn with_gap<S: DotStore<Op: Clone> + std::fmt::Debug>(ops: &[S::Op]) -> Crdt<S> {
    History::new(ops.iter().map(|op: &S::Op| (0, !0, op.clone()))).state(!(1 << (ops.len() - 2)))
}

#[test]
fn a_late_delta_counts_nothing_twice() {
    let counter = with_gap::<GCounter>(&[500, 2, 3]);
    let mut sum = (*counter).clone();
    sum.sum_entries(counter.seen());
    assert_eq!((counter.value(), sum.value()), (505, 505));
    assert_eq!(with_gap::<PnCounter>(&[-500, 2, 3]).value(), -495);
    assert!(with_gap::<MvRegister<u8>>(&[1, 2, 3]).values().eq(&[3]));
    assert!(with_gap::<DisableWinsFlag>(&[false, true, true]).is_enabled());

    let (give, sell) = (BoundedOp::Transfer { to: NodeId(2), amount: 6 }, BoundedOp::Subtract(1));
    let stock = with_gap::<BoundedCounter>(&[BoundedOp::Add(9), give, sell, sell]);
    assert_eq!((stock.value(), stock.rights(NodeId(1)), stock.rights(NodeId(2))), (7, 1, 6));
}

#[test]
fn a_two_phase_removal_wins_over_an_unseen_addition() {
    let history = History::<TwoPhaseSet<u8>>::new([(0, 0, SetOp::Add(1)), (1, 0, SetOp::Remove(1))]);
    assert!(!history.state(!0).contains(&1));
}

#[test]
fn a_repeated_write_outlives_the_removal_of_its_key() {
    fn outlives<S: DotStore<Op: Clone> + std::fmt::Debug>(op: S::Op) -> bool {
        let write = MapOp::Update(0, op);
        let history =
            History::<OrMap<u8, S>>::new([(0, 0, write.clone()), (0, 1, MapOp::Remove(0)), (1, 1, write)]);
        history.state(!0).get(&0).is_some()
    }
    assert!(outlives::<GSet<u8>>(SetOp::Add(1)) && outlives::<TwoPhaseSet<u8>>(SetOp::Add(1)));
    assert!(outlives::<MaxRegister<u8>>(1) && outlives::<MinRegister<u8>>(1));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::tier::cases(16)))]

    #[test]
    fn an_operation_may_write_a_field_twice(steps in histories(prop::collection::vec(map_ops(1..4u64), 3))) {
        History::<Batch<OrMap<u8, GCounter>>>::new(steps.clone()).assert_convergence();
        let history = History::<Batch<OrMap<u8, MvRegister<u64>>>>::new(steps);
        history.assert_convergence();
        for event in &history.events {
            assert!(event.delta.follows(&history.state(event.past)));
            assert_eq!(event.delta, serde_json::from_value(serde_json::json!(event.delta)).unwrap());
        }
    }

    #[test]
    fn many_scattered_removals_join_in_any_order(order in Just(Vec::from_iter(0..600usize)).prop_shuffle()) {
        let (mut replica, mut state) = (Replica::new(NodeId(1), Epoch(0)), Crdt::<AddWinsSet<u16>>::default());
        let ops = (0..300).map(SetOp::Add).chain((0..300).map(SetOp::Remove));
        let deltas: Vec<_> = ops.map(|op| state.apply(&mut replica, op).unwrap()).collect();
        let (mut joined, mut group) = (Crdt::<AddWinsSet<u16>>::default(), Delta::default());
        for some in order.chunks(100) {
            some.iter().for_each(|at| group.join(&deltas[*at]));
            assert_eq!(group, serde_json::from_value(serde_json::json!(group)).unwrap());
            joined.join(&group);
        }
        assert_eq!(joined, state);
    }
}
