//! How a follower changes its log, and what it replies.

use quorate::raft::{Index, Message, Outcome};

use crate::messages::{append, append_reply, conflict, heartbeat, matched};
use crate::node::{Node, Queries, member};

use super::plain;

/// etcd: `TestRejectStaleTermMessage`. An append of an earlier term changes nothing at the receiver.
#[test]
fn an_append_of_an_earlier_term_changes_nothing() {
    let mut node = Node::restarted(member(1, 3, plain), (2, None, &[1]));
    let before = node.machine.clone();
    node.receive(2, append(1, (1, 1), &[1], 2));
    assert!(node.machine == before);
    assert_eq!(node.take_sent(), [(2, append_reply(2, Outcome::Stale))]);
}

/// etcd: `TestFollowerCheckMsgApp`. A follower without the entry before an append names its last entry that
/// can match.
#[test]
fn a_follower_answers_where_the_logs_can_match() {
    let cases = [
        ((0, 0), matched(3, 0)),
        ((1, 1), matched(3, 1)),
        ((2, 2), matched(3, 2)),
        ((1, 2), conflict(3, 2, (1, 1))),
        ((3, 3), conflict(3, 3, (2, 2))),
    ];
    for (prev, answer) in cases {
        let mut node = Node::restarted(member(1, 3, plain), (2, None, &[1, 2]));
        node.receive(2, append(3, prev, &[], 0));
        assert_eq!(node.take_sent().pop(), Some((2, answer)), "after {prev:?}");
        assert_eq!(node.log_terms(), [1, 2]);
    }
}

/// etcd: `TestFollowerAppendEntries`. A follower replaces its log from the first entry on that contradicts
/// the leader's, and retains everything else.
#[test]
fn only_entries_that_contradict_the_leader_are_replaced() {
    // Each case: the entry before the append, the terms of the new entries, and the terms of the log afterwards.
    type Case<'a> = ((u64, u64), &'a [u64], &'a [u64]);
    let cases: [Case<'_>; 9] = [
        ((2, 2), &[3], &[1, 2, 3]),
        ((2, 2), &[2], &[1, 2, 2]),
        ((1, 1), &[3, 4], &[1, 3, 4]),
        ((0, 0), &[], &[1, 2]),
        ((0, 0), &[1], &[1, 2]),
        ((0, 0), &[1, 2], &[1, 2]),
        ((0, 0), &[1, 2, 4], &[1, 2, 4]),
        ((0, 0), &[1, 4, 4], &[1, 4, 4]),
        ((0, 0), &[3], &[3]),
    ];
    for (prev, entries, log) in cases {
        let mut node = Node::restarted(member(1, 3, plain), (2, None, &[1, 2]));
        node.receive(2, append(4, prev, entries, 0));
        assert_eq!(node.log_terms(), log, "{entries:?} after {prev:?}");
    }
}

/// etcd: `TestLogMaybeAppend`. A follower commits what the leader has committed, as far as the append shows
/// that it has the same entries.
#[test]
fn a_follower_commits_what_it_is_known_to_share() {
    // Each case: the entry before the append, the leader's commit index and the terms of the new entries. Then the last
    // index acknowledged, and the follower's commit index.
    type Case<'a> = ((u64, u64), u64, &'a [u64], Option<u64>, u64);
    let cases: [Case<'_>; 14] = [
        ((2, 3), 3, &[4], None, 1),
        ((3, 4), 3, &[4], None, 1),
        ((0, 0), 3, &[], Some(0), 1),
        ((3, 3), 0, &[], Some(3), 1),
        ((3, 3), 2, &[], Some(3), 2),
        ((3, 3), 3, &[], Some(3), 3),
        ((3, 3), 4, &[], Some(3), 3),
        ((3, 3), 3, &[4], Some(4), 3),
        ((3, 3), 4, &[4], Some(4), 4),
        ((3, 3), 5, &[4], Some(4), 4),
        ((3, 3), 5, &[4, 4], Some(5), 5),
        ((2, 2), 3, &[4], Some(3), 3),
        ((1, 1), 3, &[4], Some(2), 2),
        ((1, 1), 3, &[4, 4], Some(3), 3),
    ];
    for (prev, leader_commit, entries, acknowledged, commit) in cases {
        let mut node = Node::restarted(member(1, 3, plain), (4, None, &[1, 2, 3]));
        node.receive(2, append(4, (1, 1), &[], 1));
        node.sent.clear();
        node.receive(2, append(5, prev, entries, leader_commit));
        let last = node.take_sent().into_iter().find_map(|(_, message)| match message {
            Message::AppendEntriesReply { outcome: Outcome::Matched(Index(index)), .. } => Some(index),
            _ => None,
        });
        let case = format!("{entries:?} after {prev:?}, {leader_commit} committed");
        assert_eq!((last, node.commit()), (acknowledged, commit), "{case}");
    }
}

/// etcd: `TestHandleHeartbeat`. A heartbeat moves a follower's commit index forward, and never back.
#[test]
fn a_heartbeat_never_moves_the_commit_index_back() {
    for (leader_commit, commit) in [(3, 3), (1, 2)] {
        let mut node = Node::restarted(member(1, 2, plain), (3, None, &[1, 2, 3]));
        node.receive(2, heartbeat(4, (3, 3), 2));
        node.receive(2, heartbeat(4, (3, 3), leader_commit));
        assert_eq!(node.commit(), commit);
    }
}

/// etcd: `TestNextCommittedEnts`. The application receives each committed entry once, in order, and only when
/// the entry is durable.
#[test]
fn committed_entries_are_delivered_once_in_order() {
    let mut node = Node::new(member(1, 3, plain));
    for commit in [0, 2, 1, 2, 4, 3, 9, 4] {
        node.receive(2, append(1, (0, 0), &[1; 4], commit));
    }
    let expected = [(1, 1), (2, 1), (3, 1), (4, 1), (5, 1), (6, 1)];
    assert_eq!(node.committed(), expected[..4]);
    node.disk_works = false;
    node.receive(2, append(1, (1, 4), &[1, 1], 6));
    assert_eq!((node.commit(), node.committed().len()), (6, 4));
    node.resume_disk();
    assert_eq!(node.committed(), expected);
}

/// etcd: `testdata/async_storage_writes_append_aba_race.txt`. Three leaders in a row replace an entry before the first
/// sync. Each acknowledgement is sent only while the entry that it acknowledges is durable.
#[test]
fn an_acknowledgement_waits_for_its_own_entry() {
    let mut node = Node::restarted(member(1, 7, plain), (1, None, &[1]));
    node.disk_works = false;
    for (leader, term) in [(2, 1), (3, 2), (4, 3)] {
        node.receive(leader, append(term, (1, 1), &[term], 1));
    }
    assert_eq!((node.log_terms(), node.take_sent()), (vec![1, 3], vec![]));
    let mut acknowledged = Vec::new();
    while node.sync(1) {
        node.settle();
        for (leader, message) in node.take_sent() {
            let durable = node.read(2, 2).first().map(|entry| entry.term.0);
            assert_eq!(Some(message.term().0), durable, "the entry of node {leader} is durable");
            assert_eq!(message, matched(message.term().0, 2));
            acknowledged.push(leader);
        }
    }
    assert_eq!(acknowledged, [2, 3, 4]);
}
