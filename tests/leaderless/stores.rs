//! Founding, emptied disks and rebuilds.

use std::sync::Arc;

use quorate::durable::Recover;
use quorate::id::NodeId;
use quorate::leaderless::{Body, Error, Launch, Notice, Rejection, Request, Status};

use crate::fixture::{A, B, C, Fixture, Member};

fn rebuild(fixture: &mut Fixture, nodes: &[NodeId]) -> Vec<Status> {
    nodes.iter().for_each(|node| fixture.empty(*node));
    nodes.iter().for_each(|node| fixture.cluster.request(*node, Request::Rebuild));
    fixture.settle();
    nodes.iter().map(|node| fixture.cluster.machine(*node).status()).collect()
}

#[test]
fn an_emptied_disk_does_not_count() {
    let mut fixture = Fixture::new(3, |_| {});
    fixture.cluster.crash(C, 0);
    fixture.write(A, 1, Some("x")).unwrap();
    fixture.cluster.crash(A, 0);
    fixture.cluster.restart(C);
    fixture.empty(B);
    assert_eq!(fixture.get(C, 1), Err(Error::NoQuorum));
    assert_eq!(fixture.get(B, 1), Err(Error::NotCounting(Status::Excluded)));
}

#[test]
fn all_disks_can_be_replaced_one_after_another() {
    let mut fixture = Fixture::new(3, |config| config.max_entry_bytes = 200);
    (0..20).for_each(|key| fixture.write(A, key, Some("x")).unwrap());
    fixture.write(A, 7, None).unwrap();
    for node in [A, B, C, A] {
        assert_eq!(rebuild(&mut fixture, &[node]), [Status::Counting]);
        assert!((0..20).all(|key| fixture.cluster.machine(node).local(&key).is_some()));
    }
    assert_eq!((fixture.get(B, 7), fixture.get(B, 19)), (Ok(None), Ok(Some("x".into()))));
}

#[test]
fn fewer_than_w_disks_can_be_rebuilt_at_once() {
    for (members, status) in [(5, Status::Counting), (3, Status::Rebuilding)] {
        let mut fixture = Fixture::new(members, |_| {});
        fixture.write(A, 1, Some("x")).unwrap();
        assert_eq!(rebuild(&mut fixture, &[A, B]), [status; 2]);
    }
}

#[test]
fn a_rebuild_resumes_after_a_crash() {
    let mut fixture = Fixture::new(3, |_| {});
    fixture.write(A, 1, Some("x")).unwrap();
    fixture.empty(B);
    fixture.cluster.request(B, Request::Rebuild);
    fixture.cluster.deliver_except(|_, _, message| matches!(message.body, Body::Chunk { .. }));
    fixture.cluster.crash(B, 0);
    fixture.cluster.restart(B);
    fixture.settle();
    assert_eq!((fixture.cluster.machine(B).status(), fixture.local(B, 1)), (Status::Counting, Some("x")));
}

#[test]
fn late_requests_of_an_abandoned_rebuild_change_nothing() {
    let mut fixture = Fixture::new(3, |_| {});
    fixture.empty(B);
    fixture.cluster.request(B, Request::Rebuild);
    // Only A replaces the first store by the second.
    while fixture
        .cluster
        .deliver_first(|_, to, it| to != C || !matches!(it.body, Body::Join { replaces: Some(_), .. }))
    {}
    let late = fixture.cluster.network.intercept(|_, _, _| true);
    assert!(!late.is_empty());
    assert_eq!(rebuild(&mut fixture, &[B]), [Status::Counting]);
    late.into_iter().for_each(|(from, to, message)| fixture.cluster.deliver_to(to, from, message));
    fixture.cluster.crash(A, 0);
    assert_eq!(fixture.write(C, 1, Some("x")), Ok(()));
}

#[test]
fn a_replaced_store_that_returns_is_rejected() {
    let mut fixture = Fixture::new(3, |_| {});
    let lost = fixture.cluster.disk(B).clone();
    rebuild(&mut fixture, &[B]);
    fixture.cluster.crash(B, 0);
    fixture.cluster.node_mut(B).disk = lost;
    fixture.cluster.restart(B);
    assert_eq!(fixture.get(B, 1), Err(Error::NoQuorum));
    fixture.cluster.expect_notice(A, |it| *it == Notice::Rejected { from: B, reason: Rejection::OtherStore });
}

#[test]
fn other_quorums_are_refused_by_store_and_members() {
    let mut fixture = Fixture::new(3, |_| {});
    Arc::make_mut(&mut fixture.config).quorums.write = 3;
    let launch = Launch::new(B, Arc::clone(&fixture.config), 0);
    let refusal = Member::recover(launch, fixture.cluster.disk(B), 0).unwrap_err().to_string();
    assert!(refusal.contains("write: 3") && refusal.contains("write: 2"), "{refusal}");
    assert_eq!(rebuild(&mut fixture, &[B]), [Status::Founding]);
    for (node, from) in [(A, B), (B, A)] {
        fixture
            .cluster
            .expect_notice(node, |it| *it == Notice::Rejected { from, reason: Rejection::OtherQuorums });
    }
}
