//! Lost disks and mistakes of operators, on real processes: no acknowledged write is lost.

use std::fs;
use std::thread;
use std::time::Duration;

use redis_protocol::resp2::types::OwnedFrame;

use crate::client::{self, Connection};
use crate::processes::{Cluster, accepted, refused, wait};

/// Starts three nodes, which acknowledge a write.
fn cluster_with_a_write() -> Cluster {
    let cluster = Cluster::start(3);
    assert_eq!(ask(&cluster, &[b"SET", b"a", b"1"]), OwnedFrame::SimpleString(b"OK".into()));
    cluster.converged();
    cluster
}

/// Sends a request to every node until one replies without an error.
pub(crate) fn ask(cluster: &Cluster, request: &[&[u8]]) -> OwnedFrame {
    wait("a reply", || {
        let replies = cluster.clients().into_iter().filter_map(|client| {
            let mut connection = Connection::open(client).ok()?;
            connection.call(request).ok().filter(|reply| !matches!(reply, OwnedFrame::Error(_)))
        });
        replies.into_iter().next()
    })
}

fn assert_goes_on(cluster: &Cluster) {
    assert_eq!(ask(cluster, &[b"GET", b"a"]), OwnedFrame::BulkString(b"1".into()));
    assert_eq!(ask(cluster, &[b"SET", b"b", b"2"]), OwnedFrame::SimpleString(b"OK".into()));
}

#[test]
fn a_cluster_continues_without_a_node_with_an_emptied_disk() {
    let mut cluster = cluster_with_a_write();
    let lost = (cluster.leader() + 1) % 3;
    cluster.kill(lost);
    fs::remove_dir_all(cluster.directory(lost)).expect("it can be removed");
    let error = refused(&cluster.args(lost));
    assert!(error.contains("its disk is lost"), "{error}");

    // The operator ignores the error, and creates a new store.
    cluster.init(lost);
    cluster.start_node(lost);
    wait("both sides to report it", || {
        let refused = cluster.log(lost).contains("it knows another store of it");
        let others = (0..3).filter(|node| *node != lost);
        let reported =
            others.filter(|node| cluster.log(*node).contains("is rejected: it came with another store"));
        (refused && reported.count() == 2).then_some(())
    });
    assert_goes_on(&cluster);

    // With only one of the other nodes, the refused node must not form a majority.
    let left = (lost + 1) % 3;
    let gone = (lost + 2) % 3;
    cluster.kill(gone);
    wait("the last node to miss its leader", || {
        client::info(cluster.clients()[left])?.leader.is_none().then_some(())
    });
    thread::sleep(Duration::from_secs(2));
    assert!(client::info(cluster.clients()[left]).is_some_and(|info| info.leader.is_none()));
    cluster.start_node(gone);
    assert_eq!(ask(&cluster, &[b"GET", b"b"]), OwnedFrame::BulkString(b"2".into()));
}

#[test]
fn a_node_with_a_lost_disk_is_replaced_by_one_command() {
    let mut cluster = Cluster::start_with_spare(3, 1);
    assert_eq!(ask(&cluster, &[b"SET", b"a", b"1"]), OwnedFrame::SimpleString(b"OK".into()));
    let lost = (cluster.leader() + 1) % 3;
    cluster.kill(lost);
    fs::remove_dir_all(cluster.directory(lost)).expect("it can be removed");
    let new = cluster.start_joining();
    let other = (lost + 2) % 3;
    let (old, at) = ((lost + 1).to_string(), cluster.clients()[other].to_string());
    accepted(&["replace", &old, "--with", &cluster.peer(new), "--at", &at].map(str::to_owned));
    // The three nodes tolerate the loss of one again.
    cluster.kill(other);
    assert_goes_on(&cluster);
    cluster.start_node(other);
    wait("the restarted node to follow", || client::info(cluster.clients()[other])?.leader);
}

#[test]
fn a_removal_that_leaves_no_running_majority_needs_force() {
    let mut cluster = cluster_with_a_write();
    let leader = cluster.leader();
    let (dead, healthy) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill(dead);
    wait("the leader to miss only that node", || {
        let members = client::sections(cluster.clients()[cluster.leader()], "members")?;
        let silent = members.values().filter(|member| member.contains("live=0")).count();
        (silent == 1).then_some(())
    });
    let at = cluster.clients()[leader].to_string();
    let args = ["remove", &(healthy + 1).to_string(), "--at", &at, "--force"].map(str::to_owned);
    let error = refused(&args[..4]);
    assert!(error.contains(&format!("n{} does not reply", dead + 1)) && error.contains("--force"), "{error}");
    assert_goes_on(&cluster);

    // The forced change is appended, but cannot be committed without the dead node.
    let error = refused(&args);
    assert!(error.contains("outcome unknown"), "{error}");
    cluster.start_node(dead);
    assert_goes_on(&cluster);
}

#[test]
fn a_node_that_is_started_without_its_peers_is_refused() {
    let mut cluster = cluster_with_a_write();
    cluster.kill(2);
    let mut args = cluster.args(2);
    while let Some(peer) = args.iter().position(|arg| arg == "--peer") {
        args.drain(peer..peer + 2);
    }
    let error = refused(&args);
    assert!(error.contains("n1, n2, n3") && error.contains("names n3"), "{error}");
    cluster.start_node(2);
    cluster.converged();
}

#[test]
fn a_store_that_lost_its_last_batch_is_refused() {
    let mut cluster = cluster_with_a_write();
    let leader = cluster.leader();
    let (damaged, other) = ((leader + 1) % 3, (leader + 2) % 3);
    // A batch that the kill interrupts is a torn write, and no damage. Without the other follower, the reply shows that it is complete.
    cluster.kill(other);
    assert_eq!(ask(&cluster, &[b"SET", b"a", b"1"]), OwnedFrame::SimpleString(b"OK".into()));
    cluster.kill(damaged);
    cluster.start_node(other);
    let files = fs::read_dir(cluster.directory(damaged)).unwrap().map(|entry| entry.unwrap().path());
    let path =
        files.filter(|path| path.extension().is_some_and(|end| end == "log")).max().expect("a segment");
    let mut bytes = fs::read(&path).expect("it can be read");
    // Zeros follow the last batch.
    *bytes.iter_mut().rfind(|byte| **byte != 0).expect("a batch") ^= 1;
    fs::write(&path, bytes).expect("it can be written");
    let error = refused(&cluster.args(damaged));
    assert!(error.contains("acknowledged"), "{error}");
    assert_goes_on(&cluster);
}

#[test]
fn a_new_node_with_another_cluster_id_is_refused() {
    let (cluster, directory) = (cluster_with_a_write(), tempfile::tempdir().unwrap());
    let port = example_support::free_ports(2);
    let (listen, client, at) =
        (format!("127.0.0.1:{port}"), format!("127.0.0.1:{}", port + 1), cluster.clients()[0]);
    let options = format!("--cluster 99 --id 4 --listen {listen} --client {client}");
    let args = |command: &str| {
        let dir = format!("--dir={}/4", directory.path().display());
        command.split(' ').chain(options.split(' ')).map(str::to_owned).chain([dir]).collect::<Vec<_>>()
    };
    accepted(&args("init --join"));
    let processes = example_support::Processes::new(crate::processes::program(), directory.path());
    processes.start(4, args("node")).unwrap();
    processes.wait("the new node", || client::info(client.parse().unwrap())).unwrap();
    let error = refused(&["add", &format!("4={listen}={client}"), "--at", &at.to_string()]);
    assert!(error.contains("has the cluster id 99"), "{error}");
}
