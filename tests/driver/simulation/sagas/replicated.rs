//! Three replicas: rolling upgrades, and a lost store.

use std::time::Duration;

use quorate::driver::sagas::{Error, Saga, Sagas, Setup, Status, Step};
use quorate::id::{ClusterId, NodeId};
use quorate::testing::simulation::{Fault, simulate};

use super::fixture::{HOUR, Log, done, eventually, outcome, stop, undone};
use super::scripted;

pub(super) const DIRECTORIES: [&str; 3] = ["/1", "/2", "/3"];

pub(super) fn replica(at: usize) -> Setup {
    let nodes = [1, 2, 3].map(|id| (NodeId(id), format!("localhost:710{id}")));
    Setup::new().replicated(ClusterId(1), nodes[at].0, nodes)
}

pub(super) fn create_stores() {
    for (at, directory) in DIRECTORIES.into_iter().enumerate() {
        replica(at).create(directory).unwrap();
    }
}

#[test]
fn the_preset_runs_with_the_limits_of_each_seed() {
    simulate(0..8, async |sim| {
        let saga = Saga::new("s").blocking_pivot("a", done);
        let report = sim.sagas(3, &saga).retry(async |sagas| sagas.run(&saga, "a", &()).await).await;
        assert_eq!(report.status(), Status::Completed);
    });
}

#[test]
fn values_stay_postcard_while_a_member_is_old() {
    scripted(|_| {
        let saga = Saga::<String>::new("s").sleep("later", HOUR);
        create_stores();
        let open = |at: usize, max_level, priority| {
            let mut setup = replica(at).with(&saga);
            setup.max_level = max_level;
            let raft = setup.raft.as_mut().unwrap();
            raft.priority = priority;
            raft.max_uncommitted_bytes = 20_000;
            setup.open(DIRECTORIES[at]).unwrap()
        };
        let first_byte = |sagas: &Sagas, key: &str| {
            eventually(|| outcome(sagas.start(&saga, key, &"x".to_owned())).ok()).state().progress.input[0]
        };
        let mut nodes = [open(0, 1, 1), open(1, 1, 0), open(2, 0, 0)];
        assert_eq!(first_byte(&nodes[0], "new leader"), quorate::wire::VERSION);
        stop(nodes[2].clone());
        nodes[2] = open(2, 0, 2);
        assert_eq!(first_byte(&nodes[2], "old leader"), quorate::wire::VERSION);
        stop(nodes[2].clone());
        nodes[2] = open(2, 1, 2);
        let mut keys = (0..).map(|key: u32| key.to_string());
        eventually(|| (first_byte(&nodes[2], &keys.next()?) != quorate::wire::VERSION).then_some(()));

        // A burst beyond the limit of bytes is refused, and does not end the leadership.
        let large = "x".repeat(30_000);
        let starts: Vec<_> = keys.take(100).map(|key| nodes[2].start(&saga, &key, &large)).collect();
        let errors: Vec<_> = starts.into_iter().filter_map(|start| outcome(start).err()).collect();
        assert!(!errors.is_empty() && errors.iter().all(|error| matches!(error, Error::Busy)), "{errors:?}");
        nodes.into_iter().for_each(stop);
    });
}

#[test]
fn a_result_that_waits_for_the_level_is_stored_after_it() {
    scripted(|sim| {
        let log = Log::default();
        let logged = log.clone();
        let book = move |_: Step<()>| {
            logged.add("called");
            Ok(serde_json::json!({ "id": 1 }))
        };
        let saga = Saga::new("s").blocking_step("a", book, undone);
        create_stores();
        let open = |at: usize, max_level| {
            let mut setup = replica(at).with(&saga);
            setup.max_level = max_level;
            setup.raft.as_mut().unwrap().priority = u8::from(at == 0);
            setup.open(DIRECTORIES[at]).unwrap()
        };
        let await_status = |sagas: &Sagas, status| {
            eventually(|| {
                outcome(sagas.start(&saga, "a", &())).ok().filter(|report| report.status() == status)
            })
        };
        let mut nodes = [open(0, 1), open(1, 1), open(2, 0)];
        let paused = await_status(&nodes[0], Status::Paused);
        assert!(paused.error("a").unwrap().contains("all nodes"), "{paused}");
        // The engine's first timer would wake the saga too, so let it expire.
        sim.block_on(sim.sleep(Duration::from_secs(2)));
        stop(nodes[2].clone());
        nodes[2] = open(2, 1);
        // The saga continues without any request.
        log.await_lines(2);
        let completed = await_status(&nodes[0], Status::Completed);
        assert_eq!(completed.result::<serde_json::Value>("a").unwrap()["id"], 1);
        nodes.into_iter().for_each(stop);
    });
}

#[test]
fn a_replica_that_was_created_again_says_so() {
    scripted(|_| {
        create_stores();
        let nodes = [0, 1, 2].map(|at| replica(at).open(DIRECTORIES[at]).unwrap());
        let leads = |sagas: &Sagas| sagas.leader() == Some(sagas.health().node);
        let lost = (eventually(|| nodes.iter().position(leads)) + 1) % nodes.len();
        stop(nodes[lost].clone());
        replica(lost).create("/again").unwrap();
        let again = replica(lost).open("/again").unwrap();
        let error = eventually(|| {
            outcome(again.get("a")).err().filter(|error| !matches!(error, Error::NotLeader { .. }))
        });
        assert!(matches!(error, Error::NotRegistered { .. }), "{error}");
        assert!(error.to_string().contains("a joining node with a new id"), "{error}");
        nodes.into_iter().chain([again]).for_each(stop);
    });
}

#[test]
fn a_deposed_leader_drops_its_async_step() {
    const STEP_TIME: Duration = Duration::from_secs(5);
    scripted(|sim| {
        let log = Log::default();
        let logged = log.clone();
        let saga = Saga::new("s").pivot("a", move |step: Step<()>| {
            let log = logged.clone();
            async move {
                log.add("begun");
                if log.lines().len() == 1 {
                    sim.inject(Fault::Isolate(sim.host()));
                }
                sim.sleep(STEP_TIME).await;
                log.add("ended");
                done(step)
            }
        });
        let nodes = sim.sagas(3, &saga);
        sim.block_on(nodes.retry(async |sagas| sagas.run(&saga, "a", &()).await));
        assert_eq!(log.lines(), ["begun", "begun", "ended"]);
    });
}
