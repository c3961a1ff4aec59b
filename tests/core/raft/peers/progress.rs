//! What a leader knows about each follower's log, and what it therefore sends.

use std::collections::BTreeMap;

use quorate::raft::{Message, Mode, Outcome};

use crate::cluster::{Cluster, n};
use crate::messages::{append, conflict, entry_count, is_append, matched, position, vote_reply};
use crate::node::{Node, Queries, RaftNode, StoredState, member};

use super::{defaults, plain};

/// The last index that matches, and the next one to send.
fn indices(leader: &RaftNode, peer: u64) -> (u64, u64) {
    let progress = leader.progress(peer);
    (progress.matched.0, progress.next.0)
}

fn is_replicating(leader: &RaftNode, peer: u64) -> bool {
    matches!(leader.progress(peer).mode, Mode::Replicate(_))
}

/// The receiver of each append, the index before its entries, and their number.
fn sent_appends(leader: &mut Node) -> Vec<(u64, u64, usize)> {
    let appends = leader.take_sent().into_iter().filter_map(|(to, message)| match &message {
        Message::AppendEntries { prev, .. } => Some((to, prev.index.0, entry_count(&message))),
        _ => None,
    });
    appends.collect()
}

/// etcd: `TestLeaderStartReplication`. A leader sends a proposal to all followers, with the entry before it,
/// before its own disk has synced.
#[test]
fn a_proposal_is_sent_before_it_is_durable() {
    let mut leader = Node::new(member(1, 3, plain));
    leader.lead();
    for peer in [2, 3] {
        leader.receive(peer, matched(1, 1));
    }
    leader.sent.clear();
    leader.disk_works = false;
    leader.propose(&[2]);
    let expected = append(1, (1, 1), &[1], 1);
    assert_eq!(leader.take_sent(), [(2, expected.clone()), (3, expected)]);
    assert_eq!(leader.read(2, 2), []);
}

/// etcd: `TestLeaderBcastBeat`. A leader sends a heartbeat to every follower, without the entries already in flight.
#[test]
fn a_heartbeat_repeats_no_entries() {
    let mut leader = Node::new(member(1, 3, plain));
    leader.lead();
    leader.receive(2, matched(1, 1));
    leader.receive(3, matched(1, 1));
    for command in 0..10 {
        leader.propose(&[command]);
    }
    leader.sent.clear();
    leader.heartbeat();
    assert_eq!(sent_appends(&mut leader), [(2, 11, 0), (3, 11, 0)]);
}

/// etcd: `TestMsgAppRespWaitReset`. A new leader sends further entries only to followers that have answered.
#[test]
fn a_follower_that_did_not_answer_is_sent_no_more() {
    let mut leader = Node::new(member(1, 3, plain));
    leader.lead();
    leader.receive(2, matched(1, 1));
    leader.sent.clear();
    leader.propose(&[7]);
    assert_eq!(sent_appends(&mut leader), [(2, 1, 1)]);
    leader.receive(3, matched(1, 1));
    assert_eq!(sent_appends(&mut leader), [(3, 1, 1)]);
}

/// etcd: `TestLeaderAppResp`. Each answer to a new leader's first append moves the next index to where the
/// logs can match, and the entries from there on are sent.
#[test]
fn an_answer_moves_the_next_index() {
    // Each case: the answer, then the indices of node 2 and the appends to it.
    type Case<'a> = (Message<u32>, (u64, u64), &'a [(u64, u64, usize)]);
    let cases: [Case<'_>; 5] = [
        // The answer to an append that was never sent.
        (conflict(2, 1, (1, 1)), (0, 3), &[]),
        // The answer to a tail probe, which asks for the last entry sent: that entry was lost, and is sent again.
        (conflict(2, 3, (1, 2)), (0, 3), &[(2, 2, 1)]),
        (conflict(2, 2, (1, 1)), (0, 2), &[(2, 1, 2)]),
        (matched(2, 0), (0, 4), &[(2, 0, 3)]),
        // Nothing is missing.
        (matched(2, 3), (3, 4), &[]),
    ];
    for (answer, expected, appends) in cases {
        let mut leader = Node::restarted(member(1, 3, plain), (1, None, &[1, 1]));
        leader.lead();
        leader.receive(2, answer.clone());
        assert_eq!(indices(&leader, 2), expected, "{answer:?}");
        assert_eq!(sent_appends(&mut leader), appends, "{answer:?}");
    }
}

/// etcd: `TestLeaderIncreaseNext`. A leader counts entries as sent only for a follower whose log is known to
/// match, until that follower reports a gap.
#[test]
fn entries_count_as_sent_while_the_logs_match() {
    let mut leader = Node::restarted(member(1, 2, plain), (3, None, &[1, 2, 3]));
    leader.lead();
    leader.propose(&[7]);
    assert_eq!((is_replicating(&leader, 2), indices(&leader, 2)), (false, (0, 4)));
    leader.receive(2, matched(4, 4));
    leader.propose(&[8]);
    assert_eq!((is_replicating(&leader, 2), indices(&leader, 2)), (true, (4, 7)));
    leader.receive(2, conflict(4, 6, (4, 4)));
    assert_eq!((is_replicating(&leader, 2), indices(&leader, 2)), (false, (4, 5)));
}

/// etcd: `testdata/heartbeat_resp_recovers_from_probing.txt`. A follower that reported a gap receives entries
/// without waiting again as soon as it acknowledges one.
#[test]
fn an_acknowledgement_ends_probing() {
    let mut leader = Node::new(member(1, 3, defaults));
    leader.lead();
    leader.receive(2, matched(1, 1));
    leader.propose(&[7]);
    leader.receive(2, conflict(1, 2, (1, 1)));
    assert!(!is_replicating(&leader, 2));
    leader.receive(2, matched(1, 2));
    assert!(is_replicating(&leader, 2));
    assert_eq!(indices(&leader, 2), (2, 3));
}

/// etcd: `TestProgressMaybeDecr`. An answer that arrives late never lowers what a follower is known to have
/// acknowledged.
#[test]
fn a_late_answer_never_lowers_the_known_match() {
    // Entries up to 10 are sent, and 5 is acknowledged.
    let cases = [
        (matched(1, 4), (5, 11)),
        (matched(1, 6), (6, 11)),
        (conflict(1, 4, (1, 4)), (5, 11)),
        (conflict(1, 5, (1, 5)), (5, 11)),
        (conflict(1, 8, (0, 0)), (5, 6)),
        (conflict(1, 10, (1, 2)), (5, 6)),
        (conflict(1, 10, (1, 7)), (5, 8)),
        (conflict(1, 10, (1, 10)), (5, 10)),
    ];
    for (answer, expected) in cases {
        let mut leader = Node::new(member(1, 3, plain));
        leader.lead();
        leader.receive(2, matched(1, 1));
        for command in 0..9 {
            leader.propose(&[command]);
        }
        leader.receive(2, matched(1, 5));
        leader.receive(2, answer.clone());
        assert_eq!(indices(&leader, 2), expected, "{answer:?}");
    }
}

/// etcd: `TestProgressUpdate`. While a leader searches for the last entry that two logs share, only the answer to its
/// last append counts.
#[test]
fn only_the_answer_to_the_last_probe_counts() {
    let cases = [((5, (1, 5)), 10), ((9, (1, 9)), 9), ((9, (1, 2)), 3), ((9, (0, 0)), 1)];
    for ((at, hint), next) in cases {
        let mut leader = Node::restarted(member(1, 3, plain), (1, None, &[1; 9]));
        leader.lead();
        leader.receive(2, conflict(2, at, hint));
        assert_eq!(indices(&leader, 2), (0, next), "no match at {at}");
    }
}

/// etcd: `TestFastLogRejection`. A leader and a follower skip whole terms to find the last entry that their logs share.
#[test]
fn whole_terms_are_skipped_to_find_a_match() {
    // Each case: the terms of the leader's log and of the follower's, then the follower's hint, and the entry before
    // the leader's next append.
    type Case<'a> = (&'a [u64], &'a [u64], (u64, u64), (u64, u64));
    let cases: [Case<'_>; 8] = [
        (&[1, 2, 2, 4, 4, 4, 4], &[1, 2, 2, 3, 3, 3, 3, 3, 3, 3, 3], (3, 7), (2, 3)),
        (&[1, 2, 2, 3, 4, 4, 4, 5], &[1, 2, 2, 3, 3, 3, 3, 3, 3, 3, 3], (3, 8), (3, 4)),
        (&[1, 1, 1, 1], &[1, 2, 2, 4], (1, 1), (1, 1)),
        (&[1, 1, 1, 1, 1, 1], &[1, 2, 2, 4], (1, 1), (1, 1)),
        (&[1, 1, 1, 1], &[1, 2, 2, 4, 4, 4], (1, 1), (1, 1)),
        (&[1, 1, 1, 4, 5], &[1, 1, 1, 4], (4, 4), (4, 4)),
        (&[2, 5, 5, 5, 5, 5, 5, 5, 5], &[2, 4, 4, 4, 4, 4], (4, 6), (2, 1)),
        (&[2, 2, 2, 2, 2], &[2, 4, 4, 4, 4, 4, 4, 4], (2, 1), (2, 1)),
    ];
    for (leader_log, follower_log, hint, next_prev) in cases {
        let mut leader = Node::restarted(member(1, 3, plain), (6, None, leader_log));
        let mut follower = Node::restarted(member(2, 3, plain), (6, None, follower_log));
        leader.lead();
        let last = (*leader_log.last().expect("no log is empty"), leader_log.len() as u64);
        follower.receive(1, append(7, last, &[], 0));
        let (_, answer) = follower.take_sent().pop().expect("an answer");
        assert_eq!(answer, conflict(7, leader_log.len() as u64, hint), "{leader_log:?} {follower_log:?}");
        leader.receive(2, answer);
        let (_, next) = leader.take_sent().swap_remove(0);
        assert!(
            matches!(&next, Message::AppendEntries { prev, .. } if *prev == position(next_prev)),
            "{next:?}"
        );
    }
}

/// etcd: `testdata/probe_and_replicate.txt`. A leader makes each log of the paper's figure 7 equal to its own, after at
/// most one conflict with each follower.
#[test]
fn a_leader_repairs_every_log_of_figure_7() {
    let logs: [&[u64]; 7] = [
        &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6],
        &[1, 1, 1, 4, 4, 5, 5, 6, 6],
        &[1, 1, 1, 4],
        &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6],
        &[1, 1, 1, 4, 4, 5, 5, 6, 7, 7, 7, 7],
        &[1, 1, 1, 4, 4, 4, 4],
        &[1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3],
    ];
    let pasts: [StoredState<'_>; 7] = logs.map(|log| (7, None, log));
    let mut cluster = Cluster::restarted(0, &pasts, plain);
    cluster.election_timeout(1);
    let mut conflicts = BTreeMap::new();
    while let Some((from, _, message)) = cluster.network.front() {
        if matches!(message, Message::AppendEntriesReply { outcome: Outcome::Conflict { .. }, .. }) {
            *conflicts.entry(*from).or_insert(0) += 1;
        }
        cluster.deliver_one();
    }
    assert!(conflicts.values().all(|count| *count <= 1), "{conflicts:?}");
    assert_eq!((cluster.logs(), cluster.commits()), (vec![[logs[0], &[8]].concat(); 7], vec![11; 7]));
}

/// etcd: `TestLogReplicationWithReorderedMessage`. Appends that overtake each other, and a conflict that
/// arrives after the acknowledgement, delay a follower but lose nothing.
#[test]
fn reordered_messages_lose_nothing() {
    let mut cluster = Cluster::with(2, plain);
    cluster.campaign(1);
    cluster.propose(1, &[10]);
    cluster.propose(1, &[20]);
    cluster.network.swap(0, 1);
    cluster.deliver_one();
    cluster.deliver_one();
    let answers: Vec<_> = cluster.network.iter().map(|(_, _, message)| message.clone()).collect();
    assert_eq!(answers, [conflict(1, 2, (1, 1)), matched(1, 2)]);
    cluster.network.swap(0, 1);
    cluster.deliver_one();
    cluster.deliver_one();
    assert_eq!(indices(cluster.node(1), 2).0, 2);
    cluster.deliver_all();
    assert_eq!(cluster.applied(2), [10], "the conflict was late, so it caused nothing");
    cluster.heartbeat_round(1);
    assert_eq!(cluster.applied(2), [10, 20]);
}

/// etcd: `testdata/replicate_pause.txt`. A follower that missed a full window of appends receives all of it
/// again after a heartbeat.
#[test]
fn a_follower_that_missed_a_full_window_catches_up() {
    let mut cluster = Cluster::with(3, |config| config.max_inflight_messages = 3);
    cluster.campaign(1);
    cluster.network.cut_off = vec![n(3)];
    for command in 0..6 {
        cluster.replicate(1, &[command]);
    }
    assert_eq!((cluster.commits(), indices(cluster.node(1), 3)), (vec![7, 7, 1], (1, 5)));
    cluster.network.cut_off.clear();
    cluster.heartbeat_round(1);
    assert_eq!(cluster.commits(), [7; 3]);
    assert!(is_replicating(cluster.node(1), 3));
}

/// etcd: `TestProgressPaused`. A leader that knows nothing of a follower's log sends one append, and waits
/// for the answer.
#[test]
fn a_probed_follower_gets_one_append_at_a_time() {
    let mut leader = Node::new(member(1, 2, plain));
    leader.election_timeout();
    leader.receive(2, vote_reply(1, true));
    for command in 0..3 {
        leader.propose(&[command]);
    }
    let appends = leader.take_sent().into_iter().filter(|(_, message)| is_append(message));
    assert_eq!(appends.count(), 1);
}
