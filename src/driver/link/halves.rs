//! Turns the two halves of a user's connection into a [`Wire`].
//!
//! The node interrupts its reads and writes for keep-alives. A user's future need not be safe to cancel, so it owns its half, and
//! is stored here until it has ended.

use core::task::{Context, Poll, Waker, ready};
use std::io::{self, Cursor, Read};
use std::sync::{Arc, Mutex};

use super::{MAX_PIECE_BYTES, ReceiveFrames, SendFrames};
use crate::driver::lock;
use crate::driver::runtime::Boxed;
use crate::driver::stream::{Closer, Wire};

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
    /// Returns the sender, and the number of bytes that it has sent.
    sending: Option<Boxed<io::Result<(S, usize)>>>,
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

impl<S: SendFrames, R: ReceiveFrames> Wire for Halves<S, R> {
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        self.check_open(cx)?;
        if let read @ 1.. = self.received.read(buffer)? {
            return Poll::Ready(Ok(read));
        }
        let Some(receiving) = &mut self.receiving else { return Poll::Ready(Ok(0)) };
        let outcome = ready!(receiving.as_mut().poll(cx));
        self.receiving = None;
        let Some((receiver, piece)) = outcome.map_err(broken)? else { return Poll::Ready(Ok(0)) };
        self.receiving = Some(receive(receiver));
        if piece.is_empty() {
            // A read of no bytes would mean the end of the connection.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.received = Cursor::new(piece);
        Poll::Ready(self.received.read(buffer))
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.check_open(cx)?;
        if let Some(sender) = self.sender.take() {
            self.sending = Some(send(sender, bytes.get(..MAX_PIECE_BYTES).unwrap_or(bytes).to_vec()));
        }
        let sending = self.sending.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        let outcome = ready!(sending.as_mut().poll(cx));
        self.sending = None;
        let (sender, sent) = outcome.map_err(broken)?;
        self.sender = Some(sender);
        Poll::Ready(Ok(sent))
    }
}

fn send<S: SendFrames>(mut sender: S, piece: Vec<u8>) -> Boxed<io::Result<(S, usize)>> {
    Box::pin(async move {
        let length = piece.len();
        sender.send(piece).await?;
        Ok((sender, length))
    })
}

fn receive<R: ReceiveFrames>(mut receiver: R) -> Receiving<R> {
    Box::pin(async move { Ok(receiver.receive().await?.map(|piece| (receiver, piece))) })
}

/// Every error of a half ends the connection, also one of a kind after which a socket is tried again.
fn broken(error: io::Error) -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, error)
}
