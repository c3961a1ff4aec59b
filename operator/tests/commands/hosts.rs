//! Unusual surroundings of a node: it is process 1 of a container, or its volume holds no sockets.

use std::fs;
use std::io::Write;
use std::net::{Ipv4Addr, TcpStream};
use std::{env, iter};

use example_support::{Container, run, wait};

use crate::cluster::{Cluster, PROGRAM, assert_contains};

/// The status with which a shell reports an end by SIGTERM.
const TERMINATED: Option<i32> = Some(143);

#[cfg(all(feature = "saga", feature = "tls"))]
#[test]
fn sigterm_ends_process_1_during_its_start() {
    for program in ["", "shop"] {
        let mut cluster = Cluster::empty();
        cluster.program = program;
        // The start waits for the content of this file.
        run("mkfifo", [cluster.path("pem")]).unwrap();
        let line = format!("run {} --tls-ca @pem --tls-cert @pem --tls-key @pem", cluster.node(1));
        let Some(mut node) = Container::start(PROGRAM.as_ref(), cluster.words(&line)) else { return };
        let _opened_by_the_node = fs::File::options().write(true).open(cluster.path("pem")).unwrap();
        node.terminate().unwrap();
        assert_eq!(wait("the exit", || node.exit_status()).code(), TERMINATED, "{program}");
    }
}

#[test]
fn process_1_stops_at_one_sigterm_and_exits_at_two() {
    let mut cluster = Cluster::empty();
    cluster.create("init", 1, &format!("--peer {}", cluster.named(2)));
    let line = format!("run {} --metrics {}", cluster.options[&1], cluster.metrics_port(1));
    for (signals, expected) in [(1, Some(0)), (2, TERMINATED)] {
        let Some(mut node) = Container::start(PROGRAM.as_ref(), cluster.words(&line)) else { return };
        // Without a majority, an open write delays the stop.
        let mut client =
            wait("the node", || TcpStream::connect((Ipv4Addr::LOCALHOST, cluster.client_port(1))).ok());
        client.write_all(b"7\n").unwrap();
        wait("the open write", || cluster.metric(1, "pending_requests").filter(|count| *count > 0));
        node.terminate().unwrap();
        if signals == 2 {
            wait("the stop", || cluster.status(1).filter(|status| status["condition"] == "stopping"));
            node.terminate().unwrap();
        }
        assert_eq!(wait("the exit", || node.exit_status()).code(), expected);
    }
}

#[test]
fn a_node_serves_on_a_volume_without_sockets() {
    if run("strace", ["-V"]).is_err() && env::var_os("CI").is_none() {
        return eprintln!("skipped: strace is not installed");
    }
    for error in ["EOPNOTSUPP", "EPERM", "EINVAL"] {
        let mut cluster = Cluster::empty();
        cluster.create("init", 1, "");
        // The first two calls bind the ports for clients and for nodes.
        let strace = cluster.words(&format!("-o @calls -e trace=bind -e inject=bind:error={error}:when=3"));
        let node = iter::once(PROGRAM.into()).chain(cluster.words(&format!("run {}", cluster.node(1))));
        cluster.processes.start_program("strace".as_ref(), 1, strace.into_iter().chain(node)).unwrap();
        let has_reported = || cluster.processes.log(1).contains("holds Unix sockets").then_some(());
        cluster.processes.wait("the report", has_reported).unwrap();
        assert_contains(&fs::read_to_string(cluster.path("calls")).unwrap(), "AF_UNIX");
        cluster.write(1, [7]);
        assert_eq!(cluster.read(1), [7].into());
        assert!(!cluster.path("1/operator").exists());
    }
}
