//! Followers that restart with an older copy of their disk, and so have lost acknowledged entries.

use quorate::raft::{Index, Notice, Outcome};

use crate::cluster::{Cluster, n};
use crate::messages::{append_reply, matched};

/// Node 1 leads and 10 commands are committed. Then node 3 restarts with its disk as it was after `left` entries.
fn restored(left: u64) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    let mut copy = None;
    for command in 0..10 {
        if cluster.node(3).machine.last().index.0 == left {
            copy = Some(cluster.node(3).disk.clone());
        }
        cluster.propose(1, &[command]);
        cluster.deliver_all();
    }
    cluster.boot(n(3), copy.expect("a copy with that many entries"), 0);
    cluster
}

fn reports(cluster: &Cluster) -> Vec<Notice<u32>> {
    let notices = cluster.node(1).notices().iter();
    notices.filter(|notice| matches!(notice, Notice::LostEntries { .. })).cloned().collect()
}

#[test]
fn a_follower_that_lost_entries_is_reported_and_repaired() {
    let mut cluster = restored(4);
    let commit = cluster.node(1).machine.commit();
    cluster.heartbeat(1);
    cluster.deliver_all();
    let lost = Notice::LostEntries { peer: n(3), acknowledged: Index(11), intact: Index(4) };
    assert_eq!(reports(&cluster), [lost]);
    assert_eq!(cluster.applied(3), (0..10).collect::<Vec<_>>());
    assert_eq!(cluster.node(1).machine.commit(), commit);
    cluster.propose(1, &[10]);
    cluster.deliver_all();
    assert_eq!(cluster.applied(3).last(), Some(&10));
}

#[test]
fn a_follower_that_lost_entries_does_not_flood_its_leader() {
    let mut cluster = restored(4);
    cluster.propose(1, &[10]);
    let mut messages = 0;
    // Without a heartbeat, the follower can only report an append that conflicts with its log.
    while cluster.deliver_one() {
        messages += 1;
        assert!(messages < 20, "{:?}", cluster.network);
    }
    cluster.heartbeat_round(1);
    assert_eq!((reports(&cluster).len(), cluster.applied(3).len()), (1, 11));
}

#[test]
fn a_late_conflict_is_not_reported_as_a_loss() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    let term = cluster.node(1).machine.term();
    for command in 0..5 {
        cluster.propose(1, &[command]);
        cluster.deliver_all();
    }
    // Conflicts that node 3 sent before it had the entries arrive late.
    for at in [2, 3, 4, 6] {
        let hint = quorate::raft::Position { term, index: Index(1) };
        let outcome = Outcome::Conflict { at: Index(at), hint };
        cluster.deliver_to(n(1), n(3), append_reply(term.0, outcome));
        cluster.deliver_all();
        cluster.heartbeat(1);
        cluster.deliver_all();
    }
    assert_eq!(reports(&cluster), []);
}

#[test]
fn acknowledgements_before_a_loss_do_not_count_after_it() {
    let mut cluster = restored(4);
    cluster.network.cut_off = vec![n(2)];
    cluster.heartbeat(1);
    while reports(&cluster).is_empty() {
        assert!(cluster.deliver_one());
    }
    // During the repair, an old acknowledgement arrives for a command that only the leader holds.
    cluster.network.clear();
    cluster.propose(1, &[66]);
    cluster.network.clear();
    let index = cluster.node(1).machine.last().index;
    cluster.deliver_to(n(1), n(3), matched(1, index.0));
    assert!(cluster.node(1).machine.commit() < index, "node 3 does not hold it");
}
