//! A replica acknowledges only values that it can read back.

use proptest::prelude::*;
use quorate::crdt::sync::Notice;
use quorate::crdt::{Crdt, LwwMap, LwwRegister, MapOp, MvRegister, OrMap, PnCounter, Refusal};
use quorate::wire;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::convergence::map_ops;
use crate::network::{ID, Network, encoded};
use crate::operations::Batch;
use crate::removable::Removable;

#[test]
fn nan_is_stored_and_replicated() {
    type Readings = OrMap<u8, LwwRegister<f64>>;
    let mut network = Network::<Readings>::new(2, usize::MAX);
    network.change(0, MapOp::Update(0, f64::NAN));
    network.settle();
    let state: Crdt<Readings> = wire::decode(&encoded(network.peers[1].machine.state())).unwrap();
    assert!(state.get(&0).unwrap().value().unwrap().is_nan());
}

#[test]
fn a_json_value_is_refused_and_the_old_value_remains() {
    let mut network = Network::<MvRegister<Option<Value>>>::new(2, usize::MAX);
    network.change(0, None);
    network.change(0, Some(json!({ "done": true })));
    assert_eq!(network.peers[0].notices.pop(), Some(Notice::Refused { id: ID, reason: Refusal::Unreadable }));
    network.settle();
    assert!(network.peers[0].machine.state().values().eq([&None]));
}

/// A key with `None` does not read back.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Key(u8, #[serde(skip_serializing_if = "Option::is_none")] Option<u8>);

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::tier::cases(32)))]

    #[test]
    fn a_refused_batch_is_undone(steps in prop::collection::vec((0..2usize, prop::collection::vec(map_ops(1..3i64), 3)), 6)) {
        let mut network = Network::<Batch<OrMap<Key, LwwMap<u8, Removable<PnCounter>>>>>::new(2, usize::MAX);
        for (node, ops) in steps {
            let ops: Vec<_> = ops.into_iter().map(|op| MapOp::Update(Key(0, Some(0)), op)).collect();
            let before = network.peers[node].machine.state().clone();
            network.change(node, [&ops[..], &[MapOp::Update(Key(1, None), MapOp::Remove(0))]].concat());
            assert_eq!(network.peers[node].machine.state(), &before);
            network.change(node, ops);
            network.deliver(node * 2);
        }
        network.settle();
        assert!(network.peers[0].machine.state().seen().runs().iter().all(|run| run.first == 1));
    }
}
