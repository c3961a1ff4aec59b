//! One welcomed client. One task decodes its requests and submits them, and another encodes and sends the results.
//!
//! A request is *open* from its arrival until its result is sent. The reader pauses while too many are open, so a
//! client that stops reading costs bounded memory. The share of all clients is released earlier, as soon as the replica
//! has answered, so such a client takes nothing from the others.

use core::mem::take;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Wake;

use super::Port;
use super::codec::Queries;
use crate::driver::network::two_way::{FrameReader, WriteHalf};
use crate::driver::runtime::duplex::Closer;
use crate::driver::runtime::monitor::Monitor;
use crate::driver::runtime::{OnDrop, lock};
use crate::driver::service::Session;
use crate::driver::service::node::Node;
use crate::driver::service::reply::{Untyped, Value};
use crate::id::RequestId;
use crate::internal::replicated::client::{ToClient, ToNode};
use crate::internal::replicated::{Asked, bytes_of};
use crate::replicated::{Cause, Error, Request, SessionId};
use crate::time::Time;

const MAX_OPEN_REQUESTS: usize = 1024;
const MAX_OPEN_BYTES: usize = 16 << 20;
/// We cannot withhold a response, as we do an answer, because its command has to run. So beyond this many unsent bytes
/// we close the connection.
const MAX_UNSENT_RESPONSE_BYTES: usize = 64 << 20;
/// We close the connections of a node that has been unable to serve for this long. Silence would not make a busy
/// client leave, because the failures of its requests keep arriving.
const MAX_UNAVAILABLE: Duration = Duration::from_millis(1250);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(250);
/// We close the connection of a client that sends nothing, or reads nothing, for this long.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Connection {
    port: Arc<Port>,
    traffic: Monitor<Traffic>,
    /// The requests that the replica has not answered.
    pending: AtomicUsize,
    queries: Arc<Queries>,
    close: Closer,
}

#[derive(Default)]
struct Traffic {
    open_requests: usize,
    open_bytes: usize,
    results: Vec<(OpenRequest, Result<Value, Error>)>,
    /// The size of the responses in `results`.
    response_bytes: usize,
    is_closed: bool,
}

#[derive(Clone, Copy)]
struct OpenRequest {
    reply: ReplyKind,
    /// The length of its command or query.
    bytes: usize,
}

#[derive(Clone, Copy)]
enum ReplyKind {
    Session(RequestId),
    Response(RequestId),
    Answer(RequestId),
    None,
}

impl Connection {
    /// Serves the client until the connection ends.
    pub(super) async fn run(port: &Arc<Port>, mut reader: FrameReader<'_>, close: Closer) -> io::Result<()> {
        let connection = Arc::new(Self {
            port: Arc::clone(port),
            traffic: Monitor::default(),
            pending: AtomicUsize::new(0),
            queries: Arc::default(),
            close,
        });
        let _closes = OnDrop(|| connection.close());
        let writer = Arc::clone(&connection);
        let half = reader.split()?;
        port.tasks.spawn("client-out".to_owned(), None, async move {
            let _closes = OnDrop(|| writer.close());
            let _ = writer.write(half).await;
        })?;
        connection.read(reader).await
    }

    fn close(&self) {
        let _dropped_after_the_guard = self.traffic.change(|traffic| {
            traffic.is_closed = true;
            take(&mut traffic.results)
        });
        (self.close)();
    }

    async fn read(self: &Arc<Self>, mut reader: FrameReader<'_>) -> io::Result<()> {
        let runtime = &self.port.tasks.runtime;
        loop {
            let Some(node) = self.port.node.upgrade() else { return Ok(()) };
            let arrived = Node::of(&node).now();
            drop(node);
            while let Some(message) = reader.next()? {
                let request = OpenRequest::of(&message)?;
                if !self.traffic.until(|traffic| traffic.open(request)).await {
                    return Ok(());
                }
                self.begin(request, message, arrived);
            }
            let idle_since = runtime.now();
            while !reader.receive().await? {
                if runtime.since(idle_since) >= CLIENT_TIMEOUT {
                    return Err(io::ErrorKind::TimedOut.into());
                }
            }
        }
    }

    fn begin(self: &Arc<Self>, request: OpenRequest, message: ToNode, arrived: Time) {
        if !lock(&self.port.share).admit(request.bytes, self.pending.load(Ordering::Relaxed)) {
            return self.queue_result(request, Err(Error::NotApplied(Cause::Full)));
        }
        self.pending.fetch_add(1, Ordering::Relaxed);
        let waiter =
            Arc::new(PendingRequest { connection: Arc::clone(self), request, reply: Mutex::new(None) });
        let reply = self.submit(message, arrived);
        *lock(&waiter.reply) =
            Some(reply.unwrap_or_else(|cause| Untyped::ready(Err(Error::NotApplied(cause)))));
        waiter.wake();
    }

    fn submit(&self, message: ToNode, arrived: Time) -> Result<Untyped, Cause> {
        let Port { node, codec, settings, .. } = &*self.port;
        let node = node.upgrade().ok_or(Cause::Stopped)?;
        let node = Node::of(&node);
        // A longer deadline would keep the client from trying another node.
        let deadline = |timeout| (timeout < settings.request_timeout).then(|| arrived.after(timeout));
        let end_session = |request| {
            let _ = node.handle.request(request);
            // That request has no answer. We wait for one behind it, so that it counts against the limits too.
            node.submit(Asked::Status, None, |id| Request::Status { id })
        };
        Ok(match message {
            ToNode::OpenSession { .. } => {
                node.submit(Asked::Session, Some(Box::new(drop)), |id| Request::OpenSession { id })
            }
            // Nodes use session 0 for their probes.
            ToNode::Write { number, .. } if number.session == SessionId(0) => {
                return Err(Cause::SessionExpired);
            }
            ToNode::Write { timeout, number, command, .. } => {
                let command = (codec.command)(&command).ok_or(Cause::Unreadable)?;
                node.submit_before(deadline(timeout), Asked::Attempt, |id| Request::Write {
                    id,
                    command,
                    number: Some(number),
                })
            }
            ToNode::Read { timeout, query, .. } => {
                let until = self.port.tasks.runtime.now().after(timeout);
                let query = Some((codec.query)(&query, &self.queries, until).ok_or(Cause::Unreadable)?);
                node.submit_before(deadline(timeout), Asked::Read, |id| Request::Read { id, query })
            }
            ToNode::CloseSession(session) => end_session(Request::CloseSession(session)),
            ToNode::ReleaseSession(session) => end_session(Request::ReleaseSession(session)),
            ToNode::Hello { .. } => return Err(Cause::Unreadable),
        })
    }

    fn queue_result(&self, request: OpenRequest, result: Result<Value, Error>) {
        let response = result.as_ref().ok().filter(|_| matches!(request.reply, ReplyKind::Response(_)));
        let bytes = response.map_or(0, self.port.codec.response_bytes);
        let refused = self.traffic.change(|traffic| {
            if traffic.is_closed || traffic.response_bytes >= MAX_UNSENT_RESPONSE_BYTES {
                return Some(result);
            }
            traffic.response_bytes += bytes;
            traffic.results.push((request, result));
            None
        });
        if refused.is_some() {
            self.close();
        }
    }

    async fn write(&self, half: WriteHalf) -> io::Result<()> {
        let runtime = &self.port.tasks.runtime;
        let mut writer = half.open(runtime, CLIENT_TIMEOUT)?;
        let mut available_at = runtime.now();
        loop {
            let next = self.traffic.until(|traffic| {
                traffic.response_bytes = 0;
                (traffic.is_closed || !traffic.results.is_empty()).then(|| take(&mut traffic.results))
            });
            let results = runtime.timeout(KEEP_ALIVE_INTERVAL, next).await;
            if results.as_ref().is_some_and(Vec::is_empty) {
                return Ok(());
            }
            let results = results.unwrap_or_default();
            let now = runtime.now();
            // A node that runs a long query reports that it is not ready. The client of that query must stay, or it
            // would send the query to the next node and stall that one too.
            if results.iter().any(|(_, it)| it.is_ok())
                || self.queries.is_running(now)
                || self.port.is_ready()
            {
                available_at = now;
                if results.is_empty() {
                    writer.push_keep_alive();
                }
            }
            let count = results.len();
            let bytes: usize = results.iter().map(|(request, _)| request.bytes).sum();
            for (request, result) in results {
                if let Some(message) = self.encode(request.reply, result) {
                    writer.push(message).await?;
                }
            }
            writer.flush().await?;
            self.traffic.change(|traffic| {
                traffic.open_requests -= count;
                traffic.open_bytes -= bytes;
            });
            if now.since(available_at) >= MAX_UNAVAILABLE {
                return Ok(());
            }
        }
    }

    fn encode(&self, reply: ReplyKind, result: Result<Value, Error>) -> Option<ToClient> {
        let codec = &self.port.codec;
        let (id, message) = match reply {
            ReplyKind::None => return None,
            ReplyKind::Session(id) => {
                let session = result.and_then(|it| it.downcast().ok_or(Error::NotApplied(Cause::Stopped)));
                (id, session.map(|session| ToClient::SessionOpened { id, session: Session::detach(session) }))
            }
            ReplyKind::Response(id) => {
                (id, result.and_then(codec.response).map(|response| ToClient::Applied { id, response }))
            }
            ReplyKind::Answer(id) => {
                (id, result.and_then(codec.answer).map(|answer| ToClient::Answered { id, answer }))
            }
        };
        Some(message.unwrap_or_else(|error| ToClient::Failed { id, error }))
    }
}

impl Traffic {
    /// Counts `request` as open, and returns true. Returns false if the connection is closed, and `None` if it is full.
    const fn open(&mut self, request: OpenRequest) -> Option<bool> {
        if self.is_closed {
            return Some(false);
        }
        if self.open_requests >= MAX_OPEN_REQUESTS || self.open_bytes >= MAX_OPEN_BYTES {
            return None;
        }
        self.open_requests += 1;
        self.open_bytes += request.bytes;
        Some(true)
    }
}

impl OpenRequest {
    fn of(message: &ToNode) -> io::Result<Self> {
        let (reply, bytes) = match message {
            ToNode::OpenSession { id } => (ReplyKind::Session(*id), 0),
            ToNode::Write { id, command, .. } => (ReplyKind::Response(*id), bytes_of(command).len()),
            ToNode::Read { id, query, .. } => (ReplyKind::Answer(*id), bytes_of(query).len()),
            ToNode::CloseSession(_) | ToNode::ReleaseSession(_) => (ReplyKind::None, 0),
            ToNode::Hello { .. } => return Err(io::Error::other("the client has greeted twice")),
        };
        Ok(Self { reply, bytes })
    }
}

/// A request that holds a part of the clients' share. It is the waker of its own reply, so the event loop hands the
/// result directly to the writer.
struct PendingRequest {
    connection: Arc<Connection>,
    request: OpenRequest,
    reply: Mutex<Option<Untyped>>,
}

impl Wake for PendingRequest {
    fn wake(self: Arc<Self>) {
        let waker = Waker::from(Arc::clone(&self));
        let mut reply = lock(&self.reply);
        if let Some(Poll::Ready(result)) = reply.as_mut().map(|it| it.poll(&mut Context::from_waker(&waker)))
        {
            *reply = None;
            drop(reply);
            self.connection.queue_result(self.request, result);
        }
    }
}

/// Releases the share here, so that a panic in the application's `Deserialize` cannot leak it.
impl Drop for PendingRequest {
    fn drop(&mut self) {
        lock(&self.connection.port.share).release(self.request.bytes);
        self.connection.pending.fetch_sub(1, Ordering::Relaxed);
    }
}
