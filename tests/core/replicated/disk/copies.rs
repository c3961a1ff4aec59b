//! When copies are made, retained, repeated and given up.

use std::time::Duration;

use quorate::id::NodeId;
use quorate::raft::{self, Cell};
use quorate::replicated::{Message, Request};

use super::fixture::Fixture;
use super::host::{Event, Part};
use super::internal::replicated::disk::Job;
use super::internal::replicated::{Condition, Observer, Obstacle, Publisher, observe};

const TICK: Duration = Duration::from_millis(50);

/// Reconnects `lagging`, and lets the leader begin a checkpoint that does not end.
fn begin_copy(fixture: &mut Fixture, leader: NodeId, lagging: NodeId) {
    fixture.event(leader, Event::Hold(Part::Copier));
    fixture.event(lagging, Event::Isolate(false));
    fixture.advance(TICK * 4);
    assert_eq!(fixture.count(leader, &Job::Checkpoint), 1);
}

#[test]
fn no_copy_is_made_or_retained_without_a_reader() {
    let (mut fixture, nodes @ [leader, _, lagging]) = Fixture::lagging(|_| {});
    fixture.write_many(leader, 30);
    fixture.wait(2);
    assert!(fixture.count(leader, &Job::Sync) > 3);
    assert_eq!(nodes.map(|node| fixture.count(node, &Job::Checkpoint)), [0, 0, 0]);

    // The chunks are freed on both sides, although the cluster is idle.
    fixture.event(lagging, Event::Isolate(false));
    fixture.advance(TICK * 6);
    assert_eq!((fixture.count(leader, &Job::Checkpoint), fixture.rows(lagging)), (1, 60));
    for host in nodes.map(|node| fixture.host(node)) {
        assert!(!host.stores_copy() && host.database.checkpoint.is_none());
    }
}

#[test]
fn a_follower_is_not_ready_while_it_waits_for_a_copy() {
    let (mut fixture, [leader, _, lagging]) = Fixture::lagging(|_| {});
    begin_copy(&mut fixture, leader, lagging);
    // This observer has missed the leader's only append, so it knows the commit index from no message.
    let mut observer = Observer::default();
    let mut condition_after_tick = |fixture: &mut Fixture| {
        fixture.cluster.delivered.clear();
        fixture.advance(TICK * 2);
        let now = fixture.cluster.now;
        let replica = &fixture.host(lagging).replica;
        for (from, _, message) in fixture.cluster.delivered.iter().filter(|(_, to, _)| *to == lagging) {
            let of_raft = if let Message::Raft(message) = message { Some(message) } else { None };
            observer.on_raft_message(*from, of_raft, replica.raft(), now);
        }
        observe(&mut observer, replica, now)
    };
    for _ in 0..30 {
        assert_ne!(condition_after_tick(&mut fixture), Condition::Ready);
    }

    fixture.event(leader, Event::Resume(Part::Copier));
    assert!((0..30).any(|_| condition_after_tick(&mut fixture) == Condition::Ready));
    assert_eq!(fixture.host(lagging).condition(fixture.cluster.now), Condition::Ready);
}

#[test]
fn a_copy_is_freed_once_its_dead_reader_is_removed() {
    let (mut fixture, [leader, _, lagging]) = Fixture::lagging(|_| {});
    begin_copy(&mut fixture, leader, lagging);
    fixture.event(lagging, Event::Isolate(true));
    fixture.event(leader, Event::Resume(Part::Copier));
    fixture.wait(5);
    assert!(fixture.host(leader).stores_copy());

    let id = fixture.next_id();
    let changes = vec![raft::MemberChange::Remove { node: lagging }];
    fixture.event(leader, Event::Call(Request::ChangeMembers { id, changes }));
    fixture.wait(5);
    assert!(!fixture.host(leader).stores_copy());
}

#[test]
fn markers_wait_for_a_follower_under_steady_writes() {
    let (mut fixture, [leader, _, lagging]) = Fixture::lagging(|_| {});
    // The follower has been silent for so long that it counts as stalled.
    fixture.wait(4);
    begin_copy(&mut fixture, leader, lagging);
    let markers = fixture.count(leader, &Job::Sync);
    fixture.write_many(leader, 20);
    fixture.event(lagging, Event::Hold(Part::Store));
    fixture.event(leader, Event::Resume(Part::Copier));
    for _ in 0..20 {
        fixture.write_many(leader, 2);
        fixture.advance(TICK);
        assert_eq!(fixture.count(leader, &Job::Sync), markers);
    }
    fixture.event(lagging, Event::Resume(Part::Store));
    fixture.wait(1);
    assert_eq!((fixture.count(leader, &Job::Checkpoint), fixture.rows(lagging)), (1, 90));
    assert!(fixture.count(leader, &Job::Sync) > markers);
}

#[test]
fn a_checkpoint_that_hangs_delays_markers_only_within_a_budget() {
    let (mut fixture, [leader, _, lagging]) = Fixture::lagging(|_| {});
    fixture.wait(4);
    begin_copy(&mut fixture, leader, lagging);
    let start = fixture.host(leader).replica.raft().log_start();
    fixture.write_many(leader, 60);
    fixture.wait(2);
    assert!(fixture.host(leader).replica.raft().log_start() > start);

    fixture.event(leader, Event::Resume(Part::Copier));
    fixture.wait(2);
    assert_eq!(fixture.rows(lagging), 90);
}

#[test]
fn failed_copies_pause_longer_and_end_in_a_handover() {
    let (mut fixture, [leader, follower, lagging]) =
        Fixture::lagging(|config| config.clock_interval = TICK * 2);
    fixture.event(leader, Event::Break(Part::Copier));
    fixture.event(lagging, Event::Isolate(false));
    fixture.wait(2);
    // After 0, 1, 3, 7 and 15 intervals.
    assert_eq!(fixture.count(leader, &Job::Checkpoint), 5);
    assert_eq!((fixture.leader(), fixture.write(leader)), (Some(leader), Ok(31)));

    fixture.wait(6);
    assert_eq!(fixture.count(leader, &Job::Checkpoint), 7);
    assert_eq!((fixture.leader(), fixture.rows(lagging)), (Some(follower), 31));
}

#[test]
fn a_leader_that_has_diverged_gives_up_its_copy() {
    for is_complete in [false, true] {
        let (mut fixture, [leader, follower, lagging]) = Fixture::lagging(|_| {});
        begin_copy(&mut fixture, leader, lagging);
        fixture.event(lagging, Event::Hold(Part::Store));
        if is_complete {
            fixture.event(leader, Event::Resume(Part::Copier));
            assert!(fixture.host(leader).stores_copy());
        }
        fixture.database(leader).digest_offset = 1;
        fixture.write_many(leader, 1);
        fixture.wait(2);
        assert_eq!(fixture.host(leader).stores_copy(), is_complete);

        // The follower disputes the digest. A second report overrules the leader.
        let dispute = fixture.cluster.delivered.iter().rev().find_map(|(from, _, message)| match *message {
            Message::DisputeDigest { index, digest } if *from == follower => Some((index, digest)),
            _ => None,
        });
        let (index, digest) = dispute.unwrap();
        fixture.cluster.deliver_to(leader, lagging, Message::ReportDigest { index, digest });
        assert!(fixture.host(leader).replica.status().diverged.is_some());
        fixture.event(leader, Event::Resume(Part::Copier));
        assert!(!fixture.host(leader).stores_copy());
        assert_eq!(fixture.count(leader, &Job::ReadCopy) > 0, is_complete);
    }
}

#[test]
fn a_leader_that_has_diverged_says_why_it_sends_no_copy() {
    let (mut fixture, [leader, follower, lagging]) = Fixture::lagging(|_| {});
    let obstacles = |fixture: &Fixture| {
        let vitals = Publisher::first_vitals(&fixture.host(leader).replica, fixture.cluster.now);
        [follower, lagging].map(|node| vitals.members.iter().find(|it| it.node == node).unwrap().waits_for)
    };
    begin_copy(&mut fixture, leader, lagging);
    assert!(matches!(obstacles(&fixture), [None, Some(Obstacle::Snapshot(_))]));

    // All three digests differ, so no other leader would be better.
    fixture.database(leader).digest_offset = 1;
    fixture.write_many(leader, 1);
    fixture.wait(2);
    let dispute = fixture.cluster.delivered.iter().rev().find_map(|(_, _, message)| match *message {
        Message::DisputeDigest { index, digest } => Some((index, digest)),
        _ => None,
    });
    let (index, digest) = dispute.unwrap();
    fixture.cluster.deliver_to(leader, lagging, Message::ReportDigest { index, digest: !digest });
    fixture.event(leader, Event::Resume(Part::Copier));
    fixture.wait(5);
    assert_eq!(obstacles(&fixture), [None, Some(Obstacle::LeaderDiverged)]);
}

#[test]
fn a_marker_repairs_a_damaged_entry() {
    let (mut fixture, [leader, ..]) = Fixture::new(|_| {});
    fixture.event(leader, Event::Hold(Part::Writer));
    fixture.submit(leader, 0);
    fixture.cluster.deliver_all();
    let index = fixture.host(leader).replica.raft().last().index;
    fixture.event(leader, Event::Call(Request::Damaged { log: raft::LOG, index: index.0 }));
    assert_eq!(fixture.count(leader, &Job::Sync), 0);

    fixture.event(leader, Event::Resume(Part::Writer));
    let host = fixture.host(leader);
    assert_eq!((host.replica.raft().log_start().index, host.database.durable.last().index), (index, index));
}

#[test]
fn a_damaged_copy_is_made_again() {
    let (mut fixture, [leader, _, lagging]) = Fixture::lagging(|_| {});
    begin_copy(&mut fixture, leader, lagging);
    fixture.event(lagging, Event::Hold(Part::Store));
    fixture.event(leader, Event::Resume(Part::Copier));
    let Some(&Cell::Snapshot { chunks, .. }) = fixture.host(leader).store.get(raft::SNAPSHOT) else {
        panic!()
    };
    fixture.event(leader, Event::Call(Request::Damaged { log: chunks, index: 2 }));
    assert!(!fixture.host(leader).stores_copy());

    fixture.event(lagging, Event::Resume(Part::Store));
    fixture.wait(2);
    assert_eq!((fixture.count(leader, &Job::Checkpoint), fixture.rows(lagging)), (2, 30));
}

#[test]
fn an_installation_has_one_chunk_in_memory_at_a_time() {
    let (mut fixture, [_, _, lagging]) = Fixture::lagging(|_| {});
    fixture.event(lagging, Event::Isolate(false));
    fixture.wait(1);
    let parts = fixture.jobs(lagging).filter_map(|job| match job {
        Job::Unpack { parts, .. } => Some(parts.len()),
        _ => None,
    });
    let parts: Vec<_> = parts.collect();
    assert!(parts.len() > 1 && parts.iter().all(|count| *count <= 2), "{parts:?}");
}
