//! Registration: the first start of a cluster, and nodes that restart with an emptied disk.

use quorate::id::NodeId;
use quorate::raft::{Message, Notice, Rejection, Role, StoreId, Term};

use crate::cluster::{Cluster, Disk, n};
use crate::messages::{heartbeat, pre_vote, vote};

/// A cluster of new nodes, with only `started` running.
fn first_start(size: u64, started: &[u64]) -> Cluster {
    let mut cluster = Cluster::new(size);
    cluster.nodes.clear();
    cluster.network.clear();
    for id in started {
        cluster.boot(n(*id), Disk::default(), 0);
    }
    cluster.deliver_all();
    cluster
}

fn is_new(cluster: &Cluster, id: u64) -> bool {
    matches!(cluster.node(id).machine.role(), Role::Registering { .. })
}

fn count_notices(cluster: &Cluster, id: u64, told: &Notice<u32>) -> usize {
    cluster.node(id).notices().iter().filter(|notice| *notice == told).count()
}

/// The registration of `store` by a node that does not know the receiver's store yet.
const fn register(store: u64, voters: Vec<NodeId>) -> Message<u32> {
    Message::Register { store: StoreId(store), receiver: None, voters }
}

#[test]
fn the_first_start_of_a_cluster_needs_every_node_once() {
    let mut cluster = first_start(3, &[1, 2]);
    for id in [1, 2, 1, 2] {
        cluster.election_timeout(id);
        cluster.deliver_all();
    }
    assert!(is_new(&cluster, 1) && is_new(&cluster, 2), "registration needs all voters, not a majority");
    cluster.boot(n(3), Disk::default(), 0);
    cluster.deliver_all();
    assert!(!(1..=3).any(|id| is_new(&cluster, id)), "all have registered without another timeout");

    // After registration, a majority is enough.
    cluster.crash(n(1), 0);
    cluster.crash(n(2), 0);
    cluster.network.cut_off = vec![n(3)];
    cluster.elect(1);
    cluster.propose(1, &[7]);
    cluster.deliver_all();
    assert_eq!(cluster.applied(2), [7]);
}

#[test]
fn a_node_with_an_emptied_disk_cannot_vote_away_a_write() {
    let mut cluster = first_start(3, &[1, 2, 3]);
    cluster.network.cut_off = vec![n(3)];
    cluster.elect(1);
    cluster.propose(1, &[42]);
    cluster.deliver_all();
    assert_eq!(cluster.applied(1), [42], "the command is committed by nodes 1 and 2");

    cluster.network.cut_off = vec![n(1)];
    cluster.boot(n(2), Disk::default(), 0);
    for _ in 0..3 {
        for id in [2, 3] {
            cluster.election_timeout(id);
            cluster.deliver_all();
        }
    }
    assert!(is_new(&cluster, 2) && !cluster.node(3).machine.is_leader());
    let refused = Notice::NotRegistered { peer: n(3), reason: Rejection::OtherStore };
    assert_eq!(count_notices(&cluster, 2, &refused), 1, "repeated refusals are notified once");
    assert!(count_notices(&cluster, 3, &Notice::Rejected { from: n(2), reason: Rejection::OtherStore }) > 0);

    cluster.network.cut_off.clear();
    cluster.elect(1);
    cluster.heartbeat(1);
    cluster.deliver_all();
    assert_eq!(cluster.applied(3), [42], "the other nodes continue without it");
}

#[test]
fn a_node_that_takes_part_knows_every_other_store() {
    // Nodes 2 and 3 record node 1 and reply. Then their disks are emptied before they have registered with it.
    let mut cluster = first_start(3, &[1]);
    cluster.nodes.clear();
    cluster.boot(n(1), Disk::default(), 0);
    let StoreId(own) = cluster.node(1).machine.stores().expect("stores after the first step").ids[&n(1)];
    let recorded = |by| Message::RegisterReply { store: StoreId(own), by: StoreId(by), rejected: None };
    for voter in [2, 3] {
        cluster.deliver_to(n(1), n(voter), recorded(10 + voter));
    }
    assert!(is_new(&cluster, 1), "node 1 does not know the stores of the others");
    for voter in [2, 3] {
        let voters = cluster.config.voters.clone();
        cluster.deliver_to(n(1), n(voter), register(voter, voters));
        cluster.deliver_to(n(1), n(voter), recorded(10 + voter));
    }
    assert!(is_new(&cluster, 1), "the new stores do not know node 1");
    for voter in [2, 3] {
        cluster.deliver_to(n(1), n(voter), recorded(voter));
    }
    assert!(!is_new(&cluster, 1));
}

#[test]
fn an_answer_about_an_earlier_store_does_not_count() {
    let mut cluster = first_start(2, &[1]);
    cluster.deliver_to(n(1), n(2), register(9, vec![n(1), n(2)]));
    let earlier = Message::RegisterReply { store: StoreId(12345), by: StoreId(9), rejected: None };
    cluster.deliver_to(n(1), n(2), earlier);
    assert!(is_new(&cluster, 1));
}

#[test]
fn a_disk_emptied_during_the_first_start_stops_no_other_node() {
    // Nodes 2 and 3 have recorded node 1's store. Its disk is emptied before it has recorded theirs.
    let mut cluster = first_start(3, &[]);
    (1..=3).for_each(|id| cluster.boot(n(id), Disk::default(), 0));
    while let Some((from, to, message)) = cluster.network.pop_front() {
        if to != n(1) {
            cluster.deliver_to(to, from, message);
        }
    }
    assert!((1..=3).all(|id| is_new(&cluster, id)));
    cluster.boot(n(1), Disk::default(), 0);
    cluster.deliver_all();
    for id in [2, 3, 1] {
        cluster.election_timeout(id);
        cluster.deliver_all();
    }
    assert!(is_new(&cluster, 1), "the others refuse another store of node 1");
    assert!(
        !is_new(&cluster, 2) && !is_new(&cluster, 3),
        "the others do not wait for the store that is lost"
    );
    cluster.elect(2);
    cluster.propose(2, &[7]);
    cluster.deliver_all();
    assert_eq!(cluster.applied(3), [7]);
}

#[test]
fn nodes_configured_with_other_voters_form_no_cluster() {
    let mut cluster = first_start(3, &[1, 2, 3]);
    let voters: Vec<NodeId> = vec![n(1), n(2)];
    cluster.boot(n(3), Disk::default(), 0);
    cluster.network.clear();
    cluster.deliver_to(n(3), n(2), register(5, voters));
    let answer = cluster.network.pop_back();
    let reason = Some(Rejection::OtherVoters);
    assert!(matches!(answer, Some((_, _, Message::RegisterReply { rejected, .. })) if rejected == reason));
}

#[test]
fn a_store_id_is_durable_before_it_is_sent() {
    let mut cluster = first_start(2, &[]);
    cluster.boot(n(1), Disk::default(), 0);
    cluster.network.clear();
    cluster.node_mut(1).disk_works = false;
    // The store of another node must be durable too. A voter that forgot it could accept a second one.
    let register = register(9, vec![n(1), n(2)]);
    cluster.deliver_to(n(1), n(2), register.clone());
    cluster.deliver_to(n(1), n(2), register);
    assert!(cluster.network.is_empty(), "{:?}", cluster.network);
    cluster.sync(n(1));
    let answers = cluster.network.iter().filter(|(_, _, sent)| matches!(sent, Message::RegisterReply { .. }));
    assert_eq!(answers.count(), 1, "an equal answer that waits is not repeated");
}

#[test]
fn an_unregistered_node_ignores_elections_and_proposals() {
    let mut cluster = first_start(3, &[1]);
    cluster.network.clear();
    for message in [pre_vote(5, (0, 0)), vote(5, (0, 0)), heartbeat(5, (0, 0), 0)] {
        cluster.deliver_to(n(1), n(2), message);
    }
    cluster.propose(1, &[1]);
    assert!(cluster.network.is_empty() && cluster.node(1).machine.term() == Term(0));
    assert!(matches!(cluster.node_mut(1).take_notices().last(), Some(Notice::Refused { .. })));
}
