//! Sends the messages of a producer, or the verdicts of a consumer. A caller need not poll its reply, so a job sends them.

use core::convert::Infallible;
use core::panic::RefUnwindSafe;
use core::task::Waker;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use super::EventNode;
use crate::driver::adapter::reply::{Promise, Reply};
use crate::driver::event_loop::drain::Drain;
use crate::driver::runtime::lock;
use crate::driver::runtime::monitor::Monitor;
use crate::events::broker::BrokerError;
use crate::internal::events::{
    Backlog, FlushMark, ItemNumber, Next, Outcome, Results, STOPPED, Sender, Tally,
};
use crate::replicated::{Cause, Error};

type Waiter<S> = Promise<<S as Sender>::Done, BrokerError>;
type Answer<S> = Reply<<S as Sender>::Done, BrokerError>;

pub(super) struct Batcher<S: Sender> {
    pub(super) node: EventNode,
    backlog: Mutex<Backlog<S, S::Item, Waiter<S>>>,
    /// The number of items that have entered the backlog. It changes only under that lock.
    queued: AtomicU64,
    pub(super) tally: Arc<Monitor<Tally>>,
}

/// Producers and deliveries may cross `catch_unwind`. They use the node only through its locks.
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

    /// `accept` gives the item its ticket.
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
                return (Reply::failed(error), refused);
            }
        }
        (reply.unwrap_or_else(|| Reply::failed(STOPPED.into())), ItemNumber::Queued(number))
    }

    /// The point after all items that were submitted so far.
    pub(super) fn mark(&self) -> FlushMark {
        self.tally.read(|it| it.mark(self.queued.load(Ordering::Relaxed)))
    }
}

/// Holds the sender until the backlog is empty.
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

/// The node has ended. The sender knows which items were in flight, and the others were never sent.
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
    /// All results are set before the first waker runs, since that is code of the application.
    fn complete(&self, waiters: &mut VecDeque<Waiter<S>>, results: Results<S>) {
        let mut wakers = Vec::new();
        // Under this lock, so that no caller reports a failure before it is counted.
        self.tally.change(|tally| {
            for result in results {
                tally.end(result.as_ref().err().cloned());
                wakers.extend(waiters.pop_front().and_then(|waiter| waiter.set(result)));
            }
        });
        wakers.into_iter().for_each(Waker::wake);
    }
}
