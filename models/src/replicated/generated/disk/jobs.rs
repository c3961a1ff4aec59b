//! The times and the sizes of the jobs of a database: slow batches, failed copies, digests, and the room for each.

use quorate::id::NodeId;
use quorate::raft::{self, Cell};
use quorate::replicated::{Cause, Config, Error, Halt, Request};
use quorate::time::Delay;

use super::super::ms;
use super::fixture::{Fixture, KIB, MIB};
use super::host::{Event, Part};
use super::internal::replicated::Condition;
use super::internal::replicated::disk::Job;
use crate::generated::dice::Dice;

pub(super) const SCENARIOS: [fn(&mut Dice); 9] =
    [slow_batch, long_queue, failed_copies, retained_copy, digests, versions, quota, room_for_a_copy, damage];

/// Few heartbeats make long waits cheap.
fn slow_heartbeats(config: &mut Config) {
    config.raft.heartbeat_interval = ms(500);
    config.raft.election_timeout = Delay::between(ms(600), ms(900));
}

/// A slow batch shows in the health after a second, limits the writes behind it, and ends the leadership after a minute.
fn slow_batch(dice: &mut Dice) {
    let max_pending = dice.pick(&[1, 2]);
    let (mut fixture, [leader, follower, _]) = Fixture::new(|config| {
        slow_heartbeats(config);
        config.max_pending_requests = max_pending;
        config.request_timeout = config.retry_interval;
    });
    fixture.event(leader, Event::Hold(Part::Writer));
    let began = fixture.cluster.now;
    for _ in 0..16 {
        assert!(fixture.write(leader).is_err(), "no write ends before its batch");
    }
    assert_eq!(fixture.rows(follower), 1, "the writes behind a slow one wait at their node");
    let replica = &fixture.host(leader).replica;
    let backlog = replica.raft().commit().0 - replica.applied().0;
    assert!(backlog <= 4 * (max_pending as u64 + 1), "{backlog} entries are behind a batch");
    let on_disk = &fixture.host(leader).on_disk;
    for (busy_for, expected) in [(ms(1000), Condition::Ready), (ms(1001), Condition::Applying(ms(1001)))] {
        assert_eq!(on_disk.condition(Condition::Ready, began.after(busy_for)), expected);
        assert_eq!(on_disk.condition(Condition::NoLeader, began.after(busy_for)), Condition::NoLeader);
    }

    fixture.advance(began.after(ms(59_999)).since(fixture.cluster.now));
    assert_eq!(fixture.leader(), Some(leader), "a batch of less than a minute deposes nobody");
    fixture.advance(ms(1001));
    assert!(fixture.leader().is_some_and(|successor| successor != leader), "a slow leader hands over");
    fixture.event(leader, Event::Resume(Part::Writer));
    assert_eq!(fixture.read(leader), Ok(fixture.rows(follower)));
}

/// Entries behind a slow batch count for the quota, and stay in the log beyond four batches.
fn long_queue(dice: &mut Dice) {
    let (mut fixture, [leader, slow, _]) = Fixture::new(|_| {});
    fixture.report_space(slow, 0, 100 * MIB);
    let room = |fixture: &Fixture| fixture.host(slow).replica.room().map_or(0, |(_, room)| room);
    let before = room(&fixture);
    fixture.event(slow, Event::Hold(Part::Writer));
    let (count, bytes) = dice.pick(&[(12, 512 * KIB), (8, 768 * KIB)]);
    for _ in 0..count {
        let id = fixture.submit(leader, bytes);
        assert!(fixture.result(leader, id).is_ok());
    }
    let replica = &fixture.host(slow).replica;
    // One entry is in the batch, and the queue is paused by the entry that exceeds its limit.
    let delivered = replica.raft().applying().0 - replica.applied().0;
    assert_eq!(delivered, 1 + (4 * MIB).div_ceil(bytes), "the entries in memory");
    assert_eq!((before - room(&fixture)) / KIB, count * bytes / KIB, "the bytes that the quota counts");
    fixture.event(slow, Event::Resume(Part::Writer));
    assert_eq!(fixture.rows(slow) as u64, count, "delivery continues without a heartbeat");
    let sizes =
        fixture.jobs(slow).map(|job| if let Job::Apply(batch) = job { batch.commands.len() } else { 0 });
    assert_eq!(sizes.max(), Some(2), "a batch ends with the entry that reaches a mebibyte");
}

/// The pauses between failed copies double. After the longest one has begun, the leader hands over.
fn failed_copies(dice: &mut Dice) {
    let interval = ms(50);
    let (mut fixture, [leader, follower, lagging]) =
        Fixture::lagging(|config| config.clock_interval = interval);
    fixture.event(leader, Event::Break(Part::Copier));
    fixture.event(lagging, Event::Isolate(false));
    let began = (0..20).any(|_| {
        fixture.advance(interval);
        fixture.count(leader, &Job::Checkpoint) > 0
    });
    assert!(began, "a follower that replies causes a copy");
    let failures = dice.pick(&[3, 5, 7]);
    // The first pause may have ended with the interval in which it began.
    fixture.advance(interval * ((1 << (failures - 1)) - 1));
    assert_eq!(fixture.count(leader, &Job::Checkpoint), failures, "the attempts to copy");
    fixture.event(leader, Event::Resume(Part::Copier));
    fixture.advance(interval * 24);
    assert_eq!(
        fixture.leader(),
        Some(if failures == 7 { follower } else { leader }),
        "after {failures} failures"
    );
    assert_eq!(fixture.rows(lagging), 30, "the follower receives a copy in the end");
}

/// Lets the leader begin a checkpoint for `lagging` that does not end.
fn begin_copy(fixture: &mut Fixture, leader: NodeId, lagging: NodeId) {
    fixture.event(leader, Event::Hold(Part::Copier));
    fixture.event(lagging, Event::Isolate(false));
    fixture.advance(ms(200));
    assert_eq!(fixture.count(leader, &Job::Checkpoint), 1, "a follower that replies causes a copy");
}

/// Markers wait for a copy and for its follower, but only within a budget.
fn retained_copy(dice: &mut Dice) {
    let (mut fixture, [leader, _, lagging]) = Fixture::lagging(|_| {});
    // The follower has been silent for so long that it counts as stalled.
    fixture.wait(3);
    begin_copy(&mut fixture, leader, lagging);
    let markers = fixture.count(leader, &Job::Sync);
    fixture.write_many(leader, 20);
    let hangs = dice.one_in(2);
    if !hangs {
        fixture.event(lagging, Event::Hold(Part::Store));
        fixture.event(leader, Event::Resume(Part::Copier));
    }
    assert_eq!(fixture.count(leader, &Job::Sync), markers, "a marker waits for a checkpoint");
    fixture.write_many(leader, 30);
    fixture.wait(1);
    assert_eq!(fixture.count(leader, &Job::Sync) > markers, hangs, "only a hung checkpoint is abandoned");

    fixture.event(lagging, Event::Resume(Part::Store));
    fixture.event(leader, Event::Resume(Part::Copier));
    fixture.wait(2);
    assert_eq!(
        (fixture.count(leader, &Job::Checkpoint), fixture.rows(lagging)),
        (1 + usize::from(hangs), 80)
    );
    assert!(
        !fixture.host(leader).stores_copy() && !fixture.host(lagging).stores_copy(),
        "both sides free the copy"
    );
}

/// Digests find the database that differs, whatever its batches are.
fn digests(dice: &mut Dice) {
    let (mut fixture, nodes @ [leader, slow, _]) = Fixture::new(|config| config.clock_interval = ms(200));
    let diverged =
        |fixture: &Fixture| nodes.map(|node| fixture.host(node).replica.status().diverged.is_some());
    fixture.event(slow, Event::Hold(Part::Writer));
    for _ in 0..2 {
        fixture.write_many(leader, 1 + dice.index(2));
        fixture.advance(ms(200));
    }
    fixture.event(slow, Event::Resume(Part::Writer));
    fixture.advance(ms(400));
    assert_eq!(diverged(&fixture), [false; 3], "equal databases agree");
    let wrong = dice.pick(&nodes);
    fixture.database(wrong).digest_offset = 1;
    fixture.write_many(leader, 1);
    fixture.wait(1);
    assert_eq!(diverged(&fixture), nodes.map(|node| node == wrong), "only {wrong} differs");
    assert_ne!(fixture.leader(), Some(wrong), "an overruled leader hands over");
}

/// A batch has one version, also at a node that applies late.
fn versions(dice: &mut Dice) {
    let (mut fixture, nodes @ [other, _, slow]) = Fixture::new(|_| {});
    nodes.into_iter().for_each(|node| fixture.restart_with(node, |config, _, _| config.max_version = 1));
    fixture.event(slow, Event::Hold(Part::Writer));
    let counts = [1 + dice.index(3), 1 + dice.index(3)];
    fixture.write_many(other, counts[0]);
    fixture.wait(3);
    fixture.write_many(other, counts[1]);
    fixture.event(slow, Event::Resume(Part::Writer));
    let batches =
        fixture.jobs(slow).filter_map(|job| if let Job::Apply(batch) = job { Some(batch) } else { None });
    let found: Vec<_> = batches.flat_map(|batch| batch.commands.iter().map(|_| batch.version)).collect();
    assert_eq!(found, [vec![0; counts[0]], vec![1; counts[1]]].concat(), "the version of each command");
    fixture.cluster.application = None;
    fixture.restart_with(slow, |config, _, _| config.max_version = 0);
    assert_eq!(fixture.host(slow).halt(), Some(Halt::UnsupportedVersion(1)));
}

fn set_reusable_bytes(fixture: &mut Fixture, node: NodeId, bytes: u64) {
    fixture.cluster.node_mut(node).machine.database.reusable_bytes = bytes;
}

/// The quota reserves three times the state, but counts the reusable part of its files only once, and no
/// checkpoint twice. A node without room repeats its sync.
fn quota(dice: &mut Dice) {
    let interval = ms(100);
    let (mut fixture, [leader, follower, _]) = Fixture::new(|config| config.clock_interval = interval);
    // A quarter of the disk is the reserve.
    let (state_bytes, reusable_bytes, fits) = dice.pick(&[
        (24 * MIB, 0, true),
        (26 * MIB, 0, false),
        (30 * MIB, 9 * MIB, true),
        (30 * MIB, 6 * MIB, false),
    ]);
    fixture.set_state_bytes(leader, state_bytes);
    set_reusable_bytes(&mut fixture, leader, reusable_bytes);
    fixture.write_many(leader, 1);
    fixture.report_space(leader, 0, 100 * MIB - state_bytes);
    let full = Err(Error::NotApplied(Cause::DiskFull(leader)));
    assert_eq!(fixture.write(leader), if fits { Ok(2) } else { full });
    if fits {
        let is_backing_up = dice.one_in(2);
        let on_disk = &mut fixture.cluster.node_mut(leader).machine.on_disk;
        on_disk.set_backing_up(is_backing_up);
        fixture.report_space(leader, 0, 100 * MIB - state_bytes * 2);
        assert_eq!(
            fixture.write(leader),
            if is_backing_up { Ok(3) } else { full },
            "a checkpoint has its room"
        );
    } else {
        fixture.advance(interval * 5);
        let before = fixture.count(leader, &Job::Sync);
        fixture.advance(interval * 32);
        let syncs = (fixture.count(leader, &Job::Sync) - before, fixture.count(follower, &Job::Sync));
        assert_eq!(syncs, (2, 0), "a full node syncs once in sixteen intervals");
    }
}

/// A copy begins only if its files and its chunks fit. A marker frees a copy even on a full disk, if it fits itself.
fn room_for_a_copy(dice: &mut Dice) {
    let (mut fixture, [leader, _, lagging]) = Fixture::lagging(|_| {});
    // A copy omits the reusable part of the files.
    let reusable_bytes = dice.pick(&[0, 10 * MIB]);
    fixture.set_state_bytes(leader, 100 * MIB + reusable_bytes);
    set_reusable_bytes(&mut fixture, leader, reusable_bytes);
    fixture.write_many(leader, 1);
    let free_bytes = 200 * MIB - dice.below(2);
    fixture.report_space(leader, 0, free_bytes);
    fixture.event(lagging, Event::Hold(Part::Writer));
    fixture.event(lagging, Event::Isolate(false));
    fixture.advance(ms(500));
    let fits = free_bytes == 200 * MIB;
    let reports = fixture.count(leader, &Job::ReportNoRoom { needed_bytes: 200 * MIB, free_bytes });
    assert_eq!(
        (fixture.host(lagging).stores_copy(), reports > 0),
        (fits, !fits),
        "with {free_bytes} free bytes"
    );
    if fits {
        let (free_bytes, fits_marker) = dice.pick(&[(MIB, true), (4 * KIB, true), (4 * KIB - 1, false)]);
        fixture.report_space(lagging, 100 * MIB, free_bytes);
        fixture.event(lagging, Event::Resume(Part::Writer));
        assert_eq!(fixture.host(lagging).stores_copy(), !fits_marker, "with {free_bytes} bytes for a marker");
    }
}

/// A marker replaces a damaged entry once that is applied, and a damaged copy at once.
fn damage(dice: &mut Dice) {
    let (mut fixture, [leader, _, lagging]) = Fixture::lagging(|_| {});
    if dice.one_in(2) {
        fixture.event(leader, Event::Hold(Part::Writer));
        fixture.submit(leader, 0);
        fixture.cluster.deliver_all();
        let index = fixture.host(leader).replica.raft().last().index;
        fixture.event(leader, Event::Call(Request::Damaged { log: raft::LOG, index: index.0 }));
        fixture.event(leader, Event::Resume(Part::Writer));
        let host = fixture.host(leader);
        assert_eq!(
            (host.replica.raft().log_start().index, host.database.durable.last().index),
            (index, index)
        );
        return;
    }
    begin_copy(&mut fixture, leader, lagging);
    fixture.event(lagging, Event::Hold(Part::Store));
    fixture.event(leader, Event::Resume(Part::Copier));
    let Some(&Cell::Snapshot { chunks, .. }) = fixture.host(leader).store.get(raft::SNAPSHOT) else {
        panic!("no copy")
    };
    fixture.event(leader, Event::Call(Request::Damaged { log: chunks, index: 2 }));
    assert!(!fixture.host(leader).stores_copy(), "a damaged copy is not sent");
    fixture.event(lagging, Event::Resume(Part::Store));
    fixture.wait(2);
    assert_eq!(
        (fixture.count(leader, &Job::Checkpoint), fixture.rows(lagging)),
        (2, 30),
        "the copy is made again"
    );
}
