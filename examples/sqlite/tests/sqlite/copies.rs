//! Copies for followers, and the readers of a database that a copy replaces.

use std::sync::mpsc;
use std::{fs, io, thread};

use example_support::wait;
use quorate::driver::service::{BackupError, Event};

use crate::fixture::Fixture;
use crate::tally::{Change, Fault};

#[test]
fn no_copy_is_made_until_a_follower_returns() {
    let mut fixture = Fixture::started(3);
    fixture.outrun_node_3(Fixture::start);
    // Both nodes have each entry before it commits, so not even a stall makes one of them need a copy.
    (0..2).for_each(|_| fixture.compact(&[1, 2]));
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
    // The compaction is durable once a later entry is.
    fixture.write(1, &Change::Add(0));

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
    fixture.outrun_node_3(Fixture::start);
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

#[test]
fn a_stalled_backup_delays_no_follower() {
    let mut fixture = Fixture::started(3);
    fixture.outrun_node_3(Fixture::start);

    // Either node may lead. Each backup stalls after its first bytes, until its sender is dropped.
    let _resumers = [1, 2].map(|id| {
        let node = fixture.node(id).clone();
        let (stalled, has_stalled) = mpsc::channel();
        let (resume, resumed) = mpsc::channel::<()>();
        let mut stall = move |_, _| {
            let _ = stalled.send(());
            let _ = resumed.recv();
        };
        thread::spawn(move || {
            while let Err(BackupError::Request(_)) = node.backup_to(io::sink(), &mut stall) {
                if !node.health().is_live() {
                    return;
                }
            }
        });
        has_stalled.recv().unwrap();
        resume
    });
    fixture.start(3);
    fixture.expect_sum(5);
}

#[test]
fn files_that_shrink_later_end_a_lack_of_room() {
    let mut fixture = Fixture::created(1);
    let mut setup = fixture.setup(1);
    setup.config.max_disk_bytes = 100 << 20;
    fixture.start_with(1, setup).unwrap();
    let garbage = fixture.reader(1).directory.join("garbage");
    let is_full = || fixture.node(1).health().full_disk.is_some();

    // No batch follows either change, as with a compaction in the background.
    fs::File::create(&garbage).unwrap().set_len(30 << 20).unwrap();
    wait("a lack of room", || is_full().then_some(()));
    fs::remove_file(garbage).unwrap();
    wait("room", || (!is_full()).then_some(()));
    fixture.write(1, &Change::Add(1));
}
