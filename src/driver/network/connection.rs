//! An open connection to a peer: writes to it, and detects that the peer has closed it or is silent.
//!
//! # Silent connections
//! TCP retransmits a lost packet with exponential backoff. After a partition of one minute, a connection may
//! stay stuck for another minute. So both sides send keep-alive frames
//! ([`Limits::keep_alive`](crate::driver::Limits::keep_alive)), and close a connection on which no byte has
//! arrived for [`SILENT_INTERVALS`]. The node that opened it then connects again.
//!
//! Any received byte counts as a sign of life; we do not use pings that must be answered. On a slow link, a
//! ping would queue behind megabytes of messages and time out. We would then replace a healthy connection
//! again and again, resending the same messages each time. Messages travel in only one direction of a
//! connection, so nothing delays the keep-alives in the other.

use core::future::poll_fn;
use core::task::Poll;
use core::time::Duration;
use std::io;

use super::stream::{Stream, is_timeout};
use crate::driver::runtime::Runtime;
use crate::driver::runtime::duplex::Wire;
use crate::machine::Capabilities;
use crate::time::Time;
use crate::wire::frame::{Address, Decoder, Expected};

/// A connection is silent if no byte has arrived for this number of keep-alive intervals.
pub(super) const SILENT_INTERVALS: u32 = 3;
/// The minimum time between two polls of the socket in `check`, each of which costs several system calls. It
/// must be shorter than a peer's restart. Otherwise we could miss the close, and send our first replies to
/// the restarted peer on the dead connection.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// The maximum number of reads in one `check` or one poll of `attend`, so that a peer that floods us cannot
/// keep us from writing.
const CHECK_READS_MAX: usize = 16;
/// The longest body of a keep-alive, in bytes.
const MAX_KEEP_ALIVE_BYTES: u32 = 4096;

/// A connection that this node opened. The peer sends nothing but keep-alives on it.
pub(super) struct Connection<'a> {
    stream: Stream<'a>,
    runtime: &'a Runtime,
    keep_alive: Duration,
    checked: Time,
    received: Time,
}

impl<'a> Connection<'a> {
    /// Wraps a stream that was just opened.
    pub(super) fn new(runtime: &'a Runtime, wire: Box<dyn Wire>, keep_alive: Duration) -> io::Result<Self> {
        // Use `keep_alive` as the I/O timeout, so that a write that blocks on a full buffer returns in time
        // for us to notice a silent peer.
        let stream = Stream::new(runtime, wire, keep_alive)?;
        let now = runtime.now();
        Ok(Self { stream, runtime, keep_alive, checked: now, received: now })
    }

    /// Runs the TLS handshake with `peer`.
    #[cfg(feature = "tls")]
    pub(super) async fn secure(
        &mut self,
        tls: &super::tls::Handshaker,
        peer: crate::id::NodeId,
    ) -> io::Result<()> {
        tls.connect(&mut self.stream, peer).await?;
        self.received = self.runtime.now();
        Ok(())
    }

    /// Waits for the peer's first keep-alive, and returns the capabilities that it announces. They stay valid
    /// for the whole connection, because a peer can only be upgraded by restarting it, which closes the
    /// connection.
    pub(super) async fn read_capabilities(&mut self, address: Address) -> io::Result<Capabilities> {
        let Address { cluster, sender: me, receiver: peer } = address;
        let mut decoder = Decoder::new(Expected { cluster, receiver: me, max_body: MAX_KEEP_ALIVE_BYTES });
        let mut chunk = [0; 256];
        while self.runtime.since(self.received) < self.keep_alive.saturating_mul(SILENT_INTERVALS) {
            match self.stream.read(&mut chunk).await {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => decoder.push(chunk.get(..read).unwrap_or_default()),
                Err(error) if is_timeout(&error) || error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
            if let Some(frame) = decoder.poll(|from| from == peer).map_err(io::Error::other)? {
                self.received = self.runtime.now();
                return Ok(frame.capabilities().unwrap_or_default());
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    /// Reads what has arrived. Fails if the peer has closed the connection, and with [`io::ErrorKind::TimedOut`] if it
    /// is silent.
    pub(super) fn check(&mut self) -> io::Result<()> {
        let now = self.runtime.now();
        if now.since(self.checked) < CHECK_INTERVAL {
            return Ok(());
        }
        self.checked = now;
        // Drain what has arrived, because we only see that the peer has closed after reading the keep-alives
        // that it sent before.
        for _ in 0..CHECK_READS_MAX {
            match self.stream.try_discard() {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(_) => self.received = now,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        let is_silent = now.since(self.received) >= self.keep_alive.saturating_mul(SILENT_INTERVALS);
        if is_silent { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) }
    }

    /// Polls the connection while we have nothing to write, because an application's `Link` only completes
    /// sends and receives keep-alives when it is polled. Returns only if the connection breaks.
    pub(super) async fn attend(&mut self) -> io::Error {
        poll_fn(|cx| {
            for _ in 0..CHECK_READS_MAX {
                match self.stream.discard_idle(cx) {
                    Ok(0) => return Poll::Ready(io::ErrorKind::UnexpectedEof.into()),
                    Ok(_) => self.received = self.runtime.now(),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Poll::Pending,
                    Err(error) => return Poll::Ready(error),
                }
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await
    }

    /// Writes all of `bytes`, however long it takes, as long as the peer is not silent.
    pub(super) async fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        loop {
            self.check()?;
            match self.stream.write(&mut bytes).await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) if is_timeout(&error) || error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::thread;

    use super::*;
    use crate::driver::runtime::monitor::block_on;
    use crate::driver::runtime::socket::Socket;

    /// More than the buffers of both sockets can hold.
    const LONG: usize = 16 << 20;

    fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let ours = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (ours, listener.accept().unwrap().0)
    }

    fn wire(socket: &TcpStream) -> Box<dyn Wire> {
        Box::new(Socket::new(&Runtime::Threads, socket.try_clone().unwrap()))
    }

    #[test]
    fn a_blocked_write_ends_once_the_peer_is_silent() {
        let (ours, _theirs) = pair();
        let mut connection =
            Connection::new(&Runtime::Threads, wire(&ours), Duration::from_millis(20)).unwrap();
        let error = block_on(connection.write_all(&vec![0; LONG])).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[test]
    fn a_blocked_write_continues_while_the_peer_is_alive() {
        let (ours, mut theirs) = pair();
        let reader = thread::spawn(move || {
            // Delay reading, so that the writer's timeout expires several times. Keep sending, so that we do
            // not look dead.
            for _ in 0..20 {
                theirs.write_all(b"alive").unwrap();
                thread::sleep(Duration::from_millis(50));
            }
            let mut bytes = Vec::new();
            theirs.read_to_end(&mut bytes).unwrap();
            bytes
        });
        // With this keep-alive interval, the peer counts as silent only after 30 s, so a slow test machine
        // cannot trigger that.
        let mut connection =
            Connection::new(&Runtime::Threads, wire(&ours), Duration::from_secs(10)).unwrap();
        ours.set_write_timeout(Some(Duration::from_millis(100))).unwrap();
        let sent: Vec<u8> = (0..=250).cycle().take(LONG).collect();
        block_on(connection.write_all(&sent)).unwrap();
        ours.shutdown(std::net::Shutdown::Write).unwrap();
        assert!(reader.join().unwrap() == sent, "bytes were lost or reordered");
    }

    #[test]
    fn a_closed_connection_is_detected_before_a_write() {
        let (ours, theirs) = pair();
        let mut connection =
            Connection::new(&Runtime::Threads, wire(&ours), Duration::from_secs(10)).unwrap();
        drop(theirs);
        let error = loop {
            if let Err(error) = connection.check() {
                break error;
            }
            thread::sleep(Duration::from_millis(1));
        };
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }
}
