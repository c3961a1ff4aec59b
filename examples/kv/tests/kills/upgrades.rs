//! Stores and nodes of released commits.

use std::net::TcpListener;
use std::path::Path;

use redis_protocol::resp2::types::OwnedFrame;

use crate::client;
use crate::load::{self, Load};
use crate::mistakes::ask;
use crate::processes::{Cluster, free_ports, program, wait};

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

/// `.ci/upgrade` names the old program. Otherwise this is a rolling restart of the present one.
#[test]
fn a_rolling_upgrade_keeps_every_acknowledged_write() {
    let old = std::env::var_os("QUORATE_OLD_KV");
    // Enough for snapshots, so that old and new nodes send them to each other.
    let progress = if old.is_some() { 1500 } else { 30 };
    let mut cluster = Cluster::start_program(old.as_ref().map_or(program(), Path::new), 3, 0);
    let load = Load::start(&cluster.clients(), 6);
    load.await_progress(progress);
    for upgraded in 0..3 {
        cluster.upgrade(upgraded);
        // Each node is down in turn, so each pair of releases must form a majority.
        for node in (0..3).map(|offset| (upgraded + offset) % 3) {
            cluster.kill(node);
            load.await_progress(progress);
            println!("{} upgraded; node {node} is down, node {} leads", upgraded + 1, cluster.leader());
            cluster.start_node(node);
        }
    }
    wait("the new level", || client::info(cluster.clients()[0]).filter(|info| info.is_upgraded));
    load.await_progress(progress);
    let journals = load.finish();
    println!("{}", load::summary(&journals));
    load::check(&cluster, &journals);
    cluster.kill_all();
    cluster.start_all();
    load::check(&cluster, &journals);
    cluster.converged();
}
