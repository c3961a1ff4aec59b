//! Bugs of a state machine that a node only reports fail a run, although no caller notices them.

use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::testing::simulation::{Sim, Simulation};

use super::MILLISECOND;
use super::reports::assert_fails;

/// Its snapshot is either empty, or JSON, which postcard cannot read back.
#[derive(Default)]
struct Sum<const HAS_SNAPSHOT: bool>(u64);

impl<const HAS_SNAPSHOT: bool> StateMachine for Sum<HAS_SNAPSHOT> {
    type Command = u64;
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = Option<serde_json::Value>;

    fn apply(&mut self, _: Index, amount: u64) {
        self.0 += amount;
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Self::Snapshot {
        HAS_SNAPSHOT.then(|| self.0.into())
    }

    fn restore(&mut self, sum: serde_json::Value) {
        self.0 = sum.as_u64().unwrap();
    }

    fn digest(&self) -> Option<u64> {
        Some(self.0)
    }
}

async fn add<const HAS_SNAPSHOT: bool>(sim: Sim) {
    let nodes = sim.service::<Sum<HAS_SNAPSHOT>>(3);
    sim.with_faults(async {
        while sim.faults_continue() {
            nodes.retry(async |node| node.write(1).await).await;
            sim.delay(300 * MILLISECOND).await;
        }
    })
    .await;
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn diverged_replicas_fail_a_run() {
    assert_fails(Simulation::new(0..10), "replicas that have diverged", add::<false>);
}

#[test]
fn a_failed_snapshot_fails_a_run() {
    assert_fails(Simulation::new(0..10), "cannot save a snapshot", add::<true>);
}
