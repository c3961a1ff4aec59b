//! Valid guards never outnumber the permits, and fencing tokens ascend.
//!
//! A guard promises its lock for the time that `remaining` returns. The promise binds until the release, even if its holder is paused or
//! killed. All promises are compared in true time, as if the holder had the slowest clock that the faults allow.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use quorate::coordination::keyspace::{Put, Revision, Txn};
use quorate::coordination::{LeaseTerms, RecipeError};
use quorate::driver::coordination::{KeyspaceNode, LockGuard};
use quorate::testing::simulation::{FaultMix, Sim, Simulation};

use super::fixture::{NODES, Node, SECOND, assert_margins, assert_recovered, cluster, eventually, in_time};

const LOCK: &str = "door";
const CONTENDERS: usize = 4;
const CHECKS_PER_TTL: u32 = 8;
const MILLION: u32 = 1_000_000;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_of_locks_and_semaphores() {
    let rare = [
        "lock: valid",
        "lock: written",
        "lock: lost",
        "lock: fenced",
        "lock: busy",
        "lock: timed out",
        "lock: held for a client",
    ];
    Simulation::new(0..20).must_reach(rare).run(async |sim| {
        let nodes =
            if sim.vary("has the preset", false, &[true]) { sim.keyspace(NODES) } else { cluster(sim).await };
        let door = Door::new(sim);
        let client = async |role| {
            if role == CONTENDERS {
                return in_time(sim, "the observer sees a free lock", observe(sim, &nodes.any())).await;
            }
            while sim.faults_continue() {
                if nodes.any().call(async |node| door.contend(node).await).await
                    == Ok(Err(RecipeError::TimedOut))
                {
                    sim.count("lock: timed out");
                }
                sim.delay(2 * SECOND).await;
            }
        };
        sim.with_faults(sim.concurrently(CONTENDERS + 1, client)).await;
        let writes = door.writes.take();
        assert!(door.permits > 1 || writes.values().is_sorted(), "a deposed holder has written: {writes:?}");

        assert_recovered(sim, &nodes).await;
        let leases = async || nodes.retry(async |node| node.status().await).await.leases;
        eventually(sim, "all leases have ended", async || leases().await == 0).await;
        for node in nodes.all() {
            let pass = async |node: &KeyspaceNode| {
                let guard = node.lock(LOCK).await?;
                assert!(guard.is_valid(), "a new guard is not valid, although the faults have ended");
                guard.release().await
            };
            let passed = node.call(pass).await;
            assert_eq!(passed, Ok(Ok(())));
        }
        assert_margins(sim, &nodes).await;
    });
}

/// Follows the oldest contender through the faults, until none is left after them.
async fn observe(sim: Sim, node: &Node) {
    let latest = Cell::new(Revision(0));
    let follow = async |node: &KeyspaceNode| {
        let mut observer = node.observe(LOCK);
        let mut oldest = observer.next().await?;
        while sim.faults_continue() || oldest.is_some() {
            if let Some(entry) = &oldest {
                let token = entry.create_revision();
                assert!(latest.replace(token) <= token, "an observer returns to the former holder {token}");
            }
            oldest = sim.timeout(SECOND, observer.next()).await.unwrap_or(Ok(oldest))?;
        }
        Ok::<_, RecipeError>(())
    };
    while node.call(&follow).await != Ok(Ok(())) {
        sim.delay(SECOND).await;
    }
}

#[test]
fn the_default_drift_is_within_the_default_clock_error() {
    let LeaseTerms { ttl, max_clock_error, .. } = LeaseTerms::default();
    assert!(on_slowest_clock(ttl - 2 * max_clock_error) < on_fastest_clock(ttl));
}

fn on_slowest_clock(duration: Duration) -> Duration {
    duration * MILLION / (MILLION - u32::from(FaultMix::default().max_drift_ppm))
}

fn on_fastest_clock(duration: Duration) -> Duration {
    duration * MILLION / (MILLION + u32::from(FaultMix::default().max_drift_ppm))
}

/// The resource that the lock protects.
struct Door {
    sim: Sim,
    permits: u32,
    ttl: Duration,
    /// The end of the promise to each token.
    promises: RefCell<BTreeMap<u64, Duration>>,
    last_token: Cell<u64>,
    /// The token of each fenced write.
    writes: RefCell<BTreeMap<Revision, u64>>,
}

impl Door {
    fn new(sim: Sim) -> Self {
        Self {
            sim,
            permits: sim.vary("permits", 1, &[1, 2]),
            ttl: sim.vary("ttl", 2 * SECOND, &[SECOND, 5 * SECOND]),
            promises: RefCell::default(),
            last_token: Cell::default(),
            writes: RefCell::default(),
        }
    }

    async fn contend(&self, node: &KeyspaceNode) -> Result<(), RecipeError> {
        let acquire = node.semaphore(LOCK, self.permits).ttl(self.ttl);
        let guard = match self.sim.random(0..8) {
            0 if self.permits == 1 => return self.hold_for_a_client(node).await,
            1 => acquire
                .if_free()
                .await?
                .ok_or(RecipeError::Busy)
                .inspect_err(|_| self.sim.count("lock: busy"))?,
            2 => acquire.timeout(self.ttl / 2).await?,
            _ => acquire.await?,
        };
        self.hold(&guard).await;

        // The holder writes even after a loss, as a paused one would.
        if !guard.is_valid() {
            self.sim.sleep(2 * self.ttl).await;
        }
        let token = guard.token().0;
        match node.txn(Txn::new().when(guard.held()).then(Put::new("room", ""))).await {
            Ok(outcome) if outcome.succeeded => {
                self.sim.count("lock: written");
                self.writes.borrow_mut().insert(outcome.revision, token);
            }
            Ok(_) => self.sim.count("lock: fenced"),
            Err(_) => {}
        }
        self.promises.borrow_mut().remove(&token);
        if self.sim.one_in(2) { guard.release().await } else { Ok(()) }
    }

    async fn hold(&self, guard: &LockGuard) {
        let mut is_lost = false;
        for _ in 0..=self.sim.random(0..u64::from(2 * CHECKS_PER_TTL)) {
            if guard.is_valid() {
                assert!(!is_lost, "a lost guard is valid again");
                let remaining = guard.remaining();
                if !remaining.is_zero() {
                    self.sim.count("lock: valid");
                }
                self.enter(guard.token().0, self.sim.now() + on_slowest_clock(remaining));
            } else if !is_lost {
                is_lost = true;
                self.sim.count("lock: lost");
            }
            if !self.sim.faults_continue() {
                return;
            }
            self.sim.sleep(self.ttl / CHECKS_PER_TTL).await;
        }
    }

    /// Acquires under the lease of a client that never renews. The lease must not end early.
    async fn hold_for_a_client(&self, node: &KeyspaceNode) -> Result<(), RecipeError> {
        let ttl = 2 * self.ttl;
        let until = self.sim.now() + on_fastest_clock(ttl);
        let lease = node.grant(ttl).await?;
        let entry = node.enqueue(LOCK, lease, "").await?;
        if self.sim.now() < until {
            self.sim.count("lock: held for a client");
            self.enter(entry.create_revision().0, until);
        }
        Ok(())
    }

    fn enter(&self, token: u64, until: Duration) {
        let now = self.sim.now();
        let mut promises = self.promises.borrow_mut();
        promises.retain(|_, until| *until > now);
        promises.insert(token, until);
        assert!(promises.len() <= self.permits as usize, "guards overlap at {now:?}: {promises:?}");
        let last = self.last_token.replace(token);
        assert!(self.permits > 1 || token >= last, "token {token} is valid after {last}");
    }
}
