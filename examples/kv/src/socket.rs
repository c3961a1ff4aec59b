//! The bytes of one client connection, with or without TLS.
//!
//! Many clients write a whole pipeline before they read a reply. If the node only waited for such a client to read, both
//! would wait for ever. So it reads ahead while it cannot write. It buffers requests, not replies, which can be far larger.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use crate::print_error;

/// The most bytes read at a time. Replies are also written once they reach this size.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;
/// A connection without a request for this long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// A connection is closed if replies wait, and no byte moves in either direction for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to read from a client after the last reply, before the connection is closed.
const LINGER: Duration = Duration::from_secs(1);

/// A stream of either kind.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// The memory for requests that were read ahead, shared by all connections: one permit for each chunk.
#[derive(Clone)]
pub(crate) struct Backlog(Arc<Semaphore>);

impl Backlog {
    pub(crate) fn new(bytes: usize) -> Self {
        Self(Arc::new(Semaphore::new(bytes.div_ceil(CHUNK_BYTES))))
    }
}

pub(crate) struct Socket {
    input: Input,
    writer: WriteHalf<Box<dyn Stream>>,
}

struct Input {
    reader: ReadHalf<Box<dyn Stream>>,
    backlog: Backlog,
    /// The chunks that were read ahead.
    ahead: VecDeque<(Vec<u8>, OwnedSemaphorePermit)>,
    /// The newest bytes, which follow those chunks.
    newest: Vec<u8>,
    has_ended: bool,
}

impl Socket {
    pub(crate) fn new(stream: Box<dyn Stream>, backlog: Backlog) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        let (ahead, newest) = (VecDeque::new(), Vec::with_capacity(CHUNK_BYTES));
        Self { input: Input { reader, backlog, ahead, newest, has_ended: false }, writer }
    }

    /// Passes the next bytes to `consume`. Returns false at the end of the stream.
    pub(crate) async fn receive(&mut self, consume: impl FnOnce(&[u8])) -> io::Result<bool> {
        let Input { reader, ahead, newest, .. } = &mut self.input;
        if let Some((chunk, _)) = ahead.pop_front() {
            consume(&chunk);
        } else if !newest.is_empty() || timeout(IDLE_TIMEOUT, reader.read_buf(newest)).await?? > 0 {
            consume(newest);
            newest.clear();
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Sends all of `bytes`.
    pub(crate) async fn send(&mut self, mut bytes: &[u8], reads_ahead: bool) -> io::Result<()> {
        let Self { input, writer } = self;
        loop {
            // TLS buffers what it has accepted, so the last step is a flush.
            let (writer, rest) = (&mut *writer, bytes);
            let write = async move {
                if rest.is_empty() { writer.flush().await.map(|()| 0) } else { writer.write(rest).await }
            };
            tokio::select! {
                biased;
                written = write => match written? {
                    0 if bytes.is_empty() => return Ok(()),
                    0 => return Err(io::ErrorKind::WriteZero.into()),
                    written => bytes = &bytes[written..],
                },
                read = input.read_ahead(), if reads_ahead && !input.has_ended => read?,
                () = sleep(WRITE_TIMEOUT) => {
                    if input.newest.len() >= CHUNK_BYTES {
                        print_error("a client is disconnected: it reads no replies, and --max-backlog is used up");
                    }
                    return Err(io::ErrorKind::TimedOut.into());
                }
            }
        }
    }

    /// Closes the connection after the last reply. Reads and drops input for a while first: a socket that is closed
    /// with unread input resets the connection, and the client might lose the reply.
    pub(crate) async fn close(mut self) -> io::Result<()> {
        timeout(WRITE_TIMEOUT, self.writer.shutdown()).await??;
        timeout(LINGER, tokio::io::copy(&mut self.input.reader, &mut tokio::io::sink())).await?.map(drop)
    }
}

impl Input {
    /// Reads once, as soon as the backlog has room. Cancelling it loses no byte.
    async fn read_ahead(&mut self) -> io::Result<()> {
        if self.newest.len() >= CHUNK_BYTES {
            let permit = Arc::clone(&self.backlog.0).acquire_owned().await.map_err(io::Error::other)?;
            let full = std::mem::replace(&mut self.newest, Vec::with_capacity(CHUNK_BYTES));
            self.ahead.push_back((full, permit));
        }
        self.has_ended = self.reader.read_buf(&mut self.newest).await? == 0;
        Ok(())
    }
}
