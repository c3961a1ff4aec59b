//! The addresses of the peers, and the connections that we open to them.
//!
//! A machine retransmits what it needs, so this module drops a packet whenever sending it would mean
//! blocking the event loop or queueing without a limit.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use quorate::id::NodeId;

use super::{SENDER_IDLE_TIMEOUT, introduction};
use crate::Fallible;

/// Raft sends up to 256 appends in a burst, and a follower catches up slowly if many of them are dropped.
const MAX_QUEUED_PACKETS: usize = 512;
/// With this many peers, introductions are ignored. Each peer costs two threads.
const MAX_PEERS: usize = 256;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection that accepts no byte for this long is replaced.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failure. It is below the election timeout, so that a restarted peer usually receives a
/// heartbeat before it campaigns.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// Sends packets to peers.
#[derive(Debug)]
pub struct Outbound {
    own_address: SocketAddr,
    peers: BTreeMap<NodeId, Peer>,
}

/// The queues of a peer's two connections. Dropping them ends the threads that write to the connections.
#[derive(Debug)]
struct Peer {
    address: SocketAddr,
    urgent: SyncSender<Vec<u8>>,
    ordinary: SyncSender<Vec<u8>>,
}

impl Outbound {
    pub(crate) fn new(own_address: SocketAddr) -> Fallible<Self> {
        if own_address.ip().is_unspecified() {
            return Err(
                format!("the address {own_address} is a wildcard: name one that peers can reach").into()
            );
        }
        Ok(Self { own_address, peers: BTreeMap::new() })
    }

    /// The address at which this node listens.
    #[must_use]
    pub const fn own_address(&self) -> SocketAddr {
        self.own_address
    }

    /// The address of a peer, if we know it.
    #[must_use]
    pub fn address_of(&self, node: NodeId) -> Option<SocketAddr> {
        self.peers.get(&node).map(|peer| peer.address)
    }

    /// Sets the address of a peer, from the command line or from the log.
    pub fn set_address(&mut self, node: NodeId, address: SocketAddr) {
        if address == self.own_address || self.address_of(node) == Some(address) {
            return;
        }
        let urgent = start_connection(self.own_address, address);
        let ordinary = start_connection(self.own_address, address);
        self.peers.insert(node, Peer { address, urgent, ordinary });
    }

    /// Takes the address from a peer's introduction, unless we have one already. Otherwise a process that
    /// was started with a member's id by mistake would divert that member's packets.
    pub(crate) fn learn_address(&mut self, node: NodeId, address: SocketAddr) {
        if !self.peers.contains_key(&node) && self.peers.len() < MAX_PEERS {
            self.set_address(node, address);
        }
    }

    /// Queues a packet, or drops it if the queue is full or the peer's address is unknown.
    pub(crate) fn send(&self, to: NodeId, packet: Vec<u8>, is_urgent: bool) {
        let Some(peer) = self.peers.get(&to) else { return };
        let queue = if is_urgent { &peer.urgent } else { &peer.ordinary };
        let _ = queue.try_send(packet);
    }
}

/// Starts the thread of one connection, and returns its queue. The thread connects when it has a packet.
fn start_connection(own_address: SocketAddr, address: SocketAddr) -> SyncSender<Vec<u8>> {
    let (queue, packets) = sync_channel::<Vec<u8>>(MAX_QUEUED_PACKETS);
    thread::spawn(move || {
        let mut was_failing = false;
        while let Ok(first) = packets.recv() {
            let result = connect(own_address, address).and_then(|stream| {
                was_failing = false;
                write_until_idle(stream, first, &packets)
            });
            let Err(error) = result else { continue };
            // Report an outage once, and not for every heartbeat.
            if !was_failing {
                eprintln!("cannot send to {address}: {error}");
            }
            was_failing = true;
            // The queued packets would be out of date by the time that the peer is back.
            packets.try_iter().for_each(drop);
            thread::sleep(RECONNECT_PAUSE);
        }
    });
    queue
}

fn connect(own_address: SocketAddr, address: SocketAddr) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
    stream.set_nodelay(true)?;
    stream.set_write_timeout(Some(WRITE_TIMEOUT))?;
    introduction::write(&mut stream, own_address)?;
    Ok(stream)
}

/// Writes `packet` and those that follow it, and then closes the connection. After an error, the rest of the
/// current packet is dropped, because a new connection must begin with a whole packet.
fn write_until_idle(
    mut stream: TcpStream,
    mut packet: Vec<u8>,
    packets: &Receiver<Vec<u8>>,
) -> io::Result<()> {
    loop {
        stream.write_all(&packet)?;
        packet = match packets.recv_timeout(SENDER_IDLE_TIMEOUT) {
            Ok(next) => next,
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => return Ok(()),
        };
    }
}
