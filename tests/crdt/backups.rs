//! A backup of a sole member is restored after a second member was admitted.

use quorate::crdt::sync::{Notice, Request};
use quorate::crdt::{AddWinsSet, DotStore, GCounter, MapOp, OrMap, SetOp};
use quorate::id::NodeId;
use quorate::machine::Input;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::network::{ID, Network};

/// The numbers are runs with one change each: before the backup, with both members, and in a partition after the restore. The run of
/// the backup makes one more change.
pub fn diverged<S: DotStore + Serialize + DeserializeOwned>(
    [before, together, after]: [u32; 3],
    op: fn(u32) -> S::Op,
) -> Network<S> {
    let (mut network, mut ops) = (Network::new(2, usize::MAX), (1..).map(op));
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
    assert!(notices.any(|notice| matches!(notice, Notice::Outdated { state } if state.get(&0).is_some())));
}
