//! A node continues after a snapshot: with the sessions in it, and with the files of the latest copy.

use quorate::replicated::{CommandNumber, Request};

use super::database::command;
use super::fixture::{Fixture, short_log};
use super::host::{Event, Outage, Part};
use super::internal::replicated::disk::Job;

#[test]
fn a_retry_of_a_command_in_a_snapshot_runs_once() {
    let (mut fixture, [leader, follower, _]) = Fixture::new(short_log);
    let id = fixture.next_id();
    fixture.event(leader, Event::Call(Request::OpenSession { id }));
    fixture.wait(1);
    let session = fixture.cluster.application.as_ref().and_then(|judge| judge.session).unwrap();
    let number = Some(CommandNumber { session, number: 0, acknowledged: 0 });
    let value = fixture.next_id().0;
    let attempt = |fixture: &mut Fixture| {
        let id = fixture.next_id();
        fixture.event(leader, Event::Call(Request::Write { id, command: command(value, 0), number }));
        fixture.result(leader, id)
    };
    assert_eq!(attempt(&mut fixture), Ok(1));

    fixture.write_many(leader, 30);
    fixture.event(follower, Event::Restart(Outage::Kill));
    assert_eq!(attempt(&mut fixture), Ok(1));
    assert_eq!(fixture.read(follower), Ok(31));
}

#[test]
fn a_newer_copy_replaces_the_one_that_is_being_installed() {
    let (mut fixture, [leader, _, lagging]) = Fixture::lagging(|_| {});
    fixture.event(lagging, Event::Hold(Part::Writer));
    for copies in 1..=2 {
        fixture.event(lagging, Event::Isolate(false));
        fixture.wait(2);
        assert_eq!(fixture.count(leader, &Job::Checkpoint), copies);
        if copies == 1 {
            fixture.event(lagging, Event::Isolate(true));
            fixture.write_many(leader, 30);
        }
    }
    fixture.event(lagging, Event::Resume(Part::Writer));
    assert_eq!(fixture.read(lagging), Ok(60));
}
