//! The prepares of a former leader that still wait for the lock of a busy row.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::driver::transactions::{BranchId, Resource, ResourceError, Setup, Transactions, Vote};
use quorate::id::NodeId;
use quorate::testing::simulation::{Fault, Sim};

const SECOND: Duration = Duration::from_secs(1);
const CALLERS: usize = 8;

/// One row of a database. A prepare waits for its lock, and the outcome releases it.
#[derive(Clone)]
struct Row {
    sim: Sim,
    /// The branches that have asked for the lock, in order. The first one has it.
    queue: Arc<Mutex<Vec<String>>>,
    prepared: Arc<Mutex<BTreeSet<String>>>,
}

impl Resource<i64> for Row {
    async fn prepare(&self, id: &BranchId, _: &i64) -> Result<Vote, ResourceError> {
        let id = id.to_string();
        self.queue.lock().unwrap().push(id.clone());
        // As a database does, this goes on although its caller has left.
        while self.queue.lock().unwrap()[0] != id {
            self.sim.block_on(self.sim.sleep(SECOND / 100));
        }
        self.sim.block_on(self.sim.sleep(SECOND / 25));
        self.prepared.lock().unwrap().insert(id);
        Ok(Vote::Yes)
    }

    async fn commit(&self, id: &BranchId, _: &i64) -> Result<(), ResourceError> {
        self.abort(id).await
    }

    async fn abort(&self, id: &BranchId) -> Result<(), ResourceError> {
        if self.prepared.lock().unwrap().remove(&id.to_string()) {
            self.queue.lock().unwrap().remove(0);
        }
        Ok(())
    }

    async fn prepared(&self, _: &str) -> Result<Vec<String>, ResourceError> {
        Ok(self.prepared.lock().unwrap().iter().cloned().collect())
    }
}

/// The leader is isolated for 2 s, while a follower's callers change one row.
#[test]
fn a_deposed_leader_aborts_its_late_prepares() {
    // An election, and one scan: a prepare may return before its leader learns that it is deposed.
    const LIMIT: Duration = Duration::from_secs(8);
    crate::scenario(0..2).repeat_first(0).run(async move |sim| {
        let row = Row { sim, queue: Arc::default(), prepared: Arc::default() };
        let nodes = sim.nodes(3, move |boot| {
            let setup = Setup::replicated(boot.cluster(), NodeId(100), boot.me(), boot.members());
            if boot.is_first() {
                setup.create(boot.directory())?;
            }
            Ok(setup.shared("row", row.clone()).on_event(drop).open(boot.directory())?)
        });
        let known = async |node: &Transactions<i64>| {
            let health = node.cluster().unwrap().health();
            health.status.leader.filter(|_| health.is_ready()).ok_or("no leader")
        };
        let leader = nodes.retry(known).await;
        let follower = nodes.get(NodeId(leader.0 % 3 + 1));
        let fault_at = sim.now() + SECOND;
        let faults = sim.spawn(async move {
            sim.sleep(SECOND).await;
            sim.inject(Fault::Isolate(leader.into()));
            sim.sleep(2 * SECOND).await;
            sim.heal_all();
        });

        let pause = Cell::new(None);
        let caller = async |_| {
            while pause.get().is_none() {
                let began = sim.now();
                let result = follower.call(async |node| node.run([("row", 1)]).await).await.unwrap();
                if result.is_ok() && began > fault_at + SECOND / 10 {
                    pause.set(pause.get().or(Some(sim.now() - fault_at)));
                }
            }
        };
        sim.concurrently(CALLERS, caller).await;
        faults.await.unwrap();
        assert!(pause.get() < Some(LIMIT), "no commit for {:?}", pause.get());
    });
}
