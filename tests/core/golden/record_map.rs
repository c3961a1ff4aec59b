//! The map of records, alone and as a field.

use quorate::clock::Epoch;
use quorate::crdt::{Crdt, Document, Fields, PnCounter, RecordMap, RecordMapOp, Replica};
use quorate::id::NodeId;

use crate::same_values;

#[derive(Clone, Debug, Default, PartialEq, Fields)]
struct Card {
    votes: RecordMap<u16, PnCounter>,
}

#[test]
fn crdt_record_maps() {
    let [mut first, mut second] = [300, 301].map(|node| Replica::new(NodeId(node), Epoch(70_000)));
    first.set_wall_time(1_000_000);
    let mut state = Crdt::<RecordMap<u16, Document<Card>>>::default();
    let insert = RecordMapOp::Insert(256, vec![CardOp::Votes(RecordMapOp::Insert(129, vec![-2]))]);
    let vote = RecordMapOp::Update(256, CardOp::Votes(RecordMapOp::Update(129, 3)));

    let insertion = state.apply(&mut first, insert.clone()).unwrap();
    let update = state.clone().apply(&mut second, vote).unwrap();
    let removal = state.apply(&mut first, RecordMapOp::Remove(256)).unwrap();
    // The state has a record, and a hidden update of its predecessor.
    let _ = state.apply(&mut first, insert).unwrap();
    state.join(&update);
    same_values("crdt-record-map", &[("insertion", insertion), ("update", update), ("removal", removal)]);
    same_values("crdt-record-map", &[("state", state)]);
}
