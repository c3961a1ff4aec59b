//! Turns the two halves of a user's connection into a [`Wire`].
//!
//! The node interrupts its reads and writes for keep-alives. A user's future need not be safe to cancel, so it owns its half, and
//! is stored here until it has ended. A send may wait for its peer, so it continues while the node reads, as a socket's buffer does.

use core::task::{Context, Poll, Waker};
use std::io::{self, Cursor, Read};
use std::sync::{Arc, Mutex};

use super::{MAX_PIECE_BYTES, ReceiveFrames, SendFrames};
use crate::driver::runtime::duplex::{Closer, Wire};
use crate::driver::runtime::{Boxed, lock};

/// A link may deliver whole pieces only, and the receiver takes 1.5 s without a byte for a dead peer. So short pieces suit slow links.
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
    /// `None` while it sends, and after an error.
    sender: Option<S>,
    /// Returns the sender.
    sending: Option<Boxed<io::Result<S>>>,
    /// `None` after the end of the connection.
    receiving: Option<Receiving<R>>,
    /// The rest of the last piece.
    received: Cursor<Vec<u8>>,
    closing: Arc<Mutex<Closing>>,
}

/// Returns the receiver and its next piece.
type Receiving<R> = Boxed<io::Result<Option<(R, Vec<u8>)>>>;

#[derive(Default)]
struct Closing {
    is_closed: bool,
    /// The task of the connection.
    waker: Option<Waker>,
}

impl<S, R> Halves<S, R> {
    /// Fails if another task has closed the connection. Otherwise that will wake this one.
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
    /// Continues both directions, whichever the node waits for.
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

    /// Takes the next piece, once the last one is read.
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
                // The next `receive` has not been polled, so it would wake nobody.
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
        // What has arrived is delivered, even if the other direction has broken since.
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

/// Every error of a half ends the connection, also one of a kind after which a socket is tried again.
fn broken(error: io::Error) -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, error)
}
