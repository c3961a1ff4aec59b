//! The options of a node: identity, addresses, and the limits of its queues, sizes and timeouts.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};

use super::dialer::Resolver;
use super::endpoint::Endpoint;
use super::introduction::MAX_ANNOUNCEMENT_BYTES;
use super::link::{AnyLink, Link};
use super::link_error::OnLinkError;
use super::undeliverable::OnUndeliverable;
use crate::config::ConfigError;
use crate::driver::runtime::limits::Limits;
use crate::driver::runtime::{Runtime, socket};
use crate::durable::Identity;
use crate::id::NodeId;
use crate::internal::require;

/// The file descriptors that [`Options::max_clients`] reserves for the store, the runtime and the standard streams.
const OWN_DESCRIPTORS: usize = 64;
/// The file descriptors to reserve for each peer: four connections, which take two descriptors each on tokio,
/// plus connection attempts in progress.
const PEER_DESCRIPTORS: usize = 16;
/// We reserve descriptors for at least this many peers, because a node that is joining a cluster does not
/// know its peers yet.
const PEERS_MIN: usize = 4;

/// The identity of a node, its listener, its peers and its limits.
#[derive(Debug)]
#[non_exhaustive]
pub struct Options {
    /// The node and its cluster: the same as in the machine's configuration and in the store.
    pub identity: Identity,
    /// The bound socket on which peers connect; `None` if no peer connects to this node, or if it has a
    /// [link](Self::with_link).
    pub listener: Option<TcpListener>,
    /// The other nodes and their addresses. Frames from other senders are rejected, messages to other receivers are
    /// dropped. [`add_peer`](Self::add_peer) also takes host names.
    pub peers: BTreeMap<NodeId, SocketAddr>,
    /// The address at which the other nodes reach this one, for clusters whose members change. The node introduces itself with
    /// it on each connection. It also adds senders that introduce themselves to its peers: they may be clients, or have
    /// become members while it was down. It forgets such a peer after 10 s without a connection, or earlier if their number reaches
    /// [`Limits::connections`]. `None` by default. A wildcard is replaced by the local IP address of each
    /// connection. [`introduce_as`](Self::introduce_as) also takes a host name.
    pub introduction: Option<SocketAddr>,
    /// The limits of the node.
    pub limits: Limits,
    /// Where the node runs: on threads by default, whichever features are enabled.
    pub runtime: Runtime,
    /// Reports messages that are too long or unreadable: on standard error by default.
    pub on_undeliverable: OnUndeliverable,
    /// Reports problems with host names, certificates and file descriptors: on standard error by default.
    pub on_link_error: OnLinkError,
    /// Resolves host names.
    pub resolver: Resolver,
    /// The secret or the certificates for mutual TLS. With `None`, the default, the node refuses to listen beyond
    /// loopback, unless it is [`insecure`](Self::insecure).
    #[cfg(feature = "tls")]
    pub tls: Option<super::tls::Tls>,
    /// Lets the node listen beyond loopback without TLS. Any host that reaches the listener can then act as a
    /// member, so something else must protect it, such as a service mesh or a VPN. `false` by default.
    pub insecure: bool,
    /// The transport, if it is not TCP.
    pub(in crate::driver) link: Option<AnyLink>,
    /// The listening socket that an adapter's `Setup` has bound itself, because the user supplied no
    /// `listener`.
    pub(in crate::driver) bound: Option<socket::Bound>,
    /// The peers with host names. An entry in `peers` overrides one here.
    peer_names: BTreeMap<NodeId, Endpoint>,
    /// This node's host name. `introduction` overrides it.
    own_name: Option<Endpoint>,
    pub(in crate::driver) announcement: Option<String>,
}

impl Options {
    /// Options without a listener and peers, with the default limits.
    #[must_use]
    pub fn new(identity: Identity) -> Self {
        let limits = Limits::default();
        Self {
            identity,
            listener: None,
            peers: BTreeMap::new(),
            introduction: None,
            limits,
            runtime: Runtime::Threads,
            on_undeliverable: OnUndeliverable::default(),
            on_link_error: OnLinkError::default(),
            resolver: Resolver::default(),
            #[cfg(feature = "tls")]
            tls: None,
            insecure: false,
            link: None,
            bound: None,
            peer_names: BTreeMap::new(),
            own_name: None,
            announcement: None,
        }
    }

    /// Reaches the other nodes through [`link`](crate::driver::link), and not through TCP. The node must then have no `listener`.
    #[must_use]
    pub fn with_link(self, link: impl Link) -> Self {
        Self { link: Some(AnyLink::new(link)), ..self }
    }

    /// Adds a peer, or replaces its address. A host name need not resolve yet.
    pub fn add_peer(&mut self, peer: NodeId, endpoint: Endpoint) {
        self.peers.remove(&peer);
        self.peer_names.remove(&peer);
        match endpoint.socket() {
            Some(socket) => drop(self.peers.insert(peer, socket)),
            None => drop(self.peer_names.insert(peer, endpoint)),
        }
    }

    /// Sets the address of this node's [`introduction`](Self::introduction).
    pub fn introduce_as(&mut self, endpoint: Endpoint) {
        self.introduction = endpoint.socket();
        self.own_name = self.introduction.is_none().then_some(endpoint);
    }

    /// Adds a short text to this node's [`introduction`](Self::introduction), such as the address for its clients. The members of a
    /// service read it with `Service::announcement`. It is not stored, so each start may announce another one.
    ///
    /// # Errors
    /// The text has more than 512 bytes.
    pub fn announce(&mut self, text: &str) -> Result<(), ConfigError> {
        let bytes = text.len();
        require!(
            bytes <= MAX_ANNOUNCEMENT_BYTES,
            "announcement",
            "has {bytes} bytes: use at most {MAX_ANNOUNCEMENT_BYTES}"
        );
        self.announcement = Some(text.to_owned());
        Ok(())
    }

    /// How many connections of clients the process can accept, so that this node still has the file descriptors for its peers and
    /// its store. Close further connections at once: a node without descriptors cannot elect a leader or write a file.
    ///
    /// It assumes one node in the process, and one descriptor for each client. Subtract what else the application opens. The result
    /// is [`usize::MAX`] if the system has no limit of open files.
    ///
    /// # Errors
    /// The limit of open files leaves no room for a client.
    pub fn max_clients(&self) -> Result<usize, ConfigError> {
        let limit = socket::open_files_limit();
        let Some(limit) = limit.and_then(|limit| usize::try_from(limit).ok()) else { return Ok(usize::MAX) };
        // Allow for one extra peer, because the old and the new node both exist while a member is being
        // replaced.
        let peers = (self.peer_endpoints().len() + 1).max(PEERS_MIN);
        let strangers = self.limits.handshakes.min(self.limits.connections).saturating_mul(2);
        let reserved = strangers.saturating_add(OWN_DESCRIPTORS + peers * PEER_DESCRIPTORS);
        require!(
            limit > reserved,
            "RLIMIT_NOFILE",
            "is {limit}, but the node needs {reserved} open files before its first client: raise it with `ulimit -n`"
        );
        Ok(limit - reserved)
    }

    /// A copy without the listener, the link and the peers, for a further port of the same node.
    pub(in crate::driver) fn without_links(&self) -> Self {
        Self {
            limits: self.limits.clone(),
            runtime: self.runtime.clone(),
            on_link_error: self.on_link_error.clone(),
            resolver: self.resolver.clone(),
            #[cfg(feature = "tls")]
            tls: self.tls.clone(),
            insecure: self.insecure,
            ..Self::new(self.identity)
        }
    }

    pub(in crate::driver) fn peer_endpoints(&self) -> BTreeMap<NodeId, Endpoint> {
        let mut all = self.peer_names.clone();
        all.extend(self.peers.iter().map(|(peer, socket)| (*peer, Endpoint::from(*socket))));
        all
    }

    /// The fingerprints of the authorities that the node derives from its secret. Empty without a secret.
    #[cfg(any(feature = "commit", feature = "crdt", feature = "leaderless"))]
    pub(in crate::driver) fn fingerprints(&self) -> Vec<String> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            return tls.fingerprints(self.identity.cluster);
        }
        Vec::new()
    }

    /// The address of the socket on which the node listens.
    pub(in crate::driver) fn bound_address(&self) -> Option<SocketAddr> {
        self.listener.as_ref().and_then(socket::bound_address).or_else(|| self.bound.as_ref()?.address())
    }

    pub(super) fn take_socket(&mut self) -> Option<socket::Bound> {
        self.listener.take().map(socket::Bound::Real).or_else(|| self.bound.take())
    }

    pub(in crate::driver) fn own_endpoint(&self) -> Option<Endpoint> {
        self.introduction.map(Endpoint::from).or_else(|| self.own_name.clone())
    }
}
