//! TCP sockets and host names, on threads or on tokio.

#[cfg(feature = "driver-tokio")]
use core::pin::Pin;
use core::task::{Context, Poll};
use core::time::Duration;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
#[cfg(unix)]
use std::os::unix::net::UnixStream;
use std::sync::Arc;

#[cfg(feature = "driver-tokio")]
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Runtime;
use crate::driver::stream::{Closer, Wire};

/// Asks the resolver of the operating system, which blocks.
pub(crate) fn look_up(host: &str, port: u16) -> io::Result<std::vec::IntoIter<SocketAddr>> {
    (host, port).to_socket_addrs()
}

/// Binds the first of `addresses` that belongs to this machine. If that one is in use, another process runs under the same name.
pub(crate) fn bind(addresses: Vec<SocketAddr>) -> io::Result<TcpListener> {
    let mut failure = io::ErrorKind::AddrNotAvailable.into();
    for address in addresses {
        match TcpListener::bind(address) {
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => failure = error,
            result => return result,
        }
    }
    Err(failure)
}

pub(crate) fn bound_address(listener: &TcpListener) -> Option<SocketAddr> {
    listener.local_addr().ok()
}

/// The most files that this process may have open. `None` if there is no limit.
pub(crate) fn open_files_limit() -> Option<u64> {
    #[cfg(unix)]
    return rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    #[cfg(not(unix))]
    None
}

/// A socket that accepts connections.
pub(in crate::driver) enum Acceptor {
    Threads(TcpListener, Doorbell),
    #[cfg(feature = "driver-tokio")]
    Tokio(tokio::net::TcpListener),
}

impl Acceptor {
    /// The closer interrupts an [`accept`](Self::accept) that blocks its thread.
    pub(in crate::driver) fn new(runtime: &Runtime, listener: TcpListener) -> io::Result<(Self, Closer)> {
        listener.set_nonblocking(true)?;
        match runtime {
            Runtime::Threads => {
                let (doorbell, ring) = Doorbell::new()?;
                Ok((Self::Threads(listener, doorbell), ring))
            }
            #[cfg(feature = "driver-tokio")]
            Runtime::Tokio(handle) => {
                let _entered = handle.enter();
                Ok((Self::Tokio(listener.try_into()?), Arc::new(|| ())))
            }
        }
    }

    /// Waits for a connection. It may fail with [`io::ErrorKind::Interrupted`] at any time.
    pub(in crate::driver) async fn accept(&self) -> io::Result<Socket> {
        match self {
            Self::Threads(listener, doorbell) => {
                doorbell.wait(listener)?;
                let (stream, _) = listener.accept().map_err(|error| match error.kind() {
                    io::ErrorKind::WouldBlock => io::ErrorKind::Interrupted.into(),
                    _ => error,
                })?;
                // On some systems, a connection inherits the mode of its listener.
                stream.set_nonblocking(false)?;
                Ok(Socket::new(&Runtime::Threads, stream))
            }
            #[cfg(feature = "driver-tokio")]
            Self::Tokio(listener) => {
                Ok(Socket::new(&Runtime::current_tokio(), listener.accept().await?.0.into_std()?))
            }
        }
    }
}

/// Ends the wait of a thread for connections. It does not use the network: a node may be unable to reach its own address.
pub(in crate::driver) struct Doorbell(#[cfg(unix)] UnixStream);

#[cfg(unix)]
impl Doorbell {
    fn new() -> io::Result<(Self, Closer)> {
        let (bell, button) = UnixStream::pair()?;
        Ok((Self(bell), Arc::new(move || _ = button.shutdown(Shutdown::Both))))
    }

    /// Blocks until `listener` has a connection, or the bell has rung.
    fn wait(&self, listener: &TcpListener) -> io::Result<()> {
        use rustix::event::{PollFd, PollFlags, poll};

        poll(&mut [PollFd::new(listener, PollFlags::IN), PollFd::new(&self.0, PollFlags::IN)], None)?;
        Ok(())
    }
}

/// Without `poll` nothing blocks. The caller of `accept` pauses after each interruption, and then tries again.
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
    #[cfg(feature = "driver-tokio")]
    registered: Option<tokio::net::TcpStream>,
}

impl Socket {
    /// Tries to connect once.
    pub(in crate::driver) async fn connect(
        runtime: &Runtime,
        to: SocketAddr,
        timeout: Duration,
    ) -> io::Result<Self> {
        let stream = match runtime {
            Runtime::Threads => TcpStream::connect_timeout(&to, timeout)?,
            #[cfg(feature = "driver-tokio")]
            Runtime::Tokio(_) => {
                tokio::time::timeout(timeout, tokio::net::TcpStream::connect(to)).await??.into_std()?
            }
        };
        Ok(Self::new(runtime, stream))
    }

    pub(in crate::driver) fn new(runtime: &Runtime, stream: TcpStream) -> Self {
        Self {
            stream: Arc::new(stream),
            is_blocking: matches!(runtime, Runtime::Threads),
            #[cfg(feature = "driver-tokio")]
            registered: None,
        }
    }

    pub(in crate::driver) fn closer(&self) -> impl Fn() + use<> {
        let stream = Arc::clone(&self.stream);
        // An error means that the connection is already closed.
        move || _ = stream.shutdown(Shutdown::Both)
    }

    pub(in crate::driver) fn local_address(&self) -> Option<SocketAddr> {
        self.stream.local_addr().ok()
    }

    /// `None` if the connection was reset.
    pub(in crate::driver) fn remote_address(&self) -> Option<SocketAddr> {
        self.stream.peer_addr().ok()
    }
}

#[cfg_attr(not(feature = "driver-tokio"), allow(unused_variables, reason = "only tokio wakes a task"))]
impl Wire for Socket {
    fn open(&mut self, timeout: Duration) -> io::Result<()> {
        self.stream.set_nodelay(true)?;
        #[cfg(feature = "driver-tokio")]
        if !self.is_blocking {
            self.registered = Some(self.stream.try_clone()?.try_into()?);
            return Ok(());
        }
        self.stream.set_read_timeout(Some(timeout))?;
        self.stream.set_write_timeout(Some(timeout))
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        #[cfg(feature = "driver-tokio")]
        if let Some(stream) = &mut self.registered {
            let mut buffer = ReadBuf::new(buffer);
            return Pin::new(stream).poll_read(cx, &mut buffer).map_ok(|()| buffer.filled().len());
        }
        Poll::Ready((&*self.stream).read(buffer))
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        #[cfg(feature = "driver-tokio")]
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
