//! Changes of the members and slow reads that must not stop a cluster.

use std::collections::VecDeque;
use std::time::Duration;

use quorate::id::NodeId;
use quorate::raft::{ChangeError, Config, MemberChange, Message, Raft, Refusal, Status, Timer};

use crate::cluster::n;
use crate::members::{add, change, create, leader, members, promote, remove};
use crate::snapshots::{Cluster, cluster, pass_time, propose};

/// Voters 1 to 3, of which 1 leads, and these learners. A snapshot is saved after every 20 entries.
fn started(learners: &[u64], configure: impl Fn(&mut Config)) -> Cluster {
    let mut cluster = cluster(20, configure);
    cluster.fire(n(1), Timer::Election);
    cluster.deliver_all();
    for id in learners {
        let store = create(&mut cluster, *id);
        change(&mut cluster, [add(*id, store)]).unwrap();
        cluster.deliver_all();
    }
    cluster.nodes.values_mut().for_each(|node| node.recovers_each_prefix = false);
    cluster
}

fn voters(cluster: &Cluster) -> Vec<u64> {
    let members = members(cluster, leader(cluster).0).into_iter();
    members.filter(|(_, status)| *status == Status::Voter).map(|(id, _)| id).collect()
}

fn write(cluster: &mut Cluster, commands: u32) {
    for command in 0..commands {
        propose(cluster, command);
        cluster.deliver_all();
    }
}

#[test]
fn a_change_without_a_live_majority_must_be_forced() {
    for check_quorum in [true, false] {
        let mut cluster = started(&[], |config| config.check_quorum = check_quorum);
        cluster.crash(n(3), 0);
        pass_time(&mut cluster);
        for wrong in [remove(1), remove(2), MemberChange::Demote { node: n(2) }] {
            assert_eq!(
                change(&mut cluster, [wrong]),
                Err(Refusal::MemberChange(ChangeError::NoLiveMajority(n(3))))
            );
        }
        change(&mut cluster.clone(), [remove(3)]).unwrap();
        change(&mut cluster, [remove(2), MemberChange::Force]).unwrap();
        cluster.restart(n(3));
        pass_time(&mut cluster);
        assert_eq!(voters(&cluster), [1, 3]);
    }
}

#[test]
fn a_new_leader_does_not_count_its_dead_predecessor() {
    let mut cluster = started(&[], |_| {});
    cluster.crash(n(1), 0);
    while cluster.find(Raft::is_leader).is_none() {
        cluster.expire_next();
        cluster.deliver_all();
    }
    assert_eq!(
        change(&mut cluster, [remove(2)]),
        Err(Refusal::MemberChange(ChangeError::NoLiveMajority(n(1))))
    );
}

#[test]
fn one_request_exchanges_voters_in_one_joint_change() {
    let mut cluster = started(&[4], |_| {});
    change(&mut cluster, [remove(1), promote(4, None), remove(2), remove(3)]).unwrap();
    cluster.deliver_all();
    assert_eq!(voters(&cluster), [4]);
}

#[test]
fn a_voter_stays_until_its_successor_has_caught_up() {
    let mut cluster = started(&[], |_| {});
    let store = create(&mut cluster, 4);
    cluster.network.cut_off = vec![n(3), n(4)];
    let changes = [add(4, store), promote(4, None), remove(2), remove(3)];
    assert_eq!(
        change(&mut cluster, &changes[..]),
        Err(Refusal::MemberChange(ChangeError::NotCaughtUp(n(4))))
    );
    change(&mut cluster, &changes[..3]).unwrap();
    pass_time(&mut cluster);
    assert_eq!(voters(&cluster), [1, 2, 3]);
    cluster.network.cut_off = vec![n(3)];
    pass_time(&mut cluster);
    assert_eq!(voters(&cluster), [1, 3, 4]);
}

#[test]
fn a_leader_without_a_vote_hands_over_under_load() {
    for leaves in [remove(1), MemberChange::Demote { node: n(1) }] {
        let mut cluster = started(&[], |_| {});
        change(&mut cluster, [leaves]).unwrap();
        // No timer expires.
        for command in 0..15 {
            propose(&mut cluster, command);
            cluster.deliver_round();
        }
        assert_ne!(leader(&cluster), n(1));
        assert_eq!(cluster.machine(n(1)).term().0, cluster.machine(n(1)).last().term.0);
    }
}

/// Whether `node` neither sends nor receives anything while the others write.
fn is_left_alone(cluster: &mut Cluster, node: NodeId) -> bool {
    pass_time(cluster);
    cluster.delivered.clear();
    write(cluster, 25);
    pass_time(cluster);
    cluster.delivered.iter().all(|(from, to, _)| *from != node && *to != node)
}

#[test]
fn replication_to_a_removed_member_ends() {
    for is_down in [false, true] {
        let mut cluster = started(&[], |_| {});
        if is_down {
            cluster.crash(n(3), 0);
        }
        change(&mut cluster, [remove(3)]).unwrap();
        assert!(is_left_alone(&mut cluster, n(3)));
        cluster.restart(n(1));
        assert!(is_left_alone(&mut cluster, n(3)), "also by the next leader");
        cluster.restart(n(3));
        assert!(is_left_alone(&mut cluster, n(3)));
        assert!(members(&cluster, 3).contains(&(3, Status::Removed)));
    }
}

#[test]
fn the_term_of_a_removed_member_deposes_no_leader() {
    let mut cluster = started(&[], |config| config.pre_vote = false);
    cluster.network.cut_off = vec![n(3)];
    change(&mut cluster, [remove(3)]).unwrap();
    pass_time(&mut cluster);
    cluster.network.heal();
    cluster.advance(Duration::from_secs(20));
    assert_eq!(cluster.machine(n(1)).term().0, 1);
}

#[test]
fn a_distant_learner_is_promoted_under_load() {
    for one_way_ticks in [4, 25] {
        let mut cluster = started(&[4], |_| {});
        change(&mut cluster, [promote(4, None)]).unwrap();
        let mut delayed = VecDeque::from(vec![Vec::new(); one_way_ticks]);
        for tick in 0..100 {
            cluster.now = cluster.now.after(Duration::from_millis(10));
            propose(&mut cluster, tick);
            if tick % 5 == 0 {
                cluster.fire(n(1), Timer::Probe);
            }
            for (from, to, message) in delayed.pop_front().unwrap() {
                cluster.deliver_to(to, from, message);
            }
            delayed.push_back(cluster.network.intercept(|from, to, _| from == n(4) || to == n(4)));
            cluster.deliver_round();
        }
        assert_eq!(voters(&cluster), [1, 2, 3, 4]);
    }
}

#[test]
fn a_node_campaigns_again_after_a_slow_read() {
    let mut cluster = started(&[], |config| config.trailing_entries = 0);
    cluster.network.cut_off = vec![n(3)];
    write(&mut cluster, 25);
    cluster.node_mut(n(1)).loads_wait = true;
    cluster.network.cut_off = vec![n(2)];
    cluster.advance(Duration::from_secs(5));
    assert_eq!(cluster.find(Raft::is_leader), None);
    let node = cluster.node_mut(n(1));
    node.loads_wait = false;
    let (log, from, upto) = node.loads.remove(0);
    node.load(log, from, upto, 1);
    pass_time(&mut cluster);
    assert_eq!(leader(&cluster), n(1));
}

#[test]
fn the_entries_behind_a_snapshot_are_limited_in_bytes() {
    let mut cluster = started(&[], |config| (config.trailing_entries, config.trailing_bytes) = (100, 13));
    write(&mut cluster, 25);
    let raft = cluster.machine(n(1));
    assert_eq!(raft.snapshot().unwrap().last.index.0 - raft.log_start().index.0, 3, "4 bytes each");
}

#[test]
fn a_learner_that_blocks_the_election_campaigns() {
    for pre_vote in [true, false] {
        let mut cluster = started(&[4], |config| config.pre_vote = pre_vote);
        change(&mut cluster, [promote(4, None)]).unwrap();
        while !cluster.machine(n(1)).membership().is_joint() {
            cluster.deliver_all();
            cluster.expire_next();
        }
        // Only node 1 has the promotion, and only the learner receives the entry of the next leader.
        cluster.crash(n(1), 0);
        cluster.network.clear();
        while cluster.find(Raft::is_leader).is_none() {
            cluster.expire_next();
            cluster.deliver_except(|_, to, sent| matches!(sent, Message::AppendEntries { .. }) && to != n(4));
        }
        cluster.crash(leader(&cluster), 0);
        cluster.restart(n(1));
        cluster.advance(Duration::from_secs(20));
        assert_eq!(voters(&cluster), [1, 2, 3, 4]);
    }
}
