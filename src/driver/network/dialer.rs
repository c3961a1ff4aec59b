//! Opens connections to an [`Endpoint`] on the node's link, and resolves its host name again for each attempt.
//!
//! A DNS lookup blocks and cannot be cancelled. So it runs on its own thread on either runtime, each endpoint
//! has at most one lookup in progress, and a stopping node does not wait for it.

use core::fmt;
use core::panic::AssertUnwindSafe;
use core::time::Duration;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::endpoint::Endpoint;
use super::link::AnyLink;
use super::link_error::{LinkError, LinkErrorKind, OnLinkError};
use super::options::Options;
use crate::driver::runtime::duplex::Duplex;
use crate::driver::runtime::monitor::Monitor;
use crate::driver::runtime::{OnDrop, Runtime, catch_unwind, either, socket, spawn_thread};
use crate::id::NodeId;

type Resolve = dyn Fn(&str, u16) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// Finds the addresses of a host name. The default is the resolver of the operating system.
#[derive(Clone)]
pub struct Resolver(Arc<AssertUnwindSafe<Box<Resolve>>>);

impl Resolver {
    /// Calls `resolve` with a host name in lower case, and its port. It may block. While it fails or takes long, a node uses the
    /// last addresses that it returned.
    pub fn new(resolve: impl Fn(&str, u16) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        Self(Arc::new(AssertUnwindSafe(Box::new(resolve))))
    }

    /// Resolves `endpoint` to socket addresses. An empty result and a panic of the resolver both become
    /// errors.
    pub(in crate::driver) fn resolve(&self, endpoint: &Endpoint) -> io::Result<Vec<SocketAddr>> {
        if let Some(socket) = endpoint.socket() {
            return Ok(vec![socket]);
        }
        let found = catch_unwind(|| (**self.0)(&endpoint.host(), endpoint.port()));
        let found = found.map_err(|_| io::Error::other("the resolver panicked"))??;
        if found.is_empty() { Err(io::Error::other("the name has no address")) } else { Ok(found) }
    }
}

impl Default for Resolver {
    fn default() -> Self {
        Self::new(|host, port| Ok(socket::look_up(host, port)?.collect()))
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

/// The node to which a [`Link`](crate::driver::link::Link) is to connect.
pub struct Destination {
    dialer: Arc<Dialer>,
    /// The number of earlier attempts.
    attempt: usize,
}

impl Destination {
    /// The id of the node.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.dialer.peer
    }

    /// Its address: from the setup, from the log of members, or from its introduction. Only the link gives it a meaning.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        &self.dialer.endpoint
    }

    /// At least one socket address of the endpoint, from the node's [`Resolver`]. Each attempt begins with another one, so an address
    /// that is silent, or that leads to another program, does not hide the others.
    ///
    /// # Errors
    /// The host name has never been resolved. The node reports the cause.
    pub async fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        let mut sockets = match self.endpoint().socket() {
            Some(socket) => vec![socket],
            None => self.dialer.look_up().await?,
        };
        self.dialer.report_loopback(&sockets);
        let first = self.attempt.checked_rem(sockets.len());
        sockets.rotate_left(first.ok_or_else(|| io::Error::other("the name is not resolved"))?);
        Ok(sockets)
    }
}

impl fmt::Debug for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Destination").field(&self.node()).field(self.endpoint()).finish()
    }
}

/// The settings and state that all outgoing connections of a node share.
#[derive(Clone)]
pub(in crate::driver) struct Dialing {
    runtime: Runtime,
    timeout: Duration,
    resolver: Resolver,
    on_error: OnLinkError,
    /// Whether the application has supplied its own `Link` instead of TCP.
    has_link: bool,
    /// If this node has a host name but listens on a loopback address: that name and address.
    /// `report_loopback` takes the value, so that it warns only once.
    loopback: Arc<Monitor<Option<(Endpoint, SocketAddr)>>>,
}

impl Dialing {
    pub(in crate::driver) fn new(options: &Options) -> Self {
        let name = options.own_endpoint().filter(|own| own.socket().is_none());
        let loopback = options.bound_address().filter(|bound| bound.ip().is_loopback());
        Self {
            loopback: Arc::new(Monitor::new(name.zip(loopback))),
            runtime: options.runtime.clone(),
            timeout: options.limits.connect_timeout,
            resolver: options.resolver.clone(),
            on_error: options.on_link_error.clone(),
            has_link: options.link.is_some(),
        }
    }

    pub(in crate::driver) fn to(&self, peer: NodeId, endpoint: Endpoint) -> Arc<Dialer> {
        Arc::new(Dialer {
            dialing: self.clone(),
            peer,
            endpoint,
            lookups: Monitor::default(),
            has_long_attempt: AtomicBool::new(false),
        })
    }
}

/// With an application's own `Link`, one connection attempt at a time may take this multiple of
/// `connect_timeout`, because connecting through a relay or NAT hole punching can take seconds.
const LONG_ATTEMPT: u32 = 30;

/// Connects to one endpoint of a peer.
pub(in crate::driver) struct Dialer {
    dialing: Dialing,
    peer: NodeId,
    endpoint: Endpoint,
    lookups: Monitor<Lookups>,
    has_long_attempt: AtomicBool,
}

#[derive(Default)]
struct Lookups {
    is_running: bool,
    /// The addresses from the last successful lookup.
    found: Vec<SocketAddr>,
}

impl Dialer {
    /// Tries to connect once, unless `cancelled` ends first.
    pub(in crate::driver) async fn connect(
        self: &Arc<Self>,
        link: &AnyLink,
        attempt: usize,
        cancelled: impl Future<Output = ()>,
    ) -> io::Result<Duplex> {
        let to = Destination { dialer: Arc::clone(self), attempt };
        let cancelled = async {
            cancelled.await;
            Err(io::ErrorKind::Interrupted.into())
        };
        // Allow only one attempt at a time to use the long timeout. Otherwise attempts to reach a peer that
        // is down would pile up.
        let is_long = self.dialing.has_link && !self.has_long_attempt.swap(true, Ordering::Relaxed);
        let _ends_long = is_long.then(|| OnDrop(|| self.has_long_attempt.store(false, Ordering::Relaxed)));
        // A normal attempt gets twice the timeout: once for the DNS lookup, and once for connecting.
        let timeout = self.dialing.timeout.saturating_mul(if is_long { LONG_ATTEMPT } else { 2 });
        let opened = self.dialing.runtime.timeout(timeout, either(link.connect(&to), cancelled)).await;
        opened
            .unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()))
            .inspect_err(|error| self.report_refusal(error))
    }

    /// Warns once if we listen on a loopback address while a peer is on another machine, so that it cannot
    /// reach us. This typically happens because Debian maps a host's own name to 127.0.1.1. It is not an
    /// error, because a proxy may be forwarding to that address.
    fn report_loopback(&self, of_peer: &[SocketAddr]) {
        let is_remote = !of_peer.is_empty() && of_peer.iter().all(|socket| !socket.ip().is_loopback());
        if is_remote && let Some((name, bound)) = self.dialing.loopback.change(Option::take) {
            let text = format!(
                "this node, {name}, listens on the loopback address {bound}, which {} cannot reach: correct its name in \
                 /etc/hosts, or listen on 0.0.0.0:{}",
                self.endpoint,
                bound.port()
            );
            self.dialing.on_error.report(LinkError::new(LinkErrorKind::Loopback, None, text));
        }
    }

    /// Reports a failure to connect through the application's `Link`, such as a wrong key. Errors that only
    /// mean that the peer is down are not reported, because they are not configuration mistakes.
    fn report_refusal(&self, error: &io::Error) {
        use io::ErrorKind::{
            ConnectionAborted, ConnectionRefused, ConnectionReset, HostUnreachable, Interrupted,
            NetworkUnreachable, TimedOut,
        };

        let is_down = matches!(
            error.kind(),
            ConnectionAborted
                | ConnectionRefused
                | ConnectionReset
                | HostUnreachable
                | Interrupted
                | NetworkUnreachable
                | TimedOut
        );
        if self.dialing.has_link && !is_down {
            let Self { peer, endpoint, .. } = self;
            let text = format!(
                "the link cannot connect to {peer} at {endpoint} ({error}): check its address and credentials"
            );
            self.dialing.on_error.report(LinkError::new(LinkErrorKind::Connect, Some(*peer), text));
        }
    }

    /// Starts a DNS lookup unless one is in progress, and waits for it for up to the connect timeout. Returns
    /// the addresses from the last successful lookup, which may be an earlier one, or none.
    async fn look_up(self: &Arc<Self>) -> io::Result<Vec<SocketAddr>> {
        if !self.lookups.change(|lookups| core::mem::replace(&mut lookups.is_running, true)) {
            let this = Arc::clone(self);
            let spawned = spawn_thread(format!("resolves-{}", self.peer), move || this.resolve());
            spawned.inspect_err(|_| self.lookups.change(|lookups| lookups.is_running = false))?;
        }
        let ended = self.lookups.until(|lookups| (!lookups.is_running).then_some(()));
        self.dialing.runtime.timeout(self.dialing.timeout, ended).await;
        Ok(self.lookups.read(|lookups| lookups.found.clone()))
    }

    fn resolve(&self) {
        let Self { dialing, peer, endpoint, lookups, .. } = self;
        let result = dialing.resolver.resolve(endpoint);
        lookups.change(|lookups| {
            lookups.is_running = false;
            if let Ok(found) = &result {
                lookups.found.clone_from(found);
            }
        });
        if let Err(error) = result {
            let text = format!("cannot resolve {endpoint}, the address of {peer} ({error}): check the name");
            dialing.on_error.report(LinkError::new(LinkErrorKind::Unresolved, Some(*peer), text));
        }
    }
}
