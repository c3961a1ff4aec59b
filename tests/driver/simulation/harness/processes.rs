//! Faults of processes, clocks and disks.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use quorate::driver::{Store, StoreError, WalStore};
use quorate::durable::{DurableState, Identity, Record};
use quorate::id::{CellId, ClusterId, NodeId};
use quorate::testing::simulation::{Down, Fault, Sim, SimNode, Simulation};

use super::{Idle, MILLISECOND, OnDrop, SECOND, idle_node, inject_soon, scripted};

const IDENTITY: Identity = Identity { cluster: ClusterId(1), node: NodeId(1) };
const CELL: CellId = CellId(0);
pub(super) const DIRECTORY: &str = "/simulated/store";

type Wal = WalStore<String, ()>;

pub(super) fn node_with_store(sim: Sim) -> SimNode<Idle> {
    let nodes = sim.nodes(1, |boot| {
        if boot.is_first() {
            Wal::create(DIRECTORY.as_ref(), IDENTITY, &[])?;
        }
        Ok(Idle)
    });
    nodes.any()
}

fn open() -> Result<Wal, StoreError> {
    Wal::open(DIRECTORY.as_ref(), IDENTITY)
}

/// Injects `fault`, and writes a value of this length.
pub(super) async fn write_under(
    sim: Sim,
    node: &SimNode<Idle>,
    fault: Fault,
    bytes: usize,
) -> Result<Result<(), StoreError>, Down> {
    let write = async |_: &Idle| {
        let mut store = open()?;
        sim.inject(fault);
        store.write(&[Record::Put { cell: CELL, value: "x".repeat(bytes) }])
    };
    node.call(write).await
}

pub(super) async fn has_value(node: &SimNode<Idle>) -> bool {
    node.started().await;
    node.call(async |_| open().unwrap().cell(CELL).unwrap().is_some()).await.unwrap()
}

#[test]
fn a_kill_ends_tasks_threads_and_calls() {
    scripted().run(async |sim| {
        let node = idle_node(sim);
        let woken = Arc::new(AtomicU32::new(0));
        inject_soon(sim, Fault::Kill(node.host()));
        let call = async |_: &Idle| {
            for blocks in [false, true] {
                let woken = Arc::clone(&woken);
                sim.spawn(async move {
                    let sleep = sim.sleep(SECOND);
                    if blocks {
                        sim.block_on(sleep);
                    } else {
                        sleep.await;
                    }
                    woken.fetch_add(1, Ordering::Relaxed)
                });
            }
            sim.block_on(sim.sleep(2 * SECOND));
        };
        assert_eq!(node.call(call).await, Err(Down::Killed));
        assert_eq!(node.call(call).await, Err(Down::NotRunning));
        node.started().await;
        assert_eq!(woken.load(Ordering::Relaxed), 0);
        assert_eq!(Arc::strong_count(&woken), 1, "the tasks are gone");

        assert_eq!(node.call(call).await, Ok(()));
        assert_eq!(woken.load(Ordering::Relaxed), 2);
        assert_eq!(node.starts(), 2);
    });
}

#[test]
fn a_pause_holds_up_calls_and_tasks() {
    scripted().run(async |sim| {
        let node = idle_node(sim);
        inject_soon(sim, Fault::Pause(node.host()));
        let nap = async move || {
            sim.sleep(SECOND).await;
            sim.now().as_secs()
        };
        let woken = node.call(async |_| {
            let task = sim.spawn(async move { nap().await });
            [nap().await, task.await.unwrap()]
        });
        assert_eq!(woken.await, Ok([10, 10]));
    });
}

#[test]
fn only_the_named_clock_drifts_and_steps() {
    scripted().run(async |sim| {
        let node = idle_node(sim);
        sim.inject(Fault::ClockDrift(node.host(), 250_000));
        node.call(async |_| sim.sleep(100 * SECOND).await).await.unwrap();
        assert_eq!(sim.now().as_secs(), 80);

        sim.heal_all();
        sim.inject(Fault::ClockAhead(node.host(), 5 * SECOND));
        let ours = sim.wall_clock();
        let theirs = node.call(async |_| sim.wall_clock()).await.unwrap();
        assert_eq!(theirs.duration_since(ours).unwrap().as_secs(), 25);

        sim.heal_all();
        let before = node.call(async |_| sim.wall_clock()).await.unwrap();
        sim.inject(Fault::ClockBehind(node.host(), 5 * SECOND + SECOND / 2));
        let after = node.call(async |_| sim.wall_clock()).await.unwrap();
        assert_eq!(before.duration_since(after).unwrap().as_secs(), 5);
    });
}

#[test]
fn a_kill_before_the_sync_retains_the_write() {
    Simulation::new(0..20).default_limits().run(async |sim| {
        let node = node_with_store(sim);
        assert!(write_under(sim, &node, Fault::KillInWrite(node.host(), 1), 2000).await.is_err());
        assert!(has_value(&node).await);
    });
    assert!(!Path::new(DIRECTORY).exists());
}

#[test]
fn a_power_cut_before_the_sync_may_lose_the_write() {
    Simulation::new(0..40).default_limits().must_reach(["lost", "retained"]).run(async |sim| {
        let node = node_with_store(sim);
        assert!(write_under(sim, &node, Fault::PowerCutInWrite(node.host(), 1), 2000).await.is_err());
        sim.count(if has_value(&node).await { "retained" } else { "lost" });
    });
}

#[test]
fn healing_one_crash_in_a_write_leaves_another() {
    scripted().run(async |sim| {
        let node = node_with_store(sim);
        let healed = Fault::PowerCutInWrite(node.host(), 1000);
        sim.inject(Fault::KillInWrite(node.host(), 0));
        sim.inject(healed);
        sim.heal(healed);
        let write = async |_: &Idle| open()?.write(&[Record::Put { cell: CELL, value: String::new() }]);
        assert!(matches!(node.call(write).await, Err(Down::Killed)));
    });
}

#[test]
fn disks_are_slow_hung_full_or_failing() {
    scripted().run(async |sim| {
        let node = node_with_store(sim);
        let host = node.host();
        for fault in [Fault::FullDisk(host), Fault::FailingDisk(host)] {
            let written = write_under(sim, &node, fault, 1 << 20).await;
            assert!(matches!(written, Ok(Err(StoreError::Io { .. }))), "{fault:?}: {written:?}");
            sim.heal(fault);
        }
        assert!(sim.now() < 100 * MILLISECOND);

        inject_soon(sim, Fault::HungDisk(host));
        write_under(sim, &node, Fault::SlowDisk(host, SECOND), 10).await.unwrap().unwrap();
        // The first sync meets the hung disk, and closing the store takes a second one.
        assert_eq!(sim.now().as_secs(), 11);
    });
}

#[test]
fn rot_flips_one_bit() {
    scripted().run(async |sim| {
        let node = sim.nodes(1, |boot| Ok(boot.write_file("file", &[0xff; 100]).map(|()| Idle)?)).any();
        sim.inject(Fault::Rot(node.host()));
        assert_eq!(node.read_file("file").unwrap().iter().map(|byte| byte.count_zeros()).sum::<u32>(), 1);
    });
}

#[test]
fn a_simulated_store_opens_only_once() {
    scripted().run(async |sim| {
        let opened = node_with_store(sim).call(async |_| [open(), open()].map(|store| store.is_ok())).await;
        assert_eq!(opened, Ok([true, false]));
    });
}

#[test]
fn a_killed_process_writes_nothing() {
    scripted().run(async |sim| {
        let node = node_with_store(sim);
        inject_soon(sim, Fault::Kill(node.host()));
        let call = node.call(async |_| {
            let mut store = open().unwrap();
            let _writes = OnDrop(|| _ = store.write(&[Record::Put { cell: CELL, value: String::new() }]));
            sim.block_on(sim.sleep(SECOND));
        });
        assert_eq!(call.await, Err(Down::Killed));
        assert!(!has_value(&node).await);
    });
}

#[test]
fn a_sleep_follows_a_change_of_the_drift() {
    scripted().run(async |sim| {
        let node = idle_node(sim);
        inject_soon(sim, Fault::ClockDrift(node.host(), 1_000_000));
        node.call(async |_| sim.sleep(100 * SECOND).await).await.unwrap();
        assert_eq!(sim.now().as_secs(), 90);
    });
}

#[test]
fn a_retry_leaves_a_node_that_stays_paused() {
    Simulation::new(0..10).run(async |sim| {
        let nodes = sim.nodes(2, |_| Ok(Idle));
        sim.inject(Fault::Pause(NodeId(1).into()));
        assert_eq!(nodes.retry(async |_| Ok::<_, ()>(sim.host())).await, NodeId(2).into());
    });
}

#[test]
fn a_blocking_wait_loses_no_other_wake_up() {
    scripted().run(async |sim| {
        let client = async |number| match number {
            0 => sim.sleep(SECOND).await,
            _ => sim.block_on(sim.sleep(2 * SECOND)),
        };
        // Clients must not block for most of their time.
        let unhurried = async |number| {
            client(number).await;
            sim.sleep(2 * SECOND).await;
        };
        sim.concurrently(2, unhurried).await;
        assert_eq!(sim.now().as_secs(), 4);
    });
}

#[test]
fn a_retry_waits_at_a_node_whose_faults_delay_nothing() {
    scripted().time_limit(300 * SECOND).run(async |sim| {
        let nodes = sim.nodes(1, |_| Ok(Idle));
        let host = nodes.any().host();
        for fault in [Fault::Reset(host), Fault::Rot(host), Fault::ClockAhead(host, SECOND)] {
            sim.inject(fault);
        }
        let slow = async |_: &Idle| {
            sim.sleep(90 * SECOND).await;
            Ok::<_, ()>(())
        };
        nodes.retry(slow).await;
        assert_eq!(sim.now().as_secs(), 90);
    });
}

#[test]
fn no_store_is_created_above_another_one() {
    let create_both = |outer: &Path| {
        Wal::create(&outer.join("inner"), IDENTITY, &[]).unwrap();
        Wal::create(outer, IDENTITY, &[]).map_err(|error| error.to_string())
    };
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_owned();
    let real = create_both(&path);
    assert!(real.is_err());
    scripted().run(async move |sim| {
        assert_eq!(idle_node(sim).call(async |_| create_both(&path)).await, Ok(real.clone()));
    });
}
