//! Sends the messages of a producer, or the verdicts of a consumer, in batches. They must go out even if the
//! caller never polls the reply, so a job on the background executor does the sending.

use core::convert::Infallible;
use core::panic::RefUnwindSafe;
use core::task::Waker;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use super::EventNode;
use crate::driver::adapter::reply::{Promise, ReplyFuture};
use crate::driver::event_loop::drain::Drain;
use crate::driver::runtime::lock;
use crate::driver::runtime::monitor::Monitor;
use crate::events::broker::BrokerError;
use crate::internal::events::{
    Backlog, FlushMark, ItemNumber, Next, Outcome, Results, STOPPED, Sender, Tally,
};
use crate::replicated::{Cause, Error};

type Waiter<S> = Promise<<S as Sender>::Done, BrokerError>;
type Answer<S> = ReplyFuture<<S as Sender>::Done, BrokerError>;

pub(super) struct Batcher<S: Sender> {
    pub(super) node: EventNode,
    backlog: Mutex<Backlog<S, S::Item, Waiter<S>>>,
    /// How many items have ever been queued in `backlog`. It changes only while `backlog` is locked, so the
    /// numbers follow the order of the queue.
    queued: AtomicU64,
    pub(super) tally: Arc<Monitor<Tally>>,
}

/// Lets applications use a `Producer` or a `Delivery` inside `catch_unwind`. That is sound, because they
/// reach the node's state only through its locks.
impl<S: Sender> RefUnwindSafe for Batcher<S> {}

impl<S: Sender<Item: Send, Done: Send> + Send + 'static> Batcher<S> {
    pub(super) fn new(node: &EventNode, sender: S) -> Arc<Self> {
        Arc::new(Self {
            node: node.for_work(true),
            backlog: Mutex::new(Backlog::new(sender)),
            queued: AtomicU64::new(0),
            tally: Arc::default(),
        })
    }

    /// Queues `item`, and starts a job to send it unless one is running. `accept` creates the item's reply,
    /// with the ticket that makes a clean stop wait for it. It returns `None` if the node no longer accepts
    /// such work.
    pub(super) fn submit(
        self: &Arc<Self>,
        item: Result<S::Item, BrokerError>,
        accept: impl FnOnce(&Arc<Drain>) -> Option<(Waiter<S>, Answer<S>)>,
    ) -> Answer<S> {
        self.submit_numbered(item, accept).0
    }

    /// As [`submit`](Self::submit). It also returns the number under which the tally counts the item.
    pub(super) fn submit_numbered(
        self: &Arc<Self>,
        item: Result<S::Item, BrokerError>,
        accept: impl FnOnce(&Arc<Drain>) -> Option<(Waiter<S>, Answer<S>)>,
    ) -> (Answer<S>, ItemNumber) {
        let mut reply = None;
        let mut number = 0;
        let pushed = lock(&self.backlog).push(item, || {
            let (promise, accepted) = accept(self.node.service().drain())?;
            reply = Some(accepted);
            number = self.queued.fetch_add(1, Ordering::Relaxed) + 1;
            Some(promise)
        });
        match pushed {
            Ok(Some(sender)) => {
                let job = Job { batcher: Arc::clone(self), loaded: Some((sender, VecDeque::new())) };
                self.node.background.spawn(job.run());
            }
            Ok(None) => {}
            Err(error) => {
                let refused = self.tally.change(|it| it.refuse(error.clone()));
                return (ReplyFuture::failed(error), refused);
            }
        }
        (reply.unwrap_or_else(|| ReplyFuture::failed(STOPPED.into())), ItemNumber::Queued(number))
    }

    /// The mark that a flush called now must wait for: it covers every item submitted so far.
    pub(super) fn mark(&self) -> FlushMark {
        self.tally.read(|it| it.mark(self.queued.load(Ordering::Relaxed)))
    }
}

/// The background task that sends batches. It owns the sender until the backlog is empty, so at most one job
/// runs for each `Batcher`.
struct Job<S: Sender> {
    batcher: Arc<Batcher<S>>,
    loaded: Option<(S, VecDeque<Waiter<S>>)>,
}

impl<S: Sender> Job<S> {
    async fn run(mut self) {
        while let Some((sender, waiters)) = &mut self.loaded {
            while !waiters.is_empty() {
                let Ok(results) =
                    self.batcher.node.run(None, |it| Ok::<_, Infallible>(sender.step(it))).await;
                self.batcher.complete(waiters, results);
            }
            self.reload();
        }
    }

    fn reload(&mut self) {
        self.loaded = self.loaded.take().and_then(|(sender, _)| lock(&self.batcher.backlog).reload(sender));
    }
}

/// A job is dropped with work left when the node stops, and must then fail every waiter. The sender knows
/// which items were in flight, and gives them an unknown outcome. The other items were never sent, so they
/// fail as not applied.
impl<S: Sender> Drop for Job<S> {
    fn drop(&mut self) {
        while let Some((sender, waiters)) = &mut self.loaded {
            if let Next::Done(results) = sender.step(Outcome::Failed(Error::Unknown(Cause::Stopped))) {
                self.batcher.complete(waiters, results);
            }
            let unsent = waiters.iter().map(|_| Err(STOPPED.into())).collect();
            self.batcher.complete(waiters, unsent);
            self.reload();
        }
    }
}

impl<S: Sender> Batcher<S> {
    /// Passes `results` to the oldest `waiters`, and counts them in the tally. The wakers run only after all
    /// results are set and the lock is released, because they are application code that may panic or call
    /// back into us.
    fn complete(&self, waiters: &mut VecDeque<Waiter<S>>, results: Results<S>) {
        let mut wakers = Vec::new();
        // Set each reply while the tally is locked. Otherwise a caller could receive an error and call
        // `Tally::report` before the failure was recorded, and the failure would remain unreported.
        self.tally.change(|tally| {
            for result in results {
                tally.end(result.as_ref().err().cloned());
                wakers.extend(waiters.pop_front().and_then(|waiter| waiter.set(result)));
            }
        });
        wakers.into_iter().for_each(Waker::wake);
    }
}
