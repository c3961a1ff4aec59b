//! One end of a connection: of a socket, a simulated socket, or a link of the application.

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

/// A connection of a link. Unlike the halves of a user's connection, it copies no bytes.
pub(in crate::driver) trait Wire: Send {
    /// Prepares the connection in its task. On threads a poll may then block, and fails after `timeout`.
    fn open(&mut self, _timeout: Duration) -> io::Result<()> {
        Ok(())
    }

    /// Reads some bytes; none at the end of the connection.
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>>;

    /// Writes the start of `bytes`. Until that has succeeded, each call must have the same bytes.
    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>>;

    /// Reads while the task waits for something else. A socket needs no task to make progress, and is only checked afterwards.
    fn poll_idle(&mut self, _cx: &mut Context<'_>, _buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        Poll::Pending
    }

    /// Whether the link has not finished an earlier write. A further one would wait for that.
    fn is_sending(&mut self) -> io::Result<bool> {
        Ok(false)
    }

    /// Reads bytes that have arrived already, or fails with [`io::ErrorKind::WouldBlock`].
    fn try_read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        at_once(|cx| self.poll_read(cx, buffer))
    }

    /// Writes after a poll has been pending for the whole timeout, or fails with [`io::ErrorKind::WouldBlock`].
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
