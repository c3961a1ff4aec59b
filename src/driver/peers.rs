//! The peers of a node: their outgoing queues, and the senders from which frames are accepted.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use serde::Serialize;

use super::lock;
use super::metrics::Counters;
use super::options::Limits;
use super::peer::{Outbox, Writer};
use super::runtime::Tasks;
use super::socket::connect;
use crate::durable::Identity;
use crate::id::NodeId;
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
    outboxes: RwLock<BTreeMap<NodeId, Outboxes<M>>>,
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

/// The queues to one peer, each with a connection of its own. So no urgent message waits behind others, neither here nor in the
/// buffers of a socket.
struct Outboxes<M> {
    socket: SocketAddr,
    source: Source,
    urgent: Arc<Outbox<M>>,
    others: Arc<Outbox<M>>,
}

impl<M> Outboxes<M> {
    fn stop(&self) {
        self.urgent.stop();
        self.others.stop();
    }
}

impl<M: Serialize + Send + 'static> Peers<M> {
    pub(super) fn new(
        identity: Identity,
        introduction: Option<SocketAddr>,
        limits: Limits,
        counters: Arc<Counters>,
        tasks: Arc<Tasks>,
    ) -> Self {
        let (outboxes, is_stopped) = (RwLock::default(), Mutex::default());
        Self { identity, introduction, limits, counters, outboxes, is_stopped, tasks }
    }

    /// Adds `peer` with the address `socket`, and starts its tasks. Replaces an earlier address, if its [`Source`] allows.
    pub(super) fn set(&self, peer: NodeId, socket: SocketAddr, source: Source) -> io::Result<()> {
        let is_stopped = lock(&self.is_stopped);
        if *is_stopped || peer == self.identity.node {
            return Ok(());
        }
        if let Some(known) = self.outboxes.write().unwrap_or_else(PoisonError::into_inner).get_mut(&peer) {
            match (known.source, source) {
                (Source::Application, Source::Introduction) if known.socket != socket => return Ok(()),
                (Source::Introduction, Source::Log) => return Ok(()),
                _ => {}
            }
            known.source = source;
            if known.socket == socket {
                return Ok(());
            }
        }
        let others = self.start_writer(peer, socket, false)?;
        let urgent = self.start_writer(peer, socket, true).inspect_err(|_| others.stop())?;
        let mut outboxes = self.outboxes.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(replaced) = outboxes.insert(peer, Outboxes { socket, source, urgent, others }) {
            replaced.stop();
        }
        Ok(())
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
        for peer in self.outboxes.read().unwrap_or_else(PoisonError::into_inner).values() {
            peer.stop();
        }
    }
}

impl<M> Peers<M> {
    /// Removes `peer` and stops its tasks.
    pub(super) fn remove(&self, peer: NodeId) {
        let mut outboxes = self.outboxes.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(removed) = outboxes.remove(&peer) {
            removed.stop();
        }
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
    pub(super) fn send(&self, to: NodeId, message: M, is_urgent: bool) {
        let outboxes = self.outboxes.read().unwrap_or_else(PoisonError::into_inner);
        let lost = match outboxes.get(&to) {
            Some(peer) if is_urgent => peer.urgent.push(message).is_some(),
            Some(peer) => peer.others.push(message).is_some(),
            None => true,
        };
        if lost {
            self.counters.messages_dropped.increment();
        }
    }
}
