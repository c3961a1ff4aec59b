//! A service and its sagas in one process.

use std::fs;

use clap::{CommandFactory, Parser};
use example_support::wait;
use quorate_operator::{ColocatedCommand, ColocatedRun, Command, NodeOptions};

use crate::cluster::{Cluster, assert_contains};

/// The options of the node of sagas. Its id is that of the service's node, and its directory is `@2`.
fn saga_node(cluster: &Cluster, number: u64) -> String {
    format!("--dir @2 --id 1 --cluster {number} --address {}", &cluster.named(2)[2..])
}

fn created() -> Cluster {
    let mut cluster = Cluster::empty();
    cluster.program = "both";
    cluster.create("init", 1, "");
    cluster.succeeds(&format!("init-sagas {}", saga_node(&cluster, 2)));
    cluster
}

fn start(cluster: &Cluster, command: &str, sagas: &str) {
    let line = format!("{command} {} sagas {sagas}", cluster.node(1));
    cluster.processes.start(1, cluster.words(&line)).unwrap();
}

fn await_log(cluster: &Cluster, text: &str) {
    cluster.processes.wait(text, || cluster.processes.log(1).contains(text).then_some(())).unwrap();
}

fn await_success(cluster: &Cluster) {
    assert_contains(&wait("the exit", || cluster.processes.check().err()), "(exit status: 0)");
}

/// Starts the process, and sends SIGTERM while its step is running. Returns once the sagas have begun to stop.
fn signalled_during_a_step(command: &str) -> Cluster {
    let cluster = created();
    start(&cluster, command, &saga_node(&cluster, 2));
    await_log(&cluster, "the step waits");
    cluster.await_ready(2);
    cluster.processes.signal(1, "TERM").unwrap();
    wait("the stop of the sagas", || cluster.status(2).filter(|status| status["ready"] == false));
    cluster
}

#[test]
fn sigterm_stops_the_sagas_before_their_service() {
    for command in ["run", "run-apart"] {
        let cluster = signalled_during_a_step(command);
        cluster.succeeds("status --dir @1 --wait 0");
        fs::write(cluster.path("gate"), "").unwrap();
        await_success(&cluster);
        assert_contains(&cluster.succeeds("sagas list --all --dir @2"), r#""status":"Completed""#);

        let log = cluster.processes.log(1);
        for prefix in ["node 1", "saga node 1"] {
            for event in ["opens its store", "node 1 leads", "stopped"] {
                let line = format!("{prefix}: {event}");
                assert_eq!(log.lines().filter(|it| it.starts_with(&line)).count(), 1, "{line}: {log}");
            }
        }
    }
}

#[test]
fn a_second_signal_does_not_wait_for_the_sagas() {
    for command in ["run", "run-apart"] {
        let cluster = signalled_during_a_step(command);
        cluster.processes.signal(1, "TERM").unwrap();
        assert_contains(&wait("the exit", || cluster.processes.check().err()), "SIGTERM");
    }
}

#[test]
fn the_sagas_stop_when_their_service_has_stopped() {
    let cluster = created();
    for file in ["gate", "crash"] {
        fs::write(cluster.path(file), "").unwrap();
    }
    start(&cluster, "run", &saga_node(&cluster, 2));
    await_success(&cluster);
    assert_contains(&cluster.processes.log(1), "saga node 1: stopped");
}

#[test]
fn a_failed_start_leaves_no_node_running() {
    let cluster = created();
    let run = |sagas: String| format!("run {} sagas {sagas}", cluster.node(1));
    cluster.fails(&run(saga_node(&cluster, 1)), "--cluster is 1 for both the service and the sagas");
    let error = cluster.run(&run(saga_node(&cluster, 3))).unwrap_err();
    assert_contains(&error, "belongs to node 1 of cluster 2");
    assert_contains(&error, "\nnode 1: stopped");
}

#[test]
fn the_sagas_are_recovered_without_their_service() {
    let cluster = created();
    start(&cluster, "run", &saga_node(&cluster, 2));
    await_log(&cluster, "the step waits");
    cluster.processes.kill([1]);
    let recovered = saga_node(&cluster, 3);
    assert_contains(&cluster.succeeds(&format!("recover-sagas {recovered}")), "Open sagas on hold: 1.");
    start(&cluster, "run", &recovered);
    for directory in [1, 2] {
        cluster.await_ready(directory);
    }
    assert_contains(&cluster.succeeds("sagas show first --dir @2"), "Held");
}

#[cfg(feature = "tls")]
#[test]
fn a_problem_of_the_network_names_the_sagas() {
    let cluster = created();
    cluster.succeeds("secret @secret");
    start(&cluster, "run", &format!("{} --secret-file @secret --tls-mode accept", saga_node(&cluster, 2)));
    await_log(&cluster, "quorate: saga node 1: ");
}

#[test]
fn no_command_or_option_collides() {
    #[derive(Parser)]
    enum App {
        Run(ColocatedRun),
        #[command(flatten)]
        Service(Command),
        #[command(flatten)]
        Sagas(ColocatedCommand),
    }

    App::command().debug_assert();
    let service = "app run --id 1 --address db1:7100 --peer 2=db2:7100 --dir sagas";
    let both = format!("{service} sagas --dir orders --id 4 --address db1:7200 --election-timeout 2s");
    let App::Run(run) = App::parse_from(both.split(' ')) else { panic!("another command") };
    let found = [&run.service.node, &run.sagas().node].map(|node| {
        let raft = node.setup().unwrap().config.raft;
        (node.directory().to_str().unwrap(), raft.voters.len(), raft.election_timeout.min.as_millis())
    });
    assert_eq!(found, [("sagas", 2, 150), ("orders", 1, 2000)]);
    assert_contains(&App::try_parse_from(service.split(' ')).err().unwrap().to_string(), "sagas OPTIONS");
}
