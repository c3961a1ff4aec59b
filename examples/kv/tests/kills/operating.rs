//! What operators rely on: names and TLS, status, SIGTERM, the quota, descriptors, backups and recovery.

use std::fs;
use std::io::Write;

use redis_protocol::resp2::types::OwnedFrame;

use crate::client::{self, Connection, fields};
use crate::handshakes::replies;
use crate::mistakes::ask;
use crate::processes::{Cluster, free_ports, output, program, refused, wait};

fn set(cluster: &Cluster, key: &str) {
    assert_eq!(ask(cluster, &[b"SET", key.as_bytes(), b"1"]), OwnedFrame::SimpleString("OK".into()));
}

/// Waits until the replies of a node contain `expected`.
fn await_replies(cluster: &Cluster, node: usize, requests: &str, expected: &str) {
    wait(expected, || replies(cluster.clients()[node], requests).contains(expected).then_some(()));
}

#[test]
fn nodes_with_host_names_and_tls_replace_a_member() {
    let (mut cluster, keys) = (Cluster::new(3, free_ports(8)), tempfile::tempdir().unwrap());
    output("certificates --nodes 1,2,3,4 --out", &[keys.path()]);
    let files = [("ca", "ca.pem"), ("cert", "node-{id}.pem"), ("key", "node-{id}.key")];
    cluster.options =
        files.map(|(name, file)| format!("--tls-{name}={}/{file}", keys.path().display())).into();
    cluster.host = "localhost";
    (0..3).for_each(|node| cluster.init(node));
    cluster.start_all();
    set(&cluster, "a");
    cluster.kill(0);
    let new = cluster.start_joining();
    output("replace 1 --with", &[cluster.peer(new), format!("--at={}", cluster.clients()[1])]);
    await_replies(&cluster, new, "GET a, CLUSTER SLOTS", "$1 1 *1 *5 :0 :16383 *4 $9 localhost");

    // A member without its certificate is a stranger.
    cluster.kill(new);
    cluster.options.clear();
    cluster.start_node(new);
    wait("a refusal", || fields(cluster.clients()[1]).filter(|info| info["rejected_tls"] != "0"));
    assert_eq!(fields(cluster.clients()[new]).unwrap()["leader"], "");
}

#[test]
fn status_shows_a_dead_and_a_removed_member() {
    let mut cluster = Cluster::start(3);
    set(&cluster, "a");
    let dead = (cluster.leader() + 1) % 3;
    cluster.kill(dead);
    wait("the leader to miss the node", || {
        let leader = cluster.leader();
        let found = replies(cluster.clients()[leader], "CLUSTER SHARDS, CLUSTER NODES, INFO members");
        let counts = ["online", "failed", "disconnected", "live=0"].map(|word| found.matches(word).count());
        let is_logged = cluster.log(leader).contains(&format!("node {} does not reply", dead + 1));
        (counts == [2, 1, 1, 1] && is_logged).then_some(())
    });
    cluster.start_node(dead);
    assert!(output("status --wait 100 --dir", &[cluster.directory(dead)]).contains("ready"));

    let removed = (cluster.leader() + 1) % 3;
    output(&format!("remove {} --at", removed + 1), &[cluster.clients()[removed].to_string()]);
    await_replies(&cluster, removed, "INFO raft", "condition:removed");
    await_replies(&cluster, removed, "GET a", "-CLUSTERDOWN this node was removed");
    await_replies(&cluster, removed, "CLUSTER INFO", "cluster_state:fail");
    wait("the log to say so", || cluster.log(removed).contains("removed from the cluster").then_some(()));
}

#[test]
fn a_replacement_with_a_mistyped_port_says_so() {
    let (cluster, port) = (Cluster::start(1), free_ports(2));
    set(&cluster, "a");
    // It names no peer, so it cannot correct the mistake by introducing itself.
    let options = format!(
        "--id 2 --listen 127.0.0.1:{port} --client 127.0.0.1:{} --until-stdin-closes --dir",
        port + 1
    );
    let directory = cluster.directory(1).display().to_string();
    output(&format!("init --join {options}"), &[&directory]);
    cluster.processes.start(1, ["node"].into_iter().chain(options.split(' ')).chain([&*directory])).unwrap();
    let clients = [cluster.clients()[0], ([127, 0, 0, 1], port + 1).into()];
    wait("the new node", || fields(clients[1]));
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let with = format!("--with=2={}={}", silent.local_addr().unwrap(), clients[1]);
    let error = refused(&["replace", "1", &with, "--at", &clients[0].to_string()]);
    assert!(
        error.contains("makes no progress: waiting for a reply") && error.contains("kv remove 2"),
        "{error}"
    );
    output("remove 2 --at", &[clients[0].to_string()]);
    set(&cluster, "b");
}

#[test]
fn a_leader_has_a_successor_when_sigterm_ends_it() {
    let mut cluster = Cluster::start(3);
    set(&cluster, "a");
    cluster.converged();
    let old = cluster.leader();
    cluster.stop(old);
    let leaders: Vec<_> =
        cluster.clients().into_iter().filter_map(|node| client::info(node)?.leader).collect();
    assert!(leaders.iter().any(|leader| *leader != old), "{leaders:?} after node {old}");
}

#[test]
fn at_the_quota_reads_and_deletions_go_on() {
    let mut cluster = Cluster::new(1, free_ports(2));
    cluster.options.push("--max-disk-bytes=8000000".to_owned());
    cluster.init(0);
    cluster.start_all();
    set(&cluster, "a");
    let (node, value) = (cluster.clients()[0], vec![b'x'; 20_000]);
    let mut connection = Connection::open(node).unwrap();
    // One pipeline, of which only the growth is refused.
    let mut is_refused = |key: u32| {
        let key = key.to_string();
        let requests: [&[&[u8]]; 3] =
            [&[b"DEL", b"none"], &[b"SET", key.as_bytes(), &value], &[b"EXISTS", b"a"]];
        connection.stream.write_all(&requests.map(client::request).concat()).unwrap();
        let [deleted, grown, found] = [(); 3].map(|()| connection.reply().unwrap());
        assert_eq!([deleted, found], [OwnedFrame::Integer(0), OwnedFrame::Integer(1)]);
        matches!(grown, OwnedFrame::Error(error) if error.starts_with("OOM "))
    };
    let written = (0..400).find(|key| is_refused(*key)).expect("a refusal");
    let keys: Vec<_> = (0..written).map(|key| key.to_string()).collect();
    assert_eq!(replies(node, &format!("DEL {}", keys.join(" "))), format!(":{written}"));
    wait("room", || (!is_refused(0)).then_some(()));
}

#[test]
fn leaked_connections_leave_descriptors_for_the_store() {
    let cluster = Cluster::new(1, free_ports(2));
    cluster.init(0);
    let shell = ["-c", "ulimit -n 220 && exec \"$@\"", "sh", program().to_str().unwrap()].map(str::to_owned);
    cluster.processes.start_program("sh".as_ref(), 0, [shell.into(), cluster.args(0)].concat()).unwrap();
    set(&cluster, "a");
    let mut open: Vec<_> = (0..221).map(|_| Connection::open(cluster.clients()[0]).unwrap()).collect();
    assert!(format!("{:?}", open[220].reply()).contains("max number of clients"));
    // Each snapshot needs a new file.
    wait("a snapshot", || {
        open[0].call(&[b"SET", b"a", &[b'x'; 10_000]]).unwrap();
        let OwnedFrame::BulkString(info) = open[0].call(&[b"INFO"]).unwrap() else { return None };
        (!String::from_utf8_lossy(&info).contains("snapshots_saved:0")).then_some(())
    });
    output("status --dir", &[cluster.directory(0)]);
}

#[test]
fn a_backup_or_one_disk_founds_a_new_cluster() {
    let (mut old, directory) = (Cluster::start(3), tempfile::tempdir().unwrap());
    let backup = directory.path().join("backup").display().to_string();
    set(&old, "saved");
    output("backup --dir", &[old.directory(1).display().to_string(), backup.clone()]);
    old.converged();
    // A node may apply a write ahead of its own disk. With two nodes, the reply shows that both have stored it.
    old.kill(2);
    set(&old, "later");
    (0..2).for_each(|node| old.kill(node));
    (1..3).for_each(|node| fs::remove_dir_all(old.directory(node)).unwrap());

    let disk = old.directory(0).display().to_string();
    for (command, source, expected) in
        [("restore", backup, "*2 $1 1 $-1"), ("recover --from", disk, "*2 $1 1 $1 1")]
    {
        let mut new = Cluster::new(1, free_ports(4));
        output(command, &[&[source], &new.args(0)[1..]].concat());
        new.start_all();
        await_replies(&new, 0, "MGET saved later", expected);
        let id = fields(new.clients()[0]).unwrap().remove("cluster_id").unwrap();
        assert_ne!(id, "1");
        // Without the option, the new node asks its peer.
        new.options.extend((command == "restore").then(|| format!("--cluster={id}")));
        let second = new.start_joining();
        output("add", &[new.peer(second), format!("--at={}", new.clients()[0])]);
        await_replies(&new, second, "MGET saved later", expected);
    }
}
