//! The server side of the RPC driver: starts the application's handler when the machine reports an incoming
//! call, and passes the result back.

use core::fmt;
use core::pin::Pin;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Bytes, Call, CallError, Cause, Method, NAME_END, Node};
use crate::driver::event_loop::drain::Ticket;
use crate::driver::event_loop::node::Shared;
use crate::driver::event_loop::stepper::NoticeHandler;
use crate::driver::runtime::monitor::{Monitor, block_on};
use crate::driver::runtime::{Pool, Runtime, catching, either, lock};
use crate::id::NodeId;
use crate::rpc::{CallId, Notice, Request, RpcNode};
use crate::time::Time;
use crate::wire::Encoding;

type Answering = Pin<Box<dyn Future<Output = Result<Bytes, CallError>> + Send>>;
/// The incoming calls whose handlers are running. Each has a flag that tells the handler that the call is
/// abandoned, and the ticket that makes a clean stop wait for it.
type Running = Arc<Mutex<BTreeMap<(NodeId, CallId), (Arc<Monitor<bool>>, Ticket)>>>;

/// What a handler knows about its call.
#[derive(Clone)]
pub struct Incoming {
    node: Arc<Node>,
    caller: NodeId,
    deadline: Time,
    is_abandoned: Arc<Monitor<bool>>,
}

impl Incoming {
    /// The calling node.
    #[must_use]
    pub const fn caller(&self) -> NodeId {
        self.caller
    }

    /// The time until the caller's deadline. It does not account for the time in transit.
    #[must_use]
    pub fn time_left(&self) -> Duration {
        self.deadline.since(self.node.now())
    }

    /// Whether the answer is no longer needed: the call was cancelled or has timed out, or this node has stopped.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        self.is_abandoned.read(|is_abandoned| *is_abandoned)
    }

    /// Makes a nested call from this node, with the same deadline.
    pub fn call<Q, A>(&self, to: NodeId, method: Method<Q, A>, request: &Q) -> Call<A>
    where
        Q: Serialize + DeserializeOwned,
    {
        let ticket = self.node.handle().drain().accept_follow_up();
        Call::begin(&self.node, ticket, to, method, request, self.deadline)
    }
}

impl fmt::Debug for Incoming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Incoming").field("caller", &self.caller).finish_non_exhaustive()
    }
}

/// A type-erased handler, which takes an encoded request and returns an encoded answer.
#[derive(Clone)]
pub(super) struct Handler {
    #[allow(clippy::type_complexity, reason = "it is used only here")]
    begin: Arc<dyn Fn(&[u8], Incoming) -> Result<Answering, CallError> + Send + Sync>,
    may_block: bool,
}

impl Handler {
    pub(super) fn new<Q, A, F>(
        handler: impl Fn(Q, Incoming) -> F + Send + Sync + 'static,
        may_block: bool,
    ) -> Self
    where
        Q: Serialize + DeserializeOwned,
        A: Serialize + DeserializeOwned,
        F: Future<Output = A> + Send + 'static,
    {
        let begin = move |request: &[u8], incoming: Incoming| -> Result<Answering, CallError> {
            let unreadable = CallError::NotRun(Cause::Unreadable { type_name: core::any::type_name::<Q>() });
            let request = Encoding::decode_message(request).map_err(|_| unreadable)?;
            let encoding = incoming.node.encoding;
            let answer = handler(request, incoming);
            Ok(Box::pin(async move {
                encoding
                    .encode(&answer.await)
                    .map(Bytes::from)
                    .map_err(|_| CallError::MayHaveRun(Cause::Unencodable))
            }))
        };
        Self { begin: Arc::new(begin), may_block }
    }

    /// Runs the handler until it answers, panics or is abandoned.
    async fn run(self, request: &[u8], incoming: Incoming) -> Result<Bytes, CallError> {
        let is_abandoned = Arc::clone(&incoming.is_abandoned);
        let abandoned = async {
            is_abandoned.until(|is_abandoned| is_abandoned.then_some(())).await;
            Err(CallError::MayHaveRun(Cause::Cancelled))
        };
        let answer = catching(async move { (self.begin)(request, incoming)?.await });
        either(abandoned, async { answer.await.unwrap_or(Err(CallError::MayHaveRun(Cause::Panicked))) }).await
    }
}

/// A guard that sends `result` to the machine when it is dropped. So however the handler's task exits, the
/// call gets a reply and frees its slot in `max_running`.
struct Responder {
    node: Arc<Node>,
    running: Running,
    key: (NodeId, CallId),
    result: Result<Bytes, CallError>,
}

impl Drop for Responder {
    fn drop(&mut self) {
        let running = lock(&self.running).remove(&self.key);
        if running.is_some() {
            self.node.handle().drain().linger(self.result.as_ref().map_or(0, |bytes| bytes.len()));
            self.node.handle().drain().linger_for(self.node.presumed_live);
        }
        let (to, call) = self.key;
        // This fails only if the node has stopped, and then nobody needs the reply.
        let _ = self.node.handle().request(Request::Reply { to, call, result: self.result.clone() });
    }
}

/// Handles the machine's notices on the event loop. Handlers run elsewhere, so that they cannot block the
/// loop. The only application code that runs here is wakers.
pub(super) struct Dispatcher {
    node: Arc<Node>,
    handlers: BTreeMap<&'static [u8], Handler>,
    running: Running,
    /// The threads for handlers. The pool has no limit of its own, because the machine starts at most
    /// `max_running` calls.
    pool: Arc<Pool>,
}

impl Dispatcher {
    pub(super) fn new(
        node: Arc<Node>,
        handlers: BTreeMap<&'static [u8], Handler>,
        runtime: &Runtime,
    ) -> Self {
        let pool = Pool::new(runtime, "rpc-handler", usize::MAX);
        Self { node, handlers, running: Running::default(), pool }
    }

    fn dispatch(
        &self,
        key: (NodeId, CallId),
        deadline: Time,
        request: Bytes,
        shared: &Shared<RpcNode<Bytes>>,
    ) {
        let name = request.split(|byte| *byte == NAME_END).next().unwrap_or_default();
        let refuse = |cause| {
            let result = Err(CallError::NotRun(cause));
            // This fails only if the node is stopping, and then there is nothing more to do.
            let _ = shared.inbox.request(Request::Reply { to: key.0, call: key.1, result });
        };
        let Some(handler) = self.handlers.get(name).cloned() else { return refuse(Cause::NoHandler) };
        // A call from this node to itself was already accepted on the calling side, so a clean stop should
        // let it finish rather than reject it as new work.
        let is_own = key.0 == shared.peers.me();
        let ticket = if is_own { shared.drain.accept_follow_up() } else { shared.drain.accept() };
        let Some(ticket) = ticket else {
            // We are stopping. Stay up a little longer, so that this rejection gets sent, and so that we can
            // also reject any calls that the caller sends before it arrives.
            shared.drain.linger(0);
            return refuse(Cause::Stopped);
        };
        let (node, running, start) = (Arc::clone(&self.node), Arc::clone(&self.running), name.len() + 1);
        let incoming =
            Incoming { node: Arc::clone(&node), caller: key.0, deadline, is_abandoned: Arc::default() };
        lock(&running).insert(key, (Arc::clone(&incoming.is_abandoned), ticket));
        let may_block = handler.may_block;
        // If no thread can be started, the task is dropped without running. The `Responder` then sends this
        // initial result.
        let responder = Responder { node, running, key, result: Err(CallError::NotRun(Cause::CalleeBusy)) };
        let task = Box::pin(async move {
            let mut responder = responder;
            // `run` catches a panic in the handler, but not one in the destructor of an abandoned future. Set
            // the result for that case first.
            responder.result = Err(CallError::MayHaveRun(Cause::Panicked));
            responder.result = handler.run(request.get(start..).unwrap_or_default(), incoming).await;
        });
        match (&shared.tasks.runtime, may_block) {
            #[cfg(feature = "tokio")]
            (tokio @ Runtime::Tokio(_), false) => drop(tokio.spawn_abortable(task)),
            (Runtime::Threads, false) | (_, true) => self.pool.run(|| block_on(task)),
        }
    }
}

impl NoticeHandler<RpcNode<Bytes>> for Dispatcher {
    #[warn(clippy::wildcard_enum_match_arm)]
    fn on_notice(&mut self, notice: Notice<Bytes>, shared: &Shared<RpcNode<Bytes>>) {
        match notice {
            Notice::Ended { id, result } => self.node.end(id, result),
            Notice::Called { from, call, deadline, request } => {
                self.dispatch((from, call), deadline, request, shared);
            }
            Notice::Abandoned { from, call } => {
                let is_abandoned = lock(&self.running).remove(&(from, call));
                is_abandoned.iter().for_each(|(it, _)| it.change(|is_abandoned| *is_abandoned = true));
            }
            Notice::Rejected { from } => event!(warn, "dropped an invalid message of {from}"),
            _ => crate::driver::adapter::unknown_variant(),
        }
    }
}

impl Drop for Dispatcher {
    fn drop(&mut self) {
        self.node.end_all();
        let running = core::mem::take(&mut *lock(&self.running));
        running.values().for_each(|(it, _)| it.change(|is_abandoned| *is_abandoned = true));
        self.pool.stop();
    }
}
