//! A replicated set.

use quorate::clock::Epoch;
use quorate::crdt::sync::{AntiEntropy, Config, Incarnation, Notice, Request};
use quorate::crdt::{AddWinsSet, SetOp};
use quorate::id::RequestId;

use super::*;

type Set = AntiEntropy<AddWinsSet<String>>;

fn incarnation(me: NodeId, random: u64) -> Incarnation {
    Incarnation { member: member(me, Config::new(CLUSTER, NODES)), epoch: Epoch(random) }
}

/// One replica misses all `changes`. The state exceeds a message, and so do some elements.
fn converge(changes: u64) -> Fleet<Set> {
    let mut fleet = Fleet::<Set>::new(3, incarnation);
    fleet.net.stop(THREE);
    fleet.work(
        0..changes,
        |fleet, job| {
            let repeats = if job.is_multiple_of(100) { 5000 } else { 600 };
            let op = SetOp::Add(format!("{:02}", job % 100).repeat(repeats));
            fleet.net.ask(fleet.node_for(job), Request::Change { id: RequestId(job), wall_ms: job, op });
        },
        |fleet, _, notice| {
            if let Notice::Changed { id } = notice {
                fleet.finish(id.0);
            }
        },
    );
    fleet.restart(THREE);
    NODES.into_iter().for_each(|id| fleet.wait_for(id, |set| set.is_in_sync() && set.state().len() == 100));
    assert!(NODES.into_iter().all(|id| fleet.machine(id).state() == fleet.machine(ONE).state()));
    fleet
}

#[test]
fn sets_converge() {
    converge(200);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn sets_converge_beyond_the_retained_deltas() {
    assert!(converge(6000).has_compacted(ONE));
}

#[test]
fn a_set_needs_its_own_id() {
    assert_needs_its_own_id::<Set>(|me| incarnation(me, 1));
}
