//! Linearizable reads: ReadIndex at leaders and followers, and leases.

use std::sync::Arc;
use std::time::Duration;

use quorate::id::RequestId;
use quorate::machine::{Effect, Input, Machine};
use quorate::raft::{BatchId, Cell, Config, MemberChange, Message, Notice, PROMISE, Refusal, Request, Timer};
use quorate::time::Time;

use crate::cluster::{Cluster, n};
use crate::messages::vote;

/// Three nodes, of which the first leads. Only promises protect it.
pub fn led(configure: impl FnOnce(&mut Config)) -> Cluster {
    let mut cluster = Cluster::with(3, |config| {
        (config.pre_vote, config.check_quorum) = (false, false);
        configure(config);
    });
    cluster.campaign(1);
    cluster
}

/// At time 0, the followers have promised 100 ms. The leader may use 70 ms of them.
pub fn leased() -> Cluster {
    let mut cluster = led(|config| config.lease = Duration::from_millis(100));
    cluster.heartbeat_round(1);
    cluster.heartbeat_round(1);
    cluster
}

pub fn restart_with(cluster: &mut Cluster, node: u64, configure: impl FnOnce(&mut Config)) {
    configure(Arc::make_mut(&mut cluster.node_mut(node).config.config));
    cluster.restart(n(node));
}

fn read(cluster: &mut Cluster, node: u64, id: u64) {
    cluster.request(n(node), Request::Read { id: RequestId(id) });
}

/// The new answers of a node: the id of each read, and its index.
fn answers(cluster: &mut Cluster, node: u64) -> Vec<(u64, Result<u64, Refusal>)> {
    let answer = |notice| match notice {
        Notice::ReadReady { id, index } => Some((id.0, Ok(index.0))),
        Notice::Refused { id, reason } => Some((id.0, Err(reason))),
        _ => None,
    };
    cluster.take_notices(n(node)).into_iter().filter_map(answer).collect()
}

fn set_time(cluster: &mut Cluster, ms: u64) {
    cluster.now = Time::ZERO.after(Duration::from_millis(ms));
}

pub fn has_lease_at(cluster: &mut Cluster, ms: u64) -> bool {
    set_time(cluster, ms);
    cluster.take_notices(n(1));
    read(cluster, 1, 0);
    matches!(answers(cluster, 1)[..], [(0, Ok(_))])
}

/// As [`has_lease_at`], at a copy of the leader.
fn would_read_at(cluster: &Cluster, ms: u64) -> bool {
    let read = Input::Request(Request::Read { id: RequestId(0) });
    let (after, effects) =
        cluster.machine(n(1)).stepped(read, Time::ZERO.after(Duration::from_millis(ms)), &[]);
    after.held_reads().count() > 0
        || effects
            .iter()
            .any(|effect| matches!(effect, Effect::Notify { notice: Notice::ReadReady { .. }, .. }))
}

/// Whether the second node campaigns, or votes for the third.
fn elects_at(cluster: &mut Cluster, ms: u64) -> bool {
    set_time(cluster, ms);
    cluster.election_timeout(2);
    cluster.deliver_to(n(2), n(3), vote(3, (1, 1)));
    cluster.machine(n(2)).term().0 > 1
}

#[test]
fn reads_during_a_round_share_the_next_one() {
    let mut cluster = led(|_| {});
    let written = cluster.node(1).records_written;
    cluster.delivered.clear();
    (1..=3).for_each(|id| read(&mut cluster, 1, id));
    assert_eq!(answers(&mut cluster, 1), []);
    cluster.deliver_round();
    cluster.deliver_round();
    assert_eq!(answers(&mut cluster, 1), [(1, Ok(1))]);
    cluster.deliver_all();
    assert_eq!(answers(&mut cluster, 1), [(2, Ok(1)), (3, Ok(1))]);
    assert_eq!((cluster.delivered.len(), cluster.node(1).records_written), (8, written));
    assert!(!cluster.node(1).is_set(Timer::Read));
}

#[test]
fn a_single_voter_answers_a_read_at_once() {
    let mut cluster = Cluster::new(1);
    cluster.campaign(1);
    assert!(has_lease_at(&mut cluster, 0));
}

#[test]
fn a_read_without_new_entries_waits_for_a_disk_only_once() {
    let mut cluster = led(|_| {});
    (1..=3).for_each(|id| cluster.node_mut(id).disk_works = false);
    read(&mut cluster, 2, 1);
    cluster.deliver_all();
    assert_eq!(answers(&mut cluster, 2), []);
    cluster.sync(n(2));
    cluster.deliver_all();
    cluster.replicate(1, &[7]);
    read(&mut cluster, 2, 2);
    cluster.deliver_all();
    assert_eq!(answers(&mut cluster, 2), [(1, Ok(1)), (2, Ok(1))]);
}

#[test]
fn an_answer_from_before_a_restart_confirms_no_read() {
    let mut cluster = led(|_| {});
    read(&mut cluster, 2, 1);
    cluster.deliver_all();
    let is_answer = |sent: &&_| matches!(sent, (_, _, Message::ReadIndexReply { .. }));
    let (from, to, late) = cluster.delivered.iter().find(is_answer).cloned().unwrap();
    cluster.crash(n(2), 0);
    cluster.replicate(1, &[7]);
    read(&mut cluster, 2, 1);
    cluster.deliver_to(to, from, late);
    cluster.deliver_all();
    assert_eq!(answers(&mut cluster, 2), [(1, Ok(2))]);
}

#[test]
fn reads_that_cannot_be_confirmed_are_refused() {
    for node in [1, 2] {
        let mut cluster = led(|config| config.max_pending_reads = 2);
        (1..=3).for_each(|id| read(&mut cluster, node, id));
        cluster.fire(n(node), Timer::Read);
        cluster.deliver_to(n(node), n(3), vote(2, (1, 1)));
        read(&mut cluster, node, 4);
        cluster.deliver_all();
        let none = Err(Refusal::NotLeader { leader: None });
        let expected = [(3, Err(Refusal::Full)), (1, Err(Refusal::TimedOut)), (2, none), (4, none)];
        assert_eq!(answers(&mut cluster, node), expected);
    }
}

#[test]
fn joint_members_need_both_majorities_for_a_read() {
    let mut cluster = led(|config| config.lease = Duration::from_millis(100));
    cluster.network.cut_off.push(n(3));
    cluster.heartbeat_round(1);
    cluster.heartbeat_round(1);
    assert!(has_lease_at(&mut cluster, 0));
    let changes = vec![MemberChange::Remove { node: n(2) }];
    cluster.request(n(1), Request::ChangeMembers { id: RequestId(9), changes });
    assert!(!has_lease_at(&mut cluster, 0));
    cluster.deliver_all();
    assert_eq!(answers(&mut cluster, 1), []);
    cluster.network.cut_off.clear();
    cluster.heartbeat_round(1);
    assert_eq!(answers(&mut cluster, 1), [(0, Ok(1))]);
}

#[test]
fn a_lease_runs_from_the_heartbeat_less_the_error() {
    let mut cluster = leased();
    set_time(&mut cluster, 10);
    cluster.heartbeat(1);
    set_time(&mut cluster, 50);
    cluster.deliver_all();
    assert!(has_lease_at(&mut cluster, 79));
    assert!(!has_lease_at(&mut cluster, 80));
    assert!(!elects_at(&mut cluster, 149));
    assert!(elects_at(&mut cluster, 150));
}

/// A leader retains the times of 64 rounds, and only for one lease. The oldest replies arrive first, after the last round.
#[test]
fn a_late_promise_counts_from_no_later_heartbeat() {
    for (rounds, pause) in [(3, 20), (8, 20), (64, 1), (65, 1), (90, 1), (140, 1)] {
        let mut cluster = leased();
        cluster.network.cut_off.push(n(3));
        let mut replies = Vec::new();
        for sent in (1..=rounds).map(|round| round * pause) {
            set_time(&mut cluster, sent);
            cluster.fire(n(1), Timer::Heartbeat);
            cluster.deliver_round();
            replies.extend(cluster.network.drain(..).map(|(_, _, reply)| (sent, reply)));
        }
        for (sent, reply) in replies {
            cluster.deliver_to(n(1), n(2), reply);
            assert!(!would_read_at(&cluster, sent + 70), "the reply to {sent} ms, of {rounds} rounds");
        }
        assert!(would_read_at(&cluster, rounds * pause + 69));
    }
}

#[test]
fn a_lease_lasts_only_as_long_as_a_quorum_promises() {
    let mut cluster = led(|config| config.lease = Duration::from_millis(100));
    restart_with(&mut cluster, 2, |config| config.lease = Duration::from_millis(40));
    restart_with(&mut cluster, 3, |config| config.lease = Duration::ZERO);
    cluster.heartbeat_round(1);
    assert!(!has_lease_at(&mut cluster, 0), "the duration was not durable");
    cluster.deliver_all();
    assert!(has_lease_at(&mut cluster, 9));
    assert!(!has_lease_at(&mut cluster, 10));
}

#[test]
fn a_promise_outlasts_restarts_with_leases_off() {
    let mut cluster = leased();
    restart_with(&mut cluster, 2, |config| config.lease = Duration::ZERO);
    cluster.heartbeat_round(1);
    cluster.restart(n(2));
    assert!(!elects_at(&mut cluster, 99));
    set_time(&mut cluster, 100);
    cluster.heartbeat_round(1);
    assert_eq!(cluster.disk(n(2)).get(PROMISE), Some(&Cell::Promise(Duration::ZERO)));
    cluster.restart(n(2));
    assert!(elects_at(&mut cluster, 100));
}

/// The second node restarts twice with other leases, and receives heartbeats in between. Its disk may lose what it writes then.
#[test]
fn a_restart_breaks_no_promise_of_any_duration() {
    const LEASES: [u64; 4] = [0, 40, 100, 150];
    for (second, third) in LEASES.into_iter().flat_map(|second| LEASES.map(|third| (second, third))) {
        for (now, disk_works) in [(10, true), (10, false), (70, true), (70, false)] {
            let mut cluster = leased();
            restart_with(&mut cluster, 2, |config| config.lease = Duration::from_millis(second));
            cluster.node_mut(2).disk_works = disk_works;
            cluster.delivered.clear();
            set_time(&mut cluster, now);
            cluster.heartbeat_round(1);
            cluster.heartbeat_round(1);
            let ends = cluster.delivered.iter().filter_map(|(from, _, message)| match message {
                Message::HeartbeatReply { promise, .. } if *from == n(2) => {
                    Some(now + u64::try_from(promise.as_millis()).unwrap())
                }
                _ => None,
            });
            let end = ends.fold(100, u64::max);

            restart_with(&mut cluster, 2, |config| config.lease = Duration::from_millis(third));
            cluster.heartbeat_round(1);
            assert!(!elects_at(&mut cluster, end - 1), "{second} ms, then {third} ms at {now} ms");
            assert!(elects_at(&mut cluster, now + 150));
        }
    }
}

#[test]
fn a_lease_lies_between_clock_error_and_timeout() {
    let mut config = Config::clone(&Cluster::new(1).config);
    for (ms, is_valid) in [(0, true), (30, false), (31, true), (150, true), (151, false)] {
        config.lease = Duration::from_millis(ms);
        assert_eq!(config.validate(n(1)).is_ok(), is_valid, "{ms} ms");
    }
}

#[test]
fn a_late_copy_of_a_batch_does_not_displace_the_next_one() {
    let mut cluster = led(|_| {});
    let term = cluster.machine(n(1)).term();
    let [old, new] = [1, 2].map(|number| BatchId { incarnation: 1, number });
    // Both batches wait behind the round of this read.
    read(&mut cluster, 1, 0);
    for batch in [new, old] {
        cluster.deliver_to(n(1), n(2), Message::ReadIndex { term, batch });
    }
    cluster.deliver_all();
    let answered = cluster.delivered.iter().filter_map(|(.., message)| match message {
        Message::ReadIndexReply { batch, .. } => Some(*batch),
        _ => None,
    });
    assert_eq!(answered.collect::<Vec<_>>(), [new]);
}
