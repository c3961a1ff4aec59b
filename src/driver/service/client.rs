//! A client of a service that is not a member of its cluster. The core's [`Caller`] makes all decisions.

// | file | concern |
// |---|---|
// | `client/runner.rs` | runs the `Caller`: its actions, its timer, and the replies of its calls |
// | `client/connection.rs` | dials and greets one node, and moves the bytes |

mod connection;
mod runner;

use core::fmt;
use core::marker::PhantomData;
use core::time::Duration;
use std::sync::Arc;

use self::connection::Connector;
use self::runner::{Runner, RunnerHandle};
use super::Reply;
use super::reply::{Untyped, Value};
use crate::config::ConfigError;
use crate::driver::event_loop::error::StartError;
use crate::driver::network::link_error::OnLinkError;
use crate::driver::network::options::Options;
#[cfg(feature = "tls")]
use crate::driver::network::tls::{ClientKey, TlsError};
use crate::driver::runtime::random;
use crate::durable::Identity;
use crate::id::ClusterId;
use crate::internal::replicated::client::{CLIENT, decode_result, encode_value};
use crate::replicated::client::{Caller, CallerConfig};
use crate::replicated::{Cause, Data, Encoded, Error, StateMachine};

/// Three times the default `request_timeout`, so that a call outlasts a failover.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15);

/// Everything that a [`Client`] needs to start.
///
/// ```no_run
/// # use quorate::driver::service::ClientSetup;
/// # use quorate::{id::ClusterId, replicated::StateMachine};
/// # fn run<Counter: StateMachine<Command = u64, Response = u64, Query = (), Answer = u64>>()
/// # -> Result<(), Box<dyn std::error::Error>> {
/// let setup = ClientSetup::new(ClusterId(1), ["db1:7200", "db2:7200", "db3:7200"]);
/// # #[cfg(feature = "tls")]
/// let setup = setup.with_key_file("client.pem");
/// let counter = setup.start::<Counter>()?;
/// counter.write(5).wait()?;
/// # Ok(()) }
/// ```
pub struct ClientSetup {
    options: Options,
    addresses: Vec<String>,
    #[cfg(feature = "tls")]
    key: Option<Result<ClientKey, TlsError>>,
}

impl ClientSetup {
    /// A client of the nodes that [serve clients](super::Service::serve_clients) at these addresses, such as
    /// `"db1:7200"`. Any of the members will do, because each forwards to the leader.
    ///
    /// The client discovers no other nodes. It resolves a name at each connection, so use names that can move to a
    /// node's replacement.
    #[must_use]
    pub fn new(cluster: ClusterId, addresses: impl IntoIterator<Item = impl fmt::Display>) -> Self {
        Self {
            options: Options::new(Identity { cluster, node: CLIENT }),
            addresses: addresses.into_iter().map(|address| address.to_string()).collect(),
            #[cfg(feature = "tls")]
            key: None,
        }
    }

    /// Reads the key that nodes with a secret demand, and encrypts the connection. The operator command `client-key`
    /// writes such a file, and so does [`Tls::client_key`](crate::driver::Tls::client_key). If the file is invalid,
    /// [`start`](Self::start) fails.
    ///
    /// With an authority of your own, the PEM file has the client's certificate, its private key, and then the
    /// certificates of the authorities. The client's certificate needs the DNS name `client.cluster-ID.quorate.internal`.
    /// Give it only the extended key usage `clientAuth`.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn with_key_file(mut self, path: impl AsRef<std::path::Path>) -> Self {
        self.key = Some(ClientKey::read(path.as_ref(), self.options.identity.cluster));
        self
    }

    /// Runs the client's tasks on the current tokio runtime, instead of on three threads. Replies can be awaited either way.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[cfg(feature = "tokio")]
    #[must_use]
    pub fn on_tokio(mut self) -> Self {
        self.options.runtime = crate::driver::runtime::Runtime::current_tokio();
        self
    }

    /// Receives the reasons why nodes reject this client, and names that do not resolve. By default they go to
    /// standard error.
    #[must_use]
    pub fn on_link_error(mut self, report: OnLinkError) -> Self {
        self.options.on_link_error = report;
        self
    }

    /// Starts the client. It connects at its first request, so no node needs to run yet.
    ///
    /// # Errors
    /// There is no address, an address or the key file is invalid, or the system cannot start a thread.
    pub fn start<S: StateMachine<Query: Data, Answer: Data>>(self) -> Result<Client<S>, StartError> {
        Ok(Client {
            handle: self.launch(S::APPLICATION)?,
            timeout: DEFAULT_TIMEOUT,
            state_machine: PhantomData,
        })
    }

    fn launch(self, application: &'static str) -> Result<Arc<RunnerHandle>, StartError> {
        let invalid = |field, problem| StartError::Options(ConfigError { field, problem });
        let endpoints: Result<Vec<_>, _> = self.addresses.iter().map(|text| text.parse()).collect();
        let endpoints =
            endpoints.map_err(|error| invalid("nodes", format!("has an invalid address: {error}")))?;
        let caller =
            Caller::new(CallerConfig::new(endpoints.len()), random()).map_err(StartError::Options)?;
        let connector = Connector::new(self.options, endpoints, application);
        #[cfg(feature = "tls")]
        let connector =
            connector.with_key(self.key.transpose().map_err(|error| invalid("key_file", error.to_string()))?);
        Ok(Runner::start(caller, connector)?)
    }
}

impl fmt::Debug for ClientSetup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cluster = self.options.identity.cluster;
        f.debug_struct("ClientSetup")
            .field("cluster", &cluster)
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}

/// Calls a replicated service from any process. Start one for each process with a [`ClientSetup`]. Clones share its
/// connection and its session.
///
/// Requests never block, and those that are pending at the same time may take effect in any order. The client retries
/// each until its [timeout](Self::with_timeout), at other nodes if necessary. It leaves a node immediately if the
/// connection breaks, and after 1.5 s if the node is frozen or cut off. It waits for a node that is only slow.
///
/// Up to 4,096 requests may be pending, and further ones fail with [`Cause::Full`]. For the limits of the nodes, see
/// [`Service::serve_clients`](super::Service::serve_clients).
///
/// After the last clone is dropped, the pending requests still run to their end, if the process lives that long. If
/// there are none, the drop ends the session, and waits up to 100 ms for that. On tokio it does not wait, so the session
/// of a process that exits right away stays until it expires.
pub struct Client<S> {
    handle: Arc<RunnerHandle>,
    timeout: Duration,
    state_machine: PhantomData<fn() -> S>,
}

impl<S: StateMachine<Query: Data, Answer: Data>> Client<S> {
    /// Applies a command at most once, however often the client has to send it.
    ///
    /// After [`Error::NotApplied`], you may call this again. After [`Error::Unknown`], the command may have run, or may
    /// still run: read the state, or give the command a key of your own that `apply` checks. The same goes for the
    /// writes of a process that has crashed.
    pub fn write(&self, command: S::Command) -> Reply<S::Response> {
        let reply = self.call(encode_value(S::ENCODING, &command), Caller::write);
        // The command has run, even if we cannot read its response.
        reply.converted(|value| decode(value, Error::Unknown(Cause::ResponseNotRetained)))
    }

    /// A linearizable read: it sees every write that has finished at any client or node.
    pub fn read(&self, query: S::Query) -> Reply<S::Answer> {
        let reply = self.call(encode_value(S::ENCODING, &query), Caller::read);
        reply.converted(|value| decode(value, Error::NotApplied(Cause::Unreadable)))
    }
}

impl<S> Client<S> {
    /// A clone whose requests end after `timeout`, instead of after 15 s. A node does not begin a request whose time has
    /// run out in its queue. It cannot see the time in the network, so a write that ended as `Unknown` may still begin.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { handle: Arc::clone(&self.handle), timeout, state_machine: PhantomData }
    }

    fn call(&self, value: Option<Encoded>, begin: runner::Begin) -> Untyped {
        match value {
            Some(value) => self.handle.call(begin, value, self.timeout),
            None => Untyped::ready(Err(Error::NotApplied(Cause::NotEncodable))),
        }
    }
}

fn decode<T: Data>(value: Value, if_unreadable: Error) -> Option<Result<T, Error>> {
    Some(decode_result(&value.downcast()?).ok_or(if_unreadable))
}

impl<S> Clone for Client<S> {
    fn clone(&self) -> Self {
        self.with_timeout(self.timeout)
    }
}

impl<S> fmt::Debug for Client<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}
