//! Flow control: limits on messages in flight to a follower, on uncommitted bytes, and on entries in memory.

use quorate::machine::Input;
use quorate::raft::{Config, Index, LOG};

use crate::cluster::{Cluster, n};
use crate::messages::{append, entry_count, heartbeat, matched};
use crate::node::{Node, Queries, member};

use super::plain;

/// The leader of two nodes. Its follower has acknowledged the first entry.
fn replicating(configure: impl FnOnce(&mut Config)) -> Node {
    let mut leader = leading(configure);
    leader.receive(2, matched(1, 1));
    leader.sent.clear();
    leader
}

/// The leader of two nodes. Its follower has not answered yet.
fn leading(configure: impl FnOnce(&mut Config)) -> Node {
    let mut leader = Node::new(member(1, 2, |config| {
        plain(config);
        configure(config);
    }));
    leader.lead();
    leader
}

/// The number of entries in each append that the node has sent.
fn sent_counts(node: &mut Node) -> Vec<usize> {
    node.take_sent().iter().map(|(_, message)| entry_count(message)).collect()
}

/// etcd: `TestInflightsFull`. The appends in flight to a follower are limited by number and by bytes. Each
/// acknowledgement makes room for another one.
#[test]
fn a_window_is_full_by_messages_or_by_bytes() {
    // Each append carries 100 bytes.
    let cases = [(1, usize::MAX, 1), (1, 10, 1), (8, usize::MAX, 8), (8, 400, 4), (8, 401, 5), (3, 400, 3)];
    for (messages, bytes, window) in cases {
        let mut leader = replicating(|config| {
            config.max_inflight_messages = messages;
            config.max_inflight_bytes = bytes;
        });
        for _ in 0..window + 2 {
            leader.propose(&[0; 25]);
        }
        assert_eq!(sent_counts(&mut leader), vec![25; window], "{messages} messages, {bytes} bytes");
        leader.receive(2, matched(1, 26));
        let more: usize = sent_counts(&mut leader).iter().sum();
        assert!(more > 0, "{messages} messages, {bytes} bytes");
    }
}

/// etcd: `TestMsgAppFlowControlMoveForward`. Only an acknowledgement that is new makes room in a full window.
#[test]
fn a_repeated_acknowledgement_makes_no_room() {
    let mut leader = replicating(|config| config.max_inflight_messages = 4);
    for command in 0..4 {
        leader.propose(&[command]);
    }
    for acknowledged in 2..20 {
        leader.sent.clear();
        leader.receive(2, matched(1, acknowledged));
        leader.propose(&[7]);
        assert!(sent_counts(&mut leader).contains(&1), "room after {acknowledged}");
        for late in 0..=acknowledged {
            leader.receive(2, matched(1, late));
        }
        assert_eq!(leader.progress(2).next, Index(acknowledged + 5));
    }
    leader.sent.clear();
    leader.propose(&[7]);
    assert!(sent_counts(&mut leader).is_empty());
}

/// etcd: `TestMsgAppFlowControlRecvHeartbeat`. A follower whose window is full still receives each heartbeat, and is
/// asked for the last entry sent.
#[test]
fn a_full_window_does_not_stop_heartbeats() {
    let mut leader = replicating(|config| config.max_inflight_messages = 4);
    for command in 0..10 {
        leader.propose(&[command]);
    }
    leader.sent.clear();
    for _ in 0..5 {
        leader.heartbeat();
        assert_eq!(leader.take_sent(), [(2, heartbeat(1, (1, 1), 1)), (2, append(1, (1, 5), &[], 1))]);
        leader.propose(&[7]);
        assert!(sent_counts(&mut leader).is_empty());
    }
}

/// etcd: `TestProgressFlowControl`. An append carries as many commands as its limit allows, and at least one.
#[test]
fn an_append_carries_at_least_one_command() {
    // A command has 4 bytes.
    let cases = [(3, [1, 1, 1]), (4, [1, 1, 1]), (8, [2, 2, 2]), (11, [2, 2, 2]), (12, [3, 3, 1])];
    for (max_append_bytes, counts) in cases {
        let mut leader = leading(|config| {
            config.max_append_bytes = max_append_bytes;
            config.max_inflight_messages = 3;
        });
        for command in 0..7 {
            leader.propose(&[command]);
        }
        leader.receive(2, matched(1, 1));
        assert_eq!(sent_counts(&mut leader), counts, "{max_append_bytes} bytes");
    }
}

/// etcd: `TestUncommittedEntryLimit`. A proposal above the limit of uncommitted bytes is accepted if nothing
/// else is uncommitted, and then blocks others.
#[test]
fn a_large_proposal_is_accepted_alone() {
    let mut leader = replicating(|config| config.max_uncommitted_bytes = 8);
    let small = leader.propose(&[1]);
    let large = leader.propose(&[2; 10]);
    assert!(leader.has_accepted(small) && !leader.has_accepted(large));
    leader.receive(2, matched(1, 2));
    let large = leader.propose(&[2; 10]);
    let small = leader.propose(&[3]);
    assert!(leader.has_accepted(large) && !leader.has_accepted(small));
    leader.receive(2, matched(1, 12));
    let small = leader.propose(&[3]);
    assert!(leader.has_accepted(small));
}

/// raft-rs: `test_uncommitted_state_advance_ready_from_last_term`. Entries committed before an election do not count
/// against the new leader's limit.
#[test]
fn a_new_leader_counts_only_uncommitted_bytes() {
    let mut cluster = Cluster::with(5, |config| {
        plain(config);
        config.max_uncommitted_bytes = 4;
    });
    cluster.campaign(1);
    cluster.replicate(1, &[10]);
    cluster.replicate(1, &[20]);
    cluster.campaign(2);
    cluster.network.cut_off = vec![n(2)];
    let first = cluster.propose(2, &[30]);
    let second = cluster.propose(2, &[40]);
    cluster.deliver_all();
    assert!(cluster.node(2).has_accepted(first) && !cluster.node(2).has_accepted(second));
    cluster.network.cut_off.clear();
    cluster.heartbeat_round(2);
    let third = cluster.propose(2, &[50]);
    assert!(cluster.node(2).has_accepted(third));
}

/// etcd: `TestRawNodeCommitPaginationAfterRestart`. Committed entries that are read back in pieces of any
/// size reach the application without a gap, and uncommitted ones do not.
#[test]
fn entries_read_back_in_pieces_leave_no_gap() {
    for piece in 1..=12 {
        let member = member(1, 3, |config| config.max_cached_entries = 1);
        let mut node = Node::restarted(member, (1, None, &[1; 11]));
        node.receive(2, append(1, (1, 11), &[], 10));
        while let Some((log, from, _)) = node.loads.pop() {
            // A piece may end after the last requested entry, and after the last committed one.
            let entries = node.read(from, from + piece - 1);
            node.step(Input::Loaded { log, from, entries });
        }
        assert_eq!(node.applied(), (1..=10).collect::<Vec<_>>(), "pieces of {piece}");
        node.receive(2, append(1, (1, 11), &[], 11));
        assert_eq!(node.applied().last(), Some(&11));
    }
}

/// raft-rs: `test_raw_node_with_async_entries_with_leader_change`. Entries that were read back for a follower
/// are sent only in the term in which the leader asked for them.
#[test]
fn entries_read_back_for_an_earlier_term_are_not_sent() {
    for (deposed, leads_again) in [(false, false), (true, false), (true, true)] {
        let mut leader = leading(|config| config.max_cached_entries = 2);
        for command in 0..10 {
            leader.propose(&[command]);
        }
        leader.receive(2, matched(1, 1));
        let (_, from, upto) = leader.loads.pop().expect("the entries are no longer in memory");
        assert_eq!(from, 2);
        if deposed {
            leader.receive(2, append(2, (0, 0), &[], 0));
        }
        if leads_again {
            leader.lead();
        }
        leader.sent.clear();
        let entries = leader.read(from, upto);
        leader.step(Input::Loaded { log: LOG, from, entries });
        let sent: usize = sent_counts(&mut leader).iter().sum();
        assert_eq!(sent > 0, !deposed, "deposed: {deposed}, leads again: {leads_again}");
    }
}
