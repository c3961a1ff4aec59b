//! Disks whose syncs take longer than an election timeout.

use quorate::machine::Input;
use quorate::raft::{Index, Message, Role, Term, Timer};

use crate::cluster::{Cluster, n};
use crate::messages::{heartbeat_reply, vote};

#[test]
fn a_follower_answers_heartbeats_while_its_disk_works() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    for follower in [2, 3] {
        cluster.node_mut(follower).disk_works = false;
    }
    cluster.propose(1, &[7]);
    cluster.deliver_all();
    for _ in 0..5 {
        cluster.heartbeat(1);
        cluster.deliver_all();
        cluster.election_timeout(1);
        assert!(cluster.node(1).machine.is_leader(), "the leader still has a quorum");
    }
    assert_eq!(cluster.node(1).machine.commit(), Index(1), "the command is on no disk");
}

#[test]
fn a_node_that_missed_its_leader_once_helps_to_elect_another() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    let last = cluster.node(2).machine.last();
    let pre_vote = Message::PreVote { term: Term(2), last };
    let granted = |cluster: &mut Cluster| {
        cluster.deliver_to(n(2), n(3), pre_vote.clone());
        matches!(cluster.network.pop_back(), Some((_, _, Message::PreVoteReply { granted: true, .. })))
    };
    assert!(!granted(&mut cluster));
    cluster.fire(n(2), Timer::Election);
    assert_eq!(*cluster.node(2).machine.role(), Role::Follower { leader: None });
    assert!(granted(&mut cluster));
}

#[test]
fn a_node_that_learns_of_a_leader_does_not_depose_it() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.deliver_to(n(2), n(3), vote(9, (9, 9)));
    assert_eq!(cluster.node(2).machine.term(), Term(1));
    // A request from the former leader is accepted: that leader must have stepped down.
    cluster.deliver_to(n(2), n(1), vote(9, (9, 9)));
    assert_eq!((cluster.node(2).machine.term(), cluster.node(2).machine.vote()), (Term(9), Some(n(1))));
}

#[test]
fn entries_go_once_to_a_follower_that_does_not_answer() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.network.cut_off = vec![n(3)];
    // A new leader does not know the log of node 3 yet.
    cluster.elect(2);
    cluster.propose(2, &[7]);
    cluster.deliver_all();
    let mut entries = 0;
    for _ in 0..10 {
        cluster.heartbeat(2);
        let to_third = cluster.network.iter().filter(|(_, to, _)| *to == n(3));
        entries += to_third
            .filter(
                |(_, _, sent)| matches!(sent, Message::AppendEntries { entries, .. } if !entries.is_empty()),
            )
            .count();
        cluster.deliver_all();
    }
    assert_eq!(entries, 0, "the entries are in flight since the election");
    cluster.network.cut_off.clear();
    cluster.heartbeat(2);
    cluster.deliver_all();
    assert_eq!(cluster.applied(3), [7]);
}

#[test]
fn a_reply_to_a_heartbeat_commits_nothing() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.propose(1, &[7]);
    cluster.network.clear();
    for peer in [2, 3] {
        cluster.deliver_to(n(1), n(peer), heartbeat_reply(1));
    }
    assert_eq!(cluster.node(1).machine.commit(), Index(1));
}

/// Node 1 leads, but its disk hangs. The other nodes have two more commands on disk.
fn with_a_hung_leader() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.node_mut(1).disk_works = false;
    cluster.propose(1, &[7, 8]);
    cluster.deliver_all();
    cluster
}

fn watches_its_disk(cluster: &Cluster) -> bool {
    cluster.node(1).ledger.timers().iter().any(|(timer, _)| timer == Timer::Disk)
}

#[test]
fn a_leader_whose_disk_hangs_steps_down() {
    let mut cluster = with_a_hung_leader();
    assert!(watches_its_disk(&cluster), "the leader's disk is behind the others");
    cluster.fire(n(1), Timer::Disk);
    assert!(!cluster.node(1).machine.is_leader() && !watches_its_disk(&cluster));
    cluster.election_timeout(1);
    assert_eq!(
        *cluster.node(1).machine.role(),
        Role::Follower { leader: None },
        "a node with a hung disk must not campaign"
    );
    cluster.elect(2);
    assert_eq!(cluster.applied(2), [7, 8]);

    // Once the write has finished, the node may lead again.
    cluster.node_mut(1).disk_works = true;
    cluster.sync(n(1));
    cluster.elect(1);
}

#[test]
fn a_leader_whose_followers_wait_for_its_hung_disk_steps_down() {
    let mut cluster = Cluster::with(3, |config| {
        config.max_cached_entries = 1;
        config.max_append_entries = 1;
        config.max_inflight_messages = 1;
    });
    cluster.elect(1);
    cluster.node_mut(1).disk_works = false;
    // The first one is in flight when the next ones displace it from memory.
    (0..3).for_each(|command| _ = cluster.propose(1, &[command]));
    cluster.deliver_all();
    assert!(watches_its_disk(&cluster));
    cluster.fire(n(1), Timer::Disk);
    assert!(!cluster.node(1).machine.is_leader());
}

#[test]
fn a_slow_disk_deposes_no_leader() {
    let mut cluster = with_a_hung_leader();
    cluster.sync(n(1));
    assert!(!watches_its_disk(&cluster));
    cluster.node_mut(1).feed_any(Input::Timer(Timer::Disk));
    cluster.carry_out(n(1));
    assert!(cluster.node(1).machine.is_leader(), "a late timer changes nothing");
}

#[test]
fn a_leader_whose_disk_hangs_accepts_only_so_much() {
    let mut cluster = Cluster::with(3, |config| config.max_uncommitted_entries = 4);
    cluster.elect(1);
    cluster.node_mut(1).disk_works = false;
    for command in 0..10 {
        cluster.propose(1, &[command]);
        cluster.deliver_all();
    }
    let leader = &cluster.node(1).machine;
    assert_eq!(
        (leader.commit(), leader.last().index),
        (Index(5), Index(5)),
        "the others commit four commands"
    );
}

#[test]
fn a_follower_whose_disk_hangs_keeps_one_answer() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.node_mut(2).disk_works = false;
    cluster.propose(1, &[7]);
    cluster.deliver_all();
    let mut waiting = Vec::new();
    for _ in 0..100 {
        cluster.fire(n(1), Timer::Probe);
        cluster.deliver_all();
        waiting.push(cluster.node(2).ledger.pending().len());
    }
    // The first question also tells the follower what is committed.
    assert_eq!(waiting[1], waiting[99]);
}
