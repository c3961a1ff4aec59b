//! Every type converges, whatever the order, the duplicates and the losses. Also if nodes restart from old backups.

use proptest::prelude::*;
use quorate::crdt::{
    AddWinsSet, BoundedCounter, BoundedOp, DisableWinsFlag, DotStore, EnableWinsFlag, GCounter, GSet, LwwMap,
    LwwRegister, LwwSet, MapOp, MaxRegister, MinRegister, MvRegister, OrMap, PnCounter, RecordMap,
    RecordMapOp, RemoveWinsSet, SetOp, TwoPhaseSet,
};
use quorate::id::NodeId;

use crate::history::{Events, History};
use crate::removable::Removable;

/// Operations on two keys or elements.
pub fn set_ops() -> impl Strategy<Value = SetOp<u8>> + Clone {
    (0..2u8, any::<bool>()).prop_map(|(key, add)| if add { SetOp::Add(key) } else { SetOp::Remove(key) })
}

pub fn map_ops<O: Clone + std::fmt::Debug + 'static>(
    ops: impl Strategy<Value = O> + Clone + 'static,
) -> impl Strategy<Value = MapOp<u8, O>> + Clone {
    let update = (0..2u8, ops).prop_map(|(key, op)| MapOp::Update(key, op));
    prop_oneof![3 => update, 1 => (0..2u8).prop_map(MapOp::Remove)].boxed()
}

/// Operations on one key, so that most updates find their record.
fn record_ops<O: Clone + std::fmt::Debug + 'static>(
    ops: impl Strategy<Value = O> + Clone + 'static,
) -> impl Strategy<Value = RecordMapOp<u8, O>> + Clone {
    let insert = prop::collection::vec(ops.clone(), 0..3).prop_map(|ops| RecordMapOp::Insert(0, ops));
    let update = ops.prop_map(|op| RecordMapOp::Update(0, op));
    prop_oneof![2 => insert, 3 => update, 1 => Just(RecordMapOp::Remove(0))].boxed()
}

/// Six operations, each by a random node that has seen random earlier ones.
pub fn histories<O: Clone + std::fmt::Debug>(
    ops: impl Strategy<Value = O>,
) -> impl Strategy<Value = Vec<(usize, Events, O)>> {
    prop::collection::vec((0..3usize, any::<Events>(), ops), 1..=6)
}

fn converges<S: DotStore<Op: Clone> + std::fmt::Debug>(steps: Vec<(usize, Events, S::Op)>) {
    History::<S>::new(steps).assert_convergence();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::tier::cases(128)))]

    #[test]
    fn registers_converge(steps in histories(0..4u8)) {
        converges::<MvRegister<u8>>(steps.clone());
        converges::<LwwRegister<u8>>(steps.clone());
        converges::<MinRegister<u8>>(steps.clone());
        converges::<MaxRegister<u8>>(steps);
    }

    #[test]
    fn flags_converge(steps in histories(any::<bool>())) {
        converges::<EnableWinsFlag>(steps.clone());
        converges::<DisableWinsFlag>(steps);
    }

    #[test]
    fn counters_converge(steps in histories(1..4u8)) {
        let bounded = |op| match op {
            1 => BoundedOp::Add(2),
            2 => BoundedOp::Subtract(1),
            _ => BoundedOp::Transfer { to: NodeId(1), amount: 1 },
        };
        converges::<GCounter>(steps.iter().map(|(node, seen, op)| (*node, *seen, u64::from(*op))).collect());
        converges::<PnCounter>(steps.iter().map(|(node, seen, op)| (*node, *seen, i64::from(*op) - 2)).collect());
        converges::<BoundedCounter>(steps.iter().map(|(node, seen, op)| (*node, *seen, bounded(*op))).collect());
    }

    #[test]
    fn sets_converge(steps in histories(set_ops())) {
        converges::<GSet<u8>>(steps.clone());
        converges::<TwoPhaseSet<u8>>(steps.clone());
        converges::<AddWinsSet<u8>>(steps.clone());
        converges::<RemoveWinsSet<u8>>(steps.clone());
        converges::<LwwSet<u8>>(steps);
    }

    #[test]
    fn maps_of_registers_and_counters_converge(steps in histories(map_ops(1..4u64))) {
        converges::<OrMap<u8, MvRegister<u64>>>(steps.clone());
        converges::<OrMap<u8, LwwRegister<u64>>>(steps.clone());
        converges::<OrMap<u8, GCounter>>(steps.clone());
        converges::<LwwMap<u8, Removable<GCounter>>>(steps);
    }

    #[test]
    fn record_maps_converge(steps in histories(record_ops(record_ops(set_ops())))) {
        converges::<RecordMap<u8, RecordMap<u8, RemoveWinsSet<u8>>>>(steps);
    }

    #[test]
    fn record_maps_in_other_maps_converge(steps in histories(map_ops(record_ops(1..4u64)))) {
        converges::<OrMap<u8, RecordMap<u8, GCounter>>>(steps.clone());
        converges::<LwwMap<u8, RecordMap<u8, MvRegister<u64>>>>(steps);
    }

    #[test]
    fn maps_of_maps_and_sets_converge(steps in histories(map_ops(map_ops(set_ops())))) {
        converges::<OrMap<u8, OrMap<u8, AddWinsSet<u8>>>>(steps.clone());
        converges::<OrMap<u8, LwwMap<u8, RemoveWinsSet<u8>>>>(steps.clone());
        converges::<LwwMap<u8, OrMap<u8, LwwSet<u8>>>>(steps);
    }
}
