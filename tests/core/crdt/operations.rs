//! Late deltas, repeated writes, and operations with many parts.

use std::collections::BTreeSet;

use proptest::prelude::*;
use quorate::clock::{Dot, Epoch};
use quorate::crdt::{
    AddWinsSet, BoundedCounter, BoundedOp, Change, Crdt, Delta, DisableWinsFlag, DotStore, GCounter, GSet,
    Join, MapOp, MaxRegister, MinRegister, MvRegister, OrMap, PnCounter, Refusal, Replica, SetOp,
    TwoPhaseSet,
};
use quorate::id::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::convergence::{histories, map_ops};
use crate::history::{History, dice};
use crate::indexed::{IndexOp, IndexedList};

/// Applies several operations in one change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, serde::Deserialize)]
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
}

/// Twelve actors add elements, and remove scattered ones. Each replica receives other deltas, and then all that another one has.
fn assert_scattered_changes_join<S: DotStore + Serialize + DeserializeOwned>(
    seed: u64,
    add: fn(u32) -> S::Op,
    remove: fn(u32, &S) -> S::Op,
    read: fn(&S) -> Vec<u32>,
) {
    let mut draw = dice(seed);
    let mut authors: Vec<_> = (0..12).map(|run| Replica::new(NodeId(run % 4), Epoch(run / 4))).collect();
    let mut state = Crdt::<S>::default();
    let mut present = Vec::new();
    let mut changes = Vec::new();
    for number in 0..600 {
        let adds = number < 300 || draw(4) == 0;
        let element = if adds { number * 389 % 601 } else { present.swap_remove(draw(present.len())) };
        present.extend(adds.then_some(element));
        let op = if adds { add(element) } else { remove(element, &state) };
        let author = [draw(2), draw(12)][draw(2)];
        changes.push((state.apply(&mut authors[author], op).unwrap(), element, adds));
    }

    let mut copies = <[(Crdt<S>, BTreeSet<(u32, bool)>); 3]>::default();
    for round in 0..18 {
        let [(copy, has), (other, other_has)] =
            copies.get_disjoint_mut([round % 3, (round + 1) % 3]).unwrap();
        let mut group = Delta::default();
        for (delta, element, adds) in (0..120).map(|_| &changes[draw(changes.len())]) {
            if round % 2 == 0 {
                group.join(delta);
            } else {
                copy.join(delta);
            }
            has.insert((*element, *adds));
        }
        if round % 6 == 0 {
            assert!(group == serde_json::from_value(serde_json::json!(group)).unwrap());
        }
        copy.join(&group);
        if round >= 4 {
            let is_new = if draw(2) == 0 {
                copy.merge(other).unwrap()
            } else {
                copy.join_patch(&other.patch(copy.seen())).unwrap()
            };
            assert_eq!(is_new, !has.is_superset(other_has));
            has.extend(&*other_has);
        }
        let remaining = has.iter().map(|(element, _)| *element).filter(|it| !has.contains(&(*it, false)));
        let mut shown = read(copy);
        shown.sort_unstable();
        assert_eq!(shown, Vec::from_iter(remaining), "seed {seed}");
    }
    for (mut copy, _) in copies {
        copy.join_patch(&state.patch(copy.seen())).unwrap();
        assert!(copy == state && read(&copy) == read(&state), "seed {seed}");
    }
}

#[test]
fn many_scattered_changes_join_in_any_order() {
    for seed in crate::tier::seeds(0..10) {
        assert_scattered_changes_join::<AddWinsSet<u32>>(
            seed,
            SetOp::Add,
            |element, _| SetOp::Remove(element),
            |set| set.iter().copied().collect(),
        );
        assert_scattered_changes_join::<IndexedList<usize>>(
            seed,
            |element| IndexOp::Push(element as usize),
            |element, list| IndexOp::Remove(list.iter().position(|item| *item == element as usize).unwrap()),
            |list| list.iter().map(|item| (*item).try_into().unwrap()).collect(),
        );
    }
}

#[test]
fn only_the_total_of_one_actor_can_overflow() {
    fn at_limit<S: DotStore<Op: Copy>>(greatest: S::Op, one: S::Op) -> S {
        let mut state = Crdt::<S>::default();
        for epoch in [2, 1, 3] {
            let mut replica = Replica::new(NodeId(1), Epoch(epoch));
            let _ = state.apply(&mut replica, greatest).unwrap();
            assert_eq!(state.apply(&mut replica, one).err(), Some(Refusal::Overflow));
        }
        let mut summed = (*state).clone();
        summed.sum_entries(state.seen());
        summed
    }
    assert_eq!(at_limit::<GCounter>(u64::MAX, 1).value(), 3 * u128::from(u64::MAX));
    assert_eq!(at_limit::<PnCounter>(i64::MAX, 1).value(), 3 * i128::from(i64::MAX));
    assert_eq!(at_limit::<PnCounter>(i64::MIN, -1).value(), 3 * i128::from(i64::MIN));
    let stock = at_limit::<BoundedCounter>(BoundedOp::Add(u64::MAX), BoundedOp::Add(1));
    assert_eq!([stock.value(), stock.rights(NodeId(1))], [3 * u128::from(u64::MAX); 2]);
}

#[test]
fn any_later_event_of_the_own_epoch_refuses_a_change() {
    let replica = |node| Replica::new(NodeId(node), Epoch(0));
    let mut fork = replica(5);
    let mut forked = Crdt::<GCounter>::default();
    let deltas = [1; 3].map(|by| forked.apply(&mut fork, by).unwrap());
    for (actors, later) in [(0, 1), (0, 2), (12, 1), (12, 2)] {
        let mut state = Crdt::<GCounter>::default();
        let mut own = replica(5);
        (0..actors).for_each(|other| drop(state.apply(&mut replica(2 * other), 1)));
        let _ = state.apply(&mut own, 1).unwrap();
        state.join(&deltas[later]);
        assert_eq!(state.apply(&mut own, 1), Err(Refusal::EpochInUse));
    }
}
