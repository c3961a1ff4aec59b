//! Nodes under the paused clock of tokio.

use std::path::Path;
use std::time::Duration;

use quorate::driver::link::MemoryNetwork;
use quorate::driver::service::{Service, Setup};
use quorate::driver::{self, MemoryStore, Options, Runtime};
use quorate::durable::Record;
use quorate::id::{CellId, ClusterId, NodeId};
use quorate::machine::{Effect, Release};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::testing::conformance::{Observation, Probe};
use quorate::time::Delay;

use crate::tally::identity;

const HOUR: Duration = Duration::from_secs(3600);

fn paused(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.unwrap().block_on(test);
}

#[test]
fn timers_take_virtual_time_and_writes_take_none() {
    paused(write_and_wait());
}

async fn write_and_wait() {
    let mut options = Options::new(identity(1));
    options.runtime = Runtime::Tokio(tokio::runtime::Handle::current());
    let store = MemoryStore::new();
    let (handle, notices) = driver::start::<Probe, _>(options, (), 0, store.clone()).unwrap();
    assert!(matches!(notices.recv_async().await, Some(Observation::Started(..))));
    // The clock can jump only while the runtime is idle, so the write must last until then.
    store.pause_writes();
    std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(300));
        store.resume_writes();
    });
    let script = vec![
        Effect::SetTimer { timer: 1, after: Delay::exactly(HOUR) },
        Effect::Persist(Record::Put { cell: CellId(0), value: 1 }),
        Effect::Notify { notice: Observation::Mark(1), release: Release::AfterPersist },
    ];
    let began = tokio::time::Instant::now();
    handle.request(script).unwrap();
    assert_eq!(notices.recv_async().await, Some(Observation::Mark(1)));
    assert_eq!(began.elapsed(), Duration::ZERO);
    let expiry = tokio::time::timeout(2 * HOUR, notices.recv_async()).await;
    assert!(matches!(expiry, Ok(Some(Observation::Expired(1, after))) if after >= HOUR), "{expiry:?}");
    handle.shutdown();
    handle.join_async().await.unwrap();
}

/// Its snapshots take real time on their thread.
#[derive(Default)]
struct SlowCopy;

impl StateMachine for SlowCopy {
    type Command = Vec<u8>;
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = [(); 1];

    fn apply(&mut self, _: Index, _: Vec<u8>) {}

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> [(); 1] {
        std::thread::sleep(Duration::from_millis(300));
        [()]
    }

    fn restore(&mut self, (): ()) {}
}

fn single(directory: &Path) -> Service<SlowCopy> {
    let me = NodeId(1);
    let mut setup =
        Setup::new(ClusterId(1), me, [(me, "n1:1")]).with_link(MemoryNetwork::new().link(me)).on_tokio();
    setup.config.compact_after_bytes = 4000;
    setup.create(directory).unwrap();
    setup.start(directory).unwrap()
}

#[test]
fn a_snapshot_takes_no_virtual_time() {
    paused(async {
        let directory = tempfile::tempdir().unwrap();
        let node = single(directory.path());
        for _ in 0..12 {
            assert_eq!(node.write(vec![1; 1000]).await, Ok(()));
        }
        assert!(node.status().await.unwrap().snapshots_saved > 0);
    });
}

#[test]
fn a_join_takes_no_virtual_time() {
    paused(async {
        for _ in 0..20 {
            let directory = tempfile::tempdir().unwrap();
            let node = single(directory.path());
            node.write(Vec::new()).await.unwrap();
            node.shutdown();
            assert!(matches!(tokio::time::timeout(HOUR, node.join_async()).await, Ok(Ok(()))));
        }
    });
}
