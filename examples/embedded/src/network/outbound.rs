//! The connections that we open to peers.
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

use super::SENDER_IDLE_TIMEOUT;

/// Raft sends up to 256 appends in a burst, and a follower catches up slowly if many of them are dropped.
const MAX_QUEUED_PACKETS: usize = 512;
/// The most connections. Each costs a thread, also after its peer has moved or was removed.
const MAX_CONNECTIONS: usize = 512;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection that accepts no byte for this long is replaced.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failure. It is below the election timeout, so that a restarted peer usually receives a
/// heartbeat before it campaigns.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// The queue of each connection, by its receiver, its address and whether it is for urgent packets. Dropping a
/// queue ends the thread that writes to its connection.
///
/// A node closes a connection that carries a packet for another node. Two nodes can have the same address after
/// one has moved, so they must not share a connection.
#[derive(Default)]
pub(crate) struct Outbound(BTreeMap<(NodeId, SocketAddr, bool), SyncSender<Vec<u8>>>);

impl Outbound {
    /// Queues a packet, or drops it if the queue is full.
    pub(crate) fn send(&mut self, to: NodeId, address: SocketAddr, packet: Vec<u8>, is_urgent: bool) {
        // The connections that are still needed open again with their next packet.
        if self.0.len() > MAX_CONNECTIONS {
            self.0.clear();
        }
        let queue = self.0.entry((to, address, is_urgent)).or_insert_with(|| start_connection(address));
        let _ = queue.try_send(packet);
    }
}

/// Starts the thread of one connection, and returns its queue. The thread connects when it has a packet.
fn start_connection(address: SocketAddr) -> SyncSender<Vec<u8>> {
    let (queue, packets) = sync_channel::<Vec<u8>>(MAX_QUEUED_PACKETS);
    thread::spawn(move || {
        let mut was_failing = false;
        while let Ok(first) = packets.recv() {
            let result = connect(address).and_then(|stream| {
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

fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
    stream.set_nodelay(true)?;
    stream.set_write_timeout(Some(WRITE_TIMEOUT))?;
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
