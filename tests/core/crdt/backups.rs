//! Restored backups and replaced stores, beside prunings.

use quorate::crdt::sync::{Config, Notice, Request};
use quorate::crdt::{AddWinsSet, DotStore, GCounter, MapOp, OrMap, SetOp};
use quorate::durable::Image;
use quorate::id::NodeId;
use quorate::machine::Input;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::network::{ID, Network};

/// A backup of a sole member is restored after a second member was admitted.
///
/// The numbers are runs with one change each: before the backup, with both members, and in a partition after the restore. The run of
/// the backup makes one more change.
pub fn diverged<S: DotStore + Serialize + DeserializeOwned>(
    [before, together, after]: [u32; 3],
    op: fn(u32) -> S::Op,
) -> Network<S> {
    let mut network = Network::configured(2, usize::MAX, prune_often);
    let mut ops = (1..).map(op);
    let mut run = |network: &mut Network<S>, runs, deliveries| {
        for _ in 0..runs {
            network.restart(0);
            network.change(0, ops.next().unwrap());
            network.tick();
            network.deliver(deliveries);
            network.queue.clear();
        }
    };
    network.step(0, Input::Request(Request::Retire { id: ID, node: NodeId(1) }));
    run(&mut network, before, 0);
    let backup = network.peers[0].disk.clone();
    network.step(0, Input::Request(Request::Admit { id: ID, node: NodeId(1) }));
    network.change(0, op(0));
    run(&mut network, together, usize::MAX);
    network.settle();
    network.peers[0].disk = backup;
    run(&mut network, after, 0);
    network
}

fn restored<S: DotStore + Serialize + DeserializeOwned>(runs: [u32; 3], op: fn(u32) -> S::Op) -> Network<S> {
    let mut network = diverged(runs, op);
    network.restart(0);
    network.settle();
    network
}

#[test]
fn a_restored_sole_member_loses_no_addition() {
    for before in [31, 32, 33, 64] {
        for (together, after) in [(0, 0), (0, 1), (0, 32), (3, 1), (3, 32)] {
            let network = restored::<GCounter>([before, together, after], |_| 1);
            let sum = before + together + after + 1;
            assert_eq!(network.peers[1].machine.state().value(), sum.into(), "{before} {together} {after}");
        }
    }
}

#[test]
fn elements_survive_two_prunings_of_a_backup() {
    let network = restored::<AddWinsSet<u32>>([32, 0, 40], SetOp::Add);
    assert_eq!(network.peers[1].machine.state().iter().count(), 73);
}

#[test]
fn the_healthy_member_reports_dropped_counters() {
    let network = restored::<OrMap<u32, GCounter>>([32, 0, 40], |key| MapOp::Update(key, 1));
    let mut notices = network.peers[1].notices.iter();
    assert!(
        notices.any(|notice| matches!(notice, Notice::Outdated { state, .. } if state.get(&0).is_some()))
    );
}

const fn prune_often(config: &mut Config) {
    config.prune_after_epochs = 32;
}

type Tags = Network<AddWinsSet<u32>>;

/// Node 1 has run so often, and each run has overwritten the entry of the previous one.
fn after_runs(runs: u32, configure: fn(&mut Config)) -> Tags {
    let mut network = Tags::configured(2, usize::MAX, configure);
    (0..runs).for_each(|_| network.run(1, SetOp::Add(0)));
    network
}

#[derive(Debug, PartialEq)]
enum Fate {
    Retained,
    Reported,
}

#[track_caller]
fn fate(mut network: Tags, element: u32) -> Fate {
    network.settle();
    let report = network.peers.iter().flat_map(|peer| &peer.notices).find_map(|notice| match notice {
        Notice::Outdated { state, .. } => Some(state.contains(&element)),
        _ => None,
    });
    match (network.peers[0].machine.state().contains(&element), report) {
        (true, None) => Fate::Retained,
        (false, Some(true)) => Fate::Reported,
        other => panic!("retained, and reported: {other:?}"),
    }
}

#[test]
fn the_unsent_end_of_an_epoch_is_retained_or_reported() {
    let restored = |configure| {
        let mut network = after_runs(32, configure);
        network.change(1, SetOp::Add(7));
        network.queue.clear();
        let backup = std::mem::take(&mut network.peers[1].disk);
        network.restart(1);
        network.settle();
        network.change(1, SetOp::Add(0));
        network.settle();
        network.peers[1].disk = backup;
        network.restart(1);
        fate(network, 7)
    };
    assert_eq!(restored(|_| ()), Fate::Retained);
    assert_eq!(restored(prune_often), Fate::Reported);
}

/// The fate of the first change on a new store, which reaches the other node after so many runs.
fn on_replaced_store(runs: u32, configure: fn(&mut Config)) -> Fate {
    let mut network = after_runs(70, configure);
    network.peers[1].disk = Image::default();
    for run in 1..=runs {
        network.restart(1);
        network.change(1, SetOp::Add(run));
    }
    network.queue.clear();
    fate(network, 1)
}

#[test]
fn a_replaced_store_reports_no_loss_if_there_is_none() {
    assert_eq!(on_replaced_store(1, prune_often), Fate::Retained);
}

#[test]
fn offline_runs_on_a_new_store_are_retained_or_reported() {
    assert_eq!(on_replaced_store(2, |_| ()), Fate::Retained);
    assert_eq!(on_replaced_store(2, prune_often), Fate::Reported);
}
