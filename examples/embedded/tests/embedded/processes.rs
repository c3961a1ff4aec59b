//! Scenarios with real processes, which are killed with SIGKILL.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpStream};

use example_support::{Processes, TIMEOUT, free_ports};
use tempfile::TempDir;

use crate::cluster::{Cluster, FOUNDERS, PROGRAM, exchange, try_ask};

#[test]
fn a_killed_leader_catches_up_from_a_snapshot() {
    let mut cluster = Cluster::found();
    let leader = u16::try_from(cluster.status(1, "leader")).unwrap();
    let survivor = leader % 3 + 1;
    cluster.kill(&[leader]);
    cluster.write_until_compacted(survivor);

    cluster.start(leader);
    cluster.assert_has_all_writes(leader);
    assert!(cluster.status(leader, "restored") > 0);
}

#[test]
fn new_members_and_all_writes_survive_a_restart_of_all() {
    let mut cluster = Cluster::found();
    cluster.write_until_compacted(1);
    cluster.add(4);
    cluster.write(4);
    assert!(cluster.status(4, "restored") > 0);
    cluster.remove(1);

    let members = [2, 3, 4];
    cluster.kill(&members);
    members.into_iter().for_each(|node| cluster.start(node));
    for node in members {
        cluster.assert_has_all_writes(node);
        cluster.wait("readiness", || cluster.ask(node, "status").ends_with("condition=ready").then_some(()));
        assert!(cluster.ask(node, "members").ends_with("2=Voter 3=Voter 4=Voter"));
    }
}

#[test]
fn a_follower_returns_to_a_leader_that_joined_meanwhile() {
    let mut cluster = Cluster::found();
    cluster.kill(&[3]);
    cluster.add(4);
    cluster.remove(1);
    // Of the voters 2, 3 and 4, leave only 3 and 4. Node 3 lacks entries, so node 4 has to lead, and no other
    // node can give node 3 the entry with the address of node 4.
    cluster.kill(&[2]);
    cluster.start(3);
    cluster.write(3);
    cluster.assert_has_all_writes(3);
}

#[test]
fn invalid_input_is_rejected_and_the_node_continues() {
    let mut cluster = Cluster::found();
    let too_long = format!("put key0 {}", "x".repeat(70_000));
    for (line, reason) in
        [("put", "unknown command"), ("lead me", "NODE is"), (&too_long, "a command must end")]
    {
        let reply = exchange(cluster.client_address(1), line).unwrap();
        assert!(reply.starts_with(&format!("error {reason}")), "{reply}");
    }
    for start in ["", "GET / HTTP/1.1\r\n"] {
        let mut stream = TcpStream::connect(cluster.peer_address(1)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all(format!("{start}{}", "no packet ".repeat(20)).as_bytes()).unwrap();
        let closed = stream.read(&mut [0]).map_err(|error| error.kind());
        assert!(matches!(closed, Ok(0) | Err(ErrorKind::ConnectionReset)), "{closed:?}");
    }
    cluster.write(1);
    cluster.assert_has_all_writes(1);
}

#[test]
fn one_command_starts_three_nodes() {
    let directory = TempDir::new().unwrap();
    let port = free_ports(14);
    let launcher = Processes::new(PROGRAM, directory.path());
    let arguments = ["cluster", directory.path().to_str().unwrap(), "--port", &port.to_string()];
    launcher.start("launcher", arguments).unwrap();
    let address = |node: u16| (Ipv4Addr::LOCALHOST, port + node).into();
    let ask = |node, command| launcher.wait(command, || try_ask(address(node), command)).unwrap();

    ask(1, "put colour blue");
    assert_eq!(ask(2, "get colour"), "blue");
    ask(3, "delete colour");
    assert_eq!(ask(1, "get colour"), "");

    launcher.kill(["launcher"]);
    let have_exited = || FOUNDERS.into_iter().all(|node| TcpStream::connect(address(node)).is_err());
    launcher.wait("the nodes to exit", || have_exited().then_some(())).unwrap();
}

/// No machine can bind 192.0.2.1, so a node that passes the rule fails at the next step.
#[test]
fn an_address_beyond_loopback_needs_an_explicit_choice() {
    let directory = TempDir::new().unwrap();
    let store = directory.path().join("1.redb").display().to_string();
    example_support::run(PROGRAM, ["create", &store]).unwrap();
    for [peers, clients] in [["192.0.2.1:0", "127.0.0.1:0"], ["127.0.0.1:0", "192.0.2.1:0"]] {
        let run = ["run", &store, "--id=1", "--address", peers, "--clients", clients];
        assert!(example_support::run(PROGRAM, run).unwrap_err().contains("add --insecure"));
        let insecure = run.into_iter().chain(["--insecure"]);
        assert!(example_support::run(PROGRAM, insecure).unwrap_err().contains("cannot listen"));
    }
}
