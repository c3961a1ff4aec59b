//! Nodes under the paused clock of tokio.

use std::time::Duration;

use quorate::driver::{self, MemoryStore, Options, Runtime};
use quorate::durable::Record;
use quorate::id::CellId;
use quorate::machine::{Effect, Release};
use quorate::testing::conformance::{Observation, Probe};
use quorate::time::Delay;

use crate::tally::identity;

const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn timers_take_virtual_time_and_writes_take_none() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.unwrap().block_on(write_and_wait());
}

async fn write_and_wait() {
    let mut options = Options::new(identity(1));
    options.runtime = Runtime::Tokio(tokio::runtime::Handle::current());
    let (handle, notices) = driver::start::<Probe, _>(options, (), 0, MemoryStore::new()).unwrap();
    assert!(matches!(notices.recv_async().await, Some(Observation::Started(..))));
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
