//! Nodes that start often: the length of their messages, and how often they prune.

use quorate::crdt::sync::Config;
use quorate::crdt::{AddWinsSet, List, ListOp, SetOp};
use quorate::durable::Image;
use quorate::id::NodeId;
use quorate_core::internal::hidden::sync::Message;

use crate::network::{Network, encoded};

type Tags = Network<AddWinsSet<u32>>;

/// Each run of node 1 adds a lasting element.
fn run(network: &mut Tags, elements: std::ops::Range<u32>) {
    elements.for_each(|element| network.run(1, SetOp::Add(element)));
}

fn prunings(network: &Tags) -> u64 {
    network.peers[0].machine.digest().generations.get(&NodeId(1)).map_or(0, |last| last.number())
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn one_key_costs_under_300_bytes_after_300_starts() {
    let settings: [fn(&mut Config); 2] = [|_| (), |config| config.prune_after_epochs = 32];
    for setting in settings {
        let mut network = Network::<List<char>>::configured(2, 1200, setting);
        (0..300).for_each(|_| network.run(1, ListOp::Push('x')));
        network.settle();
        network.delivered_bytes = 0;
        network.change(1, ListOp::Push('y'));
        network.settle();
        assert!(network.delivered_bytes < 300, "{} bytes", network.delivered_bytes);
    }
}

#[test]
fn concurrent_changes_after_a_start_need_no_whole_digest() {
    let mut network = Tags::new(3, usize::MAX);
    run(&mut network, 0..60);
    network.settle();
    (0..3).for_each(|node| network.restart(node));
    for (element, node) in (100..130).zip((0..3).cycle()) {
        network.change(node, SetOp::Add(element));
        assert!(network.queue.iter().all(|(.., bytes)| bytes.len() < 200));
        network.deliver(usize::from(element > 102));
    }
    network.settle();
}

#[test]
fn a_mismatch_sends_the_digest_in_chunks() {
    let mut network = Tags::new(3, 300);
    run(&mut network, 0..80);
    for (element, node) in (100..106).zip((0..2).cycle()) {
        network.restart(node);
        network.change(node, SetOp::Add(element));
    }
    network.peers[2].disk = Image::default();
    network.restart(2);
    network.queue.clear();
    network.settle();
    assert_eq!(network.peers[2].machine.state().iter().count(), 86);
}

#[test]
fn a_replica_is_out_of_sync_after_a_mismatch() {
    let mut network = Tags::new(2, usize::MAX);
    run(&mut network, 0..10);
    network.settle();
    // Node 0 misses a whole run, so it cannot complete the next short digest.
    for element in [100, 101] {
        network.restart(1);
        network.queue.clear();
        network.change(1, SetOp::Add(element));
    }
    network.deliver(1);
    let (.., lost) = network.queue.pop_back().unwrap();
    assert_eq!(lost, encoded(&Message::<AddWinsSet<u32>>::AskDigest));
    assert!(!network.peers[0].machine.is_in_sync());
    assert!(!network.peers[0].is_idle());
    network.settle();
}

#[test]
fn a_slow_digest_reaches_a_peer_that_lacks_nothing() {
    let mut network = Tags::new(2, 300);
    run(&mut network, 0..80);
    let backup = network.peers[0].disk.clone();
    run(&mut network, 80..83);
    network.peers[0].disk = backup;
    (0..2).for_each(|node| network.restart(node));
    for _ in 0..100 {
        network.tick();
        network.deliver(network.queue.len());
    }
    assert!(network.are_equal());
}

#[test]
fn a_configured_number_of_epochs_holds() {
    for (epochs, is_old, expected) in [(32, false, 2), (50, true, 1)] {
        let mut network = Tags::configured(2, usize::MAX, |config| config.prune_after_epochs = epochs);
        network.peers[0].is_old = is_old;
        run(&mut network, 0..70);
        assert_eq!(prunings(&network), expected);
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn the_default_prunes_in_the_end() {
    let mut network = Tags::new(2, usize::MAX);
    run(&mut network, 0..1030);
    assert_eq!(prunings(&network), 1);
}
