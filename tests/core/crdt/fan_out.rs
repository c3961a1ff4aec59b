//! Groups that are larger than the fan-out: what a change costs, and that it passes failed and older nodes.

use quorate::crdt::sync::{Config, Request};
use quorate::crdt::{DotStore, GCounter, LwwSet, SetOp};
use quorate::durable::Image;
use quorate::id::NodeId;
use quorate::machine::Input;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::network::{ID, Network, Peer};

/// Lets intervals pass until no message is sent, at most 100.
#[track_caller]
fn rest<S: DotStore + Serialize + DeserializeOwned>(network: &mut Network<S>) {
    for _ in 0..100 {
        network.deliver(1_000_000);
        if network.peers.iter().all(Peer::is_idle) {
            return assert!(network.are_equal(), "the replicas are silent, but differ");
        }
        network.tick();
    }
    panic!("the replicas do not come to rest");
}

/// Thirteen replicas at rest. Node 0 has the children 1 to 3, and node 1 has 4 to 6.
fn group<S: DotStore + Serialize + DeserializeOwned>(configure: fn(&mut Config)) -> Network<S> {
    let mut network = Network::configured(13, usize::MAX, |config| {
        (config.fan_out, config.max_message_delay) = (3, None);
        configure(config);
    });
    rest(&mut network);
    network
}

/// Lets intervals pass in which only some links work. Returns the most messages that a node sent at the end of one.
fn run(network: &mut Network<GCounter>, intervals: u32, works: impl Fn(usize, usize) -> bool) -> usize {
    let mut most = 0;
    for _ in 0..intervals {
        while let Some((from, to, _)) = network.queue.front() {
            if works(*from, *to) { network.deliver(1) } else { drop(network.queue.pop_front()) }
        }
        network.tick();
        let sent = |node| network.queue.iter().filter(|(from, ..)| *from == node).count();
        most = (0..network.peers.len()).map(sent).fold(most, usize::max);
    }
    most
}

fn values(network: &Network<GCounter>) -> Vec<u128> {
    network.peers.iter().map(|peer| peer.machine.state().value()).collect()
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_change_among_100_costs_at_most_1000_messages() {
    let mut network =
        Network::<GCounter>::configured(100, usize::MAX, |config| config.max_message_delay = None);
    rest(&mut network);
    println!("the start: {} messages", network.sent);
    for writers in [&[0][..], &[5], &[99], &[3, 20, 41, 77, 98]] {
        network.sent = 0;
        for writer in writers {
            network.change(*writer, 1);
        }
        rest(&mut network);
        println!("changes at {writers:?}: {} messages", network.sent);
        assert!(network.sent <= 1000 * writers.len());
    }
    assert_eq!(values(&network), [8; 100]);
}

#[test]
fn deltas_do_not_grow_under_load() {
    let mut network = group::<LwwSet<u32>>(|_| ());
    let mut bytes = Vec::new();
    for round in 0..40 {
        network.delivered_bytes = 0;
        for node in [0, 1, 12] {
            network.change(node, SetOp::Add(round * 100 + u32::try_from(node).unwrap()));
        }
        network.deliver(network.queue.len());
        bytes.push(network.delivered_bytes);
    }
    assert!(bytes[39] < 2 * bytes[9], "{bytes:?}");
    network.deliver(100_000);
    assert!(network.are_equal(), "no change needs a timer");
}

#[test]
fn a_change_passes_neighbours_that_confirm_and_die() {
    let mut network = group::<GCounter>(|_| ());
    network.change(4, 1);
    run(&mut network, 2, |from, to| from + to == 5 && from * to == 4);
    assert_eq!(values(&network).iter().sum::<u128>(), 2);
    let most = run(&mut network, 12, |from, to| from > 1 && to > 1);
    assert_eq!((&values(&network)[1..], most), (&[1; 12][..], 3));
    assert!(network.queue.iter().all(|(from, to, _)| *from <= 1 || *to <= 1), "only the dead are asked");
    rest(&mut network);
}

#[test]
fn any_two_that_reach_only_each_other_converge() {
    for other in 0..12 {
        let mut network = group::<GCounter>(|_| ());
        network.change(12, 1);
        run(&mut network, 13, |from, to| from.min(to) == other && from.max(to) == 12);
        assert_eq!(values(&network)[other], 1, "{other}");
    }
}

#[test]
fn older_releases_and_other_fan_outs_take_part() {
    let mut network = group::<GCounter>(|_| ());
    // An older release sends to all, relays nothing, and decodes no report.
    for (node, fan_out) in [(0, usize::MAX), (2, usize::MAX), (11, usize::MAX), (3, 1)] {
        network.peers[node].is_old = fan_out == usize::MAX;
        std::sync::Arc::make_mut(&mut network.peers[node].run.member.config).fan_out = fan_out;
        network.restart(node);
    }
    for node in [0, 4, 11, 3] {
        network.change(node, 1);
        rest(&mut network);
    }
    assert_eq!(values(&network), [4; 13]);
}

#[test]
fn an_emptied_disk_does_not_trust_a_replica_that_is_behind() {
    let mut network = group::<GCounter>(|_| ());
    network.change(0, 1);
    run(&mut network, 10, |from, to| from != 12 && to != 12);
    network.queue.clear();
    network.peers[11].disk = Image::default();
    network.restart(11);
    // Node 12 reports that all have nothing. Later, the others report that node 11 has the change.
    run(&mut network, 13, |from, to| from >= 11 && to >= 11);
    assert!(!network.peers[11].is_idle(), "it has not compared its digest with all");
    run(&mut network, 13, |from, to| from != 11 && to != 11);
    rest(&mut network);
    assert_eq!(values(&network), [1; 13]);
}

#[test]
fn garbage_is_collected_only_once_all_have_answered() {
    let mut network = group::<LwwSet<u32>>(|config| config.set_collect_after_events(2));
    let has_tombstone =
        |network: &Network<LwwSet<u32>>| !DotStore::is_empty(&**network.peers[0].machine.state());
    network.change(7, SetOp::Add(1));
    network.change(7, SetOp::Remove(1));
    for _ in 0..20 {
        // The tree is intact, so the collector has reports about node 12, but no digest.
        while let Some((from, to, _)) = network.queue.front() {
            if (*from, *to) == (12, 0) { drop(network.queue.pop_front()) } else { network.deliver(1) }
        }
        network.tick();
    }
    assert!(network.are_equal() && has_tombstone(&network));
    rest(&mut network);
    assert!(!has_tombstone(&network));
}

#[test]
fn prunings_and_decisions_reach_all() {
    let mut network = group::<GCounter>(|config| config.prune_after_epochs = 1);
    for _ in 0..4 {
        network.restart(9);
        network.change(9, 1);
        network.change(5, 1);
        rest(&mut network);
    }
    assert_eq!(values(&network), [8; 13]);
    assert!(network.peers[4].machine.digest().generations[&NodeId(9)].number() >= 2);
    network.step(6, Input::Request(Request::Retire { id: ID, node: NodeId(1) }));
    run(&mut network, 20, |from, to| from != 1 && to != 1);
    let is_done =
        |node: usize| network.peers[node].is_idle() && network.peers[node].machine.members().count() == 12;
    assert!((0..13).filter(|node| *node != 1).all(is_done));
}

#[test]
fn a_configuration_without_a_fan_out_has_the_default() {
    let config = Config::new(quorate::id::ClusterId(1), [NodeId(1)]);
    let mut file = serde_json::to_value(&config).unwrap();
    assert_eq!(file.as_object_mut().unwrap().remove("fan_out"), Some(8.into()));
    assert_eq!(serde_json::from_value::<Config>(file.clone()).unwrap(), config);
    file["fan_out"] = 0.into();
    assert_eq!(
        serde_json::from_value::<Config>(file).unwrap().validate(NodeId(1)).unwrap_err().field,
        "fan_out"
    );
}

/// Node 0 is the server, and node 12 the only connected client. In the relay tree, they are not neighbours.
#[test]
fn with_a_full_fan_out_a_client_reaches_its_server_immediately() {
    let at_server = |mut network: Network<GCounter>| {
        network.peers[1..12].iter_mut().for_each(|peer| peer.is_cut_off = true);
        network.change(12, 1);
        network.deliver(1000);
        values(&network)[0]
    };
    assert_eq!(at_server(group(|_| ())), 0);
    assert_eq!(at_server(group(|config| config.fan_out = 13)), 1);
}
