//! Founding, emptied disks and rebuilds.

use std::sync::Arc;

use quorate::durable::{Record, Recover};
use quorate::id::NodeId;
use quorate::leaderless::{Error, Launch, Notice, Rejection, Request, Status};
use quorate::machine::{Effect, Input, Machine};
use quorate::time::Time;
use quorate_core::internal::hidden::leaderless::{Body, Cell, Standing};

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
fn two_lost_disks_can_be_rebuilt_one_after_the_other() {
    let mut fixture = Fixture::new(5, |_| {});
    fixture.write(A, 1, Some("x")).unwrap();
    fixture.empty(B);
    assert_eq!(rebuild(&mut fixture, &[A]), [Status::Counting]);
    fixture.cluster.request(B, Request::Rebuild);
    fixture.settle();
    assert_eq!(fixture.get(B, 1), Ok(Some("x".into())));
}

/// Three members with R = 1 and W = 3, so that two disks may be lost at once. Key 1 has a value.
fn read_one() -> Fixture {
    let mut fixture = Fixture::new(3, |config| (config.quorums.read, config.quorums.write) = (1, 3));
    fixture.write(A, 1, Some("x")).unwrap();
    fixture
}

#[test]
fn an_exclusion_outlasts_all_stores_that_knew_the_lost_one() {
    let mut fixture = read_one();
    fixture.empty(B);
    for node in [C, A] {
        assert_eq!(rebuild(&mut fixture, &[node]), [Status::Counting]);
    }
    fixture.cluster.crash(B, 0);
    fixture.cluster.take_notices(B);
    fixture.cluster.restart(B);
    fixture.settle();
    assert_eq!(fixture.cluster.take_notices(B), [Notice::Status(Status::Excluded)]);
    assert_eq!(fixture.get(B, 1), Err(Error::NotCounting(Status::Excluded)));

    fixture.cluster.request(B, Request::Rebuild);
    assert_eq!(fixture.get(B, 1), Ok(Some("x".into())));
}

/// A store that has registered an answer does not wait for another. So no crash may retain the answer without the exclusion.
#[test]
fn the_first_record_after_the_first_answer_has_the_exclusion() {
    let mut fixture = read_one();
    fixture.empty(B);
    assert!(fixture.cluster.deliver_first(|_, to, _| to == A));
    let (from, _, message) = fixture.cluster.network.intercept(|_, to, _| to == B).remove(0);
    let (_, effects) = fixture.cluster.machine(B).stepped(Input::Message { from, message }, Time::ZERO, &[]);
    let first = effects.iter().find_map(|effect| match effect {
        Effect::Persist(Record::Put { value: Cell::Membership(it), .. }) => Some(it.standing),
        _ => None,
    });
    assert_eq!(first, Some(Standing::Excluded));
}

#[test]
fn an_excluded_store_confirms_a_member_that_never_answered_it() {
    let mut fixture = read_one();
    fixture.cluster.crash(C, 0);
    fixture.empty(B);
    fixture.settle();
    assert_eq!(rebuild(&mut fixture, &[C]), [Status::Counting]);
}

/// Otherwise the operator would go on to replace A, the only store that knows the predecessor of B.
#[test]
fn no_rebuild_ends_before_each_emptied_store_is_excluded() {
    let mut fixture = read_one();
    [B, C].into_iter().for_each(|node| fixture.empty(node));
    fixture.cluster.request(C, Request::Rebuild);
    for _ in 0..10 {
        fixture.cluster.deliver_except(|from, to, _| (from, to) == (A, B));
        fixture.cluster.expire_next();
    }
    assert_eq!(fixture.cluster.machine(C).status(), Status::Rebuilding);

    fixture.settle();
    assert_eq!(
        [B, C].map(|node| fixture.cluster.machine(node).status()),
        [Status::Excluded, Status::Counting]
    );
}

/// A would count, and be the only store left to know a predecessor of B, although it has told B that it knows none.
#[test]
fn a_late_introduction_of_a_lost_store_confirms_nothing() {
    let is_first_request = |body: &Body<u64, String>| matches!(body, Body::Join { receiver: None, .. });
    let mut fixture = read_one();
    [B, A].into_iter().for_each(|node| fixture.empty(node));
    fixture.cluster.request(A, Request::Rebuild);
    // B registers A, and only then answers A's first request.
    let requests = fixture.cluster.network.intercept(|from, to, _| (from, to) == (A, B));
    fixture.cluster.deliver_except(|from, to, it| (from, to) == (B, A) && !is_first_request(&it.body));
    requests.into_iter().for_each(|(from, to, message)| fixture.cluster.deliver_to(to, from, message));
    let late = fixture.cluster.network.intercept(|from, to, _| (from, to) == (B, A));
    assert!(!late.is_empty());

    fixture.empty(B);
    fixture.cluster.deliver_except(|from, to, it| from == B && !(to == A && is_first_request(&it.body)));
    late.into_iter().for_each(|(from, to, message)| fixture.cluster.deliver_to(to, from, message));
    fixture.cluster.deliver_except(|from, to, _| from == B || to == B);
    assert_eq!(fixture.cluster.machine(A).status(), Status::Rebuilding);

    fixture.cluster.request(B, Request::Rebuild);
    fixture.settle();
    assert_eq!([A, B].map(|node| fixture.local(node, 1)), [Some("x"); 2]);
}

/// A and B ignore the requests of each other and of C until C's answers arrive.
#[test]
fn a_founding_without_losses_needs_no_timer() {
    let mut fixture = Fixture::new(3, |_| {});
    [A, B, C].into_iter().for_each(|node| fixture.empty(node));
    while fixture.cluster.deliver_first(|from, _, it| from != C || !matches!(it.body, Body::Known { .. })) {}
    fixture.cluster.deliver_all();
    assert_eq!([A, B, C].map(|node| fixture.cluster.machine(node).status()), [Status::Counting; 3]);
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
