//! Group commit for one client: items that arrive during a write share the next one.
//!
//! The executor is unknown, and a caller need not poll its reply. So a thread sends the items. It ends when there is none.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::thread;

use crate::driver::lock;
use crate::replicated::{Cause, Error};

/// The most bytes of waiting items.
const MAX_BYTES: u64 = 64 << 20;

type Sender<T> = Box<dyn FnMut(VecDeque<T>) + Send>;

pub(in super::super) struct Batcher<T> {
    queue: Mutex<Queue<T>>,
    send: Mutex<Sender<T>>,
}

struct Queue<T> {
    items: VecDeque<T>,
    bytes: u64,
    is_running: bool,
}

impl<T: Send + 'static> Batcher<T> {
    /// `send` gets the items in order, and may block.
    pub(in super::super) fn new(send: impl FnMut(VecDeque<T>) + Send + 'static) -> Arc<Self> {
        let queue = Mutex::new(Queue { items: VecDeque::new(), bytes: 0, is_running: false });
        Arc::new(Self { queue, send: Mutex::new(Box::new(send)) })
    }

    pub(in super::super) fn submit(self: &Arc<Self>, item: T, bytes: u64) -> Result<(), Error> {
        const FULL: Error = Error::NotApplied(Cause::Full);
        let mut queue = lock(&self.queue);
        if queue.bytes + bytes > MAX_BYTES {
            return Err(FULL);
        }
        if !queue.is_running {
            let batcher = Arc::clone(self);
            thread::Builder::new()
                .name("quorate-batch".into())
                .spawn(move || batcher.run())
                .map_err(|_| FULL)?;
        }
        (queue.bytes, queue.is_running) = (queue.bytes + bytes, true);
        queue.items.push_back(item);
        Ok(())
    }

    fn run(&self) {
        loop {
            let mut queue = lock(&self.queue);
            let items = core::mem::take(&mut queue.items);
            (queue.bytes, queue.is_running) = (0, !items.is_empty());
            drop(queue);
            if items.is_empty() {
                return;
            }
            lock(&self.send)(items);
        }
    }
}
