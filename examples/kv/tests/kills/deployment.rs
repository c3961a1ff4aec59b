//! The surroundings of a deployed node: the script of the StatefulSet, reused addresses, and a log that nobody reads.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use example_support::Processes;

use crate::client::fields;
use crate::handshakes::replies;
use crate::processes::{Cluster, free_ports, output, program, wait};

#[test]
fn a_pod_never_founds_by_itself_and_starts_after_a_recovery() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().display().to_string();
    let port = free_ports(7);
    let (_, script) = include_str!("../../deploy/statefulset.yaml").split_once("start: |\n").unwrap();
    let (script, _) = script.split_once("\n---").unwrap();
    let mut script = script.replace("/etc/kv", &root).replace("/var/lib/kv", &root).replace("/run/kv", &root);
    for (theirs, ours) in [
        ("kv-$ordinal.$domain:7000", format!("127.0.0.1:$(({port} + 2 + ordinal))")),
        ("kv-$ordinal.$domain:6379", format!("127.0.0.1:$(({port} + 4 + ordinal))")),
        ("$POD.$domain", "0.0.0.0".to_owned()),
        ("0.0.0.0:6379", format!("127.0.0.1:{port}")),
        ("0.0.0.0:7000", format!("127.0.0.1:{}", port + 1)),
        ("0.0.0.0:9100", format!("127.0.0.1:{} --until-stdin-closes", port + 2)),
    ] {
        script = script.replace(theirs, &ours);
    }
    let programs = program().parent().unwrap().display();
    let start = format!("{root}/start");
    fs::write(&start, format!("POD=kv-0 NAMESPACE=default PATH='{programs}':$PATH\n{script}")).unwrap();
    let (_, id) = include_str!("../../deploy/statefulset.yaml").split_once("  kv-0: ").unwrap();
    fs::write(format!("{root}/kv-0"), id.lines().next().unwrap().trim_matches('"')).unwrap();
    output("secret", &[format!("{root}/secret")]);
    let pods = Processes::new("sh", directory.path());
    let client = ([127, 0, 0, 1], port).into();

    pods.start(0, [&start]).unwrap();
    pods.wait("a pod without a store", || pods.log(0).contains("has no store").then_some(())).unwrap();
    assert!(!directory.path().join("data").exists());
    example_support::run("sh", [&start, "init"]).unwrap();
    assert!(example_support::run("sh", [&start, "init"]).unwrap_err().contains("has a store already"));
    pods.wait("a founder", || fields(client).filter(|info| info["voters"] == "1,2,3")).unwrap();
    pods.kill([0]);

    let mut old = Cluster::start(1);
    wait("a write", || replies(old.clients()[0], "SET a 1").contains("OK").then_some(()));
    old.kill(0);
    fs::remove_dir_all(format!("{root}/data")).unwrap();
    fs::rename(old.directory(0), format!("{root}/data")).unwrap();
    let recovered = Command::new("sh").args([&start, "recover"]).output().unwrap();
    assert!(recovered.status.success(), "{recovered:?}");
    pods.start(0, [&start]).unwrap();
    pods.wait("a leader", || fields(client).filter(|info| info["role"] == "leader")).unwrap();
    wait("the data", || replies(client, "GET a").contains("$1 1").then_some(()));
}

#[cfg(target_os = "linux")]
#[test]
fn sigterm_ends_a_pod_during_its_start() {
    let mut cluster = Cluster::new(1, free_ports(2));
    let directory = tempfile::tempdir().unwrap();
    // The start waits for the content of this file.
    let password = directory.path().join("password");
    example_support::run("mkfifo", [&password]).unwrap();
    cluster.options.push(format!("--password-file={}", password.display()));
    let Some(mut pod) = example_support::Container::start(program(), cluster.args(0)) else { return };
    let _opened_by_the_node = fs::File::options().write(true).open(&password).unwrap();
    pod.terminate().unwrap();
    assert_eq!(wait("the exit", || pod.exit_status()).code(), Some(143));
}

/// Serves one connection with each reply. Returns the address.
fn scripted_node(replies: Vec<String>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for reply in replies {
            let (mut stream, _) = listener.accept().unwrap();
            write!(stream, "{reply}\r\n").unwrap();
            let _ = stream.read_to_end(&mut Vec::new());
        }
    });
    address
}

#[test]
fn a_change_returns_from_a_node_without_a_leader() {
    let replacement =
        scripted_node(vec!["-CLUSTERDOWN no leader is known".into(), "-ERR asked again".into()]);
    let member =
        scripted_node(vec!["-ERR no shards".into(), format!("-MOVED 0 {replacement}"), "+OK".into()]);
    assert!(output("remove 2 --at", &[member]).contains("node 2 is removed"));
}

#[test]
fn a_new_node_joins_only_peers_of_one_cluster() {
    let cluster = Cluster::new(1, free_ports(4));
    let init = |infos: [&str; 2]| {
        let mut args = cluster.args(0);
        args.splice(..1, ["init", "--join"].map(str::to_owned));
        for (id, info) in [2, 3].into_iter().zip(infos) {
            let client = scripted_node(vec![format!("${}\r\n{info}", info.len())]);
            args.push(format!("--peer={id}=127.0.0.1:{}={client}", cluster.clients()[0].port() + id));
        }
        example_support::run(program(), args)
    };
    let error = init(["leader:2\ncluster_id:5", "leader:3\ncluster_id:6"]).unwrap_err();
    assert!(error.contains("clusters {5, 6}"), "{error}");
    assert_eq!(init(["leader:\ncluster_id:5", "leader:3\ncluster_id:6"]), Ok(()));
    assert!(output("verify", &[cluster.directory(0)]).contains("of cluster-6:"));
}

#[test]
fn a_node_serves_and_stops_while_nobody_reads_its_output() {
    let (mut full, _reader) = UnixStream::pair().unwrap();
    full.set_nonblocking(true).unwrap();
    while full.write(b"x").is_ok() {}
    full.set_nonblocking(false).unwrap();
    let sink = || OwnedFd::from(full.try_clone().unwrap());
    let cluster = Cluster::new(1, free_ports(2));
    cluster.init(0);
    let mut command = Command::new(program());
    // This option causes a line on standard error.
    command.args(cluster.args(0)).arg("--planted-bug-stale-reads");
    let mut node = command.stdin(Stdio::piped()).stdout(sink()).stderr(sink()).spawn().unwrap();

    wait("a leader", || fields(cluster.clients()[0]).filter(|info| info["role"] == "leader"));
    drop(node.stdin.take());
    wait("the end of the node", || node.try_wait().unwrap());
    assert!(node.wait().unwrap().success());
}
