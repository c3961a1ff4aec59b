//! Lists under anti-entropy: a collector of an older release, its upgrade, and collections at rest.

use quorate::clock::Epoch;
use quorate::crdt::sync::{Message, Request};
use quorate::crdt::{List, ListOp, MapOp, OrMap, Replica};
use quorate::id::NodeId;
use quorate::machine::Input;

use crate::lists::entries;
use crate::network::{ID, Network};

type Notes = Network<OrMap<u8, List<char>>>;

/// Three replicas, of which `old` has no capability. The last one has written a list.
fn notes(old: Option<usize>) -> Notes {
    let mut network = Notes::new(3, usize::MAX);
    old.into_iter().for_each(|node| network.peers[node].is_old = true);
    network.change(2, MapOp::Update(0, ListOp::Push('a')));
    network
}

/// Replaces an item at `node`, across a restart. Returns whether a concurrent collection of an older release would misplace the replacement.
fn relies_on_seals(network: &mut Notes, node: usize) -> bool {
    network.change(node, MapOp::Update(0, ListOp::Insert(0, 'x')));
    network.change(node, MapOp::Update(0, ListOp::Remove(0)));
    // An older release removes at once what these collections remove together.
    let mut older = network.peers[node].machine.state().clone();
    let mut collector = Replica::new(NodeId(9), Epoch(9));
    while !older.collect(&mut collector, &older.seen().clone()).unwrap().is_empty() {}

    // The first change of a run has only the disk to go by.
    network.restart(node);
    network.change(node, MapOp::Update(0, ListOp::Insert(0, 'y')));
    older.merge(network.peers[node].machine.state());
    network.change(node, MapOp::Update(0, ListOp::Remove(0)));
    older.get(&0).unwrap().get(0) != Some(&'y')
}

#[test]
fn an_older_collector_misplaces_no_item() {
    let mut network = notes(Some(0));
    assert!(!relies_on_seals(&mut network, 2));
    network.settle();
    assert!(!relies_on_seals(&mut network, 1));
}

#[test]
fn an_upgraded_collector_is_remembered_offline() {
    let mut network = notes(Some(0));
    network.settle();
    network.peers[0].is_old = false;
    network.restart(0);
    network.settle();
    for node in 0..3 {
        assert!(relies_on_seals(&mut network, node), "node {node}");
    }
}

#[test]
fn a_new_group_needs_no_timer_to_use_seals() {
    let mut network = notes(None);
    network.deliver(100);
    assert!((0..3).all(|node| relies_on_seals(&mut network, node)));
}

#[test]
fn a_lost_question_to_the_collector_is_repeated() {
    let mut network = notes(None);
    network.queue.clear();
    network.settle();
    assert!(relies_on_seals(&mut network, 2));
}

#[test]
fn changes_from_before_the_upgrade_arrive_first() {
    let mut network = notes(Some(0));
    network.settle();
    // This change stands for a collection.
    network.change(0, MapOp::Update(1, ListOp::Push('b')));
    network.peers[0].is_old = false;
    network.restart(0);
    network.queue.clear();
    network.step(0, Input::Message { from: NodeId(1), message: Message::AskCollector });
    network.deliver(1);
    assert!(!relies_on_seals(&mut network, 1));
    network.settle();
    assert!(relies_on_seals(&mut network, 1));
}

#[test]
fn the_successor_of_a_collector_may_be_older() {
    let mut network = notes(Some(1));
    network.settle();
    assert!(relies_on_seals(&mut network, 2));
    network.step(2, Input::Request(Request::Retire { id: ID, node: NodeId(0) }));
    assert!(!relies_on_seals(&mut network, 2));
}

#[test]
fn a_group_at_rest_removes_its_sealed_tombstones() {
    let mut network = Notes::configured(3, usize::MAX, |config| config.collect_after_events = 100);
    network.change(0, MapOp::Update(0, ListOp::Push('a')));
    let corrections = (0..50).flat_map(|_| [ListOp::Push('x'), ListOp::Remove(1)]);
    let ops = corrections.map(|op| MapOp::Update(0, op)).collect();
    network.step(0, Input::Request(Request::ChangeAll { id: ID, wall_ms: 0, ops }));
    network.settle();
    assert_eq!(entries(&**network.peers[1].machine.state()), 2);
}
