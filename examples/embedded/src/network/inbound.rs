//! The connections that peers have opened. A thread for each reads its bytes, and the event loop passes
//! them to the node.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};

use quorate::node::{InboundStream, StreamStep, WireNode};
use quorate::time::Time;

use super::RECEIVER_IDLE_TIMEOUT;
use crate::event_loop::Embeddable;
use crate::listener::Listener;

const READ_BUFFER_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnectionId(u64);

/// What the thread of a connection reports to the event loop.
pub(crate) enum Event {
    Opened { id: ConnectionId, socket: TcpStream },
    Received { id: ConnectionId, bytes: Vec<u8> },
    Closed { id: ConnectionId },
}

/// The event loop's side of all incoming connections.
pub(crate) struct Inbound {
    _listener: Listener,
    connections: BTreeMap<ConnectionId, Connection>,
}

struct Connection {
    /// Holds the start of a packet until the rest arrives.
    stream: InboundStream,
    socket: TcpStream,
}

impl Drop for Connection {
    fn drop(&mut self) {
        // The reading thread has its own handle of the socket, so dropping ours would not close it.
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}

impl Inbound {
    /// Starts to accept connections. `deliver` passes an event to the loop, and returns false if the loop
    /// has stopped.
    pub(crate) fn start(
        socket: TcpListener,
        deliver: impl Fn(Event) -> bool + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let next_id = AtomicU64::new(0);
        let listener = Listener::start(socket, move |socket| {
            let id = ConnectionId(next_id.fetch_add(1, Ordering::Relaxed));
            if let Err(error) = read(id, socket, &deliver) {
                eprintln!("closed a connection from a peer: {error}");
            }
            deliver(Event::Closed { id });
        })?;
        Ok(Self { _listener: listener, connections: BTreeMap::new() })
    }

    /// Passes received bytes to `node`.
    pub(crate) fn handle<M: Embeddable>(
        &mut self,
        event: Event,
        node: &mut WireNode<M, SocketAddr>,
        now: Time,
    ) {
        match event {
            Event::Opened { id, socket } => {
                // With mutual TLS, this would be the id in the peer's certificate.
                let authenticated = None;
                let stream = node.accept(authenticated);
                self.connections.insert(id, Connection { stream, socket });
            }
            Event::Received { id, bytes } => {
                let Some(connection) = self.connections.get_mut(&id) else { return };
                // We ignore `StreamStep::Reply`, which only a peer that runs `quorate::driver` needs.
                if node.receive_stream(&mut connection.stream, &bytes, now) == StreamStep::Close {
                    self.connections.remove(&id);
                }
            }
            Event::Closed { id } => {
                self.connections.remove(&id);
            }
        }
    }
}

/// Reads from a connection until it is closed, or the loop has stopped.
fn read(id: ConnectionId, socket: TcpStream, deliver: &impl Fn(Event) -> bool) -> io::Result<()> {
    socket.set_read_timeout(Some(RECEIVER_IDLE_TIMEOUT))?;
    let mut reader = BufReader::with_capacity(READ_BUFFER_BYTES, socket.try_clone()?);
    if !deliver(Event::Opened { id, socket }) {
        return Ok(());
    }
    loop {
        let bytes = match reader.fill_buf() {
            Ok(bytes) => bytes.to_vec(),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        reader.consume(bytes.len());
        if bytes.is_empty() || !deliver(Event::Received { id, bytes }) {
            return Ok(());
        }
    }
}
