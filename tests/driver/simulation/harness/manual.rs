//! What the manual says that a simulation finds and allows.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Instant;

use quorate::coordination::Fence;
use quorate::driver::coordination::KeyspaceNode;
use quorate::testing::simulation::{FaultKind, FaultMix, Simulation};

use super::reports::assert_fails;
use super::{MILLISECOND, SECOND};

/// Two workers increment a counter under a lock, as the manual describes. They check the fence before they
/// read, but not before they write, so a pause that outlasts the lease loses an update.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn the_seeds_of_the_manual_find_the_lost_update() {
    assert_fails(Simulation::new(0..5), "another worker has written meanwhile", async |sim| {
        let nodes = sim.keyspace(3);
        let fence = RefCell::new(Fence::default());
        let counter = Cell::new(0);
        let increment = async |node: &KeyspaceNode| {
            let guard = node.lock("counter").ttl(2 * SECOND).await.ok()?;
            fence.borrow_mut().admit(guard.token()).ok()?;
            let read = counter.get();
            sim.delay(SECOND).await;
            assert_eq!(counter.replace(read + 1), read, "another worker has written meanwhile");
            guard.release().await.ok()
        };
        let worker = async |_| {
            while sim.faults_continue() {
                _ = nodes.any().call(&increment).await;
                sim.delay(SECOND).await;
            }
        };
        sim.with_fault_mix(FaultMix::only([FaultKind::Pause]), sim.concurrently(2, worker)).await;
    });
}

#[test]
fn a_lock_of_tokio_is_deterministic() {
    Simulation::new(0..3).repeat_first(3).run(async |sim| {
        let turns = Arc::new(tokio::sync::Mutex::new(Vec::new()));
        let tasks = Vec::from_iter((0..8).map(|number| {
            let turns = Arc::clone(&turns);
            sim.spawn(async move {
                let mut turns = turns.lock().await;
                sim.delay(MILLISECOND).await;
                sim.note(number);
                turns.push(number);
            })
        }));
        for task in tasks {
            task.await.unwrap();
        }
        assert_eq!(turns.lock().await.len(), 8);
    });
}

#[test]
fn receivers_of_a_watch_reproduce_as_tasks_or_clients() {
    Simulation::new(0..1).run(async |sim| {
        let (sender, receiver) = tokio::sync::watch::channel(0);
        let follow = |number: usize| {
            let mut receiver = receiver.clone();
            async move {
                while receiver.changed().await.is_ok() {
                    sim.note(number);
                }
            }
        };
        for number in 0..40 {
            sim.spawn(follow(number));
        }
        sim.spawn(async move {
            for value in 0..10 {
                sim.sleep(SECOND).await;
                sender.send(value).unwrap();
            }
        });
        sim.concurrently(40, follow).await;
    });
}

#[test]
fn must_reach_shows_a_timeout_by_the_real_clock() {
    let simulation = Simulation::new(0..1).must_reach(["real", "virtual"]);
    assert_fails(simulation, "no run has reached [\"real\"]", async |sim| {
        let timeout = 600 * SECOND;
        let began = Instant::now();
        sim.sleep(2 * timeout).await;
        if began.elapsed() > timeout {
            sim.count("real");
        }
        if sim.now() > timeout {
            sim.count("virtual");
        }
    });
}
