//! One end of a connection, which may be a socket, a simulated socket, or a stream of the application's own
//! `Link`.

use core::fmt;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

/// One end of a connection. The node closes it by dropping both halves.
pub struct Duplex {
    pub(in crate::driver) wire: Box<dyn Wire>,
    pub(in crate::driver) closer: Closer,
    /// The addresses of this end and of the other one, if it is a socket.
    pub(in crate::driver) local: Option<SocketAddr>,
    pub(in crate::driver) remote: Option<SocketAddr>,
}

impl fmt::Debug for Duplex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Duplex").field("remote", &self.remote).finish_non_exhaustive()
    }
}

/// Closes a connection from another task, which interrupts its reads and writes.
pub(in crate::driver) type Closer = Arc<dyn Fn() + Send + Sync>;

/// The byte stream behind a `Duplex`. Unlike the public `SendFrames` and `ReceiveFrames`, it works on
/// borrowed buffers, so a socket needs no extra copy.
pub(in crate::driver) trait Wire: Send {
    /// Prepares the connection for use. Call it from the task that will poll it. On the thread runtime, polls
    /// may then block, and fail after `timeout`.
    fn open(&mut self, _timeout: Duration) -> io::Result<()> {
        Ok(())
    }

    /// A second handle to the same socket, so that one task can read while another writes. It must be opened too.
    fn duplicate(&self) -> io::Result<Box<dyn Wire>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Reads some bytes into `buffer`. Returns 0 at the end of the stream.
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>>;

    /// Writes a prefix of `bytes`, and returns its length. Until a call has succeeded, each retry must pass
    /// the same bytes.
    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>>;

    /// Polled while the task has nothing to write. An application's link only makes progress when it is
    /// polled, so it reads here. A socket makes progress in the kernel, so the default does nothing.
    fn poll_idle(&mut self, _cx: &mut Context<'_>, _buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        Poll::Pending
    }

    /// Whether an earlier write is still in progress, so that another write would have to wait.
    fn is_sending(&mut self) -> io::Result<bool> {
        Ok(false)
    }

    /// Reads bytes that have arrived already, or fails with [`io::ErrorKind::WouldBlock`].
    fn try_read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        at_once(|cx| self.poll_read(cx, buffer))
    }

    /// Makes one last attempt to write after `poll_write` has timed out. Fails with
    /// [`io::ErrorKind::WouldBlock`] if the connection still accepts nothing.
    fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        at_once(|cx| self.poll_write(cx, bytes))
    }
}

fn at_once(poll: impl FnOnce(&mut Context<'_>) -> Poll<io::Result<usize>>) -> io::Result<usize> {
    or_would_block(poll(&mut Context::from_waker(Waker::noop())))
}

pub(in crate::driver) fn or_would_block(polled: Poll<io::Result<usize>>) -> io::Result<usize> {
    match polled {
        Poll::Ready(result) => result,
        Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
    }
}
