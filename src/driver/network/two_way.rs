//! A connection between a client and a node. Unlike one between nodes, it carries messages in both directions.
//!
//! On threads a read blocks, so each direction needs its own task. The two ends greet each other through the
//! [`FrameReader`], and then split off the [`WriteHalf`].

use core::time::Duration;
use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::stream::{Stream, StreamHalf, is_timeout};
use crate::driver::runtime::Runtime;
use crate::driver::runtime::duplex::Wire;
use crate::wire::frame::{self, Address, Decoder, Expected};

/// How long one read or write blocks, before its task checks its own timeouts.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const READ_BYTES: usize = 64 << 10;
/// A writer sends what it has encoded once that is this long.
const WRITE_BYTES: usize = 256 << 10;

/// The receiving half of a connection.
pub(in crate::driver) struct FrameReader<'a> {
    pub(super) stream: Stream<'a>,
    runtime: &'a Runtime,
    /// The header of the frames that this end sends.
    own: Address,
    decoder: Decoder,
    chunk: Vec<u8>,
}

impl<'a> FrameReader<'a> {
    /// `max_body` limits the frames that we receive.
    pub(in crate::driver) fn new(
        runtime: &'a Runtime,
        wire: Box<dyn Wire>,
        own: Address,
        max_body: u32,
    ) -> io::Result<Self> {
        let decoder = Decoder::new(Expected { cluster: own.cluster, receiver: own.sender, max_body });
        let stream = Stream::new(runtime, wire, POLL_INTERVAL)?;
        Ok(Self { stream, runtime, own, decoder, chunk: vec![0; READ_BYTES] })
    }

    /// Passes on a byte that was read to see whether the connection begins with TLS.
    #[cfg(feature = "tls")]
    pub(super) fn unread(&mut self, byte: u8) {
        self.decoder.push(&[byte]);
    }

    /// Waits for more bytes. Returns false if none have arrived for a while, and fails at the end of the stream.
    pub(in crate::driver) async fn receive(&mut self) -> io::Result<bool> {
        match self.stream.read(&mut self.chunk).await {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(read) => {
                self.decoder.push(self.chunk.get(..read).unwrap_or_default());
                Ok(true)
            }
            // Part of a TLS record has arrived.
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(true),
            Err(error) if is_timeout(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The next message that has arrived. A bad frame is an error of the kind `InvalidData`.
    pub(in crate::driver) fn next<M: Serialize + DeserializeOwned>(&mut self) -> io::Result<Option<M>> {
        let sender = self.own.receiver;
        while let Some(frame) = self.decoder.poll(|from| from == sender).map_err(invalid)? {
            if !frame.is_keep_alive() {
                return frame.message().map(Some).map_err(invalid);
            }
        }
        Ok(None)
    }

    /// Sends one short message, before the connection is split.
    pub(in crate::driver) async fn greet(&mut self, message: &(impl Serialize + Sync)) -> io::Result<()> {
        let mut bytes = Vec::new();
        frame::encode(self.own, message, u32::MAX, &mut bytes).map_err(invalid)?;
        write_all(&mut self.stream, self.runtime, &bytes, POLL_INTERVAL).await
    }

    /// Reads until the other side closes the connection, or for about a second. If we closed it with unread bytes,
    /// the reset could destroy our last message.
    pub(in crate::driver) async fn linger(mut self) {
        let began = self.runtime.now();
        self.stream.stop_decrypting();
        while self.runtime.since(began) < POLL_INTERVAL
            && self.stream.read(&mut self.chunk).await.is_ok_and(|read| read > 0)
        {}
    }

    pub(in crate::driver) fn split(&mut self) -> io::Result<WriteHalf> {
        Ok(WriteHalf { half: self.stream.split()?, own: self.own })
    }
}

/// The sending half of a connection, on its way to its task.
pub(in crate::driver) struct WriteHalf {
    half: StreamHalf,
    own: Address,
}

impl WriteHalf {
    /// Call this in the task that writes. A write fails if the other side reads nothing for `patience`.
    pub(in crate::driver) fn open(
        self,
        runtime: &Runtime,
        patience: Duration,
    ) -> io::Result<FrameWriter<'_>> {
        let stream = self.half.open(runtime, POLL_INTERVAL)?;
        Ok(FrameWriter { stream, runtime, own: self.own, patience, unsent: Vec::new() })
    }
}

pub(in crate::driver) struct FrameWriter<'a> {
    stream: Stream<'a>,
    runtime: &'a Runtime,
    own: Address,
    patience: Duration,
    unsent: Vec<u8>,
}

impl FrameWriter<'_> {
    /// Adds a message to the next write.
    pub(in crate::driver) async fn push(&mut self, message: impl Serialize) -> io::Result<()> {
        frame::encode(self.own, &message, u32::MAX, &mut self.unsent).map_err(invalid)?;
        if self.unsent.len() < WRITE_BYTES { Ok(()) } else { self.flush().await }
    }

    pub(in crate::driver) fn push_keep_alive(&mut self) {
        self.unsent.extend(frame::keep_alive(self.own));
    }

    pub(in crate::driver) async fn flush(&mut self) -> io::Result<()> {
        write_all(&mut self.stream, self.runtime, &self.unsent, self.patience).await?;
        self.unsent.clear();
        self.unsent.shrink_to(2 * WRITE_BYTES);
        Ok(())
    }
}

async fn write_all(
    stream: &mut Stream<'_>,
    runtime: &Runtime,
    mut bytes: &[u8],
    patience: Duration,
) -> io::Result<()> {
    let mut progressed = runtime.now();
    loop {
        match stream.write(&mut bytes).await {
            Ok(true) => return Ok(()),
            Ok(false) => progressed = runtime.now(),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if is_timeout(&error) && runtime.since(progressed) < patience => {}
            Err(error) => return Err(error),
        }
    }
}

fn invalid(error: impl core::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
