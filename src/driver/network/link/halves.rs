//! Adapts an application's `SendFrames` and `ReceiveFrames`, the two halves of a connection, to a [`Wire`].
//!
//! The node's reads and writes time out regularly so that it can send keep-alives, but the application's
//! futures need not be cancel-safe. So each such future takes ownership of its half, and we store it until it
//! completes. A send may have to wait for the peer, so we keep polling it while the node reads, much as a
//! socket drains its buffer in the background.

use core::task::{Context, Poll, Waker};
use std::io::{self, Cursor, Read};
use std::sync::{Arc, Mutex};

use super::{MAX_PIECE_BYTES, ReceiveFrames, SendFrames};
use crate::driver::runtime::duplex::{Closer, Wire};
use crate::driver::runtime::{Boxed, lock};

/// The most bytes that we pass to one `send`. A link may deliver each piece only as a whole, and by default
/// the receiver gives up on a connection after 1.5 s without data. So pieces must be short enough to cross a
/// slow link in that time.
const PIECE_BYTES: usize = MAX_PIECE_BYTES / 4;

pub(super) fn join(sender: impl SendFrames, receiver: impl ReceiveFrames) -> (Box<dyn Wire>, Closer) {
    let closing = Arc::new(Mutex::new(Closing::default()));
    let halves = Halves {
        sender: Some(sender),
        sending: None,
        receiving: Some(receive(receiver)),
        received: Cursor::default(),
        closing: Arc::clone(&closing),
    };
    let close = move || {
        let open = core::mem::replace(&mut *lock(&closing), Closing { is_closed: true, waker: None });
        open.waker.into_iter().for_each(Waker::wake);
    };
    (Box::new(halves), Arc::new(close))
}

struct Halves<S, R> {
    /// `None` while the future in `sending` owns it, and after a send has failed.
    sender: Option<S>,
    /// The send in progress. It gives the sender back when it completes.
    sending: Option<Boxed<io::Result<S>>>,
    /// The receive in progress. `None` once the stream has ended or failed.
    receiving: Option<Receiving<R>>,
    /// The last piece that we received. The cursor marks how much of it the node has read.
    received: Cursor<Vec<u8>>,
    closing: Arc<Mutex<Closing>>,
}

/// A future that waits for the next piece, and gives the receiver back along with it.
type Receiving<R> = Boxed<io::Result<Option<(R, Vec<u8>)>>>;

#[derive(Default)]
struct Closing {
    is_closed: bool,
    /// Wakes the task that uses the connection when another task closes it.
    waker: Option<Waker>,
}

impl<S, R> Halves<S, R> {
    /// Fails if another task has closed the connection. Otherwise registers our waker, so that a later close
    /// wakes us.
    fn check_open(&self, cx: &Context<'_>) -> io::Result<()> {
        let mut closing = lock(&self.closing);
        if closing.is_closed {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        closing.waker = Some(cx.waker().clone());
        Ok(())
    }
}

impl<S: SendFrames, R: ReceiveFrames> Halves<S, R> {
    /// Polls both the pending send and the pending receive, so that each makes progress even while the node
    /// waits for the other.
    fn advance(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        self.check_open(cx)?;
        self.advance_sending(cx)?;
        self.advance_receiving(cx)
    }

    fn advance_sending(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if let Some(Poll::Ready(outcome)) = self.sending.as_mut().map(|sending| sending.as_mut().poll(cx)) {
            self.sending = None;
            self.sender = Some(outcome.map_err(broken)?);
        }
        Ok(())
    }

    /// Polls for the next piece, unless the node has not finished reading the previous one.
    fn advance_receiving(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.has_unread() {
            return Ok(());
        }
        let Some(Poll::Ready(outcome)) = self.receiving.as_mut().map(|receiving| receiving.as_mut().poll(cx))
        else {
            return Ok(());
        };
        self.receiving = None;
        if let Some((receiver, piece)) = outcome.map_err(broken)? {
            self.receiving = Some(receive(receiver));
            if piece.is_empty() {
                // An empty piece makes `poll_read` return `Pending`. But the new `receive` future has not
                // been polled and so has no waker, so we must wake ourselves.
                cx.waker().wake_by_ref();
            }
            self.received = Cursor::new(piece);
        }
        Ok(())
    }

    fn has_unread(&self) -> bool {
        self.received.position() < self.received.get_ref().len() as u64
    }
}

impl<S: SendFrames, R: ReceiveFrames> Wire for Halves<S, R> {
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        // Return buffered bytes without calling `advance`, so that they are delivered even if the sending
        // half has failed since.
        self.check_open(cx)?;
        if !self.has_unread() {
            self.advance(cx)?;
        }
        if self.has_unread() || self.receiving.is_none() {
            Poll::Ready(self.received.read(buffer))
        } else {
            Poll::Pending
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.advance(cx)?;
        if self.sending.is_some() {
            return Poll::Pending;
        }
        let sender = self.sender.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let piece = bytes.get(..PIECE_BYTES).unwrap_or(bytes);
        self.sending = Some(send(sender, piece.to_vec()));
        self.advance_sending(cx)?;
        Poll::Ready(Ok(piece.len()))
    }

    fn poll_idle(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        self.poll_read(cx, buffer)
    }

    fn is_sending(&mut self) -> io::Result<bool> {
        self.advance_sending(&mut Context::from_waker(Waker::noop()))?;
        Ok(self.sending.is_some())
    }
}

fn send<S: SendFrames>(mut sender: S, piece: Vec<u8>) -> Boxed<io::Result<S>> {
    Box::pin(async move { sender.send(piece).await.map(|()| sender) })
}

fn receive<R: ReceiveFrames>(mut receiver: R) -> Receiving<R> {
    Box::pin(async move { Ok(receiver.receive().await?.map(|piece| (receiver, piece))) })
}

/// Wraps an error from the application's link as `ConnectionAborted`. Any such error must end the connection,
/// but callers would retry kinds such as `TimedOut` or `Interrupted`, as they do for a socket.
fn broken(error: io::Error) -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, error)
}
