//! Each accepted proposal is settled once, and a read is released only after the entries that it needs.

use std::time::Duration;

use quorate::Run;
use quorate::id::RequestId;
use quorate::raft::{Config, Fate, Index, MemberChange, Message, Notice, Request, Timer};

use crate::cluster::{Cluster, Command, n};
use crate::reads::led;

const READ: RequestId = RequestId(1000);

fn fates(cluster: &Cluster, node: u64) -> Vec<(RequestId, Fate)> {
    let fate = |notice: &Notice<Command>| match notice {
        Notice::Settled { id, outcome } => Some((*id, *outcome)),
        _ => None,
    };
    cluster.node(node).notices().iter().filter_map(fate).collect()
}

/// The new notices of a node about entries, fates and reads, in their order.
fn story(cluster: &mut Cluster, node: u64) -> Vec<String> {
    let line = |notice| match notice {
        Notice::Committed { first, entries } => Some(format!("up to {}", first.0 + entries.len() as u64 - 1)),
        Notice::Settled { outcome: Fate::Committed { index }, .. } => Some(format!("settled {}", index.0)),
        Notice::ReadReady { index, .. } => Some(format!("read {}", index.0)),
        Notice::Refused { reason, .. } => Some(format!("{reason:?}")),
        _ => None,
    };
    cluster.take_notices(n(node)).into_iter().filter_map(line).collect()
}

/// Each proposal is appended immediately, each append has one entry, and a snapshot replaces the whole log.
fn small(config: &mut Config) {
    config.set_max_gathered_entries(1);
    config.max_append_entries = 1;
    config.trailing_entries = 0;
}

/// Node 1 proposes `commands`. Node 2 receives the first `received` of them, and is elected by node 3.
fn deposed(commands: &[Command], received: u64) -> (Cluster, RequestId) {
    let mut cluster = led(small);
    let id = cluster.propose(1, commands);
    cluster.network.retain(|(_, to, message)| {
        *to == n(2) && matches!(message, Message::AppendEntries { prev, .. } if prev.index.0 <= received)
    });
    cluster.deliver_round();
    cluster.network.retain(|_| false);
    cluster.network.partition([n(1)]);
    cluster.campaign(2);
    assert!(cluster.machine(n(2)).is_leader());
    (cluster, id)
}

fn heal(cluster: &mut Cluster) {
    cluster.network.heal();
    (0..3).for_each(|_| cluster.heartbeat_round(2));
}

fn save_snapshot(cluster: &mut Cluster, node: u64) -> Index {
    let (id, index) = (RequestId(0), cluster.machine(n(node)).applying());
    cluster.request(n(node), Request::SaveSnapshot { id, index, chunk: 0, data: Run::EMPTY, is_last: true });
    index
}

#[test]
fn a_proposal_settles_after_its_last_entry() {
    let mut cluster = led(small);
    story(&mut cluster, 1);
    cluster.replicate(1, &[5, 6]);
    assert_eq!(story(&mut cluster, 1), ["up to 2", "up to 3", "settled 2"]);
    assert_eq!(fates(&cluster, 2), []);
}

#[test]
fn a_change_of_the_members_settles_once() {
    let mut cluster = led(small);
    let (id, changes) = (RequestId(7), vec![MemberChange::Demote { node: n(3) }]);
    cluster.request(n(1), Request::ChangeMembers { id, changes });
    cluster.deliver_all();
    assert_eq!(fates(&cluster, 1), [(id, Fate::Committed { index: Index(2) })]);
}

#[test]
fn ten_proposals_of_a_deposed_leader_all_settle() {
    let mut cluster = led(small);
    let committed = cluster.propose(1, &[100]);
    cluster.deliver_all();
    cluster.network.partition([n(1)]);
    let lost: Vec<_> = (0..10).map(|command| (cluster.propose(1, &[command]), Fate::Lost)).collect();
    cluster.deliver_all();
    cluster.campaign(2);
    heal(&mut cluster);
    // The cluster is idle, so its log never reaches the indices of nine of the proposals.
    assert_eq!(cluster.commits(), [3; 3]);
    assert_eq!(fates(&cluster, 1), [vec![(committed, Fate::Committed { index: Index(2) })], lost].concat());
}

#[test]
fn the_next_leader_commits_none_some_or_all_commands() {
    let index = Index(2);
    let partial = |commands| Fate::Partial { index, commands };
    for (received, fate) in (0..).zip([Fate::Lost, partial(1), partial(2), Fate::Committed { index }]) {
        let (mut cluster, id) = deposed(&[5, 6, 7], received);
        heal(&mut cluster);
        assert_eq!(fates(&cluster, 1), [(id, fate)]);
        assert_eq!(cluster.applied(1).len() as u64, received);
    }
}

#[test]
fn a_restored_snapshot_settles_proposals() {
    // The snapshot ends with the next leader's first entry. Only if that follows the proposal's index does it hide
    // the fate.
    for (received, fate) in [(0, Fate::Lost), (1, Fate::Unknown)] {
        let (mut cluster, id) = deposed(&[5], received);
        let index = save_snapshot(&mut cluster, 2);
        heal(&mut cluster);
        cluster.answer_loads(2, 1);
        cluster.deliver_all();
        assert_eq!(cluster.machine(n(1)).log_start().index, index);
        assert_eq!(fates(&cluster, 1), []);
        cluster.request(n(1), Request::Restored { index });
        assert_eq!(fates(&cluster, 1), [(id, fate)]);
    }
}

#[test]
fn a_node_that_stays_cut_off_gives_up() {
    for check_quorum in [false, true] {
        let mut cluster = led(|config| config.check_quorum = check_quorum);
        cluster.network.partition([n(1)]);
        let id = cluster.propose(1, &[5]);
        cluster.advance(Duration::from_secs(11));
        assert_eq!(fates(&cluster, 1), []);
        cluster.advance(Duration::from_secs(12));
        assert_eq!(fates(&cluster, 1), [(id, Fate::Unknown)]);
        cluster.network.heal();
        cluster.advance(Duration::from_secs(5));
        assert_eq!(fates(&cluster, 1), [(id, Fate::Unknown)]);
    }
}

#[test]
fn a_leader_that_delivers_nothing_refuses_proposals() {
    let mut cluster = led(|config| {
        small(config);
        config.max_uncommitted_entries = 2;
    });
    let index = save_snapshot(&mut cluster, 1);
    cluster.crash(n(1), 0);
    cluster.campaign(1);
    (0..3).for_each(|command| cluster.replicate(1, &[command]));
    assert_eq!(story(&mut cluster, 1), ["Full"]);
    cluster.request(n(1), Request::Restored { index });
    assert_eq!(story(&mut cluster, 1), ["up to 2", "up to 3", "settled 3", "up to 4", "settled 4"]);
}

#[test]
fn a_read_does_not_overtake_entries_that_wait_for_the_disk() {
    for node in [1, 2] {
        let mut cluster = led(small);
        cluster.request(n(node), Request::Read { id: READ });
        cluster.deliver_all();
        assert_eq!(story(&mut cluster, node), ["up to 1", "read 1"]);
        cluster.node_mut(node).disk_works = false;
        cluster.replicate(1, &[5]);
        cluster.request(n(node), Request::Read { id: READ });
        cluster.deliver_all();
        assert_eq!((cluster.node(node).machine.applying(), story(&mut cluster, node)), (Index(2), vec![]));
        cluster.sync(n(node));
        let mut story = story(&mut cluster, node);
        story.retain(|line| !line.starts_with("settled"));
        assert_eq!(story, ["up to 2", "read 2"]);
    }
}

/// Node 2 has to restore the snapshot that ends at the returned index, and holds two reads meanwhile.
fn restoring() -> (Cluster, Index) {
    let mut cluster = led(|config| {
        small(config);
        config.max_pending_reads = 2;
    });
    let index = save_snapshot(&mut cluster, 2);
    cluster.crash(n(2), 0);
    cluster.heartbeat_round(1);
    for id in 0..3 {
        cluster.request(n(2), Request::Read { id: RequestId(id) });
        cluster.deliver_all();
    }
    assert_eq!(story(&mut cluster, 2), ["Full"]);
    (cluster, index)
}

#[test]
fn held_reads_outlast_their_leader_and_follow_a_restore() {
    let (mut cluster, index) = restoring();
    cluster.election_timeout(3);
    cluster.deliver_round();
    assert_eq!(cluster.machine(n(2)).leader(), None);
    cluster.request(n(2), Request::Restored { index });
    assert_eq!(story(&mut cluster, 2), ["read 1", "read 1"]);
    assert!(!cluster.node(2).is_set(Timer::Delivery));
}

#[test]
fn held_reads_time_out() {
    let (mut cluster, index) = restoring();
    cluster.advance(Duration::from_millis(2900));
    assert_eq!(story(&mut cluster, 2), [""; 0]);
    cluster.advance(Duration::from_millis(200));
    cluster.request(n(2), Request::Restored { index });
    assert_eq!(story(&mut cluster, 2), ["TimedOut"; 2]);
}
