//! A link of the user's: partitions, restarts, new members, false senders, and links that misbehave.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::driver::link::{
    Destination, Duplex, Link, MAX_PIECE_BYTES, MemoryLink, MemoryNetwork, PeerIdentity, PipeReceiver,
    PipeSender, ReceiveFrames, SendFrames, pipe,
};
use quorate::driver::service::{Location, Setup};
use quorate::driver::{Endpoint, LinkErrorKind, MemoryStore, NodeError};
use quorate::id::NodeId;
use quorate::raft::{MemberChange, StoreId};
use quorate::wire::frame::{self, Address};

use crate::addresses::add;
use crate::fixture::{CLUSTER, Counter, Host, Node, all_write, block_on, eventually, listener, stop};

/// The setup of `host` among the nodes `ids`, on `link`.
fn setup(host: &Host, ids: &[u64], link: impl Link) -> Setup {
    let nodes = ids.iter().map(|id| (NodeId(*id), format!("n{id}:1")));
    let mut setup = host.adopt(Setup::new(CLUSTER, host.id, nodes)).with_link(link);
    setup.options.listener = None;
    setup
}

fn start(network: &MemoryNetwork, host: &Host, ids: &[u64]) -> Node {
    host.start(setup(host, ids, network.link(host.id)))
}

fn sum_at(node: &Node) -> u64 {
    node.read_local(()).wait().unwrap()
}

/// Adds to the sum, and returns it. A write may be applied more than once.
fn write(node: &Node, bytes: usize) -> u64 {
    let mut sum = None;
    eventually("a write succeeds", || {
        sum = node.write("x".repeat(bytes)).wait().ok();
        sum.is_some()
    });
    sum.unwrap()
}

#[test]
fn a_cut_isolates_a_node_until_it_is_healed() {
    let network = MemoryNetwork::new();
    let hosts = [1, 2, 3].map(Host::new);
    let nodes = hosts.each_ref().map(|host| start(&network, host, &[1, 2, 3]));
    all_write(&nodes);

    network.cut(NodeId(1), NodeId(3));
    network.cut(NodeId(3), NodeId(2));
    // The message takes several pieces.
    let sum = write(&nodes[0], 3 * MAX_PIECE_BYTES);
    eventually("it loses its leader", || !nodes[2].health().is_ready());
    assert_eq!(sum_at(&nodes[2]), 0);

    network.heal(NodeId(3), NodeId(1));
    network.heal(NodeId(2), NodeId(3));
    eventually("it catches up", || sum_at(&nodes[2]) >= sum);
    assert_eq!(nodes[2].metrics().connections_plain, 0);
}

#[test]
fn members_join_and_restart_on_a_link() {
    let network = MemoryNetwork::new();
    let hosts = [1, 2].map(Host::new);
    let first = [start(&network, &hosts[0], &[1])];
    let joining = || hosts[1].start(setup(&hosts[1], &[2], network.link(NodeId(2))).joining());
    let second = joining();
    add(&first, NodeId(2), &second, &Location::try_from("n2:1").unwrap());
    let sum = write(&second, 1);

    stop(&second);
    assert!(write(&joining(), 1) > sum);
    assert!(first[0].metrics().reconnects > 0);
}

#[test]
fn a_list_of_members_must_fit_beside_a_chunk() {
    let host = Host::new(1);
    let mut setup = setup(&host, &[1], MemoryNetwork::new().link(host.id));
    setup.options.limits.message_bytes = 8192;
    let raft = &mut setup.config.raft;
    raft.max_command_bytes = 6000;
    raft.max_append_bytes = 6000;
    raft.max_chunk_bytes = 6000;
    raft.max_append_entries = 8;
    let node = host.start(setup);
    write(&node, 1);

    // The list may take 2,000 bytes: eight such members fit, and eleven do not.
    let address = Location::new("n:1".parse::<Endpoint>().unwrap(), "c".repeat(200)).to_bytes();
    let learner = |id| MemberChange::Add { node: NodeId(id), store: StoreId(id), address: address.clone() };
    node.change_members((2..10).map(learner)).wait().unwrap();
    let refusal = node.change_members((10..13).map(learner)).wait().unwrap_err().to_string();
    assert!(refusal.contains("lower max_chunk_bytes"), "{refusal}");
}

#[test]
fn a_sender_that_the_link_has_not_verified_is_rejected() {
    for ids in [[1, 2], [2, 1]] {
        let network = MemoryNetwork::new();
        let [host, other] = ids.map(Host::new);
        let node = start(&network, &host, &[1, 2, 3]);
        // This node runs with the credentials of node 3.
        let _mistaken = other.start(setup(&other, &[1, 2, 3], network.link(NodeId(3))));
        host.expect_report(
            LinkErrorKind::WrongSender,
            &format!("verified n3, but the sender claims to be {}", other.id),
        );
        eventually("it is counted", || node.metrics().rejected_identity > 0);
        assert_eq!(node.metrics().frames_received, 0);
    }
}

#[cfg(feature = "tls")]
#[test]
fn a_certificate_must_name_the_node_that_the_link_has_verified() {
    let network = MemoryNetwork::new();
    let authority = crate::authority::Authority::new("root");
    let [host, other] = [1, 2].map(Host::new);
    let files = [&host, &other].map(|it| authority.issue(it.id));
    let secured = |host: &Host, link, files: &crate::authority::Files| {
        host.start(setup(host, &[1, 2, 3], link).with_tls(files.load().unwrap()))
    };
    let node = secured(&host, network.link(host.id), &files[0]);
    let _mistaken = secured(&other, network.link(NodeId(3)), &files[1]);
    host.expect_report(LinkErrorKind::WrongSender, "verified n3, but the sender claims to be n2");
    assert_eq!(node.metrics().frames_received, 0);
}

/// The ends of connections that the test has opened, for a node to accept.
type Backlog = Arc<Mutex<Vec<Duplex>>>;

/// A link whose halves split and join the bytes. Its network only signals that a connection waits in a backlog.
struct Uneven {
    signals: MemoryLink,
    own: Backlog,
    other: Backlog,
}

impl Link for Uneven {
    async fn connect(&self, to: &Destination) -> io::Result<Duplex> {
        let (our_sender, their_receiver) = pipe();
        let (their_sender, our_receiver) = pipe();
        self.other.lock().unwrap().push(Duplex::new(Splitting(their_sender), Joining(their_receiver)));
        self.signals.connect(to).await?;
        Ok(Duplex::new(Splitting(our_sender), Joining(our_receiver)))
    }

    async fn accept(&self) -> io::Result<(PeerIdentity, Duplex)> {
        self.signals.accept().await?;
        Ok((PeerIdentity::Unverified, self.own.lock().unwrap().remove(0)))
    }
}

/// Sends each piece as six. Joined in pairs, they are its two halves around an empty piece.
struct Splitting(PipeSender);

impl SendFrames for Splitting {
    async fn send(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        assert!(bytes.len() <= MAX_PIECE_BYTES);
        let (front, back) = bytes.split_at(bytes.len() / 2);
        for piece in [front, &[], &[], &[], &[], back] {
            self.0.send(piece.to_vec()).await?;
        }
        Ok(())
    }
}

/// Joins two pieces. It would lose bytes if it was cancelled.
struct Joining(PipeReceiver);

impl ReceiveFrames for Joining {
    async fn receive(&mut self) -> io::Result<Option<Vec<u8>>> {
        let Some(mut bytes) = self.0.receive().await? else { return Ok(None) };
        bytes.extend(self.0.receive().await?.unwrap_or_default());
        Ok(Some(bytes))
    }
}

#[test]
fn a_link_may_split_and_join_pieces() {
    let network = MemoryNetwork::new();
    let backlogs = [Backlog::default(), Backlog::default()];
    let hosts = [1, 2].map(Host::new);
    let links = [0, 1].map(|at| Uneven {
        signals: network.link(hosts[at].id),
        own: Arc::clone(&backlogs[at]),
        other: Arc::clone(&backlogs[1 - at]),
    });
    let nodes: Vec<_> =
        hosts.iter().zip(links).map(|(host, link)| host.start(setup(host, &[1, 2], link))).collect();
    for node in &nodes {
        // The message takes more pieces than a pipe holds.
        assert!(write(node, 3 * MAX_PIECE_BYTES) >= 3 * MAX_PIECE_BYTES as u64);
    }
    assert!(nodes.iter().all(|node| node.metrics().rejected_damaged == 0));
}

/// A link that never connects. `accept` returns what the function returns, or else waits for ever.
struct Broken(fn() -> Option<io::Error>, Arc<AtomicUsize>);

impl Link for Broken {
    async fn connect(&self, _: &Destination) -> io::Result<Duplex> {
        self.1.fetch_add(1, Ordering::SeqCst);
        std::future::pending().await
    }

    async fn accept(&self) -> io::Result<(PeerIdentity, Duplex)> {
        match self.0() {
            Some(error) => Err(error),
            None => std::future::pending().await,
        }
    }
}

#[test]
fn a_link_that_hangs_is_dropped_at_the_stop() {
    for host in [1, 2].map(Host::new) {
        let attempts = Arc::new(AtomicUsize::new(0));
        let mut setup = setup(&host, &[1, 2], Broken(|| None, Arc::clone(&attempts)));
        setup.options.limits.connect_timeout = Duration::from_secs(3600);
        let node = host.start(setup);
        eventually("it tries to connect", || attempts.load(Ordering::SeqCst) > 0);
        node.shutdown();
        block_on(node.join_async()).unwrap();
        assert_eq!(Arc::strong_count(&attempts), 1);
    }
}

#[test]
fn errors_and_panics_of_a_link_are_reported() {
    for host in [1, 2].map(Host::new) {
        let failing = Broken(|| Some(io::Error::other("no route")), Arc::default());
        let node = host.start(setup(&host, &[1, 2], failing));
        host.expect_report(LinkErrorKind::Accept, "(no route): check the link");
        stop(&node);

        let node = host.start(setup(&host, &[1, 2], Broken(|| panic!("a bug in the link"), Arc::default())));
        assert!(matches!(block_on(node.join_async()), Err(NodeError::Panicked("listener"))));
    }
}

#[test]
fn a_link_excludes_a_socket() {
    let network = MemoryNetwork::new();
    let host = Host::new(1);
    let linked = || setup(&host, &[1], network.link(host.id));
    let mut with_listener = linked();
    with_listener.options.listener = Some(listener());
    for (setup, field) in
        [(with_listener, "listener is set"), (linked().listen_on(host.socket()), "listen_on is 127")]
    {
        let refusal = setup.start_with::<Counter>(MemoryStore::new()).unwrap_err().to_string();
        assert!(refusal.contains(field) && refusal.contains("remove one"), "{refusal}");
    }
}

/// A link that finds another key at its peer.
struct Distrustful;

impl Link for Distrustful {
    async fn connect(&self, _: &Destination) -> io::Result<Duplex> {
        Err(io::Error::new(io::ErrorKind::PermissionDenied, "the key is wrong"))
    }

    async fn accept(&self) -> io::Result<(PeerIdentity, Duplex)> {
        std::future::pending().await
    }
}

#[test]
fn a_refusal_of_the_link_is_reported() {
    let host = Host::new(1);
    let _node = host.start(setup(&host, &[1, 2], Distrustful));
    host.expect_report(LinkErrorKind::Connect, "the key is wrong");
}

/// A link with one incoming connection.
struct Prepared(Mutex<Option<Duplex>>);

impl Link for Prepared {
    async fn connect(&self, _: &Destination) -> io::Result<Duplex> {
        Err(io::ErrorKind::ConnectionRefused.into())
    }

    async fn accept(&self) -> io::Result<(PeerIdentity, Duplex)> {
        let Some(duplex) = self.0.lock().unwrap().take() else { return std::future::pending().await };
        Ok((PeerIdentity::Unverified, duplex))
    }
}

#[test]
fn an_answer_loses_no_rest_of_a_long_piece() {
    let (mut to_node, incoming) = pipe();
    let (outgoing, mut from_node) = pipe();
    let keep_alive = frame::keep_alive(Address { cluster: CLUSTER, sender: NodeId(2), receiver: NodeId(1) });
    // The node answers after its first read, which ends inside a frame of the first piece.
    for _ in 0..2 {
        block_on(to_node.send(keep_alive.repeat(2 * MAX_PIECE_BYTES / keep_alive.len()))).unwrap();
    }
    drop(to_node);
    let host = Host::new(1);
    let link = Prepared(Mutex::new(Some(Duplex::new(outgoing, incoming))));
    let node = host.start(setup(&host, &[1, 2], link));
    while block_on(from_node.receive()).unwrap().is_some() {}
    stop(&node);
    let metrics = node.metrics();
    assert_eq!([metrics.rejected_damaged, metrics.rejected_identity, metrics.rejected_too_long], [0; 3]);
}
