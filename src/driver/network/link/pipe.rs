//! One direction of a connection, in memory.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Weak};

use super::{ReceiveFrames, SendFrames};
use crate::driver::runtime::monitor::Monitor;

/// The capacity of a pipe, counted in calls to `send`.
const PIECES_MAX: usize = 16;

/// One direction of a connection, in memory, for any executor. It holds 16 pieces; then its sender waits.
///
/// Once the sender is dropped, the receiver gets the remaining pieces and then `None`. Once the receiver is dropped, sending fails.
#[must_use]
pub fn pipe() -> (PipeSender, PipeReceiver) {
    let shared = Arc::new(Monitor::default());
    (PipeSender(Arc::clone(&shared)), PipeReceiver(shared))
}

/// The sending end of a [`pipe`].
#[derive(Debug)]
pub struct PipeSender(Arc<Monitor<Pipe>>);

/// The receiving end of a [`pipe`].
#[derive(Debug)]
pub struct PipeReceiver(Arc<Monitor<Pipe>>);

#[derive(Debug, Default)]
struct Pipe {
    pieces: VecDeque<Vec<u8>>,
    is_closed: bool,
}

impl Pipe {
    /// Closes the pipe, and discards the data in it.
    fn sever(&mut self) {
        self.pieces.clear();
        self.is_closed = true;
    }
}

impl SendFrames for PipeSender {
    async fn send(&mut self, mut bytes: Vec<u8>) -> io::Result<()> {
        let push = move |pipe: &mut Pipe| {
            if pipe.is_closed {
                return Some(Err(io::ErrorKind::BrokenPipe.into()));
            }
            (pipe.pieces.len() < PIECES_MAX)
                .then(|| pipe.pieces.push_back(core::mem::take(&mut bytes)))
                .map(Ok)
        };
        self.0.until(push).await
    }
}

impl ReceiveFrames for PipeReceiver {
    async fn receive(&mut self) -> io::Result<Option<Vec<u8>>> {
        let pop =
            |pipe: &mut Pipe| (pipe.is_closed || !pipe.pieces.is_empty()).then(|| pipe.pieces.pop_front());
        Ok(self.0.until(pop).await)
    }
}

impl Drop for PipeSender {
    fn drop(&mut self) {
        self.0.change(|pipe| pipe.is_closed = true);
    }
}

impl Drop for PipeReceiver {
    fn drop(&mut self) {
        self.0.change(Pipe::sever);
    }
}

/// A weak handle to a pipe, with which `MemoryNetwork` can break it to simulate a partition.
#[derive(Debug)]
pub(super) struct Valve(Weak<Monitor<Pipe>>);

impl Valve {
    pub(super) fn of(sender: &PipeSender) -> Self {
        Self(Arc::downgrade(&sender.0))
    }

    pub(super) fn is_in_use(&self) -> bool {
        self.0.strong_count() > 0
    }

    pub(super) fn sever(&self) {
        self.0.upgrade().inspect(|pipe| pipe.change(Pipe::sever));
    }
}
