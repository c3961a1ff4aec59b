//! The mechanisms of bugs that other simulators have had. Each test names the public report.

use std::sync::Arc;

use quorate::testing::simulation::{Down, Fault, FaultKind, FaultMix, Simulation};

use super::processes::{has_value, node_with_store, write_under};
use super::reports::assert_fails;
use super::{Idle, OnDrop, SECOND, idle_node, inject_soon, scripted};

/// madsim-rs/madsim#201, apple/foundationdb#11766: a generator is initialised once in a process.
#[cfg(feature = "coordination")]
#[test]
fn a_seed_runs_alike_in_a_fresh_process() {
    use super::reports::{is_child, output_of_child};

    let digest = |seed| {
        let summary = Simulation::new(seed..seed + 1).repeat_first(0).run(async |sim| {
            let nodes = sim.keyspace(3);
            nodes.retry(async |node| node.lock("lock").await.map(|guard| guard.token())).await;
        });
        format!("digest {}", summary.digest)
    };
    if is_child() {
        return println!("{}", digest(7));
    }
    digest(6);
    let output = output_of_child("a_seed_runs_alike_in_a_fresh_process");
    assert!(output.contains(&digest(7)), "{output}");
}

/// MystenLabs/mysten-sim#47: a node is deleted while its restart is pending.
#[test]
fn a_node_that_is_destroyed_while_down_stays_down() {
    scripted().run(async |sim| {
        let node = idle_node(sim);
        sim.inject(Fault::Kill(node.host()));
        sim.sleep(SECOND).await;
        node.destroy();
        sim.heal_all();
        sim.sleep(SECOND).await;
        assert_eq!(node.starts(), 1);
    });
}

/// risingwavelabs/risingwave#7979: the destructors of a killed node call the executor.
#[test]
fn a_task_that_a_killed_process_spawns_never_runs() {
    let summary = scripted().run(async |sim| {
        let node = idle_node(sim);
        inject_soon(sim, Fault::Kill(node.host()));
        let call = node.call(async |_| {
            let _spawns = OnDrop(|| _ = sim.spawn(async move { sim.count("effect") }));
            sim.sleep(SECOND).await;
        });
        assert_eq!(call.await, Err(Down::Killed));
        node.started().await;
    });
    assert_eq!(summary.count("effect"), 0);
}

/// awslabs/shuttle#114: a destructor needs the scheduler after the test has failed.
#[test]
fn a_destructor_that_waits_hides_no_failure() {
    assert_fails(scripted(), "the assertion", async |sim| {
        let _waits = OnDrop(|| sim.block_on(sim.sleep(SECOND)));
        panic!("the assertion");
    });
}

/// apple/foundationdb#5815: a call of the disk outlives its process, and blocks the next one.
#[test]
fn a_kill_ends_a_write_to_a_hung_disk() {
    scripted().run(async |sim| {
        let node = node_with_store(sim);
        inject_soon(sim, Fault::Kill(node.host()));
        let hung = Fault::HungDisk(node.host());
        assert_eq!(write_under(sim, &node, hung, 10).await.unwrap_err(), Down::Killed);
        assert_eq!(sim.now().as_secs(), 0);
        sim.heal(hung);
        assert!(!has_value(&node).await);
    });
}

/// apple/foundationdb#4562: unsynced data can be read after a restart, and is still not durable.
#[test]
fn a_power_cut_may_lose_what_a_kill_has_retained() {
    Simulation::new(0..20).default_limits().must_reach(["lost", "retained"]).run(async |sim| {
        let node = node_with_store(sim);
        let read_all = || -> Vec<_> {
            let files = node.files(super::processes::DIRECTORY).unwrap();
            files.iter().map(|file| node.read_file(file).unwrap()).collect()
        };
        assert!(write_under(sim, &node, Fault::KillInWrite(node.host(), 1), 2000).await.is_err());
        let cached = read_all();
        sim.inject(Fault::PowerCut(node.host()));
        sim.count(if read_all() == cached { "retained" } else { "lost" });
    });
}

/// tigerbeetle/tigerbeetle#2334: faults of the disk continue in the phase that checks liveness.
#[test]
fn no_crash_in_a_write_outlasts_the_faults() {
    Simulation::new(0..10).run(async |sim| {
        let node = node_with_store(sim);
        // The node is idle, so each crash in a write still waits when it is healed.
        sim.with_fault_mix(FaultMix::only([FaultKind::Kill, FaultKind::PowerCut]), sim.sleep(30 * SECOND))
            .await;
        assert_eq!(sim.active_faults(), []);
        let harmless = Fault::ClockAhead(node.host(), SECOND);
        for _ in 0..25 {
            write_under(sim, &node, harmless, 10).await.unwrap().unwrap();
        }
    });
}

/// apple/foundationdb#4286: objects outlive their simulated process.
#[test]
fn a_run_leaves_no_program_or_task_behind() {
    let mock = Arc::new(());
    let shared = Arc::clone(&mock);
    scripted().run(async move |sim| {
        let mock = Arc::clone(&shared);
        let nodes = sim.nodes(2, move |boot| {
            let mock = Arc::clone(&mock);
            boot.sim().spawn(async move {
                let _mock = mock;
                sim.block_on(std::future::pending::<()>());
            });
            Ok(Idle)
        });
        sim.sleep(SECOND).await;
        sim.inject(Fault::Pause(nodes.any().host()));
    });
    assert_eq!(Arc::strong_count(&mock), 1);
}
