//! The bytes of one connection, on any link. All bytes between nodes pass through [`Stream`], which each connection creates in its
//! own task. After a TLS handshake, it encrypts them.

use core::future::poll_fn;
use core::task::Context;
use core::time::Duration;
use std::io;

#[cfg(feature = "tls")]
use super::tls::Session;
use crate::driver::runtime::Runtime;
use crate::driver::runtime::duplex::{Wire, or_would_block};

/// Reads from and writes to a connection, with a timeout.
pub(super) struct Stream<'a> {
    wire: TimedWire<'a>,
    /// `None` for plain text.
    #[cfg(feature = "tls")]
    pub(super) session: Option<Box<Session>>,
}

impl<'a> Stream<'a> {
    pub(super) fn new(runtime: &'a Runtime, mut wire: Box<dyn Wire>, timeout: Duration) -> io::Result<Self> {
        wire.open(timeout)?;
        Ok(Self {
            wire: TimedWire { wire, runtime, timeout },
            #[cfg(feature = "tls")]
            session: None,
        })
    }

    /// Reads some bytes, or fails with a [timeout](is_timeout). Fails with [`io::ErrorKind::Interrupted`] if
    /// only part of a TLS record has arrived. There is no plain text to return then, but the caller learns
    /// that the peer is alive, which matters on a slow link.
    pub(super) async fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        #[cfg(feature = "tls")]
        {
            let is_empty = self.session.as_ref().is_some_and(|session| !session.has_received());
            if is_empty && self.receive(buffer).await? == 0 {
                return Ok(0);
            }
            if let Some(session) = &mut self.session {
                return session.read(buffer);
            }
        }
        self.wire.read(buffer).await
    }

    /// Reads some cipher text from the connection into `buffer`, and feeds it to the TLS session. Returns the
    /// number of bytes read.
    #[cfg(feature = "tls")]
    pub(super) async fn receive(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.wire.read(buffer).await?;
        self.decrypt(buffer.get(..read).unwrap_or_default())?;
        Ok(read)
    }

    #[cfg(feature = "tls")]
    fn decrypt(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.session.as_mut().map_or(Ok(()), |session| session.decrypt(bytes))
    }

    /// Discards some bytes that have arrived already and returns their number, or fails with [`io::ErrorKind::WouldBlock`].
    pub(super) fn try_discard(&mut self) -> io::Result<usize> {
        self.discard(|wire, buffer| wire.try_read(buffer))
    }

    /// As [`try_discard`](Self::try_discard), but wakes the task when a link has more. See [`Wire::poll_idle`].
    pub(super) fn discard_idle(&mut self, cx: &mut Context<'_>) -> io::Result<usize> {
        self.discard(|wire, buffer| or_would_block(wire.poll_idle(cx, buffer)))
    }

    /// See [`Wire::is_sending`].
    pub(super) fn is_sending(&mut self) -> io::Result<bool> {
        self.wire.wire.is_sending()
    }

    fn discard(
        &mut self,
        read: impl FnOnce(&mut dyn Wire, &mut [u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let mut buffer = [0; 1024];
        let read = read(&mut *self.wire.wire, &mut buffer)?;
        #[cfg(feature = "tls")]
        {
            self.decrypt(buffer.get(..read).unwrap_or_default())?;
            while self.session.as_mut().is_some_and(|session| session.read(&mut buffer).is_ok()) {}
        }
        Ok(read)
    }

    /// Writes a prefix of `bytes` and advances the slice, or fails with a [timeout](is_timeout). Returns true
    /// once everything is written. Keep calling it until then, even if `bytes` is empty, because TLS may
    /// still have cipher text buffered.
    pub(super) async fn write(&mut self, bytes: &mut &[u8]) -> io::Result<bool> {
        #[cfg(feature = "tls")]
        if let Some(session) = &mut self.session {
            let written = self.wire.write(session.encrypt(bytes)?).await?;
            return Ok(session.sent(written) && bytes.is_empty());
        }
        let written = self.wire.write(bytes).await?;
        *bytes = bytes.get(written..).unwrap_or_default();
        Ok(bytes.is_empty())
    }
}

/// The two directions of a client's connection, which run in different tasks.
impl Stream<'_> {
    /// Returns a second handle to the connection. From now on, only that one may write, and only this one may read.
    pub(super) fn split(&mut self) -> io::Result<StreamHalf> {
        Ok(StreamHalf {
            wire: self.wire.wire.duplicate()?,
            #[cfg(feature = "tls")]
            session: self.session.as_mut().map(|session| Box::new(session.split())),
        })
    }

    /// Later reads return the raw bytes, which works even after TLS has failed.
    pub(super) fn stop_decrypting(&mut self) {
        #[cfg(feature = "tls")]
        drop(self.session.take());
    }
}

/// The result of [`Stream::split`].
pub(super) struct StreamHalf {
    wire: Box<dyn Wire>,
    #[cfg(feature = "tls")]
    session: Option<Box<Session>>,
}

impl StreamHalf {
    pub(super) fn open(self, runtime: &Runtime, timeout: Duration) -> io::Result<Stream<'_>> {
        Ok(Stream {
            wire: Stream::new(runtime, self.wire, timeout)?.wire,
            #[cfg(feature = "tls")]
            session: self.session,
        })
    }
}

struct TimedWire<'a> {
    wire: Box<dyn Wire>,
    runtime: &'a Runtime,
    timeout: Duration,
}

impl TimedWire<'_> {
    /// Reads some bytes, or fails with a [timeout](is_timeout).
    async fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.runtime.timeout(self.timeout, poll_fn(|cx| self.wire.poll_read(cx, buffer))).await;
        // On an overloaded runtime, the timeout can fire although data has arrived. Try one non-blocking read
        // before we report a timeout.
        read.unwrap_or_else(|| self.wire.try_read(buffer))
    }

    /// Writes some bytes, or fails with a [timeout](is_timeout).
    async fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.is_empty() {
            return Ok(0);
        }
        let written = self.runtime.timeout(self.timeout, poll_fn(|cx| self.wire.poll_write(cx, bytes))).await;
        match written.unwrap_or_else(|| self.wire.try_write(bytes))? {
            0 => Err(io::ErrorKind::WriteZero.into()),
            written => Ok(written),
        }
    }
}

/// Whether a read or write ended because of the timeout of its stream.
pub(super) fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}
