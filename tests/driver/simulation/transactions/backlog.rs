//! More transactions arrive than the resources can serve at once.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use quorate::driver::transactions::{BranchId, Resource, ResourceError, Setup, Vote};
use quorate::testing::simulation::Sim;

use super::DIRECTORY;
use crate::queueing::Workers;

const SECOND: Duration = Duration::from_secs(1);
const TRANSFER: [(&str, u64); 2] = [("alice", 1), ("bob", 1)];

/// This is why `max_prepared` has no default.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_batch_of_4000_commits_at_resources_without_a_bound() {
    crate::scenario(0..1).repeat_first(0).run(async |sim| {
        let database = || Database::new(sim, 64, Duration::from_millis(40));
        let setup = Setup::new().resource("alice", database()).resource("bob", database());
        let transactions = setup.open(DIRECTORY).unwrap();
        let replies = Vec::from_iter((0..4000).map(|_| transactions.run(TRANSFER)));
        for reply in replies {
            reply.await.unwrap();
        }
    });
}

/// Bob serves 10 transfers a second.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_bounded_resource_serves_its_capacity_and_recovers() {
    crate::scenario(0..1).repeat_first(0).run(async |sim| {
        let database = |call_time| Bounded(Database::new(sim, 8, call_time));
        let setup = Setup::new().resource("alice", database(Duration::from_millis(1)));
        let setup = setup.resource("bob", database(Duration::from_millis(400)));
        let transactions = setup.on_event(drop).open(DIRECTORY).unwrap();
        let offer = async |per_second: u32| {
            let mut replies = Vec::new();
            for _ in 0..30 * per_second {
                replies.push(transactions.run(TRANSFER));
                sim.sleep(SECOND / per_second).await;
            }
            replies
        };
        let burst = offer(50).await;
        offer(5).await;

        let began = sim.now();
        transactions.run(TRANSFER).await.unwrap();
        assert!(sim.now() - began < 2 * SECOND, "a transfer still takes {:?}", sim.now() - began);
        let commits = burst.into_iter().filter_map(|reply| reply.wait().ok()).count();
        assert!(commits >= 300, "{commits} transfers commit in the time for 300");
    });
}

/// Each prepare, commit and abort occupies a worker.
struct Database {
    workers: Workers,
    call_time: Duration,
    prepared: Mutex<BTreeSet<String>>,
}

impl Database {
    fn new(sim: Sim, workers: usize, call_time: Duration) -> Self {
        Self { workers: Workers::new(sim, workers), call_time, prepared: Mutex::default() }
    }

    async fn end(&self, id: &BranchId) -> Result<(), ResourceError> {
        self.workers.work(self.call_time).await;
        self.prepared.lock().unwrap().remove(&id.to_string());
        Ok(())
    }
}

impl Resource<u64> for Database {
    async fn prepare(&self, id: &BranchId, _: &u64) -> Result<Vote, ResourceError> {
        self.workers.work(self.call_time).await;
        self.prepared.lock().unwrap().insert(id.to_string());
        Ok(Vote::Yes)
    }

    async fn commit(&self, id: &BranchId, _: &u64) -> Result<(), ResourceError> {
        self.end(id).await
    }

    async fn abort(&self, id: &BranchId) -> Result<(), ResourceError> {
        self.end(id).await
    }

    async fn prepared(&self, _: &str) -> Result<Vec<String>, ResourceError> {
        Ok(self.prepared.lock().unwrap().iter().cloned().collect())
    }
}

struct Bounded(Database);

impl Resource<u64> for Bounded {
    async fn prepare(&self, id: &BranchId, work: &u64) -> Result<Vote, ResourceError> {
        self.0.prepare(id, work).await
    }

    async fn commit(&self, id: &BranchId, work: &u64) -> Result<(), ResourceError> {
        self.0.commit(id, work).await
    }

    async fn abort(&self, id: &BranchId) -> Result<(), ResourceError> {
        self.0.abort(id).await
    }

    async fn prepared(&self, prefix: &str) -> Result<Vec<String>, ResourceError> {
        self.0.prepared(prefix).await
    }

    fn max_prepared(&self) -> Option<usize> {
        Some(50)
    }
}
