//! Connections that are not those of peers, and the limit of open files.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use quorate::id::NodeId;
use quorate::wire::frame::{self, Address};

use crate::fixture::{CLUSTER, Host, PATIENCE, all_write, eventually};

#[test]
fn idle_connections_do_not_lock_peers_out() {
    for ids in [[1, 2], [2, 1]] {
        let hosts = ids.map(Host::new);
        let mut setup = hosts[0].setup(&hosts);
        let limits = &mut setup.options.limits;
        // No timeout ends the idle connections.
        (limits.keep_alive, limits.handshake_timeout) = (PATIENCE * 2, PATIENCE * 2);
        (limits.connections, limits.handshakes) = (8, 4);
        let crowded = hosts[0].start(setup);
        let crowd = || (0..20).map(|_| TcpStream::connect(hosts[0].socket()).unwrap()).collect::<Vec<_>>();
        let _before = crowd();
        eventually("all but four are closed", || crowded.metrics().connections_refused == 16);
        let mut setup = hosts[1].setup(&hosts);
        setup.options.limits.keep_alive = PATIENCE * 2;
        let peer = hosts[1].start(setup);
        all_write([&crowded, &peer]);

        let mut known = TcpStream::connect(hosts[0].socket()).unwrap();
        let address = Address { cluster: CLUSTER, sender: hosts[1].id, receiver: hosts[0].id };
        known.write_all(&frame::keep_alive(address)).unwrap();
        known.read_exact(&mut [0; frame::HEADER_LEN + 8]).unwrap();
        let (accepted, _after) = (crowded.metrics().connections_accepted, crowd());
        eventually("all are accepted", || crowded.metrics().connections_accepted >= accepted + 20);
        known.set_nonblocking(true).unwrap();
        assert!(known.read(&mut [0]).is_err(), "the connection of a peer was closed");
    }
}

#[test]
fn keep_alives_of_a_stranger_do_not_extend_its_deadline() {
    for host in [1, 2].map(Host::new) {
        let mut setup = host.setup(&[]);
        setup.options.limits.keep_alive = PATIENCE * 2;
        setup.options.limits.handshake_timeout = Duration::from_millis(50);
        let node = host.start(setup);
        let mut stranger = TcpStream::connect(host.socket()).unwrap();
        let keep_alive =
            frame::keep_alive(Address { cluster: CLUSTER, sender: NodeId(9), receiver: host.id });
        eventually("it is closed", || {
            let _ = stranger.write_all(&keep_alive);
            node.metrics().connections_silent == 1
        });
    }
}

/// The limit of open files applies to the whole process. So this runs the test `name` in a child, and returns false in the parent.
#[cfg(unix)]
fn is_in_child(name: &str) -> bool {
    const IN_CHILD: &str = "QUORATE_TEST_IN_CHILD";
    if std::env::var_os(IN_CHILD).is_some() {
        return true;
    }
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    let output = child.arg(name).env(IN_CHILD, "1").output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains(" 1 passed"), "{text}");
    false
}

#[cfg(unix)]
fn set_limit(files: u64) {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    setrlimit(Resource::Nofile, Rlimit { current: Some(files), ..getrlimit(Resource::Nofile) }).unwrap();
}

/// Without a free descriptor, as without a route to its own address, a node cannot connect to itself.
#[cfg(unix)]
#[test]
fn a_node_stops_although_it_can_open_no_connection() {
    if !is_in_child("can_open_no_connection") {
        return;
    }
    let hosts = [1, 2].map(Host::new);
    let nodes = hosts.each_ref().map(|host| host.start(host.setup(&hosts)));
    all_write(&nodes);
    // The standard streams use up this limit.
    set_limit(3);
    for node in &nodes {
        node.shutdown();
        crate::fixture::block_on(node.join_async()).unwrap();
    }
}

#[cfg(unix)]
#[test]
fn a_node_works_within_the_limit_of_open_files() {
    use std::fs::File;

    use quorate::driver::LinkErrorKind;

    if !is_in_child("within_the_limit_of_open_files") {
        return;
    }
    let hosts = [2, 1].map(Host::new);
    let setup = hosts[0].setup(&hosts);
    set_limit(100);
    let error = setup.options.max_clients().unwrap_err().to_string();
    assert!(error.contains("is 100") && error.contains("ulimit -n"), "{error}");
    set_limit(256);
    let open = || File::open("/dev/null").ok();
    let clients: Vec<_> = (0..setup.options.max_clients().unwrap()).map(|_| open().unwrap()).collect();
    assert_eq!(clients.len(), 64);

    let node = hosts[0].start(setup);
    let mut leaked = Vec::new();
    eventually("accepting fails", || {
        leaked.extend(std::iter::from_fn(open));
        drop(leaked.pop());
        let _stranger = TcpStream::connect(hosts[0].socket());
        std::thread::sleep(Duration::from_millis(100));
        !hosts[0].errors.lock().unwrap().is_empty()
    });
    hosts[0].expect_report(LinkErrorKind::Accept, "limit of open files");
    drop(leaked);
    all_write([&node, &hosts[1].start(hosts[1].setup(&hosts))]);
}
