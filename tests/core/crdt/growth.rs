//! What a replica retains and sends after many changes and many starts.

use std::hash::{Hash, Hasher};

use quorate::crdt::sync::{AntiEntropy, Config, Digest, Request};
use quorate::crdt::{DotStore, GCounter, LwwRegister, MapOp, OrMap, RecordMap, RecordMapOp};
use quorate::id::NodeId;
use quorate::machine::Input;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::network::{ID, Network};

type Views = Network<OrMap<u32, GCounter>>;

/// Counts the bytes of all that a value contains.
struct Scale(usize);

impl Hasher for Scale {
    fn write(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }

    fn finish(&self) -> u64 {
        self.0 as u64
    }
}

fn megabytes<S: DotStore + Hash>(replica: &AntiEntropy<S>) -> u64 {
    let mut scale = Scale(0);
    replica.hash(&mut scale);
    scale.finish() / 1_000_000
}

#[test]
fn overwritten_values_take_bounded_memory() {
    let mut network = Network::<LwwRegister<String>>::new(3, usize::MAX);
    network.peers[2].is_cut_off = true;
    for letter in ('a'..='z').cycle().take(60) {
        network.change(0, letter.to_string().repeat(250_000));
        network.deliver(usize::MAX);
    }
    for peer in &network.peers[..2] {
        assert!((7..10).contains(&megabytes(&peer.machine)), "{} MB", megabytes(&peer.machine));
    }
    // The first deltas are gone, so this replica needs a patch.
    network.peers[2].is_cut_off = false;
    network.settle();
}

#[test]
fn a_start_bounds_the_deltas_of_a_long_log() {
    let mut network = Network::<LwwRegister<String>>::new(1, usize::MAX);
    // Without a codec, nothing limits the bytes of the log.
    network.peers[0].has_codec = false;
    (0..60).for_each(|_| network.change(0, "x".repeat(250_000)));
    assert!(megabytes(&network.peers[0].machine) >= 15);
    network.peers[0].has_codec = true;
    network.restart(0);
    assert!(megabytes(&network.peers[0].machine) < 10);
}

fn change_all<S: DotStore + Serialize + DeserializeOwned>(
    network: &mut Network<S>,
    ops: impl Iterator<Item = S::Op>,
) {
    network.step(0, Input::Request(Request::ChangeAll { id: ID, wall_ms: 0, ops: ops.collect() }));
    network.deliver(usize::MAX);
    network.tick();
    network.deliver(usize::MAX);
}

/// In each of its runs, node 0 counts one view of each page.
fn count_views(network: &mut Views, runs: usize, pages: u32) {
    for _ in 0..runs {
        network.restart(0);
        change_all(network, (0..pages).map(|page| MapOp::Update(page, 1)));
    }
}

fn prunings(network: &Views) -> u64 {
    network.peers[0].machine.digest().generations.get(&NodeId(0)).map_or(0, |last| last.number())
}

/// A short log makes the restarts cheap.
fn views(nodes: usize, prune_after_epochs: usize) -> Views {
    Views::configured(nodes, usize::MAX, |config| {
        config.set_max_log_entries(2);
        config.prune_after_epochs = prune_after_epochs;
    })
}

#[test]
fn counters_are_summed_once_that_saves_64_kb() {
    let mut network = views(2, Config::ADAPTIVE_PRUNING);
    // The sums of 41 runs would save 4,000 entries, and those of 42 runs 4,100.
    count_views(&mut network, 42, 100);
    assert_eq!(prunings(&network), 0);
    count_views(&mut network, 1, 100);
    network.settle();
    assert_eq!(prunings(&network), 1);
    let state = network.peers[1].machine.state();
    assert_eq!(state.get(&0).unwrap().value(), 43);
    assert!(state.save().unwrap().len() < 4000);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn counters_cause_no_pruning_before_32_runs() {
    for nodes in [1, 2] {
        let mut network = views(nodes, Config::ADAPTIVE_PRUNING);
        for expected in 0..2 {
            count_views(&mut network, 32 - usize::from(expected > 0), 200);
            assert_eq!(prunings(&network), expected);
            count_views(&mut network, 1, 200);
            assert_eq!(prunings(&network), expected + 1);
        }
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn counters_cause_no_pruning_that_is_not_worth_it() {
    let mut configured = views(1, 1000);
    count_views(&mut configured, 34, 200);
    assert_eq!(prunings(&configured), 0);

    let mut mostly_lasting = views(1, Config::ADAPTIVE_PRUNING);
    count_views(&mut mostly_lasting, 1, 8000);
    count_views(&mut mostly_lasting, 33, 200);
    assert_eq!(prunings(&mostly_lasting), 0);

    // The pruning waits for the absent member, and the counters may be gone when that returns. An `OrMap`
    // would refuse their removal.
    for (removed, expected) in [(0, 1), (200, 0)] {
        let mut network = Network::<RecordMap<u32, GCounter>>::configured(2, usize::MAX, |config| {
            config.set_max_log_entries(2);
        });
        network.peers[1].is_cut_off = true;
        change_all(&mut network, (0..200).map(|page| RecordMapOp::Insert(page, vec![1])));
        for _ in 0..34 {
            network.restart(0);
            change_all(&mut network, (0..200).map(|page| RecordMapOp::Update(page, 1)));
        }
        change_all(&mut network, (0..removed).map(RecordMapOp::Remove));
        network.peers[1].is_cut_off = false;
        network.settle();
        let generations = network.peers[0].machine.digest().generations;
        assert_eq!(generations.get(&NodeId(0)).map_or(0, |last| last.number()), expected);
    }
}

/// The hash of the wire format, for a digest without generations and decisions.
fn released_hash(digest: &Digest) -> [u8; 16] {
    const MULTIPLIER: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
    let runs = digest.seen.runs();
    let events = runs.iter().flat_map(|run| [run.actor.node.0, run.actor.epoch.0, run.first, run.last]);
    let words = [runs.len() as u64, 0, 0].into_iter().chain(events);
    let hash = words.fold(MULTIPLIER, |hash, word| {
        let mixed = (hash ^ u128::from(word)).wrapping_mul(MULTIPLIER);
        (mixed ^ (mixed >> 64)).wrapping_mul(MULTIPLIER)
    });
    hash.to_le_bytes()
}

#[test]
fn a_short_digest_has_the_hash_of_the_wire_format() {
    let mut network = Network::<GCounter>::new(3, usize::MAX);
    (0..12).for_each(|run| network.run(run % 3, 1));
    for turn in 0..60 {
        let node = turn % 3;
        if turn % 7 == 0 {
            network.restart(node);
        }
        network.queue.clear();
        network.change(node, 1);
        let hash = released_hash(&network.peers[node].machine.digest());
        assert_eq!(network.queue.len(), 2);
        assert!(network.queue.iter().all(|(.., bytes)| bytes.windows(16).any(|part| part == hash)));
        network.deliver(usize::MAX);
        assert!(network.are_equal());
    }
}

#[test]
fn a_retired_replica_follows_before_and_after_its_admission() {
    let mut network = Network::<GCounter>::new(2, usize::MAX);
    let add = |network: &mut Network<GCounter>| {
        network.change(0, 1);
        for _ in 0..5 {
            network.deliver(usize::MAX);
            network.tick();
        }
        network.peers[1].machine.state().value()
    };
    network.peers[1].is_cut_off = true;
    network.step(0, Input::Request(Request::Retire { id: ID, node: NodeId(1) }));
    assert_eq!(add(&mut network), 0);
    network.peers[1].is_cut_off = false;
    network.restart(1);
    assert_eq!(add(&mut network), 2);
    assert_eq!(add(&mut network), 3);
    network.step(0, Input::Request(Request::Admit { id: ID, node: NodeId(1) }));
    assert_eq!(add(&mut network), 4);
    assert_eq!(add(&mut network), 5);
}
