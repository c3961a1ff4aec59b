//! The deltas that a replica retains for others: their memory, and the answers that are made of them.

use allocation_counter::measure;
use quorate::crdt::sync::{AntiEntropy, Changes, Notice, Request};
use quorate::crdt::{Document, Fields, LwwRegister, RecordMap, RecordMapOp};
use quorate::machine::{Codec, Input, Machine};
use quorate::time::Time;

use crate::indexed::{IndexOp, IndexedList};
use crate::network::{ID, Network, encoded};

#[derive(Clone, Default, PartialEq, Fields)]
struct Sensor {
    name: LwwRegister<String>,
    notes: IndexedList<String>,
    reading: LwwRegister<u64>,
}

type Texts = Network<IndexedList<char>>;

#[test]
fn retained_deltas_take_about_their_encoded_size() {
    type Sensors = RecordMap<u32, Document<Sensor>>;
    let heap = |replica: &AntiEntropy<Sensors>| measure(|| drop(replica.clone())).bytes_total;
    let mut network = Network::<Sensors>::new(1, usize::MAX);
    (0..20).for_each(|key| network.change(0, RecordMapOp::Insert(key, Vec::new())));
    let before = heap(&network.peers[0].machine);
    for reading in 0..50 {
        let ops = (0..20).map(|key| RecordMapOp::Update(key, SensorOp::Reading(reading))).collect();
        network.step(0, Input::Request(Request::ChangeAll { id: ID, wall_ms: 0, ops }));
    }
    let log_bytes = encoded(&network.peers[0].disk).len() as u64;
    for _ in 0..2 {
        let growth = heap(&network.peers[0].machine) - before;
        assert!(growth < 2 * log_bytes, "{growth} bytes for a log of {log_bytes}");
        network.restart(0);
    }
}

fn paste(letters: usize) -> IndexOp<char> {
    IndexOp::Splice { index: 0, remove: 0, values: vec!['x'; letters] }
}

/// Node 1 is away during `write`. Returns whether it then needs a patch.
fn needs_patch(write: impl FnOnce(&mut Texts)) -> bool {
    let mut network = Texts::new(2, usize::MAX);
    network.peers[1].is_cut_off = true;
    write(&mut network);
    network.peers[1].is_cut_off = false;
    network.settle();
    network.peers[1]
        .notices
        .iter()
        .any(|notice| matches!(notice, Notice::Joined { changes: Changes::Patch(_) }))
}

#[test]
fn a_restart_retains_the_deltas_of_few_entries_only() {
    for (letters, expected) in [(100, false), (4200, true)] {
        let write = |network: &mut Texts| {
            (0..2).for_each(|_| network.change(0, paste(letters)));
            network.restart(0);
        };
        assert_eq!(needs_patch(write), expected, "{letters} letters");
    }
}

#[test]
fn a_delta_that_does_not_decode_is_replaced_by_a_patch() {
    assert!(needs_patch(|network| {
        let mut codec = Codec::wire(usize::MAX);
        codec.decode = |_| None;
        let peer = &mut network.peers[0];
        let change = Input::Request(Request::Change { id: ID, wall_ms: 0, op: paste(3) });
        peer.machine.step(change, &mut peer.ledger.context(Time::ZERO, || 0).with_codec(codec));
        network.change(0, paste(2));
    }));
}
