//! Followers that lag: the window of chunks, the retained log, hung disks, and paths that lose long messages.

use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::raft::{ChangeError, Config, MemberChange, Message, Notice, Refusal, Request, Timer};

use crate::cluster::n;
use crate::members::{change, remove};
use crate::node::Command;
use crate::snapshots::{Cluster, cluster, pass_time, propose};

const LEADER: NodeId = NodeId(1);
const LAGGING: NodeId = NodeId(3);
const NO_MAJORITY: Result<(), Refusal> = Err(Refusal::MemberChange(ChangeError::NoLiveMajority(LAGGING)));

/// The application saves a snapshot after 20 entries, and repeats a refused one at each commit.
fn started(configure: impl Fn(&mut Config)) -> Cluster {
    let mut cluster = cluster(20, configure);
    cluster.nodes.values_mut().for_each(|node| node.recovers_each_prefix = false);
    cluster.fire(LEADER, Timer::Election);
    cluster.deliver_all();
    cluster
}

fn write(cluster: &mut Cluster, commands: u32) {
    for command in 0..commands {
        propose(cluster, command);
        cluster.deliver_all();
    }
}

/// The lagging node needs a snapshot of 20 chunks, and 10 entries after it.
fn needing_snapshot(configure: impl Fn(&mut Config)) -> Cluster {
    let mut cluster = started(configure);
    cluster.network.cut_off = vec![LAGGING];
    write(&mut cluster, 50);
    cluster.network.heal();
    cluster.fire(LEADER, Timer::Probe);
    cluster
}

fn chunk_in(message: &Message<Command>) -> Option<u64> {
    let Message::InstallSnapshot { chunk, .. } = message else { return None };
    chunk.data.as_ref().map(|_| chunk.number)
}

fn is_long(message: &Message<Command>) -> bool {
    chunk_in(message).is_some()
        || matches!(message, Message::AppendEntries { entries, .. } if !entries.is_empty())
}

fn restored(cluster: &Cluster) -> usize {
    cluster.application.replicas[&LAGGING].restored
}

#[test]
fn chunks_travel_in_a_window_within_the_limits_of_appends() {
    for (messages, bytes, window) in [(256, 1000, 8), (3, 1000, 3), (256, 16, 2), (256, 1, 1)] {
        let mut cluster = needing_snapshot(|config| {
            config.max_inflight_messages = messages;
            config.max_inflight_bytes = bytes;
        });
        let mut widest = 0;
        while cluster.deliver_one() {
            widest = widest.max(cluster.network.iter().filter_map(|(.., it)| chunk_in(it)).count());
        }
        assert_eq!((widest, restored(&cluster)), (window, 1));
    }
}

#[test]
fn a_lost_chunk_costs_at_most_one_window() {
    for lost in 0..20 {
        let mut cluster = needing_snapshot(|_| {});
        while cluster.network.intercept(|_, _, it| chunk_in(it) == Some(lost)).is_empty() {
            assert!(cluster.deliver_one());
        }
        pass_time(&mut cluster);
        let chunks = cluster.delivered.iter().filter_map(|(.., it)| chunk_in(it)).count();
        assert!(restored(&cluster) == 1 && chunks <= 20 + 7, "{chunks} chunks after the loss of {lost}");
    }
}

fn deliver_up_to_chunk(cluster: &mut Cluster, chunks: u64) {
    while cluster.machine(LAGGING).received_chunks().is_none_or(|(received, _)| received < chunks) {
        assert!(cluster.deliver_one());
    }
}

fn copies_of_chunk(cluster: &Cluster, number: u64) -> usize {
    cluster.delivered.iter().filter(|(.., it)| chunk_in(it) == Some(number)).count()
}

#[test]
fn a_chunk_is_repeated_once_however_many_probes_report_it() {
    for (lost, probes) in [(0, 20), (5, 20), (5, 100), (19, 20)] {
        let mut cluster = needing_snapshot(|_| {});
        while cluster.network.intercept(|_, _, it| chunk_in(it) == Some(lost)).is_empty() {
            assert!(cluster.deliver_one());
        }
        // The link is slow, so the probes wait behind the chunks.
        (0..probes).for_each(|_| cluster.fire(LEADER, Timer::Probe));
        pass_time(&mut cluster);
        assert_eq!((restored(&cluster), copies_of_chunk(&cluster, lost)), (1, 1), "chunk {lost}");
    }
}

#[test]
fn the_window_stays_narrow_after_a_loss() {
    let mut cluster = needing_snapshot(|_| {});
    while cluster.network.intercept(|_, _, it| chunk_in(it) == Some(5)).is_empty() {
        assert!(cluster.deliver_one());
    }
    for received in 6..=8 {
        deliver_up_to_chunk(&mut cluster, received);
        let travelling = cluster.network.iter().filter_map(|(.., it)| chunk_in(it)).count();
        assert!(travelling <= 2, "{travelling} chunks travel behind the first {received}");
    }
}

#[test]
fn a_chunk_that_is_lost_again_after_a_partition_is_repeated() {
    let mut cluster = needing_snapshot(|_| {});
    deliver_up_to_chunk(&mut cluster, 5);
    cluster.network.clear();
    cluster.network.cut_off = vec![LAGGING];
    cluster.advance(Duration::from_secs(30));
    cluster.network.heal();
    lose_long_messages(&mut cluster, 3);
    cluster.advance(Duration::from_secs(2));
    assert_eq!(restored(&cluster), 1);
}

#[test]
fn a_transfer_delays_a_snapshot_by_one_budget() {
    let mut cluster = needing_snapshot(|config| config.trailing_bytes = 500);
    deliver_up_to_chunk(&mut cluster, 5);
    cluster.node_mut(LAGGING).disk_works = false;
    assert!(!compacts(&mut cluster, 29));
    assert!(compacts(&mut cluster, 1));
}

#[test]
fn a_new_snapshot_renews_the_budget() {
    let mut cluster = catching_up(500);
    assert!(compacts(&mut cluster, 30));
    resume_disk(&mut cluster);
    pass_time(&mut cluster);

    // The same follower needs another snapshot.
    cluster.network.cut_off = vec![LAGGING];
    write(&mut cluster, 1);
    pass_time(&mut cluster);
    assert!(compacts(&mut cluster, 40));
    cluster.network.heal();
    cluster.fire(LEADER, Timer::Probe);
    deliver_up_to_chunk(&mut cluster, 5);
    cluster.node_mut(LAGGING).disk_works = false;
    assert!(!compacts(&mut cluster, 25));
}

#[test]
fn a_short_silence_costs_a_follower_no_stored_chunk() {
    for (chunks, is_delayed) in [(0, false), (5, true)] {
        let mut cluster = needing_snapshot(|_| {});
        while !cluster.network.iter().any(|(.., it)| chunk_in(it) == Some(chunks)) {
            assert!(cluster.deliver_one());
        }
        cluster.network.clear();
        cluster.network.cut_off = vec![LAGGING];
        cluster.advance(Duration::from_secs(1));
        assert_eq!(compacts(&mut cluster, 10), !is_delayed);
    }
}

#[test]
fn a_returning_follower_is_not_outrun_at_its_first_chunk() {
    let mut cluster = started(|_| {});
    cluster.network.cut_off = vec![LAGGING];
    write(&mut cluster, 20);
    pass_time(&mut cluster);
    cluster.network.heal();
    // A snapshot is due in each round trip of the lagging node.
    for _ in 0..20 {
        cluster.fire(LEADER, Timer::Probe);
        cluster.deliver_round();
        let late = cluster.network.intercept(|from, to, _| from == LAGGING || to == LAGGING);
        cluster.network.cut_off = vec![LAGGING];
        write(&mut cluster, 20);
        cluster.network.heal();
        cluster.network.extend(late);
        cluster.deliver_round();
    }
    assert_eq!(restored(&cluster), 1);
}

#[test]
fn a_removal_that_needs_a_receiver_of_a_snapshot_is_refused() {
    let mut cluster = needing_snapshot(|_| {});
    deliver_up_to_chunk(&mut cluster, 5);
    cluster.node_mut(LAGGING).disk_works = false;
    assert_eq!(change(&mut cluster, [remove(2)]), NO_MAJORITY);
    resume_disk(&mut cluster);
    change(&mut cluster, [remove(2)]).unwrap();
}

/// The lagging node has just restored the snapshot. Then its disk pauses.
fn catching_up(trailing_bytes: usize) -> Cluster {
    let mut cluster = needing_snapshot(|config| {
        config.max_inflight_messages = 1;
        config.max_append_entries = 1;
        config.trailing_bytes = trailing_bytes;
    });
    while restored(&cluster) == 0 {
        assert!(cluster.deliver_one());
    }
    cluster.node_mut(LAGGING).disk_works = false;
    cluster.deliver_all();
    cluster
}

fn resume_disk(cluster: &mut Cluster) {
    cluster.node_mut(LAGGING).disk_works = true;
    cluster.carry_out(LAGGING);
    cluster.deliver_all();
}

/// Whether the leader compacts its log during so many writes.
fn compacts(cluster: &mut Cluster, writes: u32) -> bool {
    let start = cluster.machine(LEADER).log_start();
    write(cluster, writes);
    cluster.machine(LEADER).log_start() > start
}

#[test]
fn the_log_is_retained_until_a_restored_follower_keeps_up() {
    let mut cluster = catching_up(1 << 20);
    assert!(!compacts(&mut cluster, 40));
    resume_disk(&mut cluster);
    assert!(compacts(&mut cluster, 1));
    assert_eq!((restored(&cluster), cluster.machine(LAGGING).last()), (1, cluster.machine(LEADER).last()));
}

#[test]
fn the_retained_log_has_a_limit_in_bytes() {
    // An entry counts as 68 bytes, so 30 of them exceed four times this limit.
    let mut cluster = catching_up(500);
    assert!(!compacts(&mut cluster, 29));
    assert!(compacts(&mut cluster, 1));
}

#[test]
fn no_log_is_retained_for_a_stalled_follower() {
    let mut cluster = catching_up(1 << 20);
    pass_time(&mut cluster);
    assert!(compacts(&mut cluster, 20));
}

#[test]
fn repeated_attempts_to_save_interrupt_only_a_stalled_transfer() {
    let mut cluster = needing_snapshot(|_| {});
    cluster.node_mut(LAGGING).disk_works = false;
    pass_time(&mut cluster);
    cluster.node_mut(LAGGING).disk_works = true;
    cluster.carry_out(LAGGING);
    while cluster.machine(LAGGING).received_chunks().is_none_or(|(chunks, _)| chunks < 5) {
        assert!(cluster.deliver_one());
    }
    cluster.node_mut(LAGGING).disk_works = false;
    assert!(!compacts(&mut cluster, 30));
    pass_time(&mut cluster);
    assert!(compacts(&mut cluster, 1));
}

#[test]
fn a_change_that_needs_a_hung_disk_must_be_forced() {
    for mut cluster in [started(|_| {}), needing_snapshot(|_| {})] {
        cluster.node_mut(LAGGING).disk_works = false;
        write(&mut cluster, 1);
        pass_time(&mut cluster);
        write(&mut cluster, 1);
        for wrong in [remove(1), remove(2), MemberChange::Demote { node: n(2) }] {
            assert_eq!(change(&mut cluster, [wrong]), NO_MAJORITY);
        }
        change(&mut cluster.clone(), [remove(3)]).unwrap();
        change(&mut cluster.clone(), [remove(2), MemberChange::Force]).unwrap();
        resume_disk(&mut cluster);
        change(&mut cluster, [remove(2)]).unwrap();
    }
}

#[test]
fn a_slow_disk_in_an_idle_cluster_prevents_no_removal() {
    let mut cluster = started(|_| {});
    pass_time(&mut cluster);
    cluster.node_mut(LAGGING).disk_works = false;
    write(&mut cluster, 1);
    cluster.advance(Duration::from_secs(2));
    change(&mut cluster, [remove(2)]).unwrap();
}

#[test]
fn a_new_leader_does_not_count_a_hung_disk() {
    let mut cluster = started(|_| {});
    cluster.node_mut(LAGGING).disk_works = false;
    cluster.request(LEADER, Request::TransferLeadership { id: RequestId(0), to: n(2) });
    cluster.advance(Duration::from_millis(60));
    assert_eq!(change(&mut cluster, [remove(1)]), NO_MAJORITY);
}

fn lose_long_messages(cluster: &mut Cluster, seconds: u64) {
    let end = cluster.now.after(Duration::from_secs(seconds));
    while cluster.now < end {
        cluster.deliver_except(|_, to, message| to == LAGGING && is_long(message));
        cluster.expire_next();
    }
}

fn take_reports(cluster: &mut Cluster) -> usize {
    let notices = cluster.take_notices(LEADER);
    notices.iter().filter(|notice| **notice == Notice::LongMessagesLost { peer: LAGGING }).count()
}

#[test]
fn a_path_that_loses_long_messages_is_reported_once() {
    for mut cluster in [started(|_| {}), needing_snapshot(|_| {})] {
        for _ in 0..2 {
            propose(&mut cluster, 0);
            lose_long_messages(&mut cluster, 2);
            assert_eq!(take_reports(&mut cluster), 0);
            lose_long_messages(&mut cluster, 8);
            assert_eq!(take_reports(&mut cluster), 1);
            assert_eq!(change(&mut cluster, [remove(2)]), NO_MAJORITY);
            pass_time(&mut cluster);
        }
    }
}

#[test]
fn a_hung_disk_is_not_reported_as_a_loss() {
    let mut cluster = needing_snapshot(|_| {});
    cluster.node_mut(LAGGING).disk_works = false;
    pass_time(&mut cluster);
    resume_disk(&mut cluster);
    assert_eq!(take_reports(&mut cluster), 0);
}
