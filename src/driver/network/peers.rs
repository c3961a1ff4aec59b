//! The peers of a node: their outgoing queues, and the senders from which frames are accepted.
//!
//! Urgent messages have a connection of their own. Letting them jump the queue would not be enough, because
//! megabytes of other messages may already be in the socket's buffers.
//!
//! A *guest* is a peer that is known only by its introduction, such as a client. Guests come and go, so a node forgets those that have
//! no connection to it. A guest that returns introduces itself again.
//!
//! A node with a [`DialRule`] may stop dialling a peer that does not answer. It keeps that peer's addresses,
//! and dials them again whenever the peer has a connection open to us.

use core::time::Duration;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use serde::Serialize;

use super::dialer::{Dialer, Dialing};
use super::endpoint::Endpoint;
use super::introduction::Introduction;
use super::link::AnyLink;
use super::link_error::OnLinkError;
use super::options::Options;
use super::peer::{Dialect, Outbox, Writer};
use super::routes::{Open, Route, Routes, Visit};
use super::undeliverable::OnUndeliverable;
use crate::config::ConfigError;
use crate::driver::runtime::limits::Limits;
use crate::driver::runtime::metrics::Counters;
use crate::driver::runtime::{Tasks, lock};
use crate::durable::Identity;
use crate::id::NodeId;
use crate::machine::Origin;
use crate::time::Time;
use crate::wire::frame::Address;

/// The connection to one peer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerHealth {
    /// The peer.
    pub node: NodeId,
    /// The address to which messages go.
    pub endpoint: Endpoint,
    /// Whether a connection to that address is open. A silent one is closed after three
    /// [keep-alive intervals](crate::driver::Limits::keep_alive).
    pub is_connected: bool,
}

/// How long we keep dialling a guest (a peer known only from its introduction) that has no connection open to
/// us, before we forget it. This is long enough to survive a connection reset or a quick restart of the
/// guest.
const GUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Decides whether to keep dialling a peer, given how long it has not answered. A peer that has a connection
/// open to us is dialled regardless.
pub(in crate::driver) type DialRule = Arc<dyn Fn(NodeId, Duration) -> bool + Send + Sync>;

/// Manages the addresses of a node's peers. This is a trait so that callers need not know the message type.
pub(in crate::driver) trait Directory: Send + Sync {
    fn identity(&self) -> Identity;

    fn me(&self) -> NodeId {
        self.identity().node
    }

    /// Adds `peer` with an address from the application, which replaces all earlier ones.
    fn set(&self, peer: NodeId, endpoint: &Endpoint) -> io::Result<()>;

    /// Removes `peer` and stops its tasks.
    fn remove(&self, peer: NodeId);

    /// The peers that the node dials.
    fn health(&self) -> Vec<PeerHealth>;

    /// Whether we have no address for `peer`. Always false once the node has stopped.
    #[cfg(feature = "rpc")]
    fn lacks(&self, peer: NodeId) -> bool;

    /// The latest [announcement](Options::announce) of a peer, or that of this node.
    fn announcement(&self, node: NodeId) -> Option<String>;

    /// Sets the two addresses that a Raft member can have: the one in our configuration, and the one in the
    /// replicated log.
    fn assign(
        &self,
        peer: NodeId,
        configured: Option<&Endpoint>,
        logged: Option<&Endpoint>,
    ) -> io::Result<()>;

    /// The address to which we send messages for `peer`, provided that the peer has answered on the current
    /// connection to it.
    fn answers_at(&self, peer: NodeId) -> Option<Endpoint>;

    /// How long `peer` has not answered, taking the worse of its normal and urgent connections. `None` if it
    /// has never answered at its current address.
    fn unanswered_for(&self, peer: NodeId) -> Option<Duration>;

    /// Sets the rule for when to stop dialling a peer that does not answer. Without a rule, we keep dialling
    /// for ever.
    fn set_dial_rule(&self, rule: DialRule);
}

/// The peers of one node, each with its queues and tasks.
pub(in crate::driver) struct Peers<M> {
    identity: Identity,
    /// This node's address, if it introduces itself.
    introduction: Option<Introduction>,
    dialing: Dialing,
    #[cfg(feature = "tls")]
    pub(super) tls: Option<super::tls::Handshaker>,
    limits: Limits,
    counters: Arc<Counters>,
    pub(super) dialect: Dialect<M>,
    on_link_error: OnLinkError,
    on_undeliverable: OnUndeliverable,
    outboxes: Arc<RwLock<BTreeMap<NodeId, Routes<M>>>>,
    dial_rule: Arc<Mutex<Option<DialRule>>>,
    /// `None` once the node has stopped.
    link: Mutex<Option<AnyLink>>,
    tasks: Arc<Tasks>,
}

impl<M: Serialize + Send + 'static> Peers<M> {
    pub(in crate::driver) fn new(
        options: &Options,
        dialect: Dialect<M>,
        counters: Arc<Counters>,
        tasks: Arc<Tasks>,
    ) -> Result<Self, ConfigError> {
        let link = options.link.clone().unwrap_or_else(|| AnyLink::dialling_tcp(options));
        Ok(Self {
            identity: options.identity,
            introduction: Introduction::new(options),
            dialing: Dialing::new(options),
            #[cfg(feature = "tls")]
            tls: super::tls::Handshaker::new(options, &counters)?,
            limits: options.limits.clone(),
            counters,
            dialect,
            on_link_error: options.on_link_error.clone(),
            on_undeliverable: options.on_undeliverable.clone(),
            outboxes: Arc::default(),
            dial_rule: Arc::default(),
            link: Mutex::new(Some(link)),
            tasks,
        })
    }

    /// Applies `change` to the routes of `peer`, adding the peer if it is new. Does nothing if `peer` is this
    /// node, or if the node has stopped.
    fn change(
        &self,
        peer: NodeId,
        change: impl FnOnce(&mut Routes<M>, Open<'_, M>) -> io::Result<()>,
    ) -> io::Result<()> {
        let link = lock(&self.link);
        let Some(link) = link.as_ref().filter(|_| peer != self.identity.node) else { return Ok(()) };
        let mut peers = self.outboxes.write().unwrap_or_else(PoisonError::into_inner);
        change(peers.entry(peer).or_insert_with(Routes::new), &|endpoint| self.open(link, peer, endpoint))
    }

    fn open(&self, link: &AnyLink, peer: NodeId, endpoint: &Endpoint) -> io::Result<Route<M>> {
        let dialer = self.dialing.to(peer, endpoint.clone());
        let others = self.start_writer(link, peer, Arc::clone(&dialer), false)?;
        let urgent = self.start_writer(link, peer, dialer, true).inspect_err(|_| others.stop())?;
        Ok(Route { endpoint: endpoint.clone(), urgent, others })
    }

    /// Starts a task that writes to `peer`, and returns its queue.
    fn start_writer(
        &self,
        link: &AnyLink,
        peer: NodeId,
        dialer: Arc<Dialer>,
        is_urgent: bool,
    ) -> io::Result<Arc<Outbox<M>>> {
        let Identity { cluster, node: me } = self.identity;
        let outbox = Arc::new(Outbox::new(self.limits.messages_out));
        let writer = Writer {
            outbox: Arc::clone(&outbox),
            link: link.clone(),
            dialer,
            before_dialing: Box::new(self.before_dialing(peer)),
            tasks: Arc::clone(&self.tasks),
            // Open the urgent connection only when it is first needed, because most machines never send
            // urgent messages.
            waits_for_message: is_urgent,
            address: Address { cluster, sender: me, receiver: peer },
            introduction: self.introduction.clone(),
            limits: self.limits.clone(),
            counters: Arc::clone(&self.counters),
            dialect: Dialect { ..self.dialect },
            on_link_error: self.on_link_error.clone(),
            on_undeliverable: self.on_undeliverable.clone(),
            #[cfg(feature = "tls")]
            tls: self.tls.clone(),
        };
        let name = if is_urgent { format!("{me}-urgent-{peer}") } else { format!("{me}-to-{peer}") };
        // Giving the task a role makes a panic in it stop the node. That is better than running on while
        // silently unable to reach this peer.
        self.tasks.spawn(name, Some("peer"), Arc::new(writer).run())?;
        Ok(outbox)
    }

    /// Builds the callback that a writer runs before each attempt to connect to `peer`. It forgets the peer
    /// if it is a guest that has been gone for `GUEST_TIMEOUT`, and returns whether to dial.
    fn before_dialing(&self, peer: NodeId) -> impl Fn(Time, Duration) -> bool + Send + Sync + 'static {
        let peers = Arc::downgrade(&self.outboxes);
        let dial_rule = Arc::clone(&self.dial_rule);
        move |now, unanswered_for| {
            let Some(peers) = peers.upgrade() else { return true };
            // The rule takes one of the adapter's locks. Call it without holding any of ours, to avoid a
            // lock-order deadlock.
            let rule = lock(&dial_rule).clone();
            let is_wanted = rule.is_none_or(|dials| dials(peer, unanswered_for));
            let mut peers = peers.write().unwrap_or_else(PoisonError::into_inner);
            let absence = peers.get_mut(&peer).and_then(|routes| routes.absence(now));
            if absence.is_some_and(|absence| absence >= GUEST_TIMEOUT) {
                peers.remove(&peer);
            }
            is_wanted || peers.get(&peer).is_some_and(Routes::is_visiting)
        }
    }

    /// Adds a sender that has introduced itself, or updates its address.
    pub(super) fn meet(
        &self,
        peer: NodeId,
        endpoint: &Endpoint,
        announcement: Option<&str>,
    ) -> Option<Visit> {
        let is_known = self.contains(peer);
        if !self.accepts_introductions() || !(is_known || self.make_room_for_guest()) {
            return None;
        }
        let mut visit = None;
        // This fails if we cannot spawn the writer tasks. Ignore that: the peer introduces itself again on
        // its next connection.
        let _ = self.change(peer, |routes, open| {
            visit = Some(routes.visit());
            routes.announcement = announcement.map(str::to_owned);
            if is_known && endpoint.is_wildcard() { Ok(()) } else { routes.introduce(endpoint, open) }
        });
        visit
    }

    /// Returns whether we can add another guest. If we are at the limit, we first evict the guest that has
    /// been disconnected the longest. If all guests are connected, returns false.
    fn make_room_for_guest(&self) -> bool {
        let now = self.tasks.runtime.now();
        let mut peers = self.outboxes.write().unwrap_or_else(PoisonError::into_inner);
        if peers.values().filter(|routes| routes.is_guest()).count() < self.limits.connections.max(1) {
            return true;
        }
        let absent = peers.iter_mut().filter_map(|(peer, routes)| Some((routes.absence(now)?, *peer)));
        let Some((_, peer)) = absent.max() else { return false };
        peers.remove(&peer);
        true
    }
}

impl<M: Serialize + Send + 'static> Directory for Peers<M> {
    fn identity(&self) -> Identity {
        self.identity
    }

    fn set(&self, peer: NodeId, endpoint: &Endpoint) -> io::Result<()> {
        self.change(peer, |routes, open| routes.pin(endpoint, open))
    }

    fn remove(&self, peer: NodeId) {
        self.outboxes.write().unwrap_or_else(PoisonError::into_inner).remove(&peer);
    }

    fn health(&self) -> Vec<PeerHealth> {
        let outboxes = self.outboxes.read().unwrap_or_else(PoisonError::into_inner);
        let describe = |(node, routes): (&NodeId, &Routes<M>)| {
            let Route { endpoint, others, .. } = routes.preferred().filter(|it| !it.others.is_paused())?;
            Some(PeerHealth { node: *node, endpoint: endpoint.clone(), is_connected: others.is_connected() })
        };
        outboxes.iter().filter_map(describe).collect()
    }

    #[cfg(feature = "rpc")]
    fn lacks(&self, peer: NodeId) -> bool {
        // `stop` clears `link` before it removes the peers. Checking in the opposite order ensures that a
        // peer removed by a concurrent `stop` is not reported as unknown.
        !self.contains(peer) && lock(&self.link).is_some()
    }

    fn announcement(&self, node: NodeId) -> Option<String> {
        if node == self.me() {
            return self.introduction.as_ref()?.announcement.clone();
        }
        self.outboxes.read().unwrap_or_else(PoisonError::into_inner).get(&node)?.announcement.clone()
    }

    fn assign(
        &self,
        peer: NodeId,
        configured: Option<&Endpoint>,
        logged: Option<&Endpoint>,
    ) -> io::Result<()> {
        self.change(peer, |routes, open| routes.assign(configured, logged, open))
    }

    fn answers_at(&self, peer: NodeId) -> Option<Endpoint> {
        let outboxes = self.outboxes.read().unwrap_or_else(PoisonError::into_inner);
        let route = outboxes.get(&peer)?.preferred()?;
        route.others.is_answered().then(|| route.endpoint.clone())
    }

    fn unanswered_for(&self, peer: NodeId) -> Option<Duration> {
        let now = self.tasks.runtime.now();
        let outboxes = self.outboxes.read().unwrap_or_else(PoisonError::into_inner);
        // Ask only `others` whether the peer has ever answered. The urgent connection is opened on demand, so
        // it may never have been used.
        let Route { urgent, others, .. } = outboxes.get(&peer)?.preferred()?;
        others.has_answered().then(|| others.unanswered_for(now).max(urgent.unanswered_for(now)))
    }

    fn set_dial_rule(&self, rule: DialRule) {
        *lock(&self.dial_rule) = Some(rule);
    }
}

impl<M> Peers<M> {
    /// Stops all tasks.
    pub(in crate::driver) fn stop(&self) {
        let _dropped_after_the_guard = lock(&self.link).take();
        self.outboxes.write().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Whether unknown senders may introduce themselves.
    pub(super) const fn accepts_introductions(&self) -> bool {
        self.introduction.is_some()
    }

    /// Whether `peer` is a known peer.
    pub(in crate::driver) fn contains(&self, peer: NodeId) -> bool {
        self.outboxes.read().unwrap_or_else(PoisonError::into_inner).contains_key(&peer)
    }

    /// The capabilities that `peer` announced on our latest connection to it, and whether that connection is
    /// still open.
    #[cfg(feature = "sharding")]
    pub(in crate::driver) fn announced(&self, peer: NodeId) -> Option<(crate::machine::Capabilities, bool)> {
        let outboxes = self.outboxes.read().unwrap_or_else(PoisonError::into_inner);
        outboxes.get(&peer)?.preferred()?.others.announced()
    }

    /// Whether a connection on which `peer` had answered has since closed. We check both the urgent and the
    /// normal connection, because an idle one only notices a close at its next keep-alive.
    #[cfg(feature = "sharding")]
    pub(in crate::driver) fn has_closed(&self, peer: NodeId) -> bool {
        let outboxes = self.outboxes.read().unwrap_or_else(PoisonError::into_inner);
        let Some(route) = outboxes.get(&peer).and_then(Routes::preferred) else { return false };
        [&route.urgent, &route.others]
            .into_iter()
            .any(|outbox| matches!(outbox.announced(), Some((_, false))))
    }

    /// Queues messages. They are dropped if the peer is unknown. If the queue is full, the oldest ones are dropped.
    pub(in crate::driver) fn send(
        &self,
        to: NodeId,
        messages: impl IntoIterator<Item = M>,
        origin: Option<Origin>,
        is_urgent: bool,
    ) {
        let outboxes = self.outboxes.read().unwrap_or_else(PoisonError::into_inner);
        let lost = match outboxes.get(&to).and_then(Routes::preferred) {
            Some(peer) if is_urgent => peer.urgent.push(messages, origin),
            Some(peer) => peer.others.push(messages, origin),
            None => messages.into_iter().count(),
        };
        if lost > 0 {
            self.counters.messages_dropped.add(lost);
        }
    }
}
