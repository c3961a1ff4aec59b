//! A state on disk under scripted faults.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use quorate::driver::link::MemoryNetwork;
use quorate::driver::service::{Condition, Event, Health, Setup};
use quorate::id::{ClusterId, NodeId};
use quorate::replicated::{Cause, Error};
use quorate::testing::simulation::{DatabaseFiles, Fault, Sim, SimNode, SimNodes};

use super::fixture::{HOME, Node, SECOND, cluster, enrol, tuned_cluster};
use super::table::{MISANSWERED, Options, Table, Trouble};

/// The log of the [`cluster`] is shorter than this many writes.
const WRITES: usize = 24;

#[track_caller]
fn scripted(test: impl AsyncFn(Sim, Options) + Send + Sync + 'static) {
    crate::scenario(0..2).run(async move |sim| test(sim, Options::new(DatabaseFiles::admit(sim))).await);
}

/// The only node of a cluster, to run in the process of the test.
fn alone(cluster: u64) -> Setup {
    let link = MemoryNetwork::new().link(NodeId(1));
    Setup::new(ClusterId(cluster), NodeId(1), [(NodeId(1), "n1:1")]).with_link(link)
}

async fn write(nodes: &SimNodes<Node>, count: usize) {
    for _ in 0..count {
        nodes.retry(async |Node(service)| service.write(1).await).await;
    }
}

async fn health(node: &SimNode<Node>) -> Health {
    node.call(async |Node(service)| service.health()).await.unwrap()
}

async fn count_rows(node: &SimNode<Node>) -> usize {
    node.call(async |Node(service)| service.local_reader().await.unwrap().rows().len()).await.unwrap()
}

/// The nodes of a new cluster, after one write. The leader comes first.
async fn elected(nodes: &SimNodes<Node>) -> [SimNode<Node>; 3] {
    write(nodes, 1).await;
    let leader = nodes.retry(async |Node(service)| service.health().status.leader.ok_or("no leader")).await;
    let mut all = nodes.all();
    all.sort_by_key(|node| node.id() != leader);
    all.try_into().unwrap()
}

/// Lets a follower miss so many writes that it needs a copy.
async fn outrun(sim: Sim, leader: &SimNode<Node>, follower: &SimNode<Node>) {
    sim.inject(Fault::Isolate(follower.host()));
    // The leader retains no entries for a follower that is silent.
    sim.sleep(2 * SECOND).await;
    for _ in 0..WRITES {
        leader.call(async |Node(service)| service.write(1).await).await.unwrap().unwrap();
    }
    sim.inject(Fault::Reset(follower.host()));
    sim.heal_all();
}

#[test]
fn without_a_digest_a_wrong_response_stops_its_replica() {
    scripted(async |sim, options| {
        options.set(Some(Trouble::NoDigest));
        let nodes = cluster(sim, &options);
        let diverged = async || {
            let mut found = Vec::new();
            for node in nodes.all() {
                let health = health(&node).await;
                assert_eq!(
                    health.status.diverged.is_some(),
                    health.condition == Condition::Diverged,
                    "{health}"
                );
                found.extend(health.status.diverged.map(|_| node));
            }
            found
        };
        // A restart loses responses, which is no divergence.
        for node in elected(&nodes).await {
            write(&nodes, 3).await;
            restart(sim, &node).await;
            write(&nodes, 3).await;
            sim.sleep(3 * SECOND).await;
            assert!(diverged().await.is_empty());
        }

        sim.tolerate_node_errors();
        options.set(Some(Trouble::WrongResponse));
        nodes.retry(async |Node(service)| service.write(MISANSWERED).await).await;
        sim.sleep(4 * SECOND).await;
        let Ok([wrong]) = <[_; 1]>::try_from(diverged().await) else {
            panic!("not exactly one has diverged")
        };
        // Neither a restart nor later agreement shows that its data are right.
        restart(sim, &wrong).await;
        write(&nodes, 3).await;
        sim.sleep(4 * SECOND).await;
        let read = wrong.call(async |Node(service)| service.reader().await.map(drop)).await;
        assert_eq!(read, Ok(Err(Error::NotApplied(Cause::Diverged))));
        assert_eq!(diverged().await.len(), 1);
    });
}

#[test]
fn without_a_digest_a_wrong_response_is_found_while_catching_up() {
    scripted(async |sim, options| {
        options.set(Some(Trouble::NoDigest));
        sim.tolerate_node_errors();
        // With a long log, the late node gets entries instead of a copy.
        let nodes = tuned_cluster(sim, &options, |setup| setup.config.compact_after_bytes = 1 << 20);
        let [leader, other, late] = elected(&nodes).await;
        sim.sleep(4 * SECOND).await;
        sim.inject(Fault::Isolate(late.host()));
        // Each write is in a comparison of its own. Only the second one goes wrong at the late node, which
        // applies it immediately after the first comparison.
        for command in [1, MISANSWERED, 1] {
            leader.call(async move |Node(service)| service.write(command).await).await.unwrap().unwrap();
            sim.sleep(2 * SECOND).await;
        }
        options.set(Some(Trouble::WrongResponse));
        sim.heal_all();
        sim.sleep(20 * SECOND).await;
        let read = late.call(async |Node(service)| service.reader().await.map(drop)).await;
        assert_eq!(read, Ok(Err(Error::NotApplied(Cause::Diverged))));
        for node in [leader, other] {
            assert_eq!(health(&node).await.status.diverged, None);
        }
    });
}

async fn restart(sim: Sim, node: &SimNode<Node>) {
    sim.inject(Fault::Kill(node.host()));
    sim.heal_all();
    sim.sleep(2 * SECOND).await;
}

#[test]
fn a_simulation_refuses_a_database_on_real_files() {
    let admitted = Arc::new(OnceLock::new());
    let sender = Arc::clone(&admitted);
    scripted(async move |_, options| _ = sender.set(options));

    // Nothing admits a database to this run.
    crate::scenario(0..1).run(async move |_| {
        alone(1).create("/data").unwrap();
        let refusal = alone(1).start_on_disk::<Table>("/data", admitted.get().unwrap().clone()).unwrap_err();
        assert!(refusal.to_string().contains("a database needs real files"), "{refusal}");
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_checkpoint_that_hangs_is_reported_once() {
    scripted(async |sim, options| {
        let [leader, _, lagging] = elected(&cluster(sim, &options)).await;
        options.set(Some(Trouble::CheckpointHangs));
        outrun(sim, &leader, &lagging).await;
        let count_reports = async |Node(service): &Node| {
            let mut count = 0;
            while let Some(Some(event)) = sim.timeout(SECOND / 10, service.next_event_async()).await {
                if let Event::NeedsOperator { description, .. } = event {
                    assert!(description.contains("`checkpoint` has not returned"), "{description}");
                    count += 1;
                }
            }
            count
        };
        sim.sleep(10 * SECOND).await;
        let busy = health(&leader).await;
        assert!(busy.checkpoint_busy_for > Some(SECOND) && busy.to_string().contains("checkpoint"), "{busy}");
        assert_eq!(leader.call(&count_reports).await, Ok(0));
        sim.sleep(60 * SECOND).await;
        assert_eq!(leader.call(&count_reports).await, Ok(1));

        options.set(None);
        sim.sleep(3 * SECOND).await;
        assert_eq!(health(&leader).await.checkpoint_busy_for, None);
        assert_eq!(count_rows(&lagging).await, 1 + WRITES);
    });
}

#[test]
fn a_voter_that_has_not_opened_its_copy_retains_writes() {
    scripted(async |sim, options| {
        let nodes = cluster(sim, &options);
        let [leader, follower, replaced] = elected(&nodes).await;
        write(&nodes, WRITES).await;
        options.set(Some(Trouble::InstallationHangs));
        replaced.destroy();
        let joiner = enrol(sim, &nodes, Some(replaced.id())).await;

        // Only the new voter completes the majority.
        follower.destroy();
        leader.call(async |Node(service)| service.write(1).await).await.unwrap().unwrap();
        assert!(!health(&joiner).await.is_ready());
        sim.inject(Fault::Blackout);
        options.set(None);
        sim.heal_all();
        write(&nodes, 1).await;
        sim.sleep(SECOND).await;
        assert_eq!(count_rows(&joiner).await, WRITES + 3);
    });
}

#[test]
fn the_health_names_a_directory_that_a_guard_retains() {
    scripted(async |sim, options| {
        let [leader, _, lagging] = elected(&cluster(sim, &options)).await;
        let guard = lagging.call(async |Node(service)| service.reader().await).await.unwrap().unwrap();
        assert!(health(&lagging).await.retained_directories.is_empty());
        outrun(sim, &leader, &lagging).await;
        sim.sleep(3 * SECOND).await;
        assert_eq!((guard.rows().len(), count_rows(&lagging).await), (1, 1 + WRITES));
        let old = Path::new(HOME).join("1");
        let retaining = health(&lagging).await;
        assert!(retaining.to_string().contains(old.to_str().unwrap()), "{retaining}");
        assert_eq!(retaining.retained_directories, [old.as_path()]);

        lagging.call(async |_| drop(guard)).await.unwrap();
        assert!(health(&lagging).await.retained_directories.is_empty() && lagging.files(old).is_err());
    });
}

#[test]
fn a_failed_recovery_leaves_an_empty_directory() {
    scripted(async |_, options| {
        alone(1).create("/old").unwrap();
        let old = alone(1).start_on_disk::<Table>("/old", options.clone()).unwrap();
        old.write(7).await.unwrap();
        old.shutdown();
        old.join().unwrap();
        let recover = || alone(2).recover_on_disk::<Table>("/old", "/new", options.clone(), |_, _| {});
        let names = || options.files.list(Path::new("/new")).unwrap();
        // These are the first call of the database, and the last one.
        for trouble in [Trouble::OpenFails, Trouble::SyncFails] {
            options.set(Some(trouble));
            let failure = recover().unwrap_err();
            assert!(failure.to_string().contains("asked for a failure"), "{failure}");
            assert_eq!(names(), [""; 0]);
        }

        // A directory that is refused loses nothing.
        options.set(None);
        _ = recover().unwrap();
        let complete = names();
        assert!(recover().is_err());
        assert_eq!(names(), complete);
        let new = alone(2).start_on_disk::<Table>("/new", options.clone()).unwrap();
        assert_eq!(Vec::from_iter(new.reader().await.unwrap().rows().iter().map(|row| row.value)), [7]);
    });
}
