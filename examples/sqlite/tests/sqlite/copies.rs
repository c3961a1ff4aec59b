//! Copies for followers, and the readers of a database that a copy replaces.

use example_support::wait;
use quorate::driver::service::Event;

use crate::fixture::Fixture;
use crate::tally::{Change, Fault};

#[test]
fn no_copy_is_made_until_a_follower_returns() {
    let mut fixture = Fixture::started(3);
    fixture.stop(3);
    fixture.write(1, &Change::Add(5));
    // Both nodes have each entry before it commits, so not even a stall makes one of them need a copy.
    (0..3).for_each(|_| fixture.compact(&[1, 2]));
    assert_eq!(fixture.checkpoints(), 0);

    fixture.start(3);
    fixture.expect_sum(5);
    assert!(fixture.checkpoints() > 0);
    fixture.write(3, &Change::Add(1));
    fixture.expect_sum(6);
}

#[test]
fn an_old_guard_retains_its_directory() {
    let mut fixture = Fixture::started(3);
    fixture.write(1, &Change::Add(1));
    fixture.expect_sum(1);
    fixture.stop(3);
    fixture.write(1, &Change::Add(1));
    fixture.compact(&[1, 2]);

    // Node 3 starts alone, so its guard precedes the copy.
    fixture.stop(1);
    fixture.stop(2);
    fixture.start(3);
    let old = wait("a local read", || fixture.node(3).local_reader().wait().ok());
    fixture.start(1);
    fixture.start(2);
    let new = fixture.reader(3);
    assert_eq!((old.sum(), new.sum()), (1, 2));

    let directory = old.directory.clone();
    assert!(directory.exists() && directory != new.directory);
    drop(old);
    wait("the old directory to vanish", || (!directory.exists()).then_some(()));
}

#[test]
fn a_failed_copy_is_reported_and_repeated() {
    let mut fixture = Fixture::started(3);
    fixture.stop(3);
    fixture.write(1, &Change::Add(5));
    fixture.compact(&[1, 2]);
    [1, 2].into_iter().for_each(|id| fixture.controls(id).set(Some(Fault::EmptyCopy)));
    let failure = fixture.back_up(1).unwrap_err().to_string();
    assert!(failure.contains("its stamp is missing"), "{failure}");

    let before = [1, 2].map(|id| fixture.checkpoints_of(id));
    fixture.start(3);
    let has_tried = |(id, before): (u64, u64)| (fixture.checkpoints_of(id) > before + 1).then_some(id);
    let leader = wait("a second attempt", || (1..).zip(before).find_map(has_tried));
    [1, 2].into_iter().for_each(|id| fixture.controls(id).set(None));
    fixture.expect_sum(5);

    let leader = fixture.node(leader).clone();
    leader.shutdown_now();
    let is_report = |event| matches!(event, Event::NeedsOperator { description, .. } if description.contains("`checkpoint`"));
    assert!(std::iter::from_fn(|| leader.next_event()).any(is_report));
}
