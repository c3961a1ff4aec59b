//! Leadership transfer and priorities.

use std::time::Duration;

use quorate::id::RequestId;
use quorate::raft::{ChangeError, MemberChange, Message, Notice, Refusal, Request, Term, Timer};

use crate::cluster::{Cluster, n};
use crate::reads::{has_lease_at, leased, led, restart_with};

fn transfer(cluster: &mut Cluster, to: u64) {
    cluster.request(n(1), Request::TransferLeadership { id: RequestId(0), to: n(to) });
}

fn demote(cluster: &mut Cluster, node: u64) {
    let changes = vec![MemberChange::Demote { node: n(node) }];
    cluster.request(n(1), Request::ChangeMembers { id: RequestId(0), changes });
}

/// The new transfers and refusals of the first node.
fn answers(cluster: &mut Cluster) -> Vec<Result<(), Refusal>> {
    let answer = |notice| match notice {
        Notice::Transferred { .. } => Some(Ok(())),
        Notice::Refused { reason, .. } => Some(Err(reason)),
        _ => None,
    };
    cluster.take_notices(n(1)).into_iter().filter_map(answer).collect()
}

#[test]
fn a_transfer_waits_for_the_disk_of_its_target() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.node_mut(2).disk_works = false;
    cluster.propose(1, &[7]);
    transfer(&mut cluster, 2);
    cluster.propose(1, &[8]);
    demote(&mut cluster, 2);
    transfer(&mut cluster, 3);
    cluster.heartbeat_round(1);
    assert_eq!(answers(&mut cluster), [Err(Refusal::Transferring); 3]);
    assert_eq!(cluster.current_terms(), [1; 3]);
    cluster.node_mut(2).disk_works = true;
    cluster.sync(n(2));
    cluster.deliver_all();
    assert_eq!(answers(&mut cluster), [Ok(())]);
    assert_eq!((cluster.leaders(), cluster.applied(2)), (vec![2], vec![7]));
}

#[test]
fn only_a_voter_can_be_the_target() {
    let mut cluster = led(|_| {});
    demote(&mut cluster, 3);
    transfer(&mut cluster, 2);
    assert_eq!(answers(&mut cluster), [Err(Refusal::MemberChange(ChangeError::InProgress))]);
    cluster.deliver_all();
    for (to, answer) in [(3, Err(Refusal::NotAVoter)), (4, Err(Refusal::NotAVoter)), (1, Ok(()))] {
        transfer(&mut cluster, to);
        assert_eq!(answers(&mut cluster), [answer]);
    }
}

#[test]
fn a_transfer_is_refused_if_another_node_wins() {
    let mut cluster = led(|_| {});
    cluster.network.cut_off.push(n(2));
    transfer(&mut cluster, 2);
    cluster.campaign(3);
    assert_eq!(answers(&mut cluster), [Err(Refusal::NotLeader { leader: Some(n(3)) })]);
}

#[test]
fn a_transfer_that_times_out_still_ends_the_lease() {
    let mut cluster = leased();
    transfer(&mut cluster, 2);
    cluster.network.retain(|_| false);
    cluster.fire(n(1), Timer::Transfer);
    cluster.replicate(1, &[7]);
    assert_eq!(answers(&mut cluster), [Err(Refusal::TimedOut)]);
    cluster.heartbeat_round(1);
    assert!(!has_lease_at(&mut cluster, 0));
    for _ in 0..2 {
        cluster.deliver_to(n(2), n(1), Message::TimeoutNow { term: Term(1) });
        cluster.deliver_all();
        assert_eq!((cluster.leaders(), cluster.current_terms()), (vec![2], vec![2; 3]));
    }
}

#[test]
fn the_voter_with_the_highest_priority_comes_to_lead() {
    let mut cluster = Cluster::new(3);
    restart_with(&mut cluster, 2, |config| config.priority = 1);
    restart_with(&mut cluster, 3, |config| config.priority = 2);
    cluster.elect(1);
    cluster.advance(Duration::from_secs(2));
    assert_eq!((cluster.leaders(), cluster.current_terms()), (vec![3], vec![3; 3]));
    cluster.network.cut_off.push(n(3));
    cluster.advance(Duration::from_secs(2));
    assert_eq!(cluster.leaders(), [2]);
}

#[test]
fn priorities_are_ignored_after_a_failed_transfer() {
    let mut cluster = led(|_| {});
    restart_with(&mut cluster, 2, |config| config.priority = 1);
    for timeouts in [32, 64] {
        cluster.heartbeat(1);
        cluster.deliver_except(|_, _, message| matches!(message, Message::TimeoutNow { .. }));
        cluster.fire(n(1), Timer::Transfer);
        cluster.advance(Duration::from_millis(300) * (timeouts - 1));
        assert_eq!(cluster.leaders(), [1]);
        cluster.fire(n(1), Timer::Transfer);
    }
    cluster.heartbeat_round(1);
    assert_eq!(cluster.leaders(), [2]);
}

#[test]
fn successors_are_the_live_voters_by_the_length_of_their_logs() {
    let mut cluster = Cluster::new(6);
    cluster.campaign(3);
    let changes = vec![MemberChange::Demote { node: n(2) }];
    cluster.request(n(3), Request::ChangeMembers { id: RequestId(0), changes });
    cluster.deliver_all();
    for lagging in [4, 1, 6] {
        cluster.network.cut_off.push(n(lagging));
        cluster.replicate(3, &[7]);
    }
    assert_eq!(cluster.machine(n(3)).successors(cluster.now), [5, 6, 1, 4].map(n));

    // The voter with the longest log stops replying.
    cluster.now = cluster.now.after(Duration::from_millis(301));
    cluster.network.cut_off = vec![n(5)];
    cluster.fire(n(3), Timer::Heartbeat);
    cluster.deliver_all();
    assert_eq!(cluster.machine(n(3)).successors(cluster.now), [6, 1, 4].map(n));
}
