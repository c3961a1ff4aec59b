//! Encrypts and decrypts the bytes of one connection. It does no I/O, so it serves both runtimes.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use crate::driver::runtime::lock;

/// The state of TLS on one connection. Each buffer holds at most the bytes of one read or write, and one record.
pub(in crate::driver) struct Session {
    /// Shared only by the two halves of a [split](Self::split) session.
    pub(super) tls: Arc<Mutex<rustls::Connection>>,
    is_trusted: Arc<AtomicBool>,
    /// Plain text that has arrived.
    received: VecDeque<u8>,
    /// Cipher text that the socket has not accepted yet.
    unsent: VecDeque<u8>,
}

impl Session {
    pub(super) fn new(tls: rustls::Connection, is_trusted: Arc<AtomicBool>) -> Self {
        Self {
            tls: Arc::new(Mutex::new(tls)),
            is_trusted,
            received: VecDeque::new(),
            unsent: VecDeque::new(),
        }
    }

    /// Returns the half that encrypts. This one continues to decrypt.
    pub(in crate::driver) fn split(&mut self) -> Self {
        Self {
            tls: Arc::clone(&self.tls),
            is_trusted: Arc::clone(&self.is_trusted),
            received: VecDeque::new(),
            unsent: core::mem::take(&mut self.unsent),
        }
    }

    /// Decrypts bytes from the socket. An error of TLS has a [`rustls::Error`] inside.
    pub(in crate::driver) fn decrypt(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        if !self.is_trusted.load(Ordering::Relaxed) {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "an authority was removed"));
        }
        let mut tls = lock(&self.tls);
        while !bytes.is_empty() {
            if tls.read_tls(&mut bytes)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let state = tls.process_new_packets().map_err(io::Error::other)?;
            let available = state.plaintext_bytes_to_read() as u64;
            io::copy(&mut tls.reader().take(available), &mut self.received)?;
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
            let mut tls = lock(&self.tls);
            // After an error, rustls refuses even an empty write. We must still send the alert that says why.
            let taken = if bytes.is_empty() { 0 } else { tls.writer().write(bytes)? };
            *bytes = bytes.get(taken..).unwrap_or_default();
            while tls.wants_write() {
                tls.write_tls(&mut self.unsent)?;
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
