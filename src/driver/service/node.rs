//! The node behind a [`Service`](super::Service). Nothing here is generic over the state machine, so it is
//! compiled once, in this library.

use core::borrow::Borrow;
use core::time::Duration;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::driven_replica::{DrivenReplica, ErasedRequest};
use super::erased::AnyValue;
use super::health::answered_connections;
use super::reply::Untyped;
use super::router::{State, UNANSWERED, Waiter};
use super::session::Closer;
use super::{Event, Health, Host, Reply, Session};
use crate::Run;
use crate::driver::event_loop::drain::Ticket;
use crate::driver::event_loop::error::{NodeError, RequestError};
use crate::driver::event_loop::node::Handle;
use crate::driver::runtime::lock;
use crate::driver::runtime::monitor::block_on;
use crate::id::{NodeId, RequestId};
use crate::internal::replicated::client::SessionEnd;
use crate::internal::replicated::{Asked, PreparedCommand};
use crate::raft::{MemberChange, Term};
use crate::replicated::{Cause, CommandNumber, Request, Status};
use crate::time::Time;

/// A shared `Node`. It is behind `dyn` so that users' crates do not each compile the node's large destructor.
pub(super) type SharedNode = Arc<dyn Borrow<Node> + Send + Sync>;

/// Submits requests to a running replica. Dropping it begins a clean stop.
pub(super) struct Node {
    pub(super) handle: Handle<DrivenReplica>,
    pub(super) state: Arc<State>,
    /// For a group on a host: keeps the host running for as long as the group has a handle.
    #[cfg_attr(not(feature = "sharding"), allow(dead_code, reason = "only a node of shards has relays"))]
    host: Option<Host>,
}

impl Node {
    pub(super) fn shared(handle: Handle<DrivenReplica>, state: Arc<State>, host: Option<Host>) -> SharedNode {
        Arc::new(Self { handle, state, host })
    }

    pub(super) fn write(
        &self,
        command: PreparedCommand,
        number: Option<CommandNumber>,
        timeout: Option<Duration>,
    ) -> Untyped {
        let asked = if number.is_some() { Asked::Attempt } else { Asked::Write };
        self.submit_within(timeout, asked, |id| Request::Write { id, command, number })
    }

    pub(super) fn write_in_term(&self, command: PreparedCommand, term: Term) -> Untyped {
        self.submit(Asked::Write, None, |id| Request::WriteInTerm { id, command, term })
    }

    #[cfg(feature = "events")]
    pub(super) fn write_accepted(&self, command: PreparedCommand) -> Untyped {
        self.enqueue(Asked::Write, None, None, None, |id| Request::Write { id, command, number: None })
    }

    pub(super) fn read(&self, exchange: AnyValue) -> Untyped {
        self.read_within(exchange, None)
    }

    pub(super) fn read_within(&self, exchange: AnyValue, timeout: Option<Duration>) -> Untyped {
        self.submit_within(timeout, Asked::Read, |id| Request::Read { id, query: Some(exchange) })
    }

    /// Makes the linearizable read that a backup needs, so that a node that lags or is partitioned cannot back
    /// up an old state. The reply is the permit for a state on disk, and otherwise the captured state.
    pub(super) fn request_backup(&self) -> Untyped {
        let unix_time = self.state.runtime.wall_time();
        self.submit(Asked::Read, None, |id| Request::Backup { id, unix_time })
    }

    pub(super) fn read_local(&self, exchange: AnyValue) -> Untyped {
        self.submit(Asked::Read, None, |id| Request::ReadLocal { id, query: Some(exchange) })
    }

    pub(super) fn read_caught_up(&self, exchange: AnyValue) -> Untyped {
        self.submit(Asked::Read, None, |id| Request::ReadCaughtUp { id, query: Some(exchange) })
    }

    #[cfg(feature = "events")]
    pub(super) fn read_accepted(&self, exchange: AnyValue) -> Untyped {
        self.enqueue(Asked::Read, None, None, None, |id| Request::ReadLocal { id, query: Some(exchange) })
    }

    pub(super) fn read_page(&self, page: u64) -> Reply<Run<u8>> {
        self.submit(Asked::Page, None, |id| Request::ReadPage { id, page }).typed()
    }

    pub(super) fn open_session(shared: &SharedNode) -> Reply<Session> {
        let weak = Arc::downgrade(shared);
        let closer = Box::new(move |end: SessionEnd| {
            let Some(shared) = weak.upgrade() else { return };
            let _ = Self::of(&shared).handle.request(end.into());
        });
        Self::of(shared).submit(Asked::Session, Some(closer), |id| Request::OpenSession { id }).typed()
    }

    pub(super) fn close_session(&self, session: Session) {
        let _ = self.handle.request(Request::CloseSession(session.detach()));
    }

    pub(super) fn change_members(&self, changes: Vec<MemberChange>) -> Reply<()> {
        let completed = lock(&self.state.view).with_addresses(changes);
        match completed {
            Ok(changes) => {
                self.submit(Asked::Members, None, |id| Request::ChangeMembers { id, changes }).typed()
            }
            Err(refusal) => self.refuse(Asked::Members, Cause::Refused(refusal)).typed(),
        }
    }

    pub(super) fn transfer_leadership(&self, to: NodeId) -> Reply<()> {
        self.submit(Asked::Transfer, None, |id| Request::TransferLeadership { id, to }).typed()
    }

    pub(super) fn status(&self) -> Reply<Status> {
        self.submit(Asked::Status, None, |id| Request::Status { id }).typed()
    }

    pub(super) fn health(&self) -> Health {
        let is_stopping = self.handle.is_stopping();
        let joining = lock(&self.state.view).book.joining;
        let vitals = lock(&self.state.health).read(self.state.runtime.now(), is_stopping, joining);
        let vitals = vitals.with_connections(|leader| self.unanswered_for(leader));
        let mut health = Health::new(vitals, self.handle.metrics());
        health.failed_requests = lock(&self.state.failures).clone();
        if self.state.group.get().is_none() {
            health.peers = answered_connections(&*self.handle.shared.peers);
        }
        if let Some(workers) = self.state.workers.get() {
            health.checkpoint_busy_for = workers.runner.checkpoint_busy_for();
            health.retained_directories = workers.runner.retained_directories();
        }
        #[cfg(feature = "tls")]
        let health = health.with_tls(self.state.tls.as_ref());
        health.with_disk(&self.handle.shared.disk, self.state.group.get().copied())
    }

    /// For how long `peer`, or the host that relays our messages to it, has not answered. `None` if it never
    /// has.
    fn unanswered_for(&self, peer: NodeId) -> Option<Duration> {
        #[cfg(feature = "sharding")]
        let peer = self.host.as_ref().and_then(|host| host.relay_to(peer)).unwrap_or(peer);
        self.handle.shared.peers.unanswered_for(peer)
    }

    pub(super) fn next_event(&self) -> Option<Event> {
        block_on(self.state.events.pop())
    }

    pub(super) fn shutdown_gracefully(&self) {
        self.handle.drain().refuse();
        self.state.is_stopping.store(true, Ordering::Relaxed);
        // Send a dummy request to wake the event loop, since any step notices the flag. If the queue is full,
        // a step will happen anyway.
        let _ = self.handle.request(Request::Status { id: UNANSWERED });
    }

    pub(super) fn join(&self) -> Result<(), NodeError> {
        self.handle.join()
    }

    pub(super) fn of(shared: &SharedNode) -> &Self {
        (**shared).borrow()
    }

    /// Sends a request to the replica, and makes a clean stop wait for it. Rejects the request if such a stop
    /// has already begun.
    pub(super) fn submit(
        &self,
        asked: Asked,
        closer: Option<Closer>,
        request: impl FnOnce(RequestId) -> ErasedRequest,
    ) -> Untyped {
        match self.handle.drain().accept() {
            Some(ticket) => self.enqueue(asked, closer, None, Some(ticket), request),
            None => self.refuse(asked, Cause::Stopped),
        }
    }

    /// The time on the replica's clock.
    pub(super) fn now(&self) -> Time {
        self.handle.shared.now()
    }

    /// Submits a write or a read of a remote client, which ends its own wait at the deadline.
    pub(super) fn submit_before(
        &self,
        deadline: Option<Time>,
        asked: Asked,
        request: impl FnOnce(RequestId) -> ErasedRequest,
    ) -> Untyped {
        self.submit(asked, None, |id| deadline.into_iter().fold(request(id), Request::with_deadline))
    }

    /// Submits a write or a read of a local caller. The replica keeps a sent write beyond its deadline, so the router
    /// needs that deadline too.
    fn submit_within(
        &self,
        timeout: Option<Duration>,
        asked: Asked,
        request: impl FnOnce(RequestId) -> ErasedRequest,
    ) -> Untyped {
        let Some(timeout) = timeout else { return self.submit(asked, None, request) };
        let Some(ticket) = self.handle.drain().accept() else { return self.refuse(asked, Cause::Stopped) };
        let deadline = self.now().after(timeout);
        self.enqueue(asked, None, Some(deadline), Some(ticket), |id| request(id).with_deadline(deadline))
    }

    fn enqueue(
        &self,
        asked: Asked,
        closer: Option<Closer>,
        deadline: Option<Time>,
        ticket: Option<Ticket>,
        request: impl FnOnce(RequestId) -> ErasedRequest,
    ) -> Untyped {
        let (promise, reply) = Untyped::new(ticket, asked.is_change());
        let inserted = lock(&self.state.waiters).insert(Waiter { asked, promise, closer, deadline });
        let Ok(id) = inserted else { return self.refuse(asked, Cause::Full) };
        let cause = match self.handle.request(request(id)) {
            Ok(()) => return reply,
            Err(RequestError::Full(_)) => Cause::Full,
            Err(RequestError::Stopped(_)) => Cause::Stopped,
        };
        lock(&self.state.waiters).remove(id);
        self.refuse(asked, cause)
    }

    fn refuse(&self, asked: Asked, cause: Cause) -> Untyped {
        Untyped::ready(Err(self.state.count_failure(asked.refused(cause))))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.handle.shutdown();
    }
}
