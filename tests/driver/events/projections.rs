//! Projections on real nodes, and windows over event time.

use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use quorate::driver::events::{EventNode, ProjectionError, Projector};
use quorate::events::projection::{Batch, Change, Checkpoint, Slot, View};
use quorate::events::window::{Tumbling, WindowError};
use quorate::events::{EventError, EventLog, EventPosition, ExpectedVersion};
use quorate::id::ClusterId;
use quorate::wire::Encoding;

use crate::fixture::{Cluster, Host, PATIENCE, event, eventually};

/// The positions of the applied events.
#[derive(Clone, Default)]
struct Tables {
    live: Vec<EventPosition>,
    rebuilt: Vec<EventPosition>,
    checkpoint: Checkpoint,
    /// The transaction that applies this event fails.
    fails_at: Option<EventPosition>,
}

#[derive(Clone, Default)]
struct Database(Arc<Mutex<Tables>>);

impl View for Database {
    type Error = &'static str;

    async fn update(&mut self, batch: Batch<'_>) -> Result<Checkpoint, &'static str> {
        let mut committed = self.0.lock().unwrap();
        let mut tables = committed.clone();
        let (changes, checkpoint) = batch.plan(tables.checkpoint);
        for change in changes {
            match change {
                Change::Reset => tables.rebuilt.clear(),
                Change::Apply(_, event) if tables.fails_at == Some(event.position) => return Err("failed"),
                Change::Apply(Slot::Live, event) => tables.live.push(event.position),
                Change::Apply(Slot::Rebuilt, event) => tables.rebuilt.push(event.position),
                Change::Swap => tables.live = std::mem::take(&mut tables.rebuilt),
            }
        }
        tables.checkpoint = checkpoint.to_string().parse().unwrap();
        *committed = tables;
        Ok(checkpoint)
    }
}

impl Database {
    fn tables(&self) -> Tables {
        self.0.lock().unwrap().clone()
    }

    fn project(
        &self,
        node: &EventNode,
        version: u32,
    ) -> (Projector, JoinHandle<ProjectionError<&'static str>>) {
        let projector = Projector::new(node, version);
        let (runner, mut view) = (projector.clone(), self.clone());
        (projector, thread::spawn(move || runner.run(&mut view).wait().unwrap_err()))
    }
}

fn append(node: &EventNode) -> EventPosition {
    node.append("stream", ExpectedVersion::Any, [event(0)]).wait().unwrap().position
}

fn wait(projector: &Projector, position: EventPosition) -> Result<(), ProjectionError> {
    projector.wait_for(position).wait_timeout(PATIENCE).unwrap()
}

#[test]
fn three_runners_apply_each_write_once_before_its_wait_ends() {
    let (cluster, database) = (Cluster::new(), Database::default());
    let runners = cluster.nodes.each_ref().map(|node| database.project(node, 1).0);
    let mut written = Vec::new();
    for round in 0..12 {
        written.push(append(&cluster.nodes[round % 3]));
        wait(&runners[(round + 1) % 3], written[round]).unwrap();
        assert_eq!(database.tables().live, written);
    }
    let forged = wait(&runners[0], EventPosition(99));
    assert!(matches!(forged, Err(ProjectionError::Log(EventError::PositionAhead { .. }))));
}

#[test]
fn a_failed_rebuild_leaves_the_live_view_and_resumes() {
    let (directory, database) = (tempfile::tempdir().unwrap(), Database::default());
    let node = EventNode::open(&directory).unwrap();
    let (old, old_runner) = database.project(&node, 1);
    let mut written = vec![append(&node), append(&node)];
    wait(&old, written[1]).unwrap();

    database.0.lock().unwrap().fails_at = Some(written[1]);
    let (failed, runner) = database.project(&node, 2);
    assert_eq!(runner.join().unwrap(), ProjectionError::View("failed"));
    written.push(append(&node));
    assert_eq!(wait(&failed, written[2]), Err(ProjectionError::NotRunning));
    wait(&old, written[2]).unwrap();
    assert_eq!(database.tables().checkpoint.to_string(), "1@3,2@0");

    database.0.lock().unwrap().fails_at = None;
    let (new, _) = database.project(&node, 2);
    eventually("the views are swapped", || database.tables().checkpoint.version() == 2);
    written.push(append(&node));
    wait(&new, written[3]).unwrap();
    assert!(matches!(old_runner.join().unwrap(), ProjectionError::Superseded { version: 1, .. }));
    assert_eq!(database.tables().live, written);
    node.close().unwrap();
}

#[test]
fn a_view_with_lost_events_stops_until_it_is_rebuilt() {
    let (host, heir, database) =
        (Host::new(ClusterId(1), 1), Host::new(ClusterId(2), 1), Database::default());
    let (node, backup) = (host.start(host.setup(&[])), host.data().with_file_name("backup"));
    let retained = append(&node);
    node.service().backup(&backup, |_, _| {}).unwrap();
    let lost = append(&node);
    wait(&database.project(&node, 1).0, lost).unwrap();
    node.close().unwrap();

    let _ = heir.setup(&[]).restore::<EventLog>(&backup, heir.data(), |_, _| {}).unwrap();
    let node = heir.start(heir.setup(&[]));
    let is_lost = EventError::PositionLost { position: lost, retained };
    assert_eq!(database.project(&node, 1).1.join().unwrap(), is_lost.clone().into());
    let (rebuilt, _) = database.project(&node, 2);
    wait(&rebuilt, retained).unwrap();
    assert_eq!(database.tables().live, [retained]);
    wait(&rebuilt, append(&node)).unwrap();
    assert_eq!(wait(&rebuilt, lost), Err(is_lost.into()));
    node.close().unwrap();
}

#[test]
fn a_checkpoint_reads_only_its_own_text() {
    for text in ["0@0", "2@41", "2@18446744073709551615,3@17"] {
        assert_eq!(text.parse::<Checkpoint>().unwrap().to_string(), text);
    }
    for text in ["", "41", "2@", "2@-1", "2@41,2@17", "1@1,2@2,3@3"] {
        assert!(text.parse::<Checkpoint>().is_err(), "{text}");
    }
}

#[test]
fn each_event_is_in_one_window_or_is_late() {
    let mut windows =
        Tumbling::<Vec<u64>>::new(Duration::from_millis(70), Duration::from_millis(30)).unwrap();
    let (mut closed, mut accepted, mut late) = (Vec::new(), 0, 0);
    for number in 0..2000_u64 {
        let millis = number * 5 + number * number * 7919 % 401;
        match windows.add(Duration::from_millis(millis), |times| times.push(millis)) {
            Ok(now_closed) => {
                closed.extend(now_closed);
                accepted += 1;
            }
            Err(WindowError::Late { .. }) => late += 1,
            Err(error) => panic!("{error}"),
        }
        windows = Encoding::decode(&Encoding::SelfDescribing.encode(&windows).unwrap()).unwrap();
    }
    closed.extend(windows.advance(Duration::MAX));
    assert!(closed.is_sorted_by(|one, next| one.end <= next.start));
    for window in &closed {
        assert!(window.value.iter().all(|time| u128::from(time / 70 * 70) == window.start.as_millis()));
    }
    assert_eq!(closed.iter().map(|window| window.value.len()).sum::<usize>(), accepted);
    assert!(late > 0 && accepted > late, "{late} are late");
}

#[test]
fn a_wrong_date_makes_no_other_event_late() {
    let seconds = Duration::from_secs;
    let mut windows = Tumbling::<u8>::new(seconds(10), seconds(0)).unwrap();
    let mut add = |time| windows.add(seconds(time), |count| *count += 1).map(|closed| closed.len());
    assert_eq!(
        [4_000_000_000, 1, 2, 4_000_000_000, 3, 11, 12, 13].map(&mut add),
        [0, 0, 0, 0, 0, 0, 0, 1].map(Ok)
    );
    assert!(matches!(add(u64::MAX), Err(WindowError::TooFarAhead { .. })));

    let mut windows = Tumbling::<u8>::new(seconds(1), Duration::MAX).unwrap();
    let refused = (0..5000).find_map(|time| windows.add(seconds(time), |_| {}).err());
    assert_eq!(refused, Some(WindowError::Full { time: seconds(4096) }));
    assert_eq!(Tumbling::<u8>::new(seconds(0), seconds(0)), Err(WindowError::ZeroWidth));
}

/// Users store this value in their views.
#[test]
fn windows_have_the_golden_bytes() {
    let mut windows = Tumbling::<u8>::new(Duration::from_secs(10), Duration::from_secs(2)).unwrap();
    windows.add(Duration::from_secs(31), |count| *count = 7).unwrap();
    windows.advance(Duration::from_secs(25));
    let bytes = Encoding::Postcard.encode(&windows).unwrap();
    assert_eq!(bytes, [1, 0x0a, 0, 2, 0, 3, 1, 0x1f, 0, 0x17, 0, 1, 0x1e, 0, 0x28, 0, 7]);
}
