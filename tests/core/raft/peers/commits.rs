//! Which entries a leader commits, and how the followers learn of it.

use quorate::raft::{Config, Message};

use crate::cluster::{Cluster, n};
use crate::messages::{append, commit, is_append, matched};
use crate::node::{Node, Queries, RoleKind, member};

use super::{defaults, plain};

/// Proposals are appended at once, although the disk does not work.
fn without_gathering(config: &mut Config) {
    plain(config);
    config.set_max_gathered_entries(1);
}

/// etcd: `TestLogReplication`. Commands are committed at every node, in one order, across a change of leader.
#[test]
fn commands_are_committed_across_a_change_of_leader() {
    let mut cluster = Cluster::with(3, plain);
    for leader in [1, 2] {
        cluster.campaign(leader);
        cluster.replicate(leader, &[10, 20]);
    }
    assert_eq!(cluster.commits(), [6; 3]);
    assert!((1..=3).all(|id| cluster.applied(id) == [10, 20, 10, 20]));
}

/// etcd: `TestCommit`. A leader commits an entry that a majority holds, if the entry is of its own term.
#[test]
fn a_leader_commits_only_entries_of_its_own_term() {
    // Each case: the last index that each node has acknowledged (leader first), the terms of the log, and the commit
    // index. The last entry of the log is the leader's first.
    let cases: [(&[u64], &[u64], u64); 12] = [
        (&[1], &[1], 1),
        (&[1], &[2], 1),
        (&[2], &[1, 2], 2),
        (&[2, 1, 1], &[1, 2], 0),
        (&[2, 1, 2], &[1, 2], 2),
        (&[3, 1, 1], &[1, 1, 2], 0),
        (&[3, 1, 2], &[1, 1, 2], 0),
        (&[2, 1, 1, 1], &[1, 2], 0),
        (&[2, 1, 1, 2], &[1, 2], 0),
        (&[2, 1, 2, 2], &[1, 2], 2),
        (&[3, 1, 1, 2], &[1, 1, 2], 0),
        (&[3, 1, 2, 2], &[1, 1, 2], 0),
    ];
    for (acknowledged, log, commit) in cases {
        let (term, earlier) = (log[log.len() - 1], &log[..log.len() - 1]);
        let past = (term - 1, None, earlier);
        let mut leader = Node::restarted(member(1, acknowledged.len() as u64, plain), past);
        leader.lead();
        assert_eq!(leader.log_terms(), log);
        for (peer, index) in (1..).zip(acknowledged).skip(1) {
            leader.receive(peer, matched(term, *index));
        }
        assert_eq!(leader.commit(), commit, "{log:?} acknowledged up to {acknowledged:?}");
    }
}

/// etcd: `quorum/testdata/majority_commit.txt`. The commit index is the highest that a majority has
/// acknowledged, at any leader.
#[test]
fn the_commit_index_is_what_a_majority_acknowledged() {
    let cases: [(&[u64], u64); 19] = [
        (&[0], 0),
        (&[12], 12),
        (&[0, 0], 0),
        (&[12, 0], 0),
        (&[12, 5], 5),
        (&[0, 0, 0], 0),
        (&[12, 0, 0], 0),
        (&[12, 5, 0], 5),
        (&[12, 5, 6], 6),
        (&[12, 5, 4], 5),
        (&[5, 5, 0], 5),
        (&[5, 5, 12], 5),
        (&[100, 101, 103], 101),
        (&[7, 9, 8, 10], 8),
        (&[7, 7, 9, 9], 7),
        (&[101, 104, 103, 103, 0], 103),
        (&[101, 102, 103, 103, 0], 102),
        (&[3, 1, 2, 6, 5, 4], 3),
        (&[1, 2, 3, 4, 5, 6, 7], 4),
    ];
    for (acknowledged, commit) in cases {
        let size = acknowledged.len() as u64;
        for id in 1..=size {
            let mut leader = Node::new(member(id, size, without_gathering));
            // The leader's own acknowledgement comes from its disk. Here the test sends it.
            leader.disk_works = false;
            leader.lead();
            leader.propose(&[0; 110]);
            for (voter, index) in (1..).zip(acknowledged).filter(|(_, index)| **index > 0) {
                leader.receive(voter, matched(1, *index));
            }
            assert_eq!(leader.commit(), commit, "node {id} leads, acknowledged up to {acknowledged:?}");
        }
    }
}

/// etcd: `TestCannotCommitWithoutNewTermEntry`. A new leader commits the entries of earlier terms together
/// with the first entry of its own.
#[test]
fn a_new_leader_commits_earlier_entries_with_its_own() {
    let mut cluster = Cluster::with(5, plain);
    cluster.campaign(1);
    cluster.network.cut_off = vec![n(3), n(4), n(5)];
    cluster.replicate(1, &[10]);
    cluster.replicate(1, &[20]);
    assert_eq!(cluster.node(1).commit(), 1, "two of five hold the commands");
    cluster.network.cut_off.clear();
    cluster.election_timeout(2);
    cluster.deliver_except(|_, _, message| is_append(message));
    assert_eq!((cluster.leaders().last(), cluster.node(2).commit()), (Some(&2), 1));
    cluster.heartbeat_round(2);
    assert_eq!(cluster.commits(), [4; 5]);
}

/// etcd: `TestLeaderCommitPrecedingEntries`. With its own entry, a leader commits all entries before it, and
/// the application receives them in order.
#[test]
fn entries_before_a_committed_one_are_delivered_first() {
    for log in [&[][..], &[2], &[1, 2], &[1]] {
        let mut leader = Node::restarted(member(1, 3, plain), (2, None, log));
        leader.lead();
        leader.propose(&[7]);
        leader.receive(2, matched(3, log.len() as u64 + 2));
        let terms = [log, &[3, 3]].concat();
        assert_eq!(leader.committed(), (1..).zip(terms).collect::<Vec<_>>());
    }
}

/// etcd: `TestStepIgnoreOldTermMsg`. Acknowledgements of an earlier term commit nothing, because the entries
/// that they are about may have been replaced.
#[test]
fn acknowledgements_of_an_earlier_term_commit_nothing() {
    let mut leader = Node::new(member(1, 3, without_gathering));
    leader.lead();
    leader.propose(&[1, 2, 3, 4]);
    leader.receive(2, append(2, (0, 0), &[2], 0));
    leader.disk_works = false;
    leader.lead();
    leader.propose(&[5, 6, 7, 8]);
    assert_eq!(leader.log_terms(), [2, 3, 3, 3, 3, 3]);
    for id in [1, 2, 3] {
        leader.receive(id, matched(1, 5));
    }
    assert_eq!(leader.commit(), 0);
    leader.receive(3, matched(3, 5));
    leader.resume_disk();
    assert_eq!(leader.commit(), 5);
}

/// etcd: `TestLeaderMsgAppSelfAckAfterTermChange`. The acknowledgement from a leader's own disk commits
/// nothing once the leader has been deposed.
#[test]
fn a_deposed_leader_ignores_its_own_acknowledgement() {
    let mut node = Node::new(member(1, 3, plain));
    node.lead();
    node.receive(2, matched(1, 1));
    node.disk_works = false;
    node.propose(&[7]);
    node.receive(2, matched(1, 2));
    node.receive(3, append(2, (0, 0), &[], 0));
    node.resume_disk();
    assert_eq!((node.role(), node.leader(), node.commit()), (RoleKind::Follower, Some(3), 1));
}

/// etcd: `testdata/async_storage_writes.txt`. A leader commits an entry that enough followers hold before its
/// own disk does, but the application receives the entry only when it is durable there too.
#[test]
fn a_leader_can_commit_before_its_own_disk_syncs() {
    let mut leader = Node::new(member(1, 3, plain));
    leader.lead();
    leader.receive(2, matched(1, 1));
    leader.disk_works = false;
    leader.propose(&[7]);
    leader.receive(2, matched(1, 2));
    assert_eq!(leader.commit(), 1);
    leader.receive(3, matched(1, 2));
    assert_eq!((leader.commit(), leader.applied()), (2, vec![]));
    leader.resume_disk();
    assert_eq!(leader.applied(), [7]);
}

/// etcd: `TestLeaderCommitEntry`. A leader sends a new commit index at once to every follower that has the entry.
#[test]
fn a_new_commit_index_is_sent_at_once() {
    let mut leader = Node::new(member(1, 3, plain));
    leader.lead();
    leader.receive(2, matched(1, 1));
    leader.receive(3, matched(1, 1));
    leader.propose(&[7]);
    leader.sent.clear();
    leader.receive(2, matched(1, 2));
    assert_eq!((leader.applied(), leader.take_sent()), (vec![7], vec![(2, commit(1, (1, 2)))]));
    leader.receive(3, matched(1, 2));
    assert_eq!(leader.take_sent(), [(3, commit(1, (1, 2)))]);
}

/// raft-rs: `test_skip_bcast_commit`. Without eager commits, followers learn of a commit index with the next
/// append or heartbeat.
#[test]
fn without_eager_commits_followers_learn_later() {
    let mut cluster = Cluster::with(3, |config| {
        plain(config);
        config.eager_commit = false;
    });
    cluster.campaign(1);
    cluster.heartbeat_round(1);
    cluster.replicate(1, &[10]);
    assert_eq!(cluster.commits(), [2, 1, 1]);
    cluster.heartbeat_round(1);
    assert_eq!(cluster.commits(), [2, 2, 2]);
    cluster.replicate(1, &[20]);
    cluster.replicate(1, &[30]);
    assert_eq!(cluster.commits(), [4, 3, 3]);
}

/// etcd: `testdata/lagging_commit.txt`. A follower that missed a new commit index learns of it when the next heartbeat is
/// due, without a round trip.
#[test]
fn one_heartbeat_repairs_a_missed_commit_index() {
    let mut cluster = Cluster::with(3, defaults);
    cluster.campaign(1);
    cluster.propose(1, &[10]);
    cluster.propose(1, &[20]);
    let has_new_commit = |message: &Message<u32>| matches!(message, Message::Commit { .. });
    cluster.deliver_except(|_, to, message| to == n(3) && has_new_commit(message));
    assert_eq!(cluster.commits(), [3, 3, 1]);
    cluster.heartbeat(1);
    cluster.deliver_except(|from, _, _| from == n(3));
    assert_eq!(cluster.commits(), [3, 3, 3]);
}
