//! Heartbeats, tail probes and new commit indices: what a leader sends besides entries, and what a follower makes of it.

use quorate::raft::{Index, Message, StoreId, Term};

use crate::cluster::{Cluster, n};
use crate::messages::{append, commit, heartbeat, heartbeat_reply, matched};
use crate::node::{Node, Queries, member};

/// The leader of two nodes. The other one has acknowledged its first entry.
fn leader() -> Node {
    let mut leader = Node::new(member(1, 2, |_| {}));
    leader.lead();
    leader.receive(2, matched(1, 1));
    leader.sent.clear();
    leader
}

#[test]
fn an_idle_leader_sends_heartbeats_only() {
    let mut leader = leader();
    for _ in 0..3 {
        leader.heartbeat();
        assert_eq!(leader.take_sent(), [(2, heartbeat(1, (1, 1), 1))]);
    }
}

#[test]
fn a_tail_probe_asks_for_the_last_unanswered_entry() {
    let mut leader = leader();
    leader.propose(&[7]);
    leader.propose(&[8]);
    leader.sent.clear();
    leader.heartbeat();
    assert_eq!(leader.take_sent(), [(2, heartbeat(1, (1, 1), 1)), (2, append(1, (1, 3), &[], 1))]);
    leader.receive(2, matched(1, 3));
    leader.sent.clear();
    leader.heartbeat();
    assert_eq!(leader.take_sent(), [(2, heartbeat(1, (1, 3), 3))]);
}

#[test]
fn a_heartbeat_that_overtakes_appends_reports_nothing() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.propose(1, &[7]);
    cluster.network.clear();
    cluster.deliver_to(n(2), n(1), heartbeat(1, (1, 1), 1));
    let replies: Vec<_> = cluster.network.drain(..).map(|(_, _, message)| message).collect();
    assert_eq!(replies, [heartbeat_reply(1)]);
}

#[test]
fn a_follower_is_told_of_a_commit_once() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.replicate(1, &[7]);
    assert_eq!(cluster.commits(), [2; 3]);
    cluster.propose(1, &[8]);
    let mut commits = 0;
    while let Some((.., message)) = cluster.network.front() {
        commits += usize::from(matches!(message, Message::Commit { .. }));
        cluster.deliver_one();
    }
    assert_eq!((commits, cluster.commits()), (2, vec![3; 3]));
}

#[test]
fn a_heartbeat_repeats_a_lost_commit_index() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.propose(1, &[7]);
    cluster.deliver_except(|_, _, message| matches!(message, Message::Commit { .. }));
    assert_eq!(cluster.commits(), [2, 1, 1]);
    cluster.heartbeat_round(1);
    assert_eq!(cluster.commits(), [2; 3]);
}

/// A node that acknowledged (t3, i2) and was then started with an older copy of its disk, which has another entry there.
#[test]
fn a_commit_of_another_entry_is_ignored() {
    let mut node = Node::restarted(member(1, 3, |_| {}), (3, None, &[1, 2]));
    node.receive(2, heartbeat(3, (1, 1), 1));
    node.receive(2, commit(3, (3, 2)));
    assert_eq!((node.commit(), node.committed()), (1, vec![(1, 1)]));
    // It is repaired, and the same message counts.
    node.receive(2, append(3, (1, 1), &[3], 1));
    node.receive(2, commit(3, (3, 2)));
    assert_eq!(node.committed(), [(1, 1), (2, 3)]);
}

#[test]
fn only_the_leader_of_the_term_can_commit() {
    let mut node = Node::restarted(member(1, 3, |_| {}), (3, None, &[1, 3]));
    node.receive(2, commit(3, (3, 2)));
    assert_eq!(node.commit(), 0, "the node does not know that node 2 leads");
    node.receive(2, heartbeat(3, (0, 0), 0));
    node.sent.clear();
    for (from, term) in [(3, 3), (2, 2), (2, 4)] {
        node.receive(from, commit(term, (3, 2)));
        assert_eq!((node.commit(), node.term()), (0, 3), "node {from}, term {term}");
    }
    node.receive(2, commit(3, (3, 2)));
    assert_eq!((node.commit(), node.take_sent()), (2, vec![]), "a commit has no answer");
}

/// A quorum consists of the recorded stores.
#[test]
fn a_reply_of_another_store_does_not_count() {
    let store = StoreId(9);
    let other = |message: &mut Message<u32>| match message {
        Message::RequestVoteReply { store: place, .. }
        | Message::AppendEntriesReply { store: place, .. }
        | Message::HeartbeatReply { store: place, .. } => *place = store,
        _ => {}
    };
    let mut cluster = Cluster::with(3, |config| config.pre_vote = false);
    cluster.election_timeout(1);
    let (term, granted) = (Term(1), true);
    cluster.deliver_to(n(1), n(2), Message::RequestVoteReply { term, granted, store });
    assert!(!cluster.node(1).machine.is_leader());
    cluster.elect(1);
    cluster.propose(1, &[7]);
    cluster.network.clear();
    let index = cluster.node(1).machine.last().index;
    let mut reply = matched(cluster.node(1).term(), index.0);
    other(&mut reply);
    cluster.deliver_to(n(1), n(2), reply);
    assert_eq!(cluster.node(1).machine.commit(), Index(index.0 - 1));
    let mut reply = heartbeat_reply(99);
    other(&mut reply);
    cluster.deliver_to(n(1), n(2), reply);
    assert!(cluster.node(1).machine.is_leader(), "its term does not count either");
}
