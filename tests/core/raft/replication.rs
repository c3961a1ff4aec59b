//! Log replication: how entries reach the followers, and when they are committed.

use quorate::raft::{Index, Message, Outcome, Term};

use crate::cluster::{Cluster, n};
use crate::messages::{append, matched, vote_reply};

#[test]
fn commands_reach_every_application_in_one_order() {
    let mut cluster = Cluster::new(5);
    cluster.elect(3);
    for command in 0..100 {
        cluster.propose(3, &[command]);
    }
    cluster.deliver_all();
    let expected: Vec<u32> = (0..100).collect();
    for id in 1..=5 {
        assert_eq!(cluster.applied(id), expected, "at n{id}");
    }
}

#[test]
fn a_leaders_slow_disk_delays_its_own_copy_only() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.node_mut(1).disk_works = false;
    cluster.network.cut_off = vec![n(3)];
    cluster.propose(1, &[7]);
    cluster.deliver_all();
    assert_eq!(cluster.node(2).machine.last().index, Index(2), "the follower already has the entry");
    assert_eq!(cluster.node(1).machine.commit(), Index(1), "one durable copy of three is no quorum");
    cluster.node_mut(1).disk_works = true;
    cluster.carry_out(n(1));
    assert_eq!(cluster.node(1).machine.commit(), Index(2));
}

#[test]
fn a_follower_acknowledges_the_end_of_the_append_not_of_its_log() {
    let mut cluster = Cluster::new(3);
    cluster.boot(n(2), Cluster::used_disk(2, 2, &[1, 1, 1]), 0);
    cluster.deliver_to(n(2), n(1), append(3, (1, 1), &[], 0));
    let (_, _, reply) = cluster.network.back().expect("an answer").clone();
    assert_eq!(reply, matched(3, 1));
}

#[test]
fn a_short_append_that_comes_late_truncates_nothing() {
    let mut cluster = Cluster::new(3);
    cluster.deliver_to(n(2), n(1), append(1, (0, 0), &[1, 1, 1], 0));
    cluster.deliver_to(n(2), n(1), append(1, (0, 0), &[1], 0));
    cluster.deliver_to(n(2), n(1), append(1, (0, 0), &[], 0));
    assert_eq!(cluster.terms(2), [1, 1, 1]);
}

#[test]
fn a_follower_commits_only_entries_that_it_has_matched() {
    let mut cluster = Cluster::new(3);
    cluster.boot(n(2), Cluster::used_disk(2, 2, &[1, 1, 2]), 0);
    cluster.deliver_to(n(2), n(1), append(3, (1, 1), &[], 3));
    assert_eq!(cluster.node(2).machine.commit(), Index(1));
}

#[test]
fn figure_8_counting_replicas_commits_no_earlier_term() {
    let mut cluster = Cluster::new(3);
    cluster.boot(n(1), Cluster::used_disk(1, 3, &[1, 2]), 0);
    cluster.boot(n(2), Cluster::used_disk(2, 3, &[1]), 0);
    cluster.boot(n(3), Cluster::used_disk(3, 3, &[1, 3]), 0);
    cluster.network.cut_off = vec![n(3)];
    cluster.election_timeout(1);
    // Drops the votes and the first appends. The leader's entry of term 4 is at no other node.
    cluster.network.clear();
    cluster.deliver_to(n(1), n(2), Message::PreVoteReply { term: Term(4), granted: true });
    cluster.deliver_to(n(1), n(2), vote_reply(4, true));
    assert!(cluster.node(1).machine.is_leader());
    cluster.deliver_to(n(1), n(2), matched(4, 2));
    assert_eq!(cluster.node(1).machine.commit(), Index(0), "a majority holds it, but it can still be lost");
    cluster.deliver_to(n(1), n(2), matched(4, 3));
    assert_eq!(cluster.node(1).machine.commit(), Index(3));
}

#[test]
fn a_diverged_log_is_matched_in_one_round_per_term() {
    let mut cluster = Cluster::with(3, |config| config.pre_vote = false);
    let long: Vec<u64> = [vec![1; 3], vec![4; 300]].concat();
    let other: Vec<u64> = [vec![1; 3], vec![2; 300], vec![3; 300]].concat();
    cluster.boot(n(1), Cluster::used_disk(1, 5, &long), 0);
    cluster.boot(n(2), Cluster::used_disk(2, 5, &long), 0);
    cluster.boot(n(3), Cluster::used_disk(3, 5, &other), 0);
    cluster.election_timeout(1);
    let mut rounds = 0;
    while let Some((from, to, message)) = cluster.network.front().cloned() {
        rounds += usize::from(matches!(
            message,
            Message::AppendEntriesReply { outcome: Outcome::Conflict { .. }, .. }
        ));
        let _ = (from, to);
        cluster.deliver_one();
    }
    assert_eq!(cluster.terms(3), cluster.terms(1));
    assert!(rounds <= 3, "{rounds} rounds to find where the logs diverge");
}

#[test]
fn lost_appends_are_found_by_the_next_heartbeat() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    for command in 0..10 {
        cluster.propose(1, &[command]);
    }
    cluster.network.clear();
    cluster.heartbeat(1);
    cluster.deliver_all();
    assert_eq!(cluster.applied(2).len(), 10);
    assert_eq!(cluster.applied(3).len(), 10);
}

#[test]
fn messages_in_flight_are_limited_by_the_window() {
    let mut cluster = Cluster::with(3, |config| {
        config.max_inflight_messages = 4;
        config.max_append_entries = 8;
    });
    cluster.elect(1);
    for command in 0..100 {
        cluster.propose(1, &[command]);
    }
    let to_second = cluster.network.iter().filter(|(_, to, _)| *to == n(2)).count();
    assert_eq!(to_second, 4);
    cluster.deliver_all();
    assert_eq!(cluster.applied(2).len(), 100);
}

#[test]
fn bytes_in_flight_are_limited_by_the_window() {
    let mut cluster = Cluster::with(2, |config| config.max_inflight_bytes = 10);
    cluster.elect(1);
    for command in 0..100 {
        cluster.propose(1, &[command]);
    }
    let to_second = cluster.network.iter().filter(|(_, to, _)| *to == n(2)).count();
    assert_eq!(to_second, 3, "the third command of 4 bytes reaches the limit of 10");
    cluster.deliver_all();
    assert_eq!(cluster.applied(2).len(), 100);
}

#[test]
fn a_deposed_leaders_entry_is_overwritten() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.network.cut_off = vec![n(1)];
    cluster.propose(1, &[66]);
    cluster.deliver_all();
    cluster.elect(2);
    cluster.propose(2, &[77]);
    cluster.deliver_all();
    cluster.network.cut_off.clear();
    cluster.heartbeat(2);
    cluster.deliver_all();
    for id in 1..=3 {
        assert_eq!(cluster.applied(id), [77], "at n{id}");
    }
}
