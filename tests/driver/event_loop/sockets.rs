//! Connections between peers: exchange, reconnects, and invalid frames.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

use quorate::driver::{Handle, MemoryStore, Metrics, Options, WalStore};
use quorate::durable::Identity;
use quorate::id::{ClusterId, NodeId};
use quorate::wire::frame::{self, Address};

use super::Node;
use crate::link::Link;
use crate::tally::{CLUSTER, Message, Notice, Received, Request, Tally, cluster, eventually, identity};

#[test]
fn three_nodes_replicate_everything_and_recover_it() {
    let directory = tempfile::tempdir().unwrap();
    let path = |identity: Identity| directory.path().join(identity.node.to_string());
    let open = |identity| WalStore::open(&path(identity), identity).unwrap();
    let nodes: Vec<_> = cluster(3)
        .into_iter()
        .map(|options| {
            WalStore::<Received, u64>::create(&path(options.identity), options.identity, &[]).unwrap();
            let store = open(options.identity);
            Node::start(options, store)
        })
        .collect();
    for node in &nodes {
        (1..=100).for_each(|amount| node.request(Request::Add(amount)));
    }
    nodes.iter().for_each(|node| node.wait_done(100));
    for node in &nodes {
        let Metrics { frames_sent, frames_received, writes, batches, records, .. } = node.handle.metrics();
        assert!(frames_received > 200 && frames_sent > 0 && writes <= frames_sent);
        assert!(records >= 300 && batches <= records);
    }
    nodes.into_iter().for_each(Node::stop);

    let all = Received { seq: 100, total: 5050 };
    for options in cluster(3) {
        let store = open(options.identity);
        let had = options.peers.keys().map(|&peer| (peer, all)).collect::<BTreeMap<_, _>>();
        let node = Node::start(options, store);
        assert_eq!(node.next(), Notice::Started { seq: 100, received: had });
        node.stop();
    }
}

#[test]
fn a_restarted_peer_receives_missed_messages() {
    let mut options = cluster(2);
    let (second, first) = (options.pop().unwrap(), options.pop().unwrap());
    let address = second.listener.as_ref().unwrap().local_addr().unwrap();
    let (peers, store) = (second.peers.clone(), MemoryStore::new());
    let one = Node::start(first, MemoryStore::new());
    let two = Node::start(second, store.clone());
    one.request(Request::Add(1));
    one.wait_done(1);

    two.stop();
    (2..=10).for_each(|amount| one.request(Request::Add(amount)));
    eventually("the connection fails", || one.handle.metrics().connects_failed > 0);

    let mut options = Options::new(identity(2));
    options.listener = Some(TcpListener::bind(address).unwrap());
    options.peers = peers;
    let two = Node::start(options, store.reopen());
    assert!(matches!(two.next(), Notice::Started { seq: 0, received } if received[&NodeId(1)].seq == 1));
    one.wait_done(10);
    assert!(one.handle.metrics().reconnects > 0);
    one.stop();
    two.stop();
}

#[test]
fn peers_can_be_added_and_removed_while_a_node_runs() {
    let mut options = cluster(2);
    let (mut second, mut first) = (options.pop().unwrap(), options.pop().unwrap());
    let address = second.listener.as_ref().unwrap().local_addr().unwrap();
    first.peers.clear();
    second
        .peers
        .values_mut()
        .for_each(|socket| *socket = first.listener.as_ref().unwrap().local_addr().unwrap());
    let one = Node::start(first, MemoryStore::new());
    let two = Node::start(second, MemoryStore::new());
    let pad = |to| Request::Pad { to: NodeId(to), bytes: 9 };
    one.request(pad(2));
    eventually("the message is dropped", || one.handle.metrics().messages_dropped == 1);

    one.handle.set_peer(NodeId(2), address).unwrap();
    eventually("the message arrives", || {
        one.request(pad(2));
        matches!(two.notices.recv_timeout(Duration::from_millis(10)), Ok(Some(Notice::Padded(9))))
    });
    one.handle.remove_peer(NodeId(2));
    let before = one.handle.metrics().rejected_identity;
    eventually("the sender is refused", || one.handle.metrics().rejected_identity > before);
    one.stop();
    two.stop();
}

#[test]
fn an_unknown_sender_that_introduces_itself_gets_an_answer() {
    let mut options = cluster(2);
    for options in &mut options {
        options.introduction = options.listener.as_ref().map(|listener| listener.local_addr().unwrap());
    }
    let (second, mut first) = (options.pop().unwrap(), options.pop().unwrap());
    first.peers.clear();
    let one = Node::start(first, MemoryStore::new());
    let two = Node::start(second, MemoryStore::new());
    let pad = |to| Request::Pad { to: NodeId(to), bytes: 9 };
    eventually("both messages arrive", || {
        two.request(pad(1));
        one.request(pad(2));
        let arrived = |node: &Node| {
            matches!(node.notices.recv_timeout(Duration::from_millis(10)), Ok(Some(Notice::Padded(9))))
        };
        arrived(&one) && arrived(&two)
    });
    one.stop();
    two.stop();
}

#[test]
fn a_message_over_the_limit_is_dropped_and_the_next_arrives() {
    let mut nodes = cluster(2).into_iter().map(|mut options| {
        options.limits.message_bytes = 64;
        // A connection that closes during a stall would lose the message.
        options.limits.keep_alive = Duration::from_secs(60);
        Node::start(options, MemoryStore::new())
    });
    let (one, two) = (nodes.next().unwrap(), nodes.next().unwrap());
    assert!(matches!(two.next(), Notice::Started { .. }));
    eventually("connected", || one.handle.metrics().connects > 0);
    one.request(Request::Pad { to: NodeId(2), bytes: 100 });
    one.request(Request::Pad { to: NodeId(2), bytes: 3 });
    assert_eq!(two.next(), Notice::Padded(3));
    assert_eq!(one.handle.metrics().messages_too_long, 1);
    one.stop();
    two.stop();
}

/// A node whose peer 2 is played by the test, and the node's address.
fn victim(change: impl FnOnce(&mut Options)) -> (Node, std::net::SocketAddr) {
    let mut options = cluster(2).remove(0);
    // The test sends no keep-alives, and its connections must outlast a stall.
    options.limits.keep_alive = Duration::from_secs(60);
    change(&mut options);
    let address = options.listener.as_ref().unwrap().local_addr().unwrap();
    let node = Node::start(options, MemoryStore::new());
    assert!(matches!(node.next(), Notice::Started { .. }));
    (node, address)
}

fn frame_bytes(cluster: u64, sender: u64, receiver: u64) -> Vec<u8> {
    let (cluster, sender, receiver) = (ClusterId(cluster), NodeId(sender), NodeId(receiver));
    let mut bytes = Vec::new();
    let message = Message::Padding(vec![1, 2, 3]);
    frame::encode(Address { cluster, sender, receiver }, &message, 1000, &mut bytes).unwrap();
    bytes
}

/// Sends `bytes`, waits until the node closes the connection, and returns its counters of rejected frames.
fn refused(handle: &Handle<Tally>, address: std::net::SocketAddr, bytes: &[u8]) -> [u64; 3] {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(bytes).unwrap();
    // The connection may end with or without a reset.
    let _ = stream.read(&mut [0]);
    let counts =
        |metrics: Metrics| [metrics.rejected_identity, metrics.rejected_too_long, metrics.rejected_damaged];
    eventually("the frame is counted", || counts(handle.metrics()).iter().sum::<u64>() > 0);
    counts(handle.metrics())
}

#[test]
fn invalid_frames_close_their_connection_and_are_counted() {
    let mut oversized = frame_bytes(7, 2, 1);
    oversized[8..12].copy_from_slice(&u32::MAX.to_le_bytes());
    let mut damaged = frame_bytes(7, 2, 1);
    *damaged.last_mut().unwrap() ^= 1;
    let mut foreign_body = Vec::new();
    let address = Address { cluster: CLUSTER, sender: NodeId(2), receiver: NodeId(1) };
    frame::encode(address, &(200u8, 1u8), 1000, &mut foreign_body).unwrap();
    let two_senders = [frame_bytes(7, 2, 1), frame_bytes(7, 3, 1)].concat();

    let cases: [(&str, Vec<u8>, [u64; 3]); 10] = [
        ("wrong cluster", frame_bytes(8, 2, 1), [1, 0, 0]),
        ("wrong receiver", frame_bytes(7, 2, 3), [1, 0, 0]),
        ("unknown sender", frame_bytes(7, 9, 1), [1, 0, 0]),
        ("the node's own name", frame_bytes(7, 1, 1), [1, 0, 0]),
        ("a second sender", two_senders, [1, 0, 0]),
        ("oversized", oversized[..frame::HEADER_LEN].to_vec(), [0, 1, 0]),
        ("damaged", damaged, [0, 0, 1]),
        ("foreign body", foreign_body, [0, 0, 1]),
        ("another protocol", b"GET / HTTP/1.1\r\n\r\n".to_vec(), [0, 0, 1]),
        ("one wrong byte", b"X".to_vec(), [0, 0, 1]),
    ];
    for (name, bytes, expected) in cases {
        let (node, address) = victim(|options| {
            options.peers.insert(NodeId(3), address_of_nobody());
        });
        assert_eq!(refused(&node.handle, address, &bytes), expected, "{name}");
        // The node keeps running: a valid frame still arrives.
        let mut stream = TcpStream::connect(address).unwrap();
        stream.write_all(&frame_bytes(7, 2, 1)).unwrap();
        while node.next() != Notice::Padded(3) {}
        node.stop();
    }
}

#[test]
fn no_message_is_lost_on_an_idle_connection_that_the_peer_has_closed() {
    let peer = crate::tally::listener();
    peer.set_nonblocking(true).unwrap();
    let (node, _) = victim(|options| {
        options.peers.insert(NodeId(2), peer.local_addr().unwrap());
        // Only a message wakes the writer.
        options.limits.keep_alive = Duration::from_secs(600);
    });
    let accept_and_read = |expected: &[u8]| {
        let mut accepted = None;
        eventually("the node connects", || {
            accepted = peer.accept().ok();
            accepted.is_some()
        });
        let (mut stream, mut bytes) = (accepted.unwrap().0, Vec::new());
        stream.set_nonblocking(true).unwrap();
        eventually("the frames arrive", || {
            drop(stream.read_to_end(&mut bytes));
            bytes.ends_with(expected)
        });
        stream
    };
    let keep_alive = |sender, receiver| {
        frame::keep_alive(Address { cluster: CLUSTER, sender: NodeId(sender), receiver: NodeId(receiver) })
    };
    let mut old = accept_and_read(&keep_alive(1, 2).repeat(2));
    // The end of the stream waits behind keep-alives that the node has not read.
    old.write_all(&keep_alive(2, 1).repeat(100)).unwrap();
    old.shutdown(Shutdown::Write).unwrap();
    // A node looks at a connection at most every 2 ms.
    std::thread::sleep(Duration::from_millis(20));

    node.request(Request::Pad { to: NodeId(2), bytes: 3 });
    let mut message = Vec::new();
    let address = Address { cluster: CLUSTER, sender: NodeId(1), receiver: NodeId(2) };
    frame::encode(address, &Message::Padding(vec![7; 3]), 1000, &mut message).unwrap();
    accept_and_read(&message);
    node.stop();
}

/// An address where nothing listens.
fn address_of_nobody() -> std::net::SocketAddr {
    crate::tally::listener().local_addr().unwrap()
}

#[test]
fn a_connection_that_delivers_nothing_more_is_closed() {
    let (node, address) = victim(|options| options.limits.keep_alive = Duration::from_millis(20));
    let silent = TcpStream::connect(address).unwrap();
    let mut half = TcpStream::connect(address).unwrap();
    half.write_all(&frame_bytes(7, 2, 1)[..frame::HEADER_LEN + 2]).unwrap();
    eventually("both are closed", || node.handle.metrics().connections_silent == 2);
    drop((silent, half));
    node.stop();
}

#[test]
fn a_frame_that_takes_too_long_closes_its_connection() {
    let (node, address) = victim(|options| options.limits.frame_timeout = Duration::from_millis(20));
    let mut slow = TcpStream::connect(address).unwrap();
    let mut bytes = Vec::new();
    let to = Address { cluster: CLUSTER, sender: NodeId(2), receiver: NodeId(1) };
    frame::encode(to, &Message::Padding(vec![0; 1 << 20]), 2 << 20, &mut bytes).unwrap();
    let mut bytes = bytes.iter();
    eventually("the connection is closed", || {
        let _ = slow.write_all(&[*bytes.next().unwrap()]);
        node.handle.metrics().connections_silent == 1
    });
    node.stop();
}

/// Two nodes, and the links to them.
fn linked(change: impl Fn(&mut Options)) -> ([Node; 2], [Link; 2]) {
    let mut options = cluster(2);
    options.iter_mut().for_each(change);
    let [mut first, mut second]: [Options; 2] = options.try_into().unwrap();
    let link = |to: &Options| Link::to(to.listener.as_ref().unwrap().local_addr().unwrap());
    let links = [link(&first), link(&second)];
    second.peers.insert(NodeId(1), links[0].address);
    first.peers.insert(NodeId(2), links[1].address);
    let nodes = [first, second].map(|options| Node::start(options, MemoryStore::new()));
    nodes.iter().for_each(|node| assert!(matches!(node.next(), Notice::Started { .. })));
    (nodes, links)
}

#[test]
fn a_silent_partition_ends_when_the_network_works_again() {
    let ([one, two], links) = linked(|options| options.limits.keep_alive = Duration::from_millis(50));
    one.request(Request::Add(1));
    one.wait_done(1);

    links.iter().for_each(|link| link.set_silent(true));
    one.request(Request::Add(2));
    eventually("connections are replaced", || {
        [&one, &two].iter().all(|node| node.handle.metrics().connections_silent > 0)
    });
    links.iter().for_each(|link| link.set_silent(false));
    one.wait_done(2);
    one.stop();
    two.stop();
}

#[test]
fn an_urgent_message_overtakes_a_long_one() {
    let ([one, two], links) = linked(|options| options.limits.keep_alive = Duration::from_secs(60));
    links[1].set_bytes_max(64 << 10);
    one.request(Request::Pad { to: NodeId(2), bytes: 4 << 20 });
    one.request(Request::Ping { to: NodeId(2) });
    assert_eq!(two.next(), Notice::Pinged);
    links[1].set_bytes_max(usize::MAX);
    assert_eq!(two.next(), Notice::Padded(4 << 20));
    one.stop();
    two.stop();
}

#[test]
fn connections_over_the_limit_are_closed_at_once() {
    let (node, address) = victim(|options| options.limits.connections = 1);
    let mut first = TcpStream::connect(address).unwrap();
    // Only the connection of a peer retains its place.
    first.write_all(&frame_bytes(7, 2, 1)).unwrap();
    assert_eq!(node.next(), Notice::Padded(3));
    let mut second = TcpStream::connect(address).unwrap();
    let _ = second.read(&mut [0]);
    assert_eq!(node.handle.metrics().connections_refused, 1);
    drop(first);
    node.stop();
}
