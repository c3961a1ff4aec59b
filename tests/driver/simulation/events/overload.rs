//! More appends than a node accepts at a time.

use quorate::driver::events::EventNode;
use quorate::events::{ExpectedVersion, NewEvent};
use quorate::testing::simulation::Fault;

use super::fixture::{MOMENT, cluster_with, scripted};

const ACCEPTED: usize = 250;
const APPENDS: usize = 1500;

/// The node refuses each append beyond its limit once. If they then polled, it would refuse each about three
/// times.
#[test]
fn refused_appends_wait_without_polling() {
    scripted().run(async |sim| {
        let node = cluster_with(sim, 1, |setup| setup.options.limits.requests = ACCEPTED).any();
        let import = async |handle: &EventNode| {
            let append = || handle.append("s", ExpectedVersion::Any, [NewEvent::new("Counted", "")]);
            append().await.unwrap();
            sim.inject(Fault::SlowDisk(node.host(), MOMENT));
            let began = sim.now();
            // The node's background task retries an append whose reply is dropped.
            (0..APPENDS).for_each(|_| drop(append()));
            while !handle.stream_version("s").await.is_ok_and(|version| version.0 > APPENDS as u64) {
                sim.sleep(MOMENT).await;
            }
            let refusals = handle.health().failed_requests["full"];
            assert!(refusals < APPENDS as u64, "{refusals} refusals");
            assert!(sim.now() - began < 20 * MOMENT, "{:?}", sim.now() - began);
        };
        node.call(import).await.unwrap();
    });
}
