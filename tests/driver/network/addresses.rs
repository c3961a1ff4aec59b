//! Host names, wildcards, and nodes that move.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::driver::service::{Location, Setup};
use quorate::driver::{Endpoint, LinkErrorKind, MemoryStore, Resolver, StartError};
use quorate::id::NodeId;
use quorate::raft::{ChangeError, MemberChange, Refusal, Status};
use quorate::replicated::{Cause, Error};
use quorate::wire::frame::{Decoder, Expected};

use crate::fixture::{CLUSTER, Counter, Host, Node, all_write, eventually, listener, stop};

/// A name service in memory.
#[derive(Clone, Default)]
struct Names(Arc<Mutex<BTreeMap<String, Vec<SocketAddr>>>>);

impl Names {
    fn set(&self, host: &Host, sockets: &[SocketAddr]) {
        self.0.lock().unwrap().insert(format!("db{}", host.id.0), sockets.to_vec());
    }

    /// The setup of `host` in a cluster of the nodes `ids`.
    fn setup(&self, host: &Host, ids: &[u64]) -> Setup {
        let nodes = ids.iter().map(|id| (NodeId(*id), format!("DB{id}:7100")));
        let mut setup = host.adopt(Setup::new(CLUSTER, host.id, nodes));
        let names = Arc::clone(&self.0);
        setup.options.resolver = Resolver::new(move |name, _| {
            names.lock().unwrap().get(name).cloned().ok_or_else(|| io::Error::other("no such name"))
        });
        setup
    }
}

/// Adds `joiner` as a voter, through the leader among `nodes`.
pub(crate) fn add(nodes: &[Node], id: NodeId, joiner: &Node, location: &Location) {
    eventually("the store is known", || joiner.joining_store().is_some());
    let (store, address) = (joiner.joining_store().unwrap(), location.to_bytes());
    let changes =
        [MemberChange::Add { node: id, store, address }, MemberChange::Promote { node: id, replaces: None }];
    eventually("the node votes", || {
        nodes.iter().for_each(|node| _ = node.change_members(changes.clone()).wait());
        let is_voter =
            |node: &Node| node.members().iter().any(|it| it.node == id && it.status == Status::Voter);
        nodes.iter().chain([joiner]).all(is_voter)
    });
}

fn locations(node: &Node) -> Vec<Option<Location>> {
    node.members().into_iter().map(|member| member.location).collect()
}

#[test]
fn endpoints_are_parsed_or_explained() {
    for text in ["db1:7100", "a-b_c.example.:1", "10.0.0.1:7100", "[::1]:7100", "1st.example:65535"] {
        assert_eq!(text.parse::<Endpoint>().unwrap().to_string(), text);
    }
    for (text, is_wildcard) in
        [("0.0.0.0:1", true), ("[::]:1", true), ("[::ffff:0.0.0.0]:1", true), ("a:1", false)]
    {
        assert_eq!(text.parse::<Endpoint>().unwrap().is_wildcard(), is_wildcard, "{text}");
    }
    let long = format!("{}:1", "a".repeat(64));
    let invalid = [
        ("has no port", &["", "db1", "10.0.0.1", "[::1]"][..]),
        ("invalid port", &["db1:", "db1:0", "db1:65536", "db1:http", "db1:7100 ", "[::1]:x"]),
        ("invalid host", &[":7100", "0:7100", "10.0.0.256:1", "a b:1", "a..b:1", "dö:1", "[db1]:1", &long]),
        ("IPv6", &["::1:7100"]),
        ("URL", &["tcp://db1:7100"]),
    ];
    for (problem, texts) in invalid {
        for text in texts {
            let error = text.parse::<Endpoint>().unwrap_err().to_string();
            assert!(error.contains(problem) && error.starts_with(&format!("{text:?}")), "{error}");
        }
    }
}

#[test]
fn an_invalid_address_prevents_the_start() {
    let setup = Setup::new(CLUSTER, NodeId(1), [(NodeId(1), "localhost:32001"), (NodeId(2), "db2")]);
    let Err(StartError::Options(error)) = setup.start_with::<Counter>(MemoryStore::new()) else { panic!() };
    assert!(error.field == "nodes" && error.problem.contains("\"db2\" has no port"), "{error}");
}

#[test]
fn a_node_listens_on_its_name_or_apart_from_it() {
    let setup = |me| {
        Setup::new(CLUSTER, NodeId(me), [(NodeId(1), "localhost:32002"), (NodeId(2), "localhost:32003")])
    };
    let one: Node = setup(1).start_with(MemoryStore::new()).unwrap();
    let again = setup(1).start_with::<Counter>(MemoryStore::new()).unwrap_err().to_string();
    assert!(again.contains("localhost:32002") && again.contains("stop the process"), "{again}");

    // This node cannot resolve its own name, as behind a gateway.
    let behind_gateway = || {
        let mut setup = setup(2);
        setup.options.resolver = Resolver::new(|name, port| match port {
            32002 => Ok(std::net::ToSocketAddrs::to_socket_addrs(&(name, port))?.collect()),
            _ => Ok(Vec::new()),
        });
        setup
    };
    let unbound = behind_gateway().start_with::<Counter>(MemoryStore::new()).unwrap_err().to_string();
    assert!(unbound.contains("localhost:32003") && unbound.contains("listen on another"), "{unbound}");
    let two =
        behind_gateway().listen_on(([127, 0, 0, 1], 32003).into()).start_with(MemoryStore::new()).unwrap();
    all_write([&one, &two]);
}

#[test]
fn a_name_is_resolved_again_at_each_reconnection() {
    let (names, mut hosts) = (Names::default(), [1, 2].map(Host::new));
    let mut nodes = hosts.each_ref().map(|host| host.start(names.setup(host, &[1, 2])));
    assert_eq!(hosts[0].expect_report(LinkErrorKind::Unresolved, "db2:7100").peer, Some(NodeId(2)));
    let silent = listener();
    hosts.iter().for_each(|host| names.set(host, &[silent.local_addr().unwrap(), host.socket()]));
    all_write(&nodes);
    for (at, host) in hosts.iter_mut().enumerate() {
        stop(&nodes[at]);
        host.move_to_another_port();
        names.set(host, &[host.socket()]);
        nodes[at] = host.start(names.setup(host, &[1, 2]));
        all_write(&nodes);
    }
    names.0.lock().unwrap().clear();
    stop(&nodes[1]);
    let mut setup = names.setup(&hosts[1], &[1, 2]);
    setup.options.add_peer(NodeId(1), hosts[0].socket().into());
    // Node 1 uses the last result while the name service fails.
    all_write([&hosts[1].start(setup)]);
}

#[test]
fn a_joining_node_learns_the_names_of_the_members() {
    let (names, hosts) = (Names::default(), [1, 2].map(Host::new));
    hosts.iter().for_each(|host| names.set(host, &[host.socket()]));
    let first = [hosts[0].start(names.setup(&hosts[0], &[1]))];
    let joiner = hosts[1].start(names.setup(&hosts[1], &[2]).joining());
    let named = ["db1:7100", "db2:7100"].map(|name| Location::try_from(name).unwrap());
    add(&first, NodeId(2), &joiner, &named[1]);
    assert_eq!(locations(&joiner), named.map(Some));
}

#[test]
fn a_lookup_that_hangs_blocks_neither_the_node_nor_its_stop() {
    for host in [1, 2].map(Host::new) {
        let mut setup = Names::default().setup(&host, &[1, 2]);
        let (_release, released) = channel::<()>();
        let (released, lookups) = (Mutex::new(released), Arc::new(AtomicU32::new(0)));
        let counted = Arc::clone(&lookups);
        setup.options.resolver = Resolver::new(move |_, _| {
            counted.fetch_add(1, Ordering::SeqCst);
            let _ = released.lock().unwrap().recv();
            Ok(Vec::new())
        });
        setup.options.limits.connect_timeout = Duration::from_millis(10);
        setup.options.limits.connect_interval = Duration::from_millis(10);
        let node = host.start(setup);
        eventually("attempts fail", || {
            node.metrics().connects_failed > 5 && lookups.load(Ordering::SeqCst) > 0
        });
        assert_eq!(node.read_local(()).wait(), Ok(0));
        stop(&node);
        assert_eq!(lookups.load(Ordering::SeqCst), 1);
    }
}

#[test]
fn a_release_without_names_can_read_an_introduction() {
    let (names, [one, two]) = (Names::default(), [1, 2].map(Host::new));
    names.set(&two, &[two.socket()]);
    let _node = one.start(names.setup(&one, &[1, 2]));
    let mut bytes = vec![0; 40 + 26 + 40 + one.socket().to_string().len()];
    two.listener.accept().unwrap().0.read_exact(&mut bytes).unwrap();
    let mut decoder = Decoder::new(Expected { cluster: CLUSTER, receiver: two.id, max_body: 100 });
    decoder.push(&bytes);
    let name = decoder.poll(|_| true).unwrap().unwrap();
    assert_eq!(name.body(), [&[0; 8][..], &[0xFF; 10], b"db1:7100"].concat());
    assert!(name.is_keep_alive() && name.origin().is_none());
    assert_eq!(decoder.poll(|_| true).unwrap().unwrap().introduction(), Some(one.socket()));
}

#[test]
fn all_nodes_restart_at_new_addresses() {
    let mut hosts = [1, 2, 3].map(Host::new);
    let founders = [0, 1].map(|at| hosts[at].start(hosts[at].setup(&hosts[..2])));
    let joiner = hosts[2].start(hosts[2].setup(&[]).joining());
    add(&founders, hosts[2].id, &joiner, &hosts[2].location());
    eventually("a write succeeds", || joiner.write("abc".to_owned()).wait().is_ok());
    founders.iter().chain([&joiner]).for_each(stop);

    hosts.iter_mut().for_each(Host::move_to_another_port);
    let nodes = hosts.each_ref().map(|host| host.start(host.setup(&hosts)));
    all_write(&nodes);
    assert!(nodes[0].read_local(()).wait().unwrap() >= 3);
    let moved = hosts.each_ref().map(|host| Some(host.location()));
    eventually("the new addresses show", || nodes.iter().all(|node| locations(node) == moved));

    // The next change records them: this node has no other source of the metadata.
    let late = Host::new(4);
    let joiner = late.start(late.setup(&[]).joining());
    add(&nodes, late.id, &joiner, &late.location());
    assert_eq!(locations(&joiner)[..3], moved);
}

#[test]
fn a_wildcard_enters_neither_the_log_nor_an_introduction() {
    let [one, two] = [1, 2].map(Host::new);
    let wildcard = |host: &Host| Location::from(SocketAddr::from(([0, 0, 0, 0], host.socket().port())));
    let first = [one.start(one.adopt(Setup::new(CLUSTER, one.id, [(one.id, wildcard(&one))])))];
    let joiner = two.start(two.setup(&[]).joining());
    add(&first, two.id, &joiner, &two.location());
    eventually("the joiner shows the addresses", || locations(&joiner) == [None, Some(two.location())]);
    let refused = Cause::Refused(Refusal::MemberChange(ChangeError::WildcardAddress(two.id)));
    let change = MemberChange::Move { node: two.id, address: wildcard(&two).to_bytes() };
    assert_eq!(first[0].change_members([change]).wait(), Err(Error::NotApplied(refused)));

    let [one, two] = [1, 2].map(Host::new);
    let _node = one.start(one.adopt(Setup::new(
        CLUSTER,
        one.id,
        [(one.id, wildcard(&one)), (two.id, two.location())],
    )));
    let mut bytes = vec![0; 40 + 9];
    two.listener.accept().unwrap().0.read_exact(&mut bytes).unwrap();
    assert_eq!(&bytes[40..], b"127.0.0.1");
}
