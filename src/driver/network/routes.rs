//! The addresses of one peer, and the choice between them.
//!
//! A peer can have up to three addresses: one from our configuration, one from the replicated log, and one
//! with which it has introduced itself. Any of them can be wrong. The first two become outdated when nodes
//! move, and an introduction may come from a node of another cluster with the same ids.
//!
//! So we connect to all three, and send to the first at which the peer answers, normally in the order: log,
//! configuration, introduction. If all nodes restart at new addresses, they find each other through the
//! configured ones.

use core::time::Duration;
use std::io;
use std::sync::Arc;

use super::endpoint::Endpoint;
use super::peer::Outbox;
use crate::time::Time;

/// A token that an incoming connection holds once the peer has introduced itself on it. While any such token
/// exists, the peer counts as connected to us, and we do not forget it.
#[derive(Clone, Default)]
pub(super) struct Visit(Arc<()>);

/// The two outgoing queues for one address of a peer. Each has its own connection, so that urgent messages
/// never wait behind others, either in the queue or in the socket's buffers.
pub(super) struct Route<M> {
    pub(super) endpoint: Endpoint,
    pub(super) urgent: Arc<Outbox<M>>,
    pub(super) others: Arc<Outbox<M>>,
}

impl<M> Drop for Route<M> {
    fn drop(&mut self) {
        self.urgent.stop();
        self.others.stop();
    }
}

/// The routes to one peer, one for each source of an address. No two have the same endpoint.
pub(super) struct Routes<M> {
    configured: Option<Route<M>>,
    logged: Option<Route<M>>,
    introduced: Option<Route<M>>,
    /// Whether the peer has introduced itself with the configured address. It is cleared when the configured
    /// address changes, the log gets a new address, or the peer introduces itself with the log's.
    ///
    /// While this is false and the log has no other address, the configured one may be a proxy, so we ignore
    /// introductions that would bypass it. While it is true, we prefer the configured address to the log's,
    /// which another cluster may have reused.
    is_confirmed: bool,
    visits: Visit,
    /// When we first noticed that the peer is an [absent guest](Self::is_absent_guest). Reset when it
    /// connects again.
    absent_since: Option<Time>,
    /// The [announcement](crate::driver::Options::announce) on the peer's latest connection.
    pub(super) announcement: Option<String>,
}

/// Starts the tasks of a new route.
pub(super) type Open<'a, M> = &'a dyn Fn(&Endpoint) -> io::Result<Route<M>>;

impl<M> Routes<M> {
    pub(super) fn new() -> Self {
        Self {
            configured: None,
            logged: None,
            introduced: None,
            is_confirmed: false,
            visits: Visit::default(),
            absent_since: None,
            announcement: None,
        }
    }

    /// Whether the peer is known only by its introduction.
    pub(super) const fn is_guest(&self) -> bool {
        self.configured.is_none() && self.logged.is_none()
    }

    /// Whether the peer has a connection to this node.
    pub(super) fn is_visiting(&self) -> bool {
        Arc::strong_count(&self.visits.0) > 1
    }

    /// Whether the peer is known only from its introduction, and currently has no connection open to us.
    fn is_absent_guest(&self) -> bool {
        self.is_guest() && !self.is_visiting()
    }

    /// How long the peer has been a guest without a connection to us, or `None` if it is not one. The time
    /// counts from the first call that finds it absent.
    pub(super) fn absence(&mut self, now: Time) -> Option<Duration> {
        self.is_absent_guest().then(|| now.since(*self.absent_since.get_or_insert(now)))
    }

    pub(super) fn visit(&mut self) -> Visit {
        self.absent_since = None;
        self.visits.clone()
    }

    /// The route on which to send the next message: the most trusted one on which the peer has answered, or a
    /// best guess if there is none.
    pub(super) fn preferred(&self) -> Option<&Route<M>> {
        let Self { configured, logged, introduced, is_confirmed, .. } = self;
        if logged.is_none() && introduced.is_none() {
            return configured.as_ref();
        }
        let order =
            if *is_confirmed { [configured, logged, introduced] } else { [logged, configured, introduced] };
        let answered = order.into_iter().flatten().find(|route| route.others.is_answered());
        answered.or(introduced.as_ref()).or(logged.as_ref())
    }

    /// Replaces all of the peer's addresses with `endpoint`, which the application has set explicitly.
    pub(super) fn pin(&mut self, endpoint: &Endpoint, open: Open<'_, M>) -> io::Result<()> {
        let configured = Some(self.take_or_open(endpoint, open)?);
        *self = Self { configured, announcement: self.announcement.take(), ..Self::new() };
        Ok(())
    }

    /// Sets the two addresses that a Raft member can have: the one in our configuration, and the one in the
    /// replicated log.
    pub(super) fn assign(
        &mut self,
        configured: Option<&Endpoint>,
        logged: Option<&Endpoint>,
        open: Open<'_, M>,
    ) -> io::Result<()> {
        if let Some(endpoint) = configured.filter(|it| !leads_to(&self.configured, it)) {
            (self.configured, self.is_confirmed) = (Some(self.take_or_open(endpoint, open)?), false);
        }
        let replaced = match logged.filter(|it| !leads_to(&self.configured, it)) {
            Some(endpoint) if leads_to(&self.logged, endpoint) => None,
            Some(endpoint) => {
                let route = self.take_or_open(endpoint, open)?;
                self.is_confirmed = false;
                self.logged.replace(route)
            }
            None => self.logged.take(),
        };
        // Our copy of the log may be outdated, so the address that we just replaced may still be the right
        // one. Keep it as a fallback in `introduced`, if that is free.
        self.introduced = self.introduced.take().or(replaced);
        Ok(())
    }

    /// Adds the address with which the peer has introduced itself.
    pub(super) fn introduce(&mut self, endpoint: &Endpoint, open: Open<'_, M>) -> io::Result<()> {
        let is_pinned = self.configured.is_some() && self.logged.is_none() && !self.is_confirmed;
        if leads_to(&self.configured, endpoint) {
            (self.introduced, self.is_confirmed) = (None, true);
        } else if leads_to(&self.logged, endpoint) {
            (self.introduced, self.is_confirmed) = (None, false);
        } else if !is_pinned && !leads_to(&self.introduced, endpoint) {
            self.introduced = Some(open(endpoint)?);
        }
        Ok(())
    }

    /// Removes and returns the existing route to `endpoint`, so that the caller can reuse its open
    /// connections. If there is none, opens a new route.
    fn take_or_open(&mut self, endpoint: &Endpoint, open: Open<'_, M>) -> io::Result<Route<M>> {
        let mut routes = [&mut self.configured, &mut self.logged, &mut self.introduced].into_iter();
        let existing = routes.find_map(|route| route.take_if(|route| route.endpoint == *endpoint));
        existing.map_or_else(|| open(endpoint), Ok)
    }
}

fn leads_to<M>(route: &Option<Route<M>>, endpoint: &Endpoint) -> bool {
    route.as_ref().is_some_and(|route| route.endpoint == *endpoint)
}
