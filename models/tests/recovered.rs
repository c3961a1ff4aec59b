//! A node that recovers without what it has promised violates a property at once, even if it agrees with its disk.

use quorate::durable::Record;
use quorate::id::NodeId;
use quorate::saga::Kind;
use quorate_check::hash::fingerprint;
use quorate_check::node::ImageOf;
use quorate_check::spec::{Event, Observation, Spec};
use quorate_check::walk::walk_by;
use quorate_check::world::{Limits, Rules};
use quorate_models::plan::Plan;

/// Whether some walk reaches a state in which `node` would break a promise, if it recovered after `damage` to its disk.
fn breaks_promise<S: Spec>(spec: &S, node: NodeId, damage: fn(&mut ImageOf<S>)) -> bool {
    let rules = Rules::new(spec.clone(), Limits::faults(4, 0, 0));
    (0..20_u64).any(|seed| {
        let choices = (0..60).map(|at| u16::try_from(fingerprint(&(seed, at)) >> 48).unwrap());
        let world = walk_by(&rules, choices, |_, _, _| {}).world;
        let crashed = world.node(node).unwrap();
        let mut disk = crashed.disk().clone();
        damage(&mut disk);
        let seen = Observation {
            node,
            event: Event::Recovered,
            before: &crashed.machine,
            after: &spec.recover(node, &disk, 0).unwrap(),
            applied_before: 0,
            outputs: &[],
            durable: &[],
            timers_set: &[],
            node_after: crashed,
        };
        spec.observe(&seen, &mut world.history().clone()) == Err("a recovered node has what it promised")
    })
}

#[test]
fn a_follower_must_recover_its_acknowledged_entries() {
    let spec = quorate_models::raft::RaftSpec::new(2, 1).with_candidates(&[(1, 0)]);
    assert!(!breaks_promise(&spec, NodeId(1), |_| {}));
    assert!(breaks_promise(&spec, NodeId(1), |disk| {
        disk.apply(Record::Truncate { log: quorate::raft::LOG, from: 1 }).unwrap();
    }));
}

#[test]
fn both_roles_of_commit_must_recover_their_transactions() {
    let spec =
        quorate_models::commit::CommitSpec::new(2).with_transaction(quorate::commit::Mode::PresumedAbort);
    assert_each_needs_its_disk(&spec, &[0, 1]);
}

#[test]
fn each_role_of_paxos_commit_and_tcc_needs_its_disk() {
    assert_each_needs_its_disk(&quorate_models::paxos_commit::PaxosCommitSpec::new(1, 1, 1), &[0, 1, 2]);
    assert_each_needs_its_disk(&quorate_models::tcc::TccSpec::new(1, 1), &[0, 1]);
}

#[test]
fn a_participant_of_a_group_needs_its_disk() {
    let spec = quorate_models::commit_on_raft::CommitOnRaftSpec::new(
        1,
        2,
        (2, 9),
        quorate::commit::Mode::PresumedAbort,
    );
    assert_each_needs_its_disk(&spec, &[1]);
}

#[test]
fn each_role_of_a_saga_needs_its_disk() {
    let plans = vec![Plan::on_nodes(&[(1, Kind::Compensatable, &[])])];
    assert_each_needs_its_disk(&quorate_models::saga::SagaSpec::new(plans.clone()), &[0, 1]);
    assert_each_needs_its_disk(&quorate_models::choreography::ChoreographySpec::new(2, plans), &[1]);
}

fn assert_each_needs_its_disk<S: Spec>(spec: &S, nodes: &[u64]) {
    for node in nodes.iter().copied().map(NodeId) {
        assert!(!breaks_promise(spec, node, |_| {}));
        assert!(breaks_promise(spec, node, |disk| *disk = Default::default()), "{node}");
    }
}
