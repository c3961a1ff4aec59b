//! Stores and nodes of released commits.

use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use redis_protocol::resp2::types::OwnedFrame;

use crate::client;
use crate::mistakes::ask;
use crate::processes::{Cluster, free_ports, wait};

/// Checks the data of both archives, and that the cluster accepts writes.
fn assert_released_data(cluster: &Cluster) {
    let get = |key: &str| ask(cluster, &[b"GET", key.as_bytes()]);
    for number in 0..50 {
        let value = OwnedFrame::BulkString(format!("value{number}").into());
        assert_eq!(get(&format!("key{number}")), value);
    }
    assert_eq!((get("counted"), get("deleted")), (OwnedFrame::BulkString("3".into()), OwnedFrame::Null));
    assert_eq!(ask(cluster, &[b"SET", b"new", b"1"]), OwnedFrame::SimpleString("OK".into()));
    assert_eq!(ask(cluster, &[b"DBSIZE"]), OwnedFrame::Integer(52));
}

#[test]
fn a_majority_starts_on_stores_of_format_1() {
    let mut cluster = Cluster::unpack("4653545", 3, free_ports(6));
    (0..2).for_each(|node| cluster.start_node(node));
    assert_released_data(&cluster);
    cluster.kill_all();
    cluster.start_all();
    assert_released_data(&cluster);
    cluster.converged();
}

#[test]
fn released_snapshots_and_a_replaced_member_are_restored() {
    // The stores contain these addresses. Node 3 has replaced node 1.
    let ports = 11_300..11_308;
    wait("the ports", || {
        ports.clone().try_for_each(|port| TcpListener::bind(("127.0.0.1", port)).ok().map(drop))
    });
    let mut cluster = Cluster::unpack("959a843b", 4, ports.start);
    // These two are a majority of the new voters only.
    (2..4).for_each(|node| cluster.start_node(node));
    assert_released_data(&cluster);
    wait("a snapshot", || client::info(cluster.clients()[3]).filter(|info| info.restored > 0));
}

#[test]
fn a_node_stays_at_a_level_and_a_version_while_it_is_told_to() {
    let mut cluster = Cluster::new(1, free_ports(2));
    cluster.init(0);
    let mut run_with = |options: &str, expected: (u32, u32)| {
        cluster.options = options.split_whitespace().map(str::to_owned).collect();
        cluster.start_node(0);
        let active = || {
            let fields = client::fields(cluster.clients()[0])?;
            Some((fields["level"].parse::<u32>().ok()?, fields["state_version"].parse::<u32>().ok()?))
        };
        wait("the upgrade", || active().filter(|it| it.0 >= expected.0 && it.1 >= expected.1));
        // The leader considers a new version once a second. A further upgrade would then precede this write.
        thread::sleep(Duration::from_millis(1500));
        assert_eq!(ask(&cluster, &[b"SET", b"key", b"1"]), OwnedFrame::SimpleString("OK".into()));
        assert_eq!(wait("the report", active), expected, "{options}");
        cluster.stop(0);
    };
    run_with("--stay-at-level 1 --stay-at-version 0", (1, 0));
    run_with("--stay-at-level 1", (1, 1));
    run_with("--stay-at-level 2", (2, 1));
}
