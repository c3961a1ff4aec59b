//! Encrypts and decrypts the bytes of one connection. It does no I/O, so it serves both runtimes.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The state of TLS on one connection. Each buffer holds at most the bytes of one read or write, and one record.
pub(in crate::driver) struct Session {
    pub(super) tls: rustls::Connection,
    is_trusted: Arc<AtomicBool>,
    /// Plain text that has arrived.
    received: VecDeque<u8>,
    /// Cipher text that the socket has not accepted yet.
    unsent: VecDeque<u8>,
}

impl Session {
    pub(super) const fn new(tls: rustls::Connection, is_trusted: Arc<AtomicBool>) -> Self {
        Self { tls, is_trusted, received: VecDeque::new(), unsent: VecDeque::new() }
    }

    /// Decrypts bytes from the socket. An error of TLS has a [`rustls::Error`] inside.
    pub(in crate::driver) fn decrypt(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        if !self.is_trusted.load(Ordering::Relaxed) {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "an authority was removed"));
        }
        while !bytes.is_empty() {
            if self.tls.read_tls(&mut bytes)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let state = self.tls.process_new_packets().map_err(io::Error::other)?;
            let available = state.plaintext_bytes_to_read() as u64;
            io::copy(&mut self.tls.reader().take(available), &mut self.received)?;
        }
        Ok(())
    }

    pub(in crate::driver) fn has_received(&self) -> bool {
        !self.received.is_empty()
    }

    /// Takes plain text, or fails with [`io::ErrorKind::Interrupted`] if there is none.
    pub(in crate::driver) fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.has_received() { self.received.read(buffer) } else { Err(io::ErrorKind::Interrupted.into()) }
    }

    /// Encrypts a prefix of `bytes` and advances the slice, unless earlier cipher text is still unsent.
    /// Returns the cipher text to write to the socket next.
    pub(in crate::driver) fn encrypt(&mut self, bytes: &mut &[u8]) -> io::Result<&[u8]> {
        if self.unsent.is_empty() {
            let taken = self.tls.writer().write(bytes)?;
            *bytes = bytes.get(taken..).unwrap_or_default();
            while self.tls.wants_write() {
                self.tls.write_tls(&mut self.unsent)?;
            }
        }
        Ok(self.unsent.make_contiguous())
    }

    /// Records that the socket has accepted `count` bytes of cipher text. Returns whether nothing is left to
    /// send.
    pub(in crate::driver) fn sent(&mut self, count: usize) -> bool {
        self.unsent.drain(..count.min(self.unsent.len()));
        self.unsent.is_empty()
    }
}
