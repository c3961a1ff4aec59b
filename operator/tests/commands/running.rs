//! A running node: its options, its socket, its HTTP endpoint, and signals.

use std::fs::{self, Permissions};
use std::io::Write;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;

use clap::{CommandFactory, Parser};
use example_support::wait;
use quorate_operator::{Command, Monitoring, NodeArgs, NodeOptions};

use crate::cluster::{Cluster, assert_contains, exchange};

#[test]
fn sigterm_transfers_the_leadership() {
    let mut cluster = Cluster::empty();
    cluster.found(3, |id| if id == 1 { "" } else { "--patient" }.to_owned());
    cluster.write(2, [1]);
    assert_eq!(cluster.leader(&[1, 2, 3]), 1);
    cluster.processes.signal(1, "TERM").unwrap();
    assert_contains(&wait("the exit", || cluster.processes.check().err()), "(exit status: 0)");
    assert!(!cluster.path("1/operator").exists());
    cluster.write(2, [2]);
    assert_eq!(cluster.read(3), [1, 2].into());
}

#[test]
fn a_node_stays_at_a_level_until_the_option_is_removed() {
    for program in ["", "shop"] {
        let mut cluster = Cluster::empty();
        cluster.program = program;
        cluster.found(1, |_| "--stay-at-level 1".to_owned());
        let level_above = |cluster: &Cluster, old: u64| {
            wait("a higher level", || cluster.status(1)?["level"].as_u64().filter(|level| *level > old))
        };
        assert_eq!(level_above(&cluster, 0), 1, "{program}");

        cluster.processes.stop(1).unwrap();
        cluster.options.insert(1, cluster.node(1));
        cluster.start(1);
        level_above(&cluster, 1);
    }
}

#[test]
fn the_option_for_the_version_limits_the_configuration() {
    #[derive(Parser)]
    struct Options {
        #[command(flatten)]
        node: NodeArgs,
    }

    let line = "run --dir data --id 1 --address 127.0.0.1:7100 --stay-at-version 3";
    let setup = Options::parse_from(line.split(' ')).node.setup().unwrap();
    assert_eq!(setup.config.max_version, 3);
}

#[test]
fn status_and_members_show_the_connections() {
    for program in ["", "shop"] {
        let mut cluster = Cluster::empty();
        cluster.program = program;
        cluster.found(2, |_| String::new());
        let await_line = |command: &str, line: &str| {
            wait(line, || cluster.succeeds(&format!("{command} --dir @1")).contains(line).then_some(()));
        };
        let address = &cluster.named(2)[2..];
        await_line("status", &format!("n2 at {address}: connected"));
        assert!(!cluster.succeeds("members --dir @1").contains("not connected"));

        cluster.processes.kill([2]);
        await_line("status", &format!("n2 at {address}: not connected"));
        await_line("members", "(not connected)");

        // The port accepts, as that of a hung process does. A node opens two connections to each peer.
        let silent = wait("the port", || TcpListener::bind(address).ok());
        let _open = [(); 2].map(|()| silent.accept().unwrap());
        let expected = serde_json::json!([{ "node": 2, "address": address, "connected": false }]);
        assert_eq!(cluster.status(1).unwrap()["peers"], expected);
        assert_eq!(cluster.metric(1, "tls_files_refused"), None);
    }
}

#[test]
fn http_reports_readiness_and_changes_nothing() {
    let mut cluster = Cluster::empty();
    let store = cluster.prepare(2, "");
    let port = cluster.metrics_port(2);
    let request = |line: &str| wait("a response", || exchange(port, &format!("{line}\r\n\r\n")));
    assert_contains(&request("GET /ready HTTP/1.1"), "HTTP/1.1 503");
    cluster.processes.signal(2, "HUP").unwrap();
    assert_contains(&request("GET /live HTTP/1.1"), "HTTP/1.1 200");
    cluster.fails("status --dir @2 --wait 0", "not ready");

    cluster.found(1, |_| String::new());
    cluster.change(&[1], &format!("add {} --store {store} --timeout 100", cluster.named(2))).unwrap();
    wait("readiness", || request("GET /ready?probe HTTP/1.1").starts_with("HTTP/1.1 200").then_some(()));
    assert_contains(&request("GET /metrics HTTP/1.1"), "# TYPE quorate_");
    assert!(request("HEAD /metrics HTTP/1.1").ends_with("\r\n\r\n"));
    assert_contains(&request("GET /backup HTTP/1.1"), "HTTP/1.1 404");
    assert_contains(&request("POST /metrics HTTP/1.1\r\nContent-Length: 99999999999999"), "HTTP/1.1 405");
    assert_contains(&request("\"Backup\""), "HTTP/1.1 400");

    // More stalled clients than threads only delay the next one.
    let stalled = [(); 9].map(|()| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap());
    stalled.iter().for_each(|mut stream| stream.write_all(b"GET /rea").unwrap());
    assert_contains(&request("GET /metrics HTTP/1.1"), "HTTP/1.1 200");
}

#[test]
fn the_socket_is_private_and_survives_kills_and_long_paths() {
    let mut cluster = Cluster::empty();
    let long = "d".repeat(200);
    let options = cluster.node(1).replace("@1", &format!("@{long}"));
    cluster.succeeds(&format!("init {options}"));
    cluster.options.insert(1, options);
    let private = cluster.path(&long).join("operator");
    for _ in 0..2 {
        cluster.start(1);
        cluster.succeeds(&format!("status --dir {long} --wait 100"));
        assert_eq!(fs::metadata(&private).unwrap().permissions().mode() & 0o777, 0o700);
        cluster.processes.kill([1]);
        assert!(private.join("socket").exists());
        cluster.fails(&format!("status --dir {long}"), "no node answers");
        fs::set_permissions(&private, Permissions::from_mode(0o777)).unwrap();
    }
}

#[test]
fn bad_options_are_refused_with_a_remedy() {
    let cluster = Cluster::empty();
    let node = cluster.node(1);
    cluster.fails(&format!("run {node}"), "run `init` first");
    cluster.fails(&format!("run {node}"), "mount its volume");
    cluster.fails(&format!("init {node} --peer {}", cluster.named(1)), "names node 1 again");
    cluster.fails(&format!("init {node} --peer 2"), "ID=HOST:PORT");
    cluster.fails(&format!("init {node} --peer 2=0.0.0.0:7100"), "name a host");
    cluster.fails("members remove 1", "--dir is missing");
    cluster.fails(&format!("members add {} --store x --dir @1", cluster.named(2)), "store-NUMBER");
    assert!(!cluster.path("1").exists());
}

#[test]
fn mounting_keeps_the_help_and_listens_on_loopback() {
    #[derive(Parser)]
    enum Cli {
        /// Serves.
        Serve(Monitoring),
        #[command(flatten)]
        Operate(Box<Command>),
    }
    Cli::command().debug_assert();
    let help = Cli::command().render_help().to_string();
    assert!(help.starts_with("Usage:"), "{help}");
    assert_contains(&help, "Founds a new cluster of one node from a backup");
    let metrics = |words: &[&str]| match Cli::parse_from([&["program", "serve"], words].concat()) {
        Cli::Serve(monitoring) => monitoring.metrics.map(|address| address.to_string()),
        Cli::Operate(command) => panic!("{command:?}"),
    };
    assert_eq!(metrics(&[]), None);
    assert_eq!(metrics(&["--metrics", "9100"]).unwrap(), "127.0.0.1:9100");
    assert_eq!(metrics(&["--metrics", "[::]:9100"]).unwrap(), "[::]:9100");
}
