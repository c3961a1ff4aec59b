//! Slow and failed batches, their bounds, versions and digests.

use std::time::Duration;

use quorate::replicated::{Cause, Error, Halt, Notice};

use super::fixture::{Fixture, KIB, MIB};
use super::host::{Event, Outage, Part, Report};
use super::internal::replicated::Condition;
use super::internal::replicated::disk::{EncodedBatch, Job};

fn batches(fixture: &Fixture, node: quorate::id::NodeId) -> impl Iterator<Item = &EncodedBatch> {
    fixture.jobs(node).filter_map(|job| if let Job::Apply(batch) = job { Some(batch) } else { None })
}

#[test]
fn a_long_batch_deposes_nobody_and_hands_over_after_a_minute() {
    let (mut fixture, [leader, follower, _]) = Fixture::new(|_| {});
    let term = fixture.host(leader).replica.raft().term();
    fixture.event(leader, Event::Hold(Part::Writer));
    assert_eq!(fixture.write(leader), Err(Error::Unknown(Cause::TimedOut)));
    assert_eq!(fixture.write(follower), Ok(2));
    fixture.wait(50);
    assert_eq!((fixture.leader(), fixture.host(leader).replica.raft().term()), (Some(leader), term));
    let condition = fixture.host(leader).on_disk.condition(Condition::Ready, fixture.cluster.now);
    assert!(
        matches!(condition, Condition::Applying(time) if time > Duration::from_secs(50)),
        "{condition:?}"
    );

    fixture.wait(7);
    assert!(fixture.leader().is_some_and(|successor| successor != leader));
    fixture.event(leader, Event::Resume(Part::Writer));
    assert_eq!(fixture.read(leader), Ok(2));
}

#[test]
fn entries_behind_a_slow_batch_stay_in_the_log() {
    let (mut fixture, [leader, slow, _]) = Fixture::new(|_| {});
    fixture.event(slow, Event::Hold(Part::Writer));
    for _ in 0..24 {
        let id = fixture.submit(leader, 400 * KIB);
        assert!(fixture.result(leader, id).is_ok());
    }
    let replica = &fixture.host(slow).replica;
    let delivered = replica.raft().applying().0 - replica.applied().0;
    assert!(delivered * 400 * KIB < 6 * MIB, "{delivered} entries are in memory");
    assert_eq!(replica.raft().commit(), fixture.host(leader).replica.raft().commit());

    // No heartbeat is needed to continue.
    fixture.event(slow, Event::Resume(Part::Writer));
    assert_eq!(fixture.rows(slow), 24);
    assert_eq!(batches(&fixture, slow).map(|batch| batch.commands.len()).max(), Some(3));
}

#[test]
fn writes_that_time_out_do_not_pile_up_behind_a_batch() {
    let (mut fixture, [leader, follower, _]) = Fixture::new(|config| {
        config.max_pending_requests = 1;
        config.request_timeout = config.retry_interval;
    });
    fixture.event(leader, Event::Hold(Part::Writer));
    for _ in 0..16 {
        assert!(fixture.write(leader).is_err());
    }
    // The first write retains the only place of the window. The other entries are probes.
    assert_eq!(fixture.rows(follower), 1);
    let replica = &fixture.host(leader).replica;
    let backlog = replica.raft().commit().0 - replica.applied().0;
    assert!((4..=8).contains(&backlog), "{backlog}");
}

#[test]
fn a_node_with_a_long_backlog_begins_no_write() {
    let (mut fixture, [leader, follower, _]) = Fixture::new(|config| config.max_pending_requests = 1);
    fixture.event(leader, Event::Hold(Part::Writer));
    fixture.write_many(follower, 8);
    assert_eq!(fixture.write(leader), Err(Error::NotApplied(Cause::TimedOut)));
    assert_eq!(fixture.rows(follower), 8);
}

#[test]
fn a_failed_batch_stops_only_its_node_until_a_restart() {
    for steps_before_failure in [0, 1] {
        let (mut fixture, [leader, follower, _]) = Fixture::new(|_| {});
        fixture.write_many(leader, 1);
        let stamped = fixture.host(leader).database.current.last().index;
        fixture.event(leader, Event::Hold(Part::Writer));
        let id = fixture.submit(leader, 0);
        fixture.cluster.deliver_all();
        // The transaction may have committed before its call fails.
        (0..steps_before_failure).for_each(|_| fixture.event(leader, Event::Advance(Part::Writer)));
        fixture.event(leader, Event::Break(Part::Writer));
        (0..2).for_each(|_| fixture.event(leader, Event::Advance(Part::Writer)));
        assert_eq!(fixture.host(leader).halt(), Some(Halt::StateFailed(stamped)));
        assert_eq!(fixture.answer(leader, id), Some(Err(Error::Unknown(Cause::Stopped))));
        assert_eq!(fixture.read(leader), Err(Error::NotApplied(Cause::Stopped)));

        fixture.wait(1);
        assert_eq!(fixture.write(follower), Ok(3));
        fixture.event(leader, Event::Resume(Part::Writer));
        fixture.event(leader, Event::Restart(Outage::Kill));
        assert_eq!(fixture.read(leader), Ok(3));
    }
}

#[test]
fn a_batch_has_one_version_and_an_older_release_refuses_it() {
    let (mut fixture, nodes @ [_, _, slow]) = Fixture::new(|_| {});
    fixture.write_many(slow, 1);
    for node in nodes {
        fixture.restart_with(node, |config, _, _| config.max_version = 1);
    }
    fixture.event(slow, Event::Hold(Part::Writer));
    let other = nodes[0];
    fixture.write_many(other, 2);
    assert_eq!(fixture.host(other).replica.status().version, 0);
    fixture.wait(4);
    assert_eq!(fixture.host(other).replica.status().version, 1);
    fixture.write_many(other, 2);
    fixture.event(slow, Event::Resume(Part::Writer));
    let versions = batches(&fixture, slow).flat_map(|batch| batch.commands.iter().map(|_| batch.version));
    assert_eq!(versions.collect::<Vec<_>>(), [0, 0, 1, 1]);

    fixture.restart_with(slow, |config, _, _| config.max_version = 0);
    assert_eq!(fixture.host(slow).halt(), Some(Halt::UnsupportedVersion(1)));
}

#[test]
fn a_digest_finds_the_database_that_differs() {
    let (mut fixture, nodes @ [leader, slow, wrong]) = Fixture::new(|_| {});
    let has_alarm = |fixture: &Fixture, node| {
        let is_alarm = |report: &Report| matches!(report, Report::Notice(Notice::Diverged { .. }));
        fixture.cluster.node(node).notices().iter().any(is_alarm)
    };
    // A node with longer batches computes its digest after the same entry.
    fixture.event(slow, Event::Hold(Part::Writer));
    fixture.write_many(leader, 2);
    fixture.wait(1);
    fixture.write_many(leader, 2);
    fixture.event(slow, Event::Resume(Part::Writer));
    fixture.wait(2);
    assert!(batches(&fixture, slow).any(|batch| batch.wants_digest));
    assert!(!nodes.iter().any(|node| has_alarm(&fixture, *node)));

    fixture.database(wrong).digest_offset = 1;
    fixture.write_many(leader, 1);
    fixture.wait(3);
    assert_eq!(
        nodes.map(|node| fixture.host(node).replica.status().diverged.is_some()),
        [false, false, true]
    );
}
