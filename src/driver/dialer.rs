//! Opens connections to an [`Endpoint`], and resolves its host name again for each attempt.
//!
//! A lookup blocks and cannot be cancelled. So it has a thread of its own on either runtime, an endpoint has at most one at a time,
//! and a node that stops does not wait for it.

use core::fmt;
use core::panic::AssertUnwindSafe;
use core::time::Duration;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Instant;
use std::{io, panic, thread};

use super::endpoint::Endpoint;
use super::link_error::{LinkError, LinkErrorKind, OnLinkError};
use super::monitor::Monitor;
use super::options::Options;
use super::runtime::Runtime;
use super::socket;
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

    /// At least one address of `endpoint`.
    pub(super) fn resolve(&self, endpoint: &Endpoint) -> io::Result<Vec<SocketAddr>> {
        if let Some(socket) = endpoint.socket() {
            return Ok(vec![socket]);
        }
        let found = panic::catch_unwind(|| (**self.0)(&endpoint.host(), endpoint.port()));
        let found = found.map_err(|_| io::Error::other("the resolver panicked"))??;
        if found.is_empty() { Err(io::Error::other("the name has no address")) } else { Ok(found) }
    }
}

impl Default for Resolver {
    fn default() -> Self {
        Self::new(|host, port| Ok((host, port).to_socket_addrs()?.collect()))
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

/// What all outgoing connections of a node share.
#[derive(Clone)]
pub(super) struct Dialing {
    runtime: Runtime,
    timeout: Duration,
    resolver: Resolver,
    on_error: OnLinkError,
}

impl Dialing {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            runtime: options.runtime.clone(),
            timeout: options.limits.connect_timeout,
            resolver: options.resolver.clone(),
            on_error: options.on_link_error.clone(),
        }
    }

    pub(super) fn to(&self, peer: NodeId, endpoint: Endpoint) -> Arc<Dialer> {
        Arc::new(Dialer { dialing: self.clone(), peer, endpoint, lookups: Monitor::default() })
    }
}

/// Connects to one endpoint of a peer.
pub(super) struct Dialer {
    dialing: Dialing,
    peer: NodeId,
    endpoint: Endpoint,
    lookups: Monitor<Lookups>,
}

#[derive(Default)]
struct Lookups {
    is_running: bool,
    /// The result of the last one that succeeded.
    found: Vec<SocketAddr>,
}

impl Dialer {
    /// Tries each address of the endpoint once. The `attempt`s begin at different addresses, so one that is silent, or that
    /// leads to another program, does not hide the others.
    pub(super) async fn connect(self: Arc<Self>, attempt: usize) -> io::Result<TcpStream> {
        let mut sockets = match self.endpoint.socket() {
            Some(socket) => vec![socket],
            None => self.look_up().await?,
        };
        let first = attempt.checked_rem(sockets.len()).unwrap_or(0);
        sockets.rotate_left(first);
        let Dialing { runtime, timeout, .. } = &self.dialing;
        let begun = Instant::now();
        let mut failure = io::Error::other("the name is not resolved");
        for to in sockets {
            let left = timeout.saturating_sub(begun.elapsed());
            if left.is_zero() {
                break;
            }
            match socket::connect(runtime.clone(), to, left).await {
                Ok(stream) => return Ok(stream),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Starts a lookup unless one is running, waits for it for a limited time, and returns the latest addresses.
    async fn look_up(self: &Arc<Self>) -> io::Result<Vec<SocketAddr>> {
        if !self.lookups.change(|lookups| core::mem::replace(&mut lookups.is_running, true)) {
            let this = Arc::clone(self);
            let spawned =
                thread::Builder::new().name(format!("resolves-{}", self.peer)).spawn(move || this.resolve());
            spawned.inspect_err(|_| self.lookups.change(|lookups| lookups.is_running = false))?;
        }
        let ended = self.lookups.until(|lookups| (!lookups.is_running).then_some(()));
        self.dialing.runtime.timeout(self.dialing.timeout, ended).await;
        Ok(self.lookups.read(|lookups| lookups.found.clone()))
    }

    fn resolve(&self) {
        let Self { dialing, peer, endpoint, lookups } = self;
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
