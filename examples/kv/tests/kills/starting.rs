//! Starting nodes: errors of the command line and of the data directory; clusters started by one process.

use std::ffi::OsString;
use std::fs;
use std::process::{Command, Stdio};

use crate::args::{self, Invocation};
use crate::client::{self, Connection};
use crate::processes::{Cluster, free_ports, program, refused, wait};
use example_support::Processes;
use redis_protocol::resp2::types::OwnedFrame;

fn parsed(line: &str) -> Result<Invocation, String> {
    args::parse(["kv"].into_iter().chain(line.split(' ')).map(OsString::from))
        .map_err(|error| error.to_string())
}

#[test]
fn command_line_errors_name_the_wrong_argument() {
    let node = "node --id 1 --dir d --listen 127.0.0.1:1 --client 127.0.0.1:2";
    assert!(matches!(parsed(node), Ok(Invocation::Node(_))));
    assert!(matches!(parsed(&node.replace("node", "init")), Ok(Invocation::Init(_))));
    assert!(matches!(parsed(&format!("{node} --peer 2=127.0.0.1:3=127.0.0.1:4")), Ok(Invocation::Node(_))));
    let typed = "--peer 2=a:3=a:4,3=b:3=b:4 --max-disk-bytes 10G --compact-after 1MiB --max-backlog 2k";
    let Ok(Invocation::Node(run)) = parsed(&format!("{node} {typed}")) else { panic!("{typed} is refused") };
    assert_eq!(
        (run.node.peers.len(), run.node.compact_after, run.node.clients.max_backlog),
        (2, 1 << 20, 2000)
    );
    for (line, expected) in [
        ("serve".to_owned(), "unrecognized subcommand 'serve'"),
        ("cluster --dir d --nodes 10".to_owned(), "10 is not in 1..=9"),
        ("cluster --dir d --port 70000".to_owned(), "70000 is not in 1..=64000"),
        ("cluster --nodes 3".to_owned(), "--dir <DIR>"),
        ("cluster --dir".to_owned(), "a value is required for '--dir <DIR>'"),
        ("node --id 1 --dir d --listen here".to_owned(), "'here' for '--listen <HOST:PORT>'"),
        (format!("{node} --advertise 0.0.0.0:1"), "name a host"),
        (format!("{node} --client-cert c"), "--client-key <FILE>"),
        (format!("{node} --planted-bug-stale-reads"), "--until-stdin-closes"),
        ("node --id 1 --dir d --listen 127.0.0.1:0".to_owned(), "must know the port"),
        (format!("{node} --peer 2=127.0.0.1:3"), "it is not ID=LISTEN=CLIENT"),
        (format!("{node} --peer 1=127.0.0.1:3=127.0.0.1:4"), "node 1 is given twice"),
        (format!("{node} --until"), "a similar argument exists: '--until-stdin-closes'"),
    ] {
        let error = parsed(&line).expect_err(&line);
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn the_election_timeout_scales_the_defaults_of_kv() {
    let line = "node --id 1 --dir d --listen 127.0.0.1:1 --client 127.0.0.1:2 --election-timeout 2s";
    let Ok(Invocation::Node(run)) = parsed(line) else { panic!("{line} is refused") };
    let raft = crate::setup::setup(&run.node, None).unwrap().config.raft;
    let found =
        [raft.election_timeout.min, raft.election_timeout.max, raft.heartbeat_interval, raft.disk_timeout];
    assert_eq!(found.map(|time| time.as_millis()), [2000, 4000, 400, 8000]);
}

#[test]
fn the_request_timeout_overrides_a_derived_one() {
    let node = "node --id 1 --dir d --listen 127.0.0.1:1 --client 127.0.0.1:2";
    let line = format!("{node} --request-timeout 2s --election-timeout 2s");
    let Ok(Invocation::Node(run)) = parsed(&line) else { panic!("{line} is refused") };
    let config = crate::setup::setup(&run.node, None).unwrap().config;
    assert_eq!([config.request_timeout, config.retry_interval].map(|time| time.as_millis()), [2000, 100]);
}

#[test]
fn a_request_outlasts_the_wait_for_a_hung_voter() {
    for option in ["", " --election-timeout 1s", " --election-timeout 2s"] {
        let line = format!("node --id 1 --dir d --listen 127.0.0.1:1 --client 127.0.0.1:2{option}");
        let Ok(Invocation::Node(run)) = parsed(&line) else { panic!("{line} is refused") };
        let config = crate::setup::setup(&run.node, None).unwrap().config;
        assert!(config.raft.disk_timeout + config.raft.heartbeat_interval < config.request_timeout, "{line}");
    }
}

#[test]
fn a_directory_in_use_or_of_another_node_is_refused() {
    let mut cluster = Cluster::start(1);
    let args = cluster.args(0);
    let mut args: Vec<&str> = args.iter().map(String::as_str).collect();
    let error = refused(&args);
    assert!(error.contains("another process uses"), "{error}");
    cluster.kill(0);
    args[2] = "2";
    let error = refused(&args);
    assert!(error.contains("belongs to node 1 of cluster 1, not to node 2"), "{error}");
    fs::write(cluster.directory(0).join("quorate.wal"), "something else").expect("it can be written");
    let error = refused(&args);
    assert!(error.contains("quorate.wal is missing or too short"), "{error}");
    fs::remove_dir_all(cluster.directory(0)).and_then(|()| fs::create_dir(cluster.directory(0))).unwrap();
    fs::write(cluster.directory(0).join("quorate.redb"), "something else").expect("it can be written");
    let error = refused(&args);
    assert!(error.contains("is damaged, or not a store"), "{error}");
}

#[test]
fn a_node_is_created_by_init_and_never_by_starting_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let dir = directory.path().join("node-1");
    let port = free_ports(2);
    let options = ["--id", "1", "--dir", dir.to_str().expect("a plain path"), "--listen"];
    let (listen, client) = (format!("127.0.0.1:{port}"), format!("127.0.0.1:{}", port + 1));
    let command = |name| [&[name], &options[..], &[&listen, "--client", &client]].concat();
    let error = refused(&command("node"));
    assert!(error.contains("the others go on without this node"), "{error}");
    assert!(error.contains("mount its volume"), "{error}");
    assert!(!dir.exists(), "it was created by starting it");

    // The message contains the command that creates the store.
    let line = error.lines().find(|line| line.contains(" init ")).expect("it names the command");
    let words: Vec<&str> = line.split_whitespace().skip(1).collect();
    let created =
        Command::new(program()).args(&words).stdout(Stdio::null()).status().expect("the program runs");
    assert!(created.success(), "{line}");
    let error = refused(&words);
    assert!(error.contains("exists: a store is created once"), "{error}");
    fs::write(dir.join("quorate.wal"), "").expect("it can be written");
    let error = refused(&command("node"));
    assert!(error.contains("too short") && error.contains("do not create a new one"), "{error}");
    // A store of format 2 is a database.
    fs::remove_dir_all(&dir).and_then(|()| fs::create_dir(&dir)).expect("it can be emptied");
    fs::write(dir.join("quorate.redb"), "").expect("it can be written");
    let error = refused(&command("node"));
    assert!(error.contains("is empty") && error.contains("do not create a new one"), "{error}");
}

#[test]
fn one_command_runs_a_cluster_and_stops_its_nodes() {
    let directory = tempfile::tempdir().expect("a directory");
    let dir = directory.path().join("cluster");
    let dir = dir.to_str().expect("a plain path");
    let base = free_ports(4);
    let port = base.to_string();
    let first = ([127, 0, 0, 1], base + 1).into();
    let start = |args: &[&str]| {
        let processes = Processes::new(program(), directory.path());
        processes.start("cluster", ["cluster", "--dir", dir].iter().chain(args)).expect("the program runs");
        processes
    };

    let running = start(&["--nodes", "1", "--port", &port]);
    wait("the cluster to lead itself", || client::info(first)?.leader);
    let mut connection = Connection::open(first).expect("it takes clients");
    let set = connection.call(&[b"SET", b"a", b"1"]).expect("it replies");
    assert_eq!(set, OwnedFrame::SimpleString(b"OK".into()));
    drop(running);
    wait("the node to end", || Connection::open(first).err());

    let error = refused(&["cluster", "--dir", dir, "--nodes", "5"]);
    assert!(error.contains("has 1 nodes"), "{error}");
    let running = start(&[]);
    wait("the cluster to lead itself", || client::info(first)?.leader);
    let mut connection = Connection::open(first).expect("it takes clients");
    assert_eq!(connection.call(&[b"GET", b"a"]).expect("it replies"), OwnedFrame::BulkString(b"1".into()));

    // A lost store of an existing cluster is never created again.
    drop(running);
    wait("the node to end", || Connection::open(first).err());
    let node = directory.path().join("cluster/node-1");
    fs::remove_dir_all(&node).expect("it can be removed");
    let error = refused(&["cluster", "--dir", dir]);
    assert!(
        error.contains("holds no store of node 1") && error.contains("no node is running any more"),
        "{error}"
    );
    assert!(!node.exists(), "it was created again");
}
