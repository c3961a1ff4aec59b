//! `Call`, the future of an outgoing call, and the table through which the event loop hands each call its
//! result.

use core::any::type_name;
use core::fmt;
use core::marker::PhantomData;
use core::pin::Pin;
use core::task::{Context, Poll, ready};
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Bytes, CallError, Cause, Method, NAME_END, Node};
use crate::driver::event_loop::drain::Ticket;
use crate::driver::runtime::monitor::{Monitor, block_on};
use crate::driver::runtime::{Callers, lock};
use crate::id::{NodeId, RequestId};
use crate::rpc::Request;
use crate::time::Time;
use crate::wire::Encoding;

type Outcome = Result<Bytes, CallError>;
type Slot = Arc<Monitor<Option<Outcome>>>;

/// A call in progress: a future of its answer, for any executor. **Dropping it cancels the call**, which may have run by then.
#[must_use = "dropping a call cancels it"]
pub struct Call<A> {
    outcome: Pin<Box<dyn Future<Output = Outcome> + Send + Sync>>,
    /// The node and the id that we need to cancel the call. `None` if it was never submitted, has finished,
    /// or has been cancelled.
    open: Option<(Arc<Node>, RequestId)>,
    answer: PhantomData<fn() -> A>,
}

impl<A> Call<A> {
    /// Encodes `request` and submits the call to the event loop. `ticket` makes a clean stop wait for the
    /// call. If it is `None`, the node is already stopping, and the call fails with `NotRun`.
    pub(super) fn begin<Q: Serialize + DeserializeOwned>(
        node: &Arc<Node>,
        ticket: Option<Ticket>,
        to: NodeId,
        method: Method<Q, A>,
        request: &Q,
        deadline: Time,
    ) -> Self {
        let slot = Slot::default();
        let submitted = node.encoding.encode(request).map_err(|_| Cause::Unencodable).and_then(|value| {
            let request = [method.name.as_bytes(), &[NAME_END], &value].concat().into();
            let ticket = ticket.ok_or(Cause::Stopped)?;
            node.check_route(to)?;
            let inserted = lock(&node.calls).insert((Arc::clone(&slot), ticket));
            let id = inserted.map_err(|(_, reason)| reason.pick(Cause::CallerBusy, Cause::Stopped))?;
            let taken = node.handle().request(Request::Call { id, to, deadline, request });
            taken.map(|()| id).map_err(|_| Cause::Stopped)
        });
        let request_type = type_name::<Q>();
        let outcome = Box::pin(async move {
            submitted.map_err(CallError::NotRun)?;
            slot.until(Option::take).await.map_err(|error| match error {
                CallError::NotRun(Cause::Unreadable { .. }) => {
                    CallError::NotRun(Cause::Unreadable { type_name: request_type })
                }
                error => error,
            })
        });
        Self { outcome, open: submitted.ok().map(|id| (Arc::clone(node), id)), answer: PhantomData }
    }

    /// Cancels the call without dropping it. Its result then shows whether it may have run, or is an answer that came first.
    pub fn cancel(&mut self) {
        if let Some((node, id)) = self.open.take()
            && lock(&node.calls).get(id).is_some()
        {
            // This fails only if the node has stopped, and stopping fails all open calls anyway.
            let _ = node.handle().request(Request::Cancel { id });
        }
    }
}

impl<A: Serialize + DeserializeOwned> Call<A> {
    /// Blocks until the call has ended. In asynchronous code use `.await`: the node may need this thread.
    ///
    /// # Errors
    /// Whether the call may have run, and the cause.
    pub fn wait(self) -> Result<A, CallError> {
        block_on(self)
    }
}

impl<A: Serialize + DeserializeOwned> Future for Call<A> {
    type Output = Result<A, CallError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = ready!(self.outcome.as_mut().poll(cx));
        self.open = None;
        let unreadable = CallError::MayHaveRun(Cause::Unreadable { type_name: type_name::<A>() });
        Poll::Ready(Encoding::decode_message(&outcome?).map_err(|_| unreadable))
    }
}

impl<A> Drop for Call<A> {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl<A> fmt::Debug for Call<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").finish_non_exhaustive()
    }
}

/// The outgoing calls that have no result yet. Each has the slot for its result, and the ticket that makes a
/// clean stop wait for it.
pub(super) type Calls = Callers<(Slot, Ticket)>;

/// Completing outgoing calls. Filling a slot runs the caller's waker, which is user code, so these functions
/// release the `calls` lock first.
impl Node {
    pub(super) fn end(&self, id: RequestId, outcome: Outcome) {
        let slot = lock(&self.calls).remove(id);
        if let Some((slot, _ticket)) = slot {
            slot.change(|slot| *slot = Some(outcome));
        }
    }

    /// Fails all open calls because the node has stopped, and rejects any further ones.
    pub(super) fn end_all(&self) {
        let open = lock(&self.calls).close();
        for (slot, _ticket) in open {
            slot.change(|slot| *slot = Some(Err(CallError::MayHaveRun(Cause::Stopped))));
        }
    }
}
