//! The requests of the application that wait for their replies.

use std::sync::Mutex;

use super::{Error, Status, TxId, WriteOff};
use crate::driver::adapter::reply::Promise;
use crate::driver::event_loop::Driven;
use crate::driver::event_loop::drain::Ticket;
use crate::driver::event_loop::node::Handle;
use crate::driver::runtime::{Callers, lock};
use crate::id::RequestId;
use crate::internal::commit::{Answer, Dispatcher};

/// The caller of a request.
pub(super) enum Waiter {
    Run(Promise<TxId, Error>),
    Status(Promise<Status, Error>),
    WriteOff(Promise<WriteOff, Error>),
    Operator(Promise<(), Error>),
}

impl Waiter {
    /// Completes the caller's reply. Don't hold a lock when calling this, because it runs the user's waker.
    pub(super) fn complete(self, result: Result<Answer, Error>) {
        match (self, result) {
            (Self::Run(promise), Ok(Answer::Committed(tx))) => promise.complete(Ok(tx)),
            (Self::Status(promise), Ok(Answer::Status(status))) => promise.complete(Ok(status)),
            (Self::WriteOff(promise), Ok(Answer::WrittenOff(report))) => promise.complete(Ok(report)),
            (Self::Operator(promise), Ok(Answer::Handled)) => promise.complete(Ok(())),
            (Self::Run(promise), Err(error)) => promise.complete(Err(error)),
            (Self::Status(promise), Err(error)) => promise.complete(Err(error)),
            (Self::WriteOff(promise), Err(error)) => promise.complete(Err(error)),
            (Self::Operator(promise), Err(error)) => promise.complete(Err(error)),
            // The answer is for a different kind of request, which no correct leader sends. Report the
            // outcome as unknown.
            (waiter, Ok(_)) => waiter.complete(Err(Dispatcher::<()>::INTERRUPTED)),
        }
    }
}

/// The waiting callers, shared between the handles, the event loop and the resource calls. `D` is the
/// `Dispatcher` for a single node, and `()` for a replica, whose machine contains the dispatcher.
pub(super) struct Waiters<D> {
    max_transactions: usize,
    pub(super) state: Mutex<State<D>>,
}

pub(super) struct State<D> {
    pub(super) dispatcher: D,
    pub(super) callers: Callers<Waiter>,
    /// Delays a clean stop until the machines have finished their transactions.
    stop_delay: Option<Ticket>,
}

impl<D> Waiters<D> {
    pub(super) const fn new(dispatcher: D, max_transactions: usize) -> Self {
        // Allow more callers than transactions, so that status queries and operator requests still get
        // through when `max_transactions` is reached.
        let callers = Callers::new(max_transactions.saturating_mul(3));
        Self { max_transactions, state: Mutex::new(State { dispatcher, callers, stop_delay: None }) }
    }

    /// Registers a request. `submit` passes it to the machine, and returns false if the node has stopped.
    pub(super) fn submit(&self, waiter: Waiter, submit: impl FnOnce(&mut D, RequestId) -> bool) {
        let mut state = lock(&self.state);
        let State { dispatcher, callers, .. } = &mut *state;
        let refused = if matches!(waiter, Waiter::Run(_)) && callers.len() >= self.max_transactions {
            Some((waiter, Error::Busy))
        } else {
            match callers.insert(waiter) {
                Ok(id) if submit(dispatcher, id) => None,
                Ok(id) => callers.remove(id).map(|waiter| (waiter, Error::Stopped)),
                Err((waiter, reason)) => Some((waiter, reason.pick(Error::Busy, Error::Stopped))),
            }
        };
        drop(state);
        if let Some((waiter, error)) = refused {
            waiter.complete(Err(error));
        }
    }

    pub(super) fn answer(&self, id: RequestId, result: Result<Answer, Error>) {
        let waiter = lock(&self.state).callers.remove(id);
        if let Some(waiter) = waiter {
            waiter.complete(result);
        }
    }

    /// The node has stopped: fails the remaining requests.
    pub(super) fn close(&self) {
        let unanswered = lock(&self.state).callers.close();
        unanswered.for_each(|waiter| waiter.complete(Err(Dispatcher::<()>::INTERRUPTED)));
    }

    /// Begins a graceful shutdown. A caller can get its reply before the transaction has finished at every
    /// resource, so waiting for the replies is not enough. We also send `drain` to the machine, and delay the
    /// stop until it answers.
    pub(super) fn shutdown<M: Driven>(&self, handle: &Handle<M>, drain: M::Request) {
        if let Some(ticket) = handle.drain().accept() {
            self.delay_stop(Some(ticket));
            handle.drain().refuse();
            if handle.request(drain).is_err() {
                self.delay_stop(None);
            }
        }
        handle.shutdown();
    }

    /// Replaces the ticket that delays a graceful shutdown. Once a stop has begun, dropping the last ticket
    /// stops the node, so the old ticket is dropped after the lock is released.
    pub(super) fn delay_stop(&self, ticket: Option<Ticket>) {
        let earlier = core::mem::replace(&mut lock(&self.state).stop_delay, ticket);
        drop(earlier);
    }
}
