//! What every `Setup` has in common: the list of nodes, the socket on which a node listens, and the methods for its network.
#![allow(
    dead_code,
    unused_macros,
    unused_imports,
    reason = "each adapter uses a part, and each is a feature"
)]

use core::fmt::Display;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

use crate::config::ConfigError;
use crate::driver::event_loop::error::StartError;
use crate::driver::network::endpoint::Endpoint;
use crate::driver::network::exposure;
use crate::driver::network::options::Options;
use crate::driver::runtime::socket;
use crate::id::NodeId;
use crate::internal::require;

/// Where a node listens.
#[derive(Debug)]
pub(in crate::driver) struct OwnAddress {
    /// Our own address in the list of nodes, or the error in that list. `Ok(None)` if the setup has no list.
    pub(in crate::driver) listed: Result<Option<Endpoint>, ConfigError>,
    pub(in crate::driver) listen_on: Option<SocketAddr>,
}

impl OwnAddress {
    pub(in crate::driver) const fn new(listed: Option<Endpoint>) -> Self {
        Self { listed: Ok(listed), listen_on: None }
    }

    /// Finds our own address in `nodes`, and adds the other nodes to the peers in `options`. `field` is the
    /// name of that argument, for error messages.
    pub(in crate::driver) fn among(
        options: &mut Options,
        field: &'static str,
        nodes: &[(NodeId, String)],
    ) -> Self {
        Self { listed: add_peers(options, field, nodes).map(Some), listen_on: None }
    }

    pub(in crate::driver) fn validate(&self) -> Result<(), ConfigError> {
        self.listed.clone().map(drop)
    }

    /// Whether other nodes can connect to this one.
    pub(in crate::driver) fn is_reachable(&self, options: &Options) -> bool {
        self.socket_endpoint().is_some() || options.listener.is_some() || options.link.is_some()
    }

    /// Binds our listening socket and stores it in `options`. Does nothing if `options` already has a
    /// listener or a custom link, or if we have no address. Blocks while it resolves a host name.
    pub(in crate::driver) fn listen(&self, options: &mut Options) -> Result<(), StartError> {
        if let (Some(_), Some(socket)) = (&options.link, self.listen_on) {
            let problem = format!("is {socket}, but a node with a link binds no socket: remove one of them");
            return Err(StartError::Options(ConfigError { field: "listen_on", problem }));
        }
        if let (None, None, Some(own)) = (&options.link, options.bound_address(), self.socket_endpoint()) {
            let addresses = options.resolver.resolve(&own).map_err(|error| explain(&own, &error))?;
            // The network checks the socket once it is bound. If there is only one address to bind, we know the
            // outcome already, and do not open the port at all.
            if let [address] = addresses[..] {
                exposure::check(options, address).map_err(StartError::Options)?;
            }
            options.bound = Some(socket::bind(addresses).map_err(|error| explain(&own, &error))?);
        }
        Ok(())
    }

    fn socket_endpoint(&self) -> Option<Endpoint> {
        self.listen_on.map(Endpoint::from).or_else(|| self.listed.clone().ok().flatten())
    }
}

/// Converts the addresses to strings. The rest of a setup is then not generic over their type, so it is
/// compiled only once.
pub(in crate::driver) fn as_text(
    nodes: impl IntoIterator<Item = (NodeId, impl Display)>,
) -> Vec<(NodeId, String)> {
    nodes.into_iter().map(|(node, address)| (node, address.to_string())).collect()
}

/// Parses `nodes`, adds all but ourselves to the peers in `options`, and returns our own address.
fn add_peers(
    options: &mut Options,
    field: &'static str,
    nodes: &[(NodeId, String)],
) -> Result<Endpoint, ConfigError> {
    let invalid = |problem| ConfigError { field, problem };
    let me = options.identity.node;
    let mut all = BTreeMap::new();
    for (node, text) in nodes {
        let address =
            text.parse().map_err(|error| invalid(format!("has an invalid address for {node}: {error}")))?;
        require!(all.insert(*node, address).is_none(), field, "has {node} twice: give each node its own id");
    }
    let own =
        all.remove(&me).ok_or_else(|| invalid(format!("lacks {me}, this node itself: add its address")));
    all.into_iter().for_each(|(peer, address)| options.add_peer(peer, address));
    own
}

fn explain(own: &Endpoint, error: &io::Error) -> io::Error {
    let remedy = match error.kind() {
        io::ErrorKind::AddrInUse => "stop the process that uses the port, or choose another one",
        _ => "check the address, or listen on another one, such as 0.0.0.0",
    };
    io::Error::new(error.kind(), format!("cannot listen for other nodes on {own}: {error}; {remedy}"))
}

/// Defines the network methods of a `Setup`, inside its `impl` block. The type must have the fields `options`
/// and `own`. If they are in a nested struct, pass the name of that field.
macro_rules! network_methods {
    ($($inner:ident)?) => {
        /// Listens for other nodes on `socket`, for example `0.0.0.0:7100`, and not on the node's own address. That address remains
        /// the one at which the others connect. [`Options::listener`](crate::driver::Options::listener) overrides both.
        #[must_use = "it returns the changed setup"]
        pub const fn listen_on(mut self, socket: std::net::SocketAddr) -> Self {
            self$(.$inner)?.own.listen_on = Some(socket);
            self
        }

        /// Runs the node, and the asynchronous functions that it calls, on the current tokio runtime.
        ///
        /// # Panics
        /// Outside of a tokio runtime.
        #[cfg(feature = "tokio")]
        #[must_use = "it returns the changed setup"]
        pub fn on_tokio(mut self) -> Self {
            self$(.$inner)?.options.runtime = $crate::driver::runtime::Runtime::current_tokio();
            self
        }

        /// Admits only nodes that have the secret in this file, and encrypts the connections to them. A node needs
        /// this, or [`with_tls`](Self::with_tls), to listen beyond loopback.
        /// [`Tls::from_secret_file`](crate::driver::Tls::from_secret_file) describes the file.
        ///
        /// # Errors
        /// The file is unreadable, or holds no secret.
        #[cfg(feature = "tls")]
        pub fn with_secret_file(
            self,
            path: impl AsRef<std::path::Path>,
        ) -> Result<Self, $crate::driver::network::tls::TlsError> {
            Ok(self.with_tls($crate::driver::network::tls::Tls::from_secret_file(path)?))
        }

        /// Lets the node listen beyond loopback without TLS. Any host that reaches its port can then act as a
        /// member, so something else must protect the port, such as a service mesh or a VPN.
        #[must_use = "it returns the changed setup"]
        pub const fn insecure(mut self) -> Self {
            self$(.$inner)?.options.insecure = true;
            self
        }

        /// Authenticates and encrypts the connections to other nodes with mutual TLS: with certificates of your own
        /// authority, or in a [mode](crate::driver::TlsMode) that switches a running cluster.
        #[cfg(feature = "tls")]
        #[must_use = "it returns the changed setup"]
        pub fn with_tls(mut self, tls: $crate::driver::network::tls::Tls) -> Self {
            self$(.$inner)?.options.tls = Some(tls);
            self
        }

        /// Reaches the other nodes through [`link`](crate::driver::link), and not through TCP. The node binds no socket.
        #[must_use = "it returns the changed setup"]
        pub fn with_link(mut self, link: impl $crate::driver::network::link::Link) -> Self {
            self$(.$inner)?.options = self$(.$inner)?.options.with_link(link);
            self
        }
    };
}

pub(in crate::driver) use network_methods;
