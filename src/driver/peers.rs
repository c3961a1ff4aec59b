//! The peers of a node: their outgoing queues, and the senders from which frames are accepted.
//!
//! Urgent messages have a connection of their own. Overtaking in a queue would not suffice, because megabytes may
//! already be in the buffers of a socket.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use serde::Serialize;

use super::lock;
use super::metrics::Counters;
use super::options::{Limits, Options};
use super::peer::{Adapter, Outbox, Writer};
use super::runtime::Tasks;
use super::socket::connect;
use super::undeliverable::OnUndeliverable;
use crate::durable::Identity;
use crate::id::NodeId;
use crate::machine::Origin;
use crate::wire::frame::Address;

/// The number of peers at which no further one is added because it introduces itself.
const INTRODUCED_MAX: usize = 64;

/// The peers of one node, each with its queues and tasks.
pub(super) struct Peers<M> {
    identity: Identity,
    /// This node's address, if it introduces itself.
    introduction: Option<SocketAddr>,
    limits: Limits,
    counters: Arc<Counters>,
    adapter: Adapter<M>,
    on_undeliverable: OnUndeliverable,
    outboxes: RwLock<BTreeMap<NodeId, Routes<M>>>,
    is_stopped: Mutex<bool>,
    tasks: Arc<Tasks>,
}

/// The origin of a peer's address.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// An introduction with another address is ignored: the application may reach the peer through a proxy.
    Application,
    /// It replaces no introduction: a node with an outdated log must reach its leader to receive the rest.
    #[cfg_attr(not(feature = "raft"), allow(dead_code, reason = "only a service has a log of members"))]
    Log,
    /// The peer itself.
    Introduction,
}

/// The addresses of one peer. An introduction never replaces the assigned address: it may come from a node of another cluster
/// with the same ids.
struct Routes<M> {
    /// From the application or the log.
    assigned: Option<Outboxes<M>>,
    /// Used while the peer does not answer at the assigned address.
    introduced: Option<Outboxes<M>>,
    /// The address is the application's, and the peer has not confirmed it as its own.
    is_pinned: bool,
}

impl<M> Routes<M> {
    fn preferred(&self) -> Option<&Outboxes<M>> {
        let assigned = self.assigned.as_ref();
        self.introduced.as_ref().filter(|_| !assigned.is_some_and(|it| it.others.is_answered())).or(assigned)
    }
}

/// The queues to one address, each with a connection of its own. So no urgent message waits behind others, neither here nor in the
/// buffers of a socket.
struct Outboxes<M> {
    socket: SocketAddr,
    urgent: Arc<Outbox<M>>,
    others: Arc<Outbox<M>>,
}

impl<M> Drop for Outboxes<M> {
    fn drop(&mut self) {
        self.urgent.stop();
        self.others.stop();
    }
}

impl<M: Serialize + Send + 'static> Peers<M> {
    pub(super) fn new(
        options: &Options,
        adapter: Adapter<M>,
        counters: Arc<Counters>,
        tasks: Arc<Tasks>,
    ) -> Self {
        Self {
            identity: options.identity,
            introduction: options.introduction,
            limits: options.limits.clone(),
            counters,
            adapter,
            on_undeliverable: options.on_undeliverable.clone(),
            outboxes: RwLock::default(),
            is_stopped: Mutex::default(),
            tasks,
        }
    }

    /// Adds `peer` with the address `socket`, and starts its tasks. Replaces an earlier address, if its [`Source`] allows.
    pub(super) fn set(&self, peer: NodeId, socket: SocketAddr, source: Source) -> io::Result<()> {
        let is_stopped = lock(&self.is_stopped);
        if *is_stopped || peer == self.identity.node {
            return Ok(());
        }
        let mut peers = self.outboxes.write().unwrap_or_else(PoisonError::into_inner);
        let routes =
            peers.entry(peer).or_insert(Routes { assigned: None, introduced: None, is_pinned: false });
        let leads_there = |route: &Option<Outboxes<M>>| route.as_ref().is_some_and(|it| it.socket == socket);
        if source == Source::Introduction {
            if leads_there(&routes.assigned) {
                (routes.introduced, routes.is_pinned) = (None, false);
            } else if !routes.is_pinned && !leads_there(&routes.introduced) {
                routes.introduced = Some(self.start_writers(peer, socket)?);
            }
            return Ok(());
        }
        if leads_there(&routes.introduced) {
            routes.assigned = routes.introduced.take();
        } else if !leads_there(&routes.assigned) {
            let replaced = routes.assigned.replace(self.start_writers(peer, socket)?);
            // The log may be outdated, so the earlier address remains in use until the new one works.
            routes.introduced = routes.introduced.take().or(replaced.filter(|_| !routes.is_pinned));
        }
        routes.is_pinned = source == Source::Application;
        if routes.is_pinned {
            routes.introduced = None;
        }
        Ok(())
    }

    fn start_writers(&self, peer: NodeId, socket: SocketAddr) -> io::Result<Outboxes<M>> {
        let others = self.start_writer(peer, socket, false)?;
        let urgent = self.start_writer(peer, socket, true).inspect_err(|_| others.stop())?;
        Ok(Outboxes { socket, urgent, others })
    }

    /// Starts a task that writes to `peer`, and returns its queue.
    fn start_writer(&self, peer: NodeId, socket: SocketAddr, is_urgent: bool) -> io::Result<Arc<Outbox<M>>> {
        let Identity { cluster, node: me } = self.identity;
        let outbox = Arc::new(Outbox::new(self.limits.messages_out));
        let (runtime, timeout) = (self.tasks.runtime.clone(), self.limits.connect_timeout);
        let writer = Writer {
            outbox: Arc::clone(&outbox),
            connect: Box::new(move || Box::pin(connect(runtime.clone(), socket, timeout))),
            tasks: Arc::clone(&self.tasks),
            // Most machines have no urgent messages.
            waits_for_message: is_urgent,
            address: Address { cluster, sender: me, receiver: peer },
            introduction: self.introduction,
            limits: self.limits.clone(),
            counters: Arc::clone(&self.counters),
            adapter: self.adapter,
            on_undeliverable: self.on_undeliverable.clone(),
        };
        let name = if is_urgent { format!("{me}-urgent-{peer}") } else { format!("{me}-to-{peer}") };
        // A panic stops the node. A node that silently no longer reaches a peer would be worse.
        self.tasks.spawn(name, Some("peer"), Arc::new(writer).run())?;
        Ok(outbox)
    }

    /// Adds a sender that has introduced itself, or updates its address, unless there are too many.
    pub(super) fn meet(&self, peer: NodeId, socket: SocketAddr) {
        let known = self.outboxes.read().unwrap_or_else(PoisonError::into_inner).len();
        let is_usable =
            if self.contains(peer) { !socket.ip().is_unspecified() } else { known < INTRODUCED_MAX };
        if self.accepts_introductions() && is_usable {
            // If there is no thread for it now, it introduces itself again.
            let _ = self.set(peer, socket, Source::Introduction);
        }
    }

    /// Stops all tasks.
    pub(super) fn stop(&self) {
        *lock(&self.is_stopped) = true;
        self.outboxes.write().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

impl<M> Peers<M> {
    /// Removes `peer` and stops its tasks.
    pub(super) fn remove(&self, peer: NodeId) {
        self.outboxes.write().unwrap_or_else(PoisonError::into_inner).remove(&peer);
    }

    /// Whether unknown senders may introduce themselves.
    pub(super) const fn accepts_introductions(&self) -> bool {
        self.introduction.is_some()
    }

    /// Whether `peer` is a known peer.
    pub(super) fn contains(&self, peer: NodeId) -> bool {
        self.outboxes.read().unwrap_or_else(PoisonError::into_inner).contains_key(&peer)
    }

    /// Queues a message. It is dropped if the peer is unknown. If the queue is full, the oldest message is dropped.
    pub(super) fn send(&self, to: NodeId, message: M, origin: Option<Origin>, is_urgent: bool) {
        let outboxes = self.outboxes.read().unwrap_or_else(PoisonError::into_inner);
        let lost = match outboxes.get(&to).and_then(Routes::preferred) {
            Some(peer) if is_urgent => peer.urgent.push(message, origin).is_some(),
            Some(peer) => peer.others.push(message, origin).is_some(),
            None => true,
        };
        if lost {
            self.counters.messages_dropped.increment();
        }
    }
}
