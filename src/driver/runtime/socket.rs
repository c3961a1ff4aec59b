//! TCP sockets and host names, on threads or on tokio.

#[cfg(feature = "tokio")]
use core::pin::Pin;
use core::task::{Context, Poll};
use core::time::Duration;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
#[cfg(unix)]
use std::os::unix::net::UnixStream;
use std::sync::Arc;

#[cfg(feature = "tokio")]
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Runtime;
use super::duplex::{Closer, Duplex, Wire};

/// Asks the resolver of the operating system, which blocks.
pub(crate) fn look_up(host: &str, port: u16) -> io::Result<std::vec::IntoIter<SocketAddr>> {
    if_simulated!(|process| process.look_up(host, port).map(Vec::into_iter));
    (host, port).to_socket_addrs()
}

/// Binds the first of `addresses` that can be bound on this machine. If an address is already in use, we fail
/// instead of trying the next, because another process is probably running as this node.
pub(in crate::driver) fn bind(addresses: Vec<SocketAddr>) -> io::Result<Bound> {
    let mut failure = io::ErrorKind::AddrNotAvailable.into();
    for address in addresses {
        match Bound::new(address) {
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => failure = error,
            result => return result,
        }
    }
    Err(failure)
}

/// A bound listening socket on which no task is accepting connections yet.
#[derive(Debug)]
pub(in crate::driver) enum Bound {
    Real(TcpListener),
    #[cfg(feature = "testing")]
    Simulated(super::simulated::Listener),
}

impl Bound {
    fn new(address: SocketAddr) -> io::Result<Self> {
        if_simulated!(|process| process.bind(address).map(Self::Simulated));
        TcpListener::bind(address).map(Self::Real)
    }

    pub(in crate::driver) fn address(&self) -> Option<SocketAddr> {
        dispatch!(self, listener => bound_address(listener), Some(listener.address()))
    }
}

pub(crate) fn bound_address(listener: &TcpListener) -> Option<SocketAddr> {
    listener.local_addr().ok()
}

/// Whether other hosts may be able to reach a socket that listens on `address`. No host reaches a simulated one.
pub(in crate::driver) fn is_exposed(address: SocketAddr) -> bool {
    if_simulated!(|_| false);
    // `to_canonical` turns `::ffff:127.0.0.1` into the IPv4 address that it stands for.
    !address.ip().to_canonical().is_loopback()
}

/// The most files that this process may have open. `None` if there is no limit.
pub(crate) fn open_files_limit() -> Option<u64> {
    if_simulated!(|_| None);
    #[cfg(unix)]
    return rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    #[cfg(not(unix))]
    None
}

/// A socket that accepts connections.
pub(in crate::driver) enum Acceptor {
    Threads(TcpListener, Doorbell),
    #[cfg(feature = "tokio")]
    Tokio(tokio::net::TcpListener),
    #[cfg(feature = "testing")]
    Simulated(super::simulated::Listener),
}

impl Acceptor {
    /// Also returns a `Closer`. On the thread runtime, calling it interrupts an [`accept`](Self::accept) that
    /// is blocked.
    pub(in crate::driver) fn new(runtime: &Runtime, bound: Bound) -> io::Result<(Self, Closer)> {
        match bound {
            Bound::Real(listener) => Self::real(runtime, listener),
            #[cfg(feature = "testing")]
            Bound::Simulated(listener) => Ok((Self::Simulated(listener), Arc::new(|| ()))),
        }
    }

    fn real(runtime: &Runtime, listener: TcpListener) -> io::Result<(Self, Closer)> {
        if_simulated!(|_| Err(io::Error::other(
            "`listener` is a real socket in a simulation: use `listen_on`"
        )));
        listener.set_nonblocking(true)?;
        match runtime {
            Runtime::Threads => {
                let (doorbell, ring) = Doorbell::new()?;
                Ok((Self::Threads(listener, doorbell), ring))
            }
            #[cfg(feature = "tokio")]
            Runtime::Tokio(handle) => {
                let _entered = handle.enter();
                Ok((Self::Tokio(listener.try_into()?), Arc::new(|| ())))
            }
        }
    }

    /// Waits for a connection. It may fail with [`io::ErrorKind::Interrupted`] at any time.
    pub(in crate::driver) async fn accept(&self) -> io::Result<Duplex> {
        match self {
            #[cfg(feature = "testing")]
            Self::Simulated(listener) => listener.accept().await,
            Self::Threads(listener, doorbell) => {
                doorbell.wait(listener)?;
                let (stream, _) = listener.accept().map_err(|error| match error.kind() {
                    io::ErrorKind::WouldBlock => io::ErrorKind::Interrupted.into(),
                    _ => error,
                })?;
                // On some systems, an accepted socket inherits the listener's non-blocking mode. The thread
                // runtime needs it to block.
                stream.set_nonblocking(false)?;
                Ok(Socket::new(&Runtime::Threads, stream).into_duplex())
            }
            #[cfg(feature = "tokio")]
            Self::Tokio(listener) => {
                Ok(Socket::new(&Runtime::current_tokio(), listener.accept().await?.0.into_std()?)
                    .into_duplex())
            }
        }
    }
}

/// Wakes a thread that is blocked waiting for connections. We use a socket pair rather than connecting to the
/// listener, because a node may be unable to reach its own address.
pub(in crate::driver) struct Doorbell(#[cfg(unix)] UnixStream);

#[cfg(unix)]
impl Doorbell {
    fn new() -> io::Result<(Self, Closer)> {
        let (bell, button) = UnixStream::pair()?;
        Ok((Self(bell), Arc::new(move || _ = button.shutdown(Shutdown::Both))))
    }

    /// Blocks until `listener` has a pending connection, or the `Closer` from `new` has been called.
    fn wait(&self, listener: &TcpListener) -> io::Result<()> {
        use rustix::event::{PollFd, PollFlags, poll};

        poll(&mut [PollFd::new(listener, PollFlags::IN), PollFd::new(&self.0, PollFlags::IN)], None)?;
        Ok(())
    }
}

/// These systems lack `poll`, so `wait` returns immediately and `accept` fails with `Interrupted` if nothing
/// is pending. Its caller then sleeps briefly and tries again.
#[cfg(not(unix))]
impl Doorbell {
    fn new() -> io::Result<(Self, Closer)> {
        Ok((Self(), Arc::new(|| ())))
    }

    fn wait(&self, _: &TcpListener) -> io::Result<()> {
        Ok(())
    }
}

/// An open connection. On threads its reads and writes block.
pub(in crate::driver) struct Socket {
    stream: Arc<TcpStream>,
    is_blocking: bool,
    /// The same socket, once it is registered with tokio.
    #[cfg(feature = "tokio")]
    registered: Option<tokio::net::TcpStream>,
}

impl Socket {
    /// Tries to connect once.
    pub(in crate::driver) async fn connect(
        runtime: &Runtime,
        to: SocketAddr,
        timeout: Duration,
    ) -> io::Result<Duplex> {
        if_simulated!(|process| process
            .timeout(timeout, process.connect(to))
            .await
            .ok_or(io::ErrorKind::TimedOut)?);
        let stream = match runtime {
            Runtime::Threads => TcpStream::connect_timeout(&to, timeout)?,
            #[cfg(feature = "tokio")]
            Runtime::Tokio(_) => {
                tokio::time::timeout(timeout, tokio::net::TcpStream::connect(to)).await??.into_std()?
            }
        };
        Ok(Self::new(runtime, stream).into_duplex())
    }

    pub(in crate::driver) fn new(runtime: &Runtime, stream: TcpStream) -> Self {
        Self {
            stream: Arc::new(stream),
            is_blocking: matches!(runtime, Runtime::Threads),
            #[cfg(feature = "tokio")]
            registered: None,
        }
    }

    fn into_duplex(self) -> Duplex {
        let stream = Arc::clone(&self.stream);
        Duplex {
            // Ignore errors from `shutdown`, which mean that the connection is already closed.
            closer: Arc::new(move || _ = stream.shutdown(Shutdown::Both)),
            local: self.stream.local_addr().ok(),
            remote: self.stream.peer_addr().ok(),
            wire: Box::new(self),
        }
    }
}

#[cfg_attr(not(feature = "tokio"), allow(unused_variables, reason = "only tokio wakes a task"))]
impl Wire for Socket {
    fn open(&mut self, timeout: Duration) -> io::Result<()> {
        self.stream.set_nodelay(true)?;
        #[cfg(feature = "tokio")]
        if !self.is_blocking {
            self.registered = Some(self.stream.try_clone()?.try_into()?);
            return Ok(());
        }
        self.stream.set_read_timeout(Some(timeout))?;
        self.stream.set_write_timeout(Some(timeout))
    }

    fn duplicate(&self) -> io::Result<Box<dyn Wire>> {
        Ok(Box::new(Self {
            stream: Arc::clone(&self.stream),
            is_blocking: self.is_blocking,
            #[cfg(feature = "tokio")]
            registered: None,
        }))
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        #[cfg(feature = "tokio")]
        if let Some(stream) = &mut self.registered {
            let mut buffer = ReadBuf::new(buffer);
            return Pin::new(stream).poll_read(cx, &mut buffer).map_ok(|()| buffer.filled().len());
        }
        Poll::Ready((&*self.stream).read(buffer))
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        #[cfg(feature = "tokio")]
        if let Some(stream) = &mut self.registered {
            return Pin::new(stream).poll_write(cx, bytes);
        }
        Poll::Ready((&*self.stream).write(bytes))
    }

    fn try_read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.is_blocking {
            return (&*self.stream).read(buffer);
        }
        self.stream.set_nonblocking(true)?;
        let read = (&*self.stream).read(buffer);
        self.stream.set_nonblocking(false)?;
        read
    }

    fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (&*self.stream).write(bytes)
    }
}
