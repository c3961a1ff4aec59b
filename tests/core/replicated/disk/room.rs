//! The quota, and full disks.

use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::replicated::{Cause, Error, Request};

use super::fixture::{Fixture, KIB, MIB};
use super::host::{Event, Part};
use super::internal::replicated::disk::Job;

#[test]
fn the_quota_reserves_three_times_the_state() {
    // A quarter of the disk is the reserve.
    for (state_bytes, fits) in [(24 * MIB, true), (26 * MIB, false)] {
        let (mut fixture, [leader, ..]) = Fixture::new(|_| {});
        fixture.set_state_bytes(leader, state_bytes);
        fixture.write_many(leader, 1);
        fixture.report_space(leader, 0, 100 * MIB - state_bytes);
        let expected = if fits { Ok(2) } else { Err(Error::NotApplied(Cause::DiskFull(leader))) };
        assert_eq!(fixture.write(leader), expected);
    }
}

#[test]
fn a_node_without_room_repeats_its_sync() {
    let (mut fixture, [leader, follower, _]) = Fixture::new(|_| {});
    fixture.set_state_bytes(leader, 26 * MIB);
    fixture.write_many(leader, 1);
    fixture.report_space(leader, 0, 74 * MIB);
    fixture.wait(5);
    let before = fixture.count(leader, &Job::Sync);
    fixture.wait(33);
    assert_eq!((fixture.count(leader, &Job::Sync) - before, fixture.count(follower, &Job::Sync)), (2, 0));
}

#[test]
fn the_quota_counts_the_entries_behind_a_slow_batch() {
    let (mut fixture, [leader, slow, _]) = Fixture::new(|_| {});
    fixture.report_space(slow, 0, 100 * MIB);
    let room = |fixture: &Fixture| fixture.host(slow).replica.room().unwrap().1;
    let before = room(&fixture);
    fixture.event(slow, Event::Hold(Part::Writer));
    for _ in 0..16 {
        let id = fixture.submit(leader, 512 * KIB);
        assert!(fixture.result(leader, id).is_ok());
    }
    assert_eq!((before - room(&fixture)) / MIB, 8);
}

#[test]
fn a_copy_begins_only_if_its_files_and_chunks_fit() {
    let (mut fixture, [leader, _, lagging]) = Fixture::lagging(|_| {});
    fixture.set_state_bytes(leader, 100 * MIB);
    fixture.write_many(leader, 1);
    fixture.report_space(leader, 0, 199 * MIB);
    fixture.event(lagging, Event::Isolate(false));
    fixture.wait(1);
    assert_eq!(fixture.count(leader, &Job::Checkpoint), 0);
    assert!(fixture.count(leader, &Job::ReportNoRoom { needed_bytes: 200 * MIB, free_bytes: 199 * MIB }) > 0);
}

#[test]
fn the_files_of_a_copy_take_no_room_from_the_quota() {
    let (mut fixture, [leader, _, lagging]) = Fixture::lagging(|_| {});
    fixture.set_state_bytes(leader, 2800 * MIB);
    fixture.write_many(leader, 1);
    fixture.report_space(leader, 0, 7200 * MIB);
    fixture.event(leader, Event::Hold(Part::Copier));
    fixture.event(lagging, Event::Isolate(false));
    fixture.wait(1);

    fixture.report_space(leader, 0, 4400 * MIB);
    assert_eq!(fixture.write(leader), Ok(32));
    fixture.wait(2);
    fixture.event(leader, Event::Resume(Part::Copier));
    fixture.wait(1);
    assert_eq!((fixture.count(leader, &Job::Checkpoint), fixture.rows(lagging)), (1, 32));
}

#[test]
fn growth_during_a_copy_counts_once_and_aborts_no_copy() {
    // Three times the state and the reserve leave 39 of 500 MiB. Half of the reserve is 62 MiB.
    for (growth, has_room) in [(90 * MIB, true), (110 * MIB, false)] {
        let (mut fixture, [leader, follower, lagging]) = Fixture::lagging(|_| {});
        fixture.set_state_bytes(leader, 112 * MIB);
        fixture.write_many(leader, 1);
        fixture.report_space(leader, 0, 388 * MIB);
        fixture.report_space(follower, 0, 500 * MIB);
        fixture.report_space(lagging, 0, 500 * MIB);
        fixture.event(leader, Event::Hold(Part::Copier));
        fixture.event(lagging, Event::Isolate(false));
        fixture.wait(1);

        fixture.set_state_bytes(leader, 112 * MIB + growth);
        fixture.write_many(leader, 1);
        fixture.report_space(leader, 0, 276 * MIB - growth);
        assert_eq!(fixture.write(leader).is_ok(), has_room);
        fixture.wait(20);
        assert!(fixture.host(leader).replica.raft().is_leader());
        fixture.event(leader, Event::Resume(Part::Copier));
        fixture.wait(1);
        assert_eq!(fixture.count(leader, &Job::Checkpoint), 1);
        assert_eq!(fixture.rows(lagging), fixture.rows(leader));

        // Growth that outlasts the copy counts three times.
        fixture.wait(10);
        assert_eq!(fixture.host(leader).replica.room(), Some((leader, 0)));
    }
}

/// The files of the leader outgrow its quota, during a checkpoint that does not return for 70 intervals of the clock.
fn block_writes_by_a_checkpoint(fixture: &mut Fixture, leader: NodeId, lagging: NodeId) {
    fixture.event(leader, Event::Hold(Part::Copier));
    fixture.event(lagging, Event::Isolate(false));
    fixture.wait(1);
    fixture.set_state_bytes(leader, 450 * MIB);
    fixture.write_many(leader, 1);
    fixture.report_space(leader, 0, 50 * MIB);
    assert_eq!(fixture.write(leader), Err(Error::NotApplied(Cause::DiskFull(leader))));
    fixture.wait(7);
}

#[test]
fn a_checkpoint_that_blocks_writes_causes_one_handover() {
    let (mut fixture, [leader, follower, lagging]) =
        Fixture::lagging(|config| config.clock_interval = Duration::from_millis(100));
    fixture.report_space(leader, 0, 500 * MIB);
    block_writes_by_a_checkpoint(&mut fixture, leader, lagging);
    assert_eq!(fixture.leader(), Some(follower));
    assert_eq!(fixture.write(follower), Ok(32));
    fixture.wait(1);
    assert_eq!(fixture.rows(lagging), 32);

    // The checkpoint was only slow, so the next one may finish.
    fixture.event(leader, Event::Resume(Part::Copier));
    fixture.set_state_bytes(leader, 0);
    fixture.report_space(leader, 0, 1000 * MIB);
    fixture.wait(1);
    fixture.write_many(follower, 1);
    fixture.wait(1);
    fixture.report_space(leader, 0, 500 * MIB);
    fixture.event(follower, Event::Call(Request::TransferLeadership { id: RequestId(0), to: leader }));
    fixture.wait(1);
    fixture.event(lagging, Event::Isolate(true));
    fixture.wait(4);
    fixture.write_many(leader, 30);
    block_writes_by_a_checkpoint(&mut fixture, leader, lagging);
    assert_eq!((fixture.leader(), fixture.count(leader, &Job::Checkpoint)), (Some(leader), 2));
}

#[test]
fn the_checkpoint_of_a_backup_takes_no_room_from_the_quota() {
    for is_backing_up in [true, false] {
        let (mut fixture, [leader, ..]) = Fixture::new(|_| {});
        fixture.set_state_bytes(leader, 2800 * MIB);
        fixture.write_many(leader, 1);
        fixture.report_space(leader, 0, 7200 * MIB);
        let on_disk = &mut fixture.cluster.node_mut(leader).machine.on_disk;
        on_disk.set_backing_up(is_backing_up);

        // Otherwise another program has taken that space.
        fixture.report_space(leader, 0, 4400 * MIB);
        assert_eq!(fixture.write(leader).is_ok(), is_backing_up);
    }
}

#[test]
fn a_needed_follower_declines_a_copy_whose_files_do_not_fit() {
    let (mut fixture, [leader, dead, lagging]) =
        Fixture::lagging(|config| config.raft.max_chunk_bytes = 1024);
    // A store has a reserve for small writes, so the copy must be larger than that.
    fixture.write_many(leader, 1200);
    let parts = fixture.host(leader).database.current.parts().len() as u64;
    fixture.report_space(lagging, 0, parts * 120);
    fixture.event(dead, Event::Isolate(true));
    fixture.event(lagging, Event::Isolate(false));
    fixture.wait(2);
    let copy_bytes = fixture.host(leader).snapshot_bytes().len() as u64;
    assert!(fixture.host(leader).stores_copy() && (copy_bytes..2 * copy_bytes).contains(&(parts * 120)));
    assert_eq!(fixture.rows(lagging), 0);

    fixture.report_space(lagging, 0, 100 * MIB);
    fixture.wait(4);
    assert_eq!(fixture.rows(lagging), 1230);
}

#[test]
fn a_full_disk_saves_the_marker_that_frees_a_copy() {
    for (free_bytes, fits) in [(MIB, true), (KIB, false)] {
        let (mut fixture, [_, _, lagging]) = Fixture::lagging(|_| {});
        fixture.event(lagging, Event::Hold(Part::Writer));
        fixture.event(lagging, Event::Isolate(false));
        fixture.wait(1);
        assert!(fixture.host(lagging).stores_copy());
        fixture.report_space(lagging, 100 * MIB, free_bytes);
        fixture.event(lagging, Event::Resume(Part::Writer));
        assert_eq!((fixture.rows(lagging), fixture.host(lagging).stores_copy()), (30, !fits));
    }
}

#[test]
fn a_short_disk_saves_one_marker_for_a_long_log() {
    let (mut fixture, [leader, follower, _]) = Fixture::new(|_| {});
    for _ in 0..8 {
        let id = fixture.submit(leader, 900 * KIB);
        assert!(fixture.result(leader, id).is_ok());
    }
    fixture.report_space(follower, 7 * MIB, 25 * MIB);
    assert_eq!(fixture.count(follower, &Job::Sync), 1);
}

/// The last node has declined one copy, which markers have replaced since. Its quota has room, but its disk has none for that copy.
fn after_a_declined_copy() -> (Fixture, [NodeId; 3]) {
    let (mut fixture, nodes @ [leader, _, lagging]) = Fixture::lagging(|config| {
        config.raft.max_chunk_bytes = 1024;
        config.raft.max_command_bytes = 256;
    });
    fixture.set_state_bytes(leader, 100);
    fixture.write_many(leader, 600);
    fixture.report_space(lagging, 0, 4 * KIB);
    assert!(fixture.host(lagging).replica.room().unwrap().1 > 256);
    fixture.event(lagging, Event::Isolate(false));
    for _ in 0..4 {
        fixture.wait(6);
        fixture.write_many(leader, 15);
    }
    assert_eq!((fixture.count(leader, &Job::Checkpoint), fixture.rows(lagging)), (1, 0));
    assert!(!fixture.host(leader).stores_copy());
    (fixture, nodes)
}

#[test]
fn a_declined_copy_is_repeated_once_the_follower_has_room() {
    let (mut fixture, [leader, _, lagging]) = after_a_declined_copy();
    fixture.report_space(lagging, 0, 100 * MIB);
    fixture.wait(5);
    assert_eq!((fixture.count(leader, &Job::Checkpoint), fixture.rows(lagging)), (2, fixture.rows(leader)));
}

#[test]
fn a_declined_copy_is_repeated_once_the_state_has_shrunk() {
    let (mut fixture, [leader, ..]) = after_a_declined_copy();
    fixture.set_state_bytes(leader, 50);
    fixture.write_many(leader, 1);
    fixture.wait(2);
    assert_eq!(fixture.count(leader, &Job::Checkpoint), 2);
}

#[test]
fn a_declined_copy_is_repeated_for_a_needed_follower() {
    let (mut fixture, [leader, follower, _]) = after_a_declined_copy();
    fixture.event(follower, Event::Isolate(true));
    fixture.wait(6);
    assert_eq!(fixture.count(leader, &Job::Checkpoint), 2);
}
