//! The port on which a node serves [clients](super::Client) that are not members.

// | file | concern |
// |---|---|
// | `port/listener.rs` | accepts connections, and greets or refuses them |
// | `port/connection.rs` | passes the requests of one client to the replica, and their results back |
// | `port/codec.rs` | decodes and encodes the types of the state machine |

mod codec;
mod connection;
mod listener;

use core::borrow::Borrow;
use core::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, Weak};

use self::codec::Codec;
use super::node::{Node, SharedNode};
use super::{Condition, Served, Service};
use crate::config::ConfigError;
use crate::driver::event_loop::error::StartError;
use crate::driver::network::endpoint::Endpoint;
use crate::driver::network::exposure;
use crate::driver::network::options::Options;
use crate::driver::network::slots::Slots;
#[cfg(feature = "tls")]
use crate::driver::network::tls::Handshaker;
use crate::driver::runtime::duplex::Closer;
use crate::driver::runtime::monitor::Monitor;
use crate::driver::runtime::socket::{self, Acceptor, Bound};
use crate::driver::runtime::{Tasks, lock};
use crate::internal::replicated::client::ClientShare;
use crate::replicated::{Config, Data, SessionLimits};

pub(super) use self::codec::AnswerMeter;

const MAX_CLIENTS: usize = 256;
/// Connections beyond `MAX_CLIENTS`, so that we can greet a further client and tell it why it is refused.
const SPARE_CONNECTIONS: usize = 32;
/// On tokio, the socket and each of its two halves have a file descriptor.
const DESCRIPTORS_PER_CONNECTION: usize = 3;

/// An open port for clients: see [`Service::serve_clients`]. It closes when its node stops, and shortly after it is
/// dropped.
#[must_use = "the port closes when this is dropped"]
pub struct ClientPort {
    address: SocketAddr,
    close: Closer,
}

impl ClientPort {
    /// The address on which the port listens. If you have asked for port 0, it has the port that the system chose.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for ClientPort {
    fn drop(&mut self) {
        (self.close)();
    }
}

impl fmt::Debug for ClientPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClientPort").field(&self.address).finish()
    }
}

impl<S: Served<Query: Data, Answer: Data>> Service<S> {
    /// Serves [`Client`](super::Client)s on `address`, such as `"0.0.0.0:7200"`, for as long as you hold the result.
    ///
    /// If the node has a secret or certificates, each client needs a [key](super::ClientSetup). Otherwise the address
    /// must be on loopback, unless the node is [`insecure`](super::Setup::insecure). A client cannot act as a member.
    /// But it may send any command and use any session, so give keys only to your own programs. `apply` must not panic
    /// for any value of its type.
    ///
    /// # Limits
    /// | limit | value | beyond it |
    /// |---|---|---|
    /// | clients | 256, or fewer if the limit of open files is below about 1,100 | the client tries the next node |
    /// | a command or a query | `max_command_bytes`, 1 MiB | `Refused(TooLarge)` |
    /// | its nesting | 64 levels; each sequence, map, struct, enum and `Option` is one | `Unreadable` |
    /// | its elements | 4,096, and eight more for each byte | `Unreadable` |
    /// | an answer; a response | 8 MiB | `AnswerTooLarge`; `ResponseNotRetained` |
    /// | the pending requests of all clients | half of `max_pending_requests` and `max_pending_bytes`, and four small ones for each client | `Full`, which the client retries |
    /// | the requests of one client whose results are not sent | 1,024, or 16 MiB | the node stops reading |
    /// | the unsent answers of one client | 16 MiB | `Full`, which the client retries |
    /// | the responses that wait for one client | 64 MiB | the node closes the connection, and the client retries |
    /// | a client that reads nothing, or sends nothing | 10 s | the node closes the connection |
    ///
    /// # Errors
    /// The address is invalid, in use, or open to strangers.
    pub fn serve_clients(&self, address: impl fmt::Display) -> Result<ClientPort, StartError> {
        Port::open(&self.node, &address.to_string(), Codec::of::<S>())
    }
}

/// What a port takes from the configuration of its node.
pub(super) struct PortSettings {
    options: Arc<Options>,
    sessions: SessionLimits,
    max_request_bytes: u32,
    request_timeout: core::time::Duration,
    share: ClientShare,
}

impl PortSettings {
    /// `options` are from [`port_options`].
    pub(super) fn new(options: &Arc<Options>, config: &Config) -> Self {
        Self {
            options: Arc::clone(options),
            sessions: config.sessions,
            max_request_bytes: u32::try_from(config.raft.max_command_bytes).unwrap_or(u32::MAX),
            request_timeout: config.request_timeout,
            share: ClientShare::new(config),
        }
    }
}

/// The options for the ports of a node with these `options`.
pub(super) fn port_options(options: &Options) -> Arc<Options> {
    let mut port = options.without_links();
    // Clients must not use up the file descriptors that the node needs for its peers and its store.
    let affordable = options.max_clients().unwrap_or(0) / DESCRIPTORS_PER_CONNECTION;
    port.limits.connections = affordable.clamp(1 + SPARE_CONNECTIONS, MAX_CLIENTS + SPARE_CONNECTIONS);
    // After a failover, all clients connect at the same time. With a lower limit they would evict each other.
    port.limits.handshakes = port.limits.connections;
    Arc::new(port)
}

/// The state that the tasks of one port share.
struct Port {
    /// Weak, because a node stops when its last `Service` is dropped.
    node: Weak<dyn Borrow<Node> + Send + Sync>,
    settings: Arc<PortSettings>,
    codec: Codec,
    share: Mutex<ClientShare>,
    /// These are the node's own tasks, so its `join` waits until the port is closed.
    tasks: Arc<Tasks>,
    slots: Slots,
    /// The connections that we have welcomed.
    clients: AtomicUsize,
    #[cfg(feature = "tls")]
    tls: Option<Handshaker>,
    #[cfg(feature = "tls")]
    admits_plain_text: bool,
    is_closed: Arc<Monitor<bool>>,
}

impl Port {
    fn open(shared: &SharedNode, address: &str, codec: Codec) -> Result<ClientPort, StartError> {
        let node = Node::of(shared);
        let settings = Arc::clone(&node.state.port_settings);
        let options = &settings.options;
        let (bound, address) = bind(options, address)?;
        let (acceptor, interrupt) = Acceptor::new(&options.runtime, bound)?;
        #[cfg(feature = "tls")]
        let tls = Handshaker::new(options, &node.handle.shared.counters).map_err(StartError::Options)?;
        let port = Arc::new(Self {
            node: Arc::downgrade(shared),
            codec,
            share: Mutex::new(settings.share.clone()),
            tasks: Arc::clone(&node.handle.shared.tasks),
            slots: Slots::new(&options.limits),
            clients: AtomicUsize::new(0),
            // While a cluster switches to TLS, its members accept plain text. That must not open this port too.
            #[cfg(feature = "tls")]
            admits_plain_text: tls.as_ref().is_none_or(Handshaker::admits_plain_text)
                && (options.insecure || !socket::is_exposed(address)),
            #[cfg(feature = "tls")]
            tls,
            is_closed: Arc::default(),
            settings,
        });
        let is_closed = Arc::clone(&port.is_closed);
        let close: Closer = Arc::new(move || {
            is_closed.change(|is_closed| *is_closed = true);
            interrupt();
        });
        match &mut *lock(&node.state.ports) {
            Some(ports) => {
                ports.retain(|port| port.strong_count() > 0);
                ports.push(Arc::downgrade(&close));
            }
            None => return Err(io::Error::other("the node has stopped: start it again").into()),
        }
        let tasks = Arc::clone(&port.tasks);
        tasks.spawn("clients".to_owned(), Some("port for clients"), port.listen(acceptor))?;
        Ok(ClientPort { address, close })
    }

    fn is_ready(&self) -> bool {
        self.node.upgrade().is_some_and(|node| Node::of(&node).health().condition == Condition::Ready)
    }
}

fn bind(options: &Options, text: &str) -> Result<(Bound, SocketAddr), StartError> {
    let endpoint: Endpoint = text.parse().map_err(|error| {
        StartError::Options(ConfigError {
            field: "serve_clients",
            problem: format!("has a bad address: {error}"),
        })
    })?;
    let explain = |error: io::Error| {
        let text =
            format!("cannot listen for clients on {endpoint}: {error}; choose another address or port");
        io::Error::new(error.kind(), text)
    };
    let addresses = options.resolver.resolve(&endpoint).map_err(explain)?;
    addresses
        .iter()
        .try_for_each(|it| exposure::check_client_port(options, *it))
        .map_err(StartError::Options)?;
    let bound = socket::bind(addresses).map_err(explain)?;
    let address = bound.address().ok_or_else(|| explain(io::ErrorKind::AddrNotAvailable.into()))?;
    Ok((bound, address))
}
