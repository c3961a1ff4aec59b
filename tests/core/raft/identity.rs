//! Clusters with equal ids that were formed separately, and nodes of a release without identities.

use std::time::Duration;

use quorate::id::NodeId;
use quorate::machine::{Machine, Origin};
use quorate::raft::{Message, Notice, Raft, Rejection, Term, Timer};
use quorate::testing::{Envelope, Random};

use crate::cluster::n;
use crate::members::{add, change, create, leader, promote};
use crate::messages::vote;
use crate::node::{Command, Disk, member, registered_disk, stopped_node};
use crate::snapshots::{Cluster, cluster, pass_time, propose};

const ALL: &[u64] = &[1, 2, 3];

/// Three nodes that have just started. Preregistered ones have default store ids.
fn booted(seed: u32, is_preregistered: bool) -> Cluster {
    let mut cluster = cluster(5, |_| {});
    cluster.random = Random::Seeded(seed);
    for id in ALL {
        let member = member(*id, 3, |config| config.trailing_entries = 0);
        let disk = if is_preregistered { registered_disk(&member) } else { Disk::default() };
        let mut node = stopped_node(member, disk, 0);
        node.loads_wait = false;
        cluster.add_node(node);
    }
    cluster
}

/// Delivers a message as a driver does.
fn receive(cluster: &mut Cluster, origin: Option<Origin>, (from, to, message): Envelope<Message<Command>>) {
    if cluster.node_mut(to).machine.admit_message(from, origin, &message) {
        cluster.deliver_to(to, from, message);
    }
}

/// Delivers a message, or else expires a timer. The `old` nodes neither send nor check origins.
fn step(cluster: &mut Cluster, old: &[u64]) {
    match cluster.network.next_arrival() {
        Some((from, to, message)) if old.contains(&to.0) => cluster.deliver_to(to, from, message),
        Some(sent) => {
            let origin = cluster.machine(sent.0).origin().filter(|_| !old.contains(&sent.0.0));
            receive(cluster, origin, sent);
        }
        None => assert!(cluster.expire_next()),
    }
}

fn run(cluster: &mut Cluster, old: &[u64]) {
    let end = cluster.now.after(Duration::from_secs(2));
    while cluster.now < end {
        step(cluster, old);
    }
}

fn identities(cluster: &Cluster) -> Vec<Option<u64>> {
    cluster.nodes.values().map(|node| node.machine.cluster_identity()).collect()
}

fn assert_one_identity(cluster: &Cluster) {
    let all = identities(cluster);
    assert!(all.iter().all(|identity| identity.is_some() && *identity == all[0]), "{all:?}");
}

fn has_reported(cluster: &Cluster, id: NodeId) -> bool {
    cluster
        .node(id)
        .notices()
        .iter()
        .any(|notice| matches!(notice, Notice::Rejected { reason: Rejection::OtherCluster, .. }))
}

/// A cluster that has had several elections, and has sent entries and snapshots.
fn foreign(is_preregistered: bool, old: &[u64]) -> Cluster {
    let mut cluster = booted(99, is_preregistered);
    run(&mut cluster, old);
    cluster.delivered.clear();
    for _ in 0..3 {
        cluster.network.cut_off = vec![leader(&cluster)];
        run(&mut cluster, old);
        (0..6).for_each(|command| propose(&mut cluster, command));
        run(&mut cluster, old);
    }
    assert!(cluster.delivered.iter().any(|sent| matches!(sent.2, Message::InstallSnapshot { .. })));
    cluster
}

/// Delivers all messages of `other` to `cluster`, whose disks must stay as they are.
fn assert_untouched_by(cluster: &mut Cluster, other: &Cluster, has_origins: bool) {
    for sent in &other.delivered {
        let before = cluster.disk(sent.1).clone();
        receive(cluster, other.machine(sent.0).origin().filter(|_| has_origins), sent.clone());
        assert_eq!(*cluster.disk(sent.1), before, "{sent:?}");
    }
}

#[test]
fn a_new_cluster_is_protected_from_its_first_start() {
    for (other, has_origins) in
        [(foreign(false, &[]), true), (foreign(true, ALL), true), (foreign(true, ALL), false)]
    {
        let mut cluster = booted(1, false);
        assert_untouched_by(&mut cluster, &other, has_origins);
        cluster.deliver_all();
        assert_one_identity(&cluster);
        assert_untouched_by(&mut cluster, &other, has_origins);
        pass_time(&mut cluster);
        assert_eq!(cluster.machine(leader(&cluster)).last().index.0, 1);
        cluster.restart(n(3));
        assert_untouched_by(&mut cluster, &other, has_origins);
        assert!(has_reported(&cluster, n(3)));
    }
}

#[test]
fn a_step_alone_rejects_foreign_entries_and_snapshots() {
    let mut cluster = booted(1, false);
    cluster.deliver_all();
    for (from, _, message) in foreign(false, &[]).delivered {
        if matches!(
            message,
            Message::AppendEntries { .. } | Message::Heartbeat { .. } | Message::InstallSnapshot { .. }
        ) {
            cluster.deliver_to(n(3), from, message);
        }
    }
    assert_eq!(cluster.machine(n(3)).term(), Term(0));
    assert!(has_reported(&cluster, n(3)));
}

#[test]
fn a_foreign_directory_disturbs_nobody_and_stays_intact() {
    let (mut cluster, other) = (booted(1, false), foreign(false, &[]));
    cluster.deliver_all();
    cluster.node_mut(n(3)).disk = other.disk(n(3)).clone();
    cluster.restart(n(3));
    pass_time(&mut cluster);
    assert_eq!(cluster.machine(leader(&cluster)).term(), Term(1));
    assert_eq!(cluster.machine(n(3)).last(), other.machine(n(3)).last());
    assert!(ALL.iter().all(|id| has_reported(&cluster, n(*id))));
}

#[test]
fn a_node_joins_only_the_first_cluster_that_adds_it() {
    let (mut cluster, mut other) = (booted(1, false), foreign(false, &[]));
    pass_time(&mut cluster);
    let store = create(&mut cluster, 4);
    other.delivered.iter_mut().for_each(|sent| sent.1 = n(4));
    assert_untouched_by(&mut cluster, &other, true);
    change(&mut cluster, [add(4, store)]).unwrap();
    pass_time(&mut cluster);
    assert_one_identity(&cluster);
    other.add_node(cluster.node(n(4)).clone());
    change(&mut other, [add(4, store)]).unwrap();
    pass_time(&mut other);
    assert_eq!(other.disk(n(4)), cluster.disk(n(4)));
}

#[test]
fn a_lagging_member_elects_a_leader_that_it_does_not_know() {
    let mut cluster = booted(1, false);
    cluster.deliver_all();
    cluster.network.cut_off = vec![n(3)];
    pass_time(&mut cluster);
    let store = create(&mut cluster, 4);
    change(&mut cluster, [add(4, store), promote(4, Some(n(2)))]).unwrap();
    pass_time(&mut cluster);
    cluster.network.cut_off = vec![n(1), n(2)];
    pass_time(&mut cluster);
    assert_eq!(cluster.machine(n(3)).leader(), Some(n(4)));
}

#[test]
fn a_cluster_agrees_on_an_identity_after_its_upgrade() {
    for is_preregistered in [false, true] {
        let mut cluster = booted(1, is_preregistered);
        for old in [ALL, &[2, 3], &[3]] {
            run(&mut cluster, old);
            assert_eq!(identities(&cluster), [None; 3]);
            cluster.restart(n(old[0]));
        }
        run(&mut cluster, &[]);
        assert_one_identity(&cluster);
        assert_untouched_by(&mut cluster, &foreign(true, &[]), true);
        assert_untouched_by(&mut cluster, &foreign(true, ALL), false);
    }
}

#[test]
fn a_crash_during_the_agreement_locks_no_member_out() {
    let mut before = booted(1, true);
    before.fire(n(1), Timer::Election);
    while identities(&before).contains(&None) {
        step(&mut before, &[]);
        for absent in ALL {
            let mut cluster = before.clone();
            cluster.network.clear();
            ALL.iter().for_each(|id| cluster.restart(n(*id)));
            cluster.network.cut_off = vec![n(*absent)];
            run(&mut cluster, &[]);
            assert!(cluster.find(Raft::is_leader).is_some());
            // The absent member will need a snapshot.
            (0..6).for_each(|command| propose(&mut cluster, command));
            run(&mut cluster, &[]);
            cluster.network.heal();
            run(&mut cluster, &[]);
            assert_one_identity(&cluster);
        }
    }
}

#[test]
fn a_member_may_return_to_a_release_without_origins() {
    let mut cluster = booted(1, false);
    cluster.deliver_all();
    cluster.network.cut_off = vec![n(3)];
    run(&mut cluster, &[1]);
    cluster.network.cut_off = vec![n(2)];
    run(&mut cluster, &[1]);
    assert_eq!(cluster.machine(n(3)).leader(), Some(n(1)));
    run(&mut cluster, &[]);
    assert!(!cluster.node_mut(n(3)).machine.admit_message(n(1), None, &vote(9, (9, 9))));
}

#[test]
fn a_joining_node_does_not_report_its_own_cluster() {
    let mut cluster = booted(1, false);
    pass_time(&mut cluster);
    create(&mut cluster, 4);
    cluster.network.push_back((n(1), n(4), vote(1, (1, 1))));
    pass_time(&mut cluster);
    assert!(!has_reported(&cluster, n(4)));
}
