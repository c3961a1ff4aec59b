//! Two replicas continue from the stores of `0423ce6b` and `02338dec`, whose lists are packed.
//!
//! Both had the stops 0 to 39. Then each replica made one change offline:
//!
//! - Replica 1 removed the stops 10 to 19, and added 100 to 119 at the end.
//! - Replica 2 moved stop 30 to the front, and inserted 200 to 219 before it.
//!
//! Each store has a packed state, and the offline change as a packed delta in the log after it.

use std::ops::Range;

use quorate::crdt::sync::{Cell, Changes, STATE};
use quorate::crdt::{Crdt, Document};
use quorate::driver::StoreReader;
use quorate::durable::DurableState;
use quorate::id::{LogId, NodeId};
use serde::Serialize;

use super::{REPLICAS, Replica, Trip, TripOp, open, setup, stop};
use crate::fixture::{Fixture, Network, ok, wait_until};
use crate::indexed::IndexOp;

type Reader = StoreReader<Cell<Document<Trip>>, Changes<Document<Trip>>>;

fn insert(index: usize, stops: Range<u32>) -> Vec<IndexOp<String>> {
    stops.zip(index..).map(|(stop, index)| IndexOp::Insert(index, stop.to_string())).collect()
}

fn change(replica: &Replica, ops: Vec<IndexOp<String>>) {
    ok(replica.change_all(ops.into_iter().map(TripOp::Stops)));
}

fn stops(replica: &Replica) -> Vec<u32> {
    replica.read(|trip| trip.stops.iter().map(|stop| stop.parse().unwrap()).collect())
}

fn converge(replicas: &[Replica; 2]) {
    wait_until("equal replicas", || stops(&replicas[0]) == stops(&replicas[1]));
}

fn write(fixture: &Fixture) {
    let network = Network::new();
    let replicas: [Replica; 2] = REPLICAS.map(|me| {
        let mut setup = setup(&network, me);
        setup.config.set_max_log_entries(2);
        setup.open(fixture.store(me)).unwrap()
    });
    for (first, replica) in (0..40).step_by(8).zip(replicas.iter().cycle()) {
        change(replica, insert(first as usize, first..first + 8));
        converge(&replicas);
    }
    replicas.iter().for_each(stop);

    let offline = [
        [vec![IndexOp::Remove(10); 10], insert(30, 100..120)],
        [vec![IndexOp::Move { from: 30, to: 0 }], insert(0, 200..220)],
    ];
    for (me, ops) in REPLICAS.into_iter().zip(offline) {
        let replica = open(fixture, &Network::new(), me);
        change(&replica, ops.concat());
        stop(&replica);
    }
}

fn encoded_bytes(value: &impl Serialize) -> usize {
    postcard::to_vec(value).unwrap().len()
}

/// A decoded value retains its form. So a packed one encodes to fewer bytes than its unpacked copy.
fn assert_packed(fixture: &Fixture, node: NodeId) {
    let store = Reader::open(&fixture.store(node)).unwrap();
    let Some(Cell::State(stored)) = store.cell(STATE).unwrap() else { panic!("{node} has no state") };
    let mut unpacked = Crdt::default();
    Changes::State(stored.clone()).join_into(&mut unpacked);
    assert!(encoded_bytes(&stored) < encoded_bytes(&unpacked), "the state of {node} is not packed");

    let mut last = Changes::None;
    let mut visit = |_, changes| {
        last = changes;
        true
    };
    store.entries(LogId(0), 0, &mut visit).unwrap();
    let Changes::Delta(delta) = last else { panic!("the log of {node} ends without a delta") };
    assert!(encoded_bytes(&delta) < encoded_bytes(&delta.unpacked()), "the delta of {node} is not packed");
}

#[track_caller]
fn assert_stops(replica: &Replica, runs: &[Range<u32>]) {
    assert_eq!(stops(replica), Vec::from_iter(runs.iter().cloned().flatten()));
}

#[test]
fn the_offline_changes_of_a_packed_list_merge() {
    assert_packed_changes_merge("0423ce6b/crdt");
}

#[test]
fn a_packed_list_of_0_1_4_merges() {
    assert_packed_changes_merge("02338dec/crdt-packed");
}

fn assert_packed_changes_merge(archive: &str) {
    let (_exclusive, fixture) = Fixture::unpack(archive, write);
    let stored = [vec![0..10, 20..40, 100..120], vec![200..220, 30..31, 0..30, 31..40]];
    for (me, runs) in REPLICAS.into_iter().zip(stored) {
        assert_packed(&fixture, me);
        let replica = open(&fixture, &Network::new(), me);
        assert_stops(&replica, &runs);
        stop(&replica);
    }

    let network = Network::new();
    let replicas = REPLICAS.map(|me| open(&fixture, &network, me));
    converge(&replicas);
    assert_stops(&replicas[0], &[200..220, 30..31, 0..10, 20..30, 31..40, 100..120]);

    // New positions fit into a stored run.
    change(&replicas[1], insert(25, 300..302));
    converge(&replicas);
    assert_stops(&replicas[0], &[200..220, 30..31, 0..4, 300..302, 4..10, 20..30, 31..40, 100..120]);
    assert!(replicas.iter().all(|replica| replica.take_lost().is_none()));
    replicas.iter().for_each(stop);
}
