//! Catching up: states above the limit of a message, and the copies that reach the network and the disk.

use quorate::crdt::sync::Request;
use quorate::crdt::{LwwRegister, MapOp, OrMap};
use quorate::durable::Image;
use quorate::id::NodeId;
use quorate::machine::Input;

use crate::network::{ID, Network, encoded};

type Notes = Network<OrMap<usize, LwwRegister<String>>>;

fn write(network: &mut Notes, node: usize, key: usize, bytes: usize) {
    network.change(node, MapOp::Update(key, key.to_string().chars().cycle().take(bytes).collect()));
}

/// All nodes have 200 kB, except the last one.
fn behind(nodes: usize, max_bytes: usize) -> Notes {
    let mut network = Notes::new(nodes, max_bytes);
    (0..100).for_each(|key| write(&mut network, 0, key, 2000));
    network.queue.retain(|(_, to, _)| *to != nodes - 1);
    network.deliver(usize::MAX);
    network.delivered_bytes = 0;
    network
}

#[track_caller]
fn assert_settles_with_one_copy(mut network: Notes) {
    network.settle();
    let (sent, state) = (network.delivered_bytes, encoded(network.peers[0].machine.state()).len());
    assert!(sent < state * 5 / 4, "{sent} bytes for a state of {state}");
}

#[test]
fn pushes_to_lagging_replicas_cost_one_copy() {
    for (max_bytes, is_old) in [(usize::MAX, false), (10_000, false), (10_000, true)] {
        let mut network = behind(2, max_bytes);
        network.peers[1].is_old = is_old;
        write(&mut network, 1, 1000, 1);
        network.queue.clear();
        (100..200).for_each(|key| write(&mut network, key % 2, key, 1));
        assert_settles_with_one_copy(network);
    }
}

#[test]
fn a_new_replica_fetches_from_one_of_four_members() {
    assert_settles_with_one_copy(behind(5, 10_000));
}

#[test]
fn a_transfer_resumes_after_lost_connections() {
    let mut network = behind(2, 10_000);
    for _ in 0..20 {
        (0..30).for_each(|_| network.tick());
        network.queue.clear();
        network.tick();
        network.deliver(15);
    }
    assert!(network.are_equal());
    assert_settles_with_one_copy(network);
}

#[test]
fn a_slow_link_carries_no_chunk_twice() {
    let mut network = behind(2, 50_000);
    for _ in 0..30 {
        (0..3).for_each(|_| network.tick());
        network.deliver(network.queue.len());
    }
    assert!(network.are_equal());
    assert_settles_with_one_copy(network);
}

#[test]
fn another_member_replaces_a_dead_sender() {
    let mut network = behind(3, 10_000);
    network.tick();
    network.deliver(30);
    let (from, to, _) = network.queue[0];
    let dead = from.min(to);
    for step in 0..1000 {
        if step % 100 == 0 {
            network.tick();
        }
        network.queue.retain(|(from, to, _)| *from != dead && *to != dead);
        network.deliver(1);
    }
    assert!(network.are_equal());
}

#[test]
fn a_lost_answer_to_a_retired_replica_is_repeated() {
    let mut network = behind(2, usize::MAX);
    network.step(0, Input::Request(Request::Retire { id: ID, node: NodeId(1) }));
    network.tick();
    network.deliver(1);
    network.queue.clear();
    assert_settles_with_one_copy(network);
}

#[test]
fn prunings_leave_one_copy_on_each_disk() {
    for nodes in [1, 2] {
        let mut network = Notes::configured(nodes, 10_000, |config| config.prune_after_epochs = 32);
        write(&mut network, 0, 0, 100_000);
        for _ in 0..140 {
            network.restart(0);
            write(&mut network, 0, 1, 1);
            network.tick();
            network.deliver(usize::MAX);
        }
        network.settle();
        for peer in &network.peers {
            assert!(encoded(&peer.disk).len() < 110_000 && peer.machine.state().seen().runs().len() <= 66);
        }
    }
}

#[test]
fn the_log_of_a_small_state_stays_small() {
    for writes_per_run in [100, 5] {
        let mut network = Notes::new(1, usize::MAX);
        for number in 0..100 {
            if number % writes_per_run == 0 {
                network.restart(0);
            }
            network.change(0, MapOp::Update(0, "x".repeat(100_000)));
            assert!(encoded(&network.peers[0].disk).len() < 5_000_000);
        }
        network.settle();
    }
}

/// What can happen before the next message from node 0 to node 1, or back.
const FAULTS: [fn(&mut Notes); 8] = [
    |network| drop(network.queue.pop_front()),
    |network| network.queue.extend(network.queue.clone()),
    |network| network.restart(0),
    |network| network.restart(1),
    // The next run offers other bytes, and the old messages arrive during its transfer.
    |network| {
        let late = std::mem::take(&mut network.queue);
        write(network, 0, 0, NOTE_BYTES);
        network.queue.clear();
        network.restart(0);
        network.tick();
        for _ in 0..30 {
            late.iter().rev().for_each(|message| network.queue.push_front(message.clone()));
            network.deliver(network.queue.len());
        }
    },
    // Both sides abandon the transfer.
    |network| {
        let late = network.queue.clone();
        (0..125).for_each(|_| network.tick());
        network.queue = late;
    },
    |network| hang_disk(network, 0),
    |network| hang_disk(network, 1),
];
const NOTE_BYTES: usize = 300;

fn hang_disk(network: &mut Notes, node: usize) {
    network.peers[node].is_disk_hung = true;
    write(network, node, 0, NOTE_BYTES);
    for _ in 0..10 {
        network.deliver(100);
        network.tick();
    }
    network.peers[node].is_disk_hung = false;
    network.write(node, usize::MAX);
}

#[test]
fn a_transfer_survives_each_fault_at_each_message() {
    // The notes travel as deltas, as a patch, and as a pruned state.
    for (max_recent_deltas, prune_after_epochs) in [(100, 100), (0, 100), (100, 1)] {
        let mut source = Notes::configured(2, 400, |config| {
            config.set_max_unwritten(1);
            config.set_max_recent_deltas(max_recent_deltas);
            config.prune_after_epochs = prune_after_epochs;
        });
        let notes = [0, 1, 2].map(|key: usize| key.to_string().repeat(NOTE_BYTES));
        for (key, note) in notes.iter().enumerate() {
            source.run(0, MapOp::Update(key, note.clone()));
        }
        source.settle();
        source.peers[1].disk = Image::default();
        source.restart(0);
        source.restart(1);
        source.tick();

        let mut phases = 0;
        while !source.queue.is_empty() {
            for fault in FAULTS {
                let mut network = source.clone();
                fault(&mut network);
                network.settle();
                let received = network.peers[1].machine.state().iter().map(|(_, note)| note.value().unwrap());
                assert!(received.eq(&notes));
            }
            source.deliver(1);
            phases += 1;
        }
        assert!(phases > 10 && source.are_equal(), "{phases} messages");
    }
}

#[test]
fn a_stream_of_long_changes_passes_a_lost_one() {
    let mut network = Network::<LwwRegister<String>>::new(2, 200);
    network.change(0, "lost".into());
    network.queue.clear();
    for _ in 0..12 {
        network.change(0, "x".repeat(500));
        network.deliver(10_000);
        network.tick();
    }
    assert_eq!(network.peers[1].machine.state().value().map(String::len), Some(500));
    network.settle();
}
