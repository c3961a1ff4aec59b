//! Sends the messages of a producer, or the verdicts of a consumer. A caller need not poll its reply, so a job sends them.

use core::convert::Infallible;
use core::panic::RefUnwindSafe;
use core::task::Waker;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use super::EventNode;
use crate::driver::drain::Drain;
use crate::driver::lock;
use crate::driver::reply::{Promise, Reply};
use crate::events::broker::BrokerError;
use crate::internal::events::{Backlog, Next, Outcome, Results, STOPPED, Sender};
use crate::replicated::{Cause, Error};

type Waiter<S> = Promise<<S as Sender>::Done, BrokerError>;
type Answer<S> = Reply<<S as Sender>::Done, BrokerError>;

pub(super) struct Batcher<S: Sender> {
    pub(super) node: EventNode,
    backlog: Mutex<Backlog<S, S::Item, Waiter<S>>>,
}

/// Producers and deliveries may cross `catch_unwind`. They use the node only through its locks.
impl<S: Sender> RefUnwindSafe for Batcher<S> {}

impl<S: Sender<Item: Send, Done: Send> + Send + 'static> Batcher<S> {
    pub(super) fn new(node: &EventNode, sender: S) -> Arc<Self> {
        Arc::new(Self { node: node.for_work(true), backlog: Mutex::new(Backlog::new(sender)) })
    }

    /// `accept` gives the item its ticket.
    pub(super) fn submit(
        self: &Arc<Self>,
        item: Result<S::Item, BrokerError>,
        accept: impl FnOnce(&Arc<Drain>) -> Option<(Waiter<S>, Answer<S>)>,
    ) -> Answer<S> {
        let mut reply = None;
        let pushed = lock(&self.backlog).push(item, || {
            let (promise, accepted) = accept(self.node.service().drain())?;
            reply = Some(accepted);
            Some(promise)
        });
        match pushed {
            Ok(Some(sender)) => {
                let job = Job { batcher: Arc::clone(self), loaded: Some((sender, VecDeque::new())) };
                self.node.background.spawn(job.run());
            }
            Ok(None) => {}
            Err(error) => return Reply::failed(error),
        }
        reply.unwrap_or_else(|| Reply::failed(STOPPED.into()))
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
                complete::<S>(waiters, results);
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
                complete::<S>(waiters, results);
            }
            waiters.drain(..).for_each(|waiter| waiter.complete(Err(STOPPED.into())));
            self.reload();
        }
    }
}

/// All results are set before the first waker runs, since that is code of the application.
fn complete<S: Sender>(waiters: &mut VecDeque<Waiter<S>>, results: Results<S>) {
    let wakers: Vec<_> = results.into_iter().filter_map(|result| waiters.pop_front()?.set(result)).collect();
    wakers.into_iter().for_each(Waker::wake);
}
