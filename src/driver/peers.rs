//! The peers of a node: their outgoing queues, and the senders from which frames are accepted.
//!
//! Urgent messages have a connection of their own. Overtaking in a queue would not suffice, because megabytes may
//! already be in the buffers of a socket.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use serde::Serialize;

use super::dialer::{Dialer, Dialing};
use super::endpoint::Endpoint;
use super::introduction::Introduction;
use super::lock;
use super::metrics::Counters;
use super::options::{Limits, Options};
use super::peer::{Adapter, Outbox, Writer};
use super::routes::{Open, Route, Routes};
use super::runtime::Tasks;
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
    introduction: Option<Introduction>,
    dialing: Dialing,
    #[cfg(feature = "tls")]
    pub(super) tls: Option<super::tls::Handshaker>,
    limits: Limits,
    counters: Arc<Counters>,
    adapter: Adapter<M>,
    on_undeliverable: OnUndeliverable,
    outboxes: RwLock<BTreeMap<NodeId, Routes<M>>>,
    is_stopped: Mutex<bool>,
    tasks: Arc<Tasks>,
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
            introduction: Introduction::new(options),
            dialing: Dialing::new(options),
            #[cfg(feature = "tls")]
            tls: super::tls::Handshaker::new(options, &counters),
            limits: options.limits.clone(),
            counters,
            adapter,
            on_undeliverable: options.on_undeliverable.clone(),
            outboxes: RwLock::default(),
            is_stopped: Mutex::default(),
            tasks,
        }
    }

    /// Adds `peer` with an address from the application, which replaces all earlier ones.
    pub(super) fn set(&self, peer: NodeId, endpoint: &Endpoint) -> io::Result<()> {
        self.change(peer, |routes, open| routes.pin(endpoint, open))
    }

    /// Adds `peer` if necessary, and changes its routes.
    pub(super) fn change(
        &self,
        peer: NodeId,
        change: impl FnOnce(&mut Routes<M>, Open<'_, M>) -> io::Result<()>,
    ) -> io::Result<()> {
        let is_stopped = lock(&self.is_stopped);
        if *is_stopped || peer == self.identity.node {
            return Ok(());
        }
        let mut peers = self.outboxes.write().unwrap_or_else(PoisonError::into_inner);
        change(peers.entry(peer).or_insert_with(Routes::new), &|endpoint| self.open(peer, endpoint))
    }

    fn open(&self, peer: NodeId, endpoint: &Endpoint) -> io::Result<Route<M>> {
        let dialer = self.dialing.to(peer, endpoint.clone());
        let others = self.start_writer(peer, Arc::clone(&dialer), false)?;
        let urgent = self.start_writer(peer, dialer, true).inspect_err(|_| others.stop())?;
        Ok(Route { endpoint: endpoint.clone(), urgent, others })
    }

    /// Starts a task that writes to `peer`, and returns its queue.
    fn start_writer(&self, peer: NodeId, dialer: Arc<Dialer>, is_urgent: bool) -> io::Result<Arc<Outbox<M>>> {
        let Identity { cluster, node: me } = self.identity;
        let outbox = Arc::new(Outbox::new(self.limits.messages_out));
        let writer = Writer {
            outbox: Arc::clone(&outbox),
            connect: Box::new(move |attempt| Box::pin(Arc::clone(&dialer).connect(attempt))),
            tasks: Arc::clone(&self.tasks),
            // Most machines have no urgent messages.
            waits_for_message: is_urgent,
            address: Address { cluster, sender: me, receiver: peer },
            introduction: self.introduction.clone(),
            limits: self.limits.clone(),
            counters: Arc::clone(&self.counters),
            adapter: self.adapter,
            on_undeliverable: self.on_undeliverable.clone(),
            #[cfg(feature = "tls")]
            tls: self.tls.clone(),
        };
        let name = if is_urgent { format!("{me}-urgent-{peer}") } else { format!("{me}-to-{peer}") };
        // A panic stops the node. A node that silently no longer reaches a peer would be worse.
        self.tasks.spawn(name, Some("peer"), Arc::new(writer).run())?;
        Ok(outbox)
    }

    /// Adds a sender that has introduced itself, or updates its address, unless there are too many.
    pub(super) fn meet(&self, peer: NodeId, endpoint: &Endpoint) {
        let known = self.outboxes.read().unwrap_or_else(PoisonError::into_inner).len();
        let is_usable = if self.contains(peer) { !endpoint.is_wildcard() } else { known < INTRODUCED_MAX };
        if self.accepts_introductions() && is_usable {
            // If there is no thread for it now, it introduces itself again.
            let _ = self.change(peer, |routes, open| routes.introduce(endpoint, open));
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

    #[cfg(feature = "raft")]
    pub(super) const fn me(&self) -> NodeId {
        self.identity.node
    }

    /// The address at which `peer` answers.
    #[cfg(feature = "raft")]
    pub(super) fn answers_at(&self, peer: NodeId) -> Option<Endpoint> {
        let outboxes = self.outboxes.read().unwrap_or_else(PoisonError::into_inner);
        let route = outboxes.get(&peer)?.preferred()?;
        route.others.is_answered().then(|| route.endpoint.clone())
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
