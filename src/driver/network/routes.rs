//! The addresses of one peer, and the choice between them.
//!
//! Each source of an address can be wrong. The options and the log become outdated when nodes move, and an introduction may come
//! from a node of another cluster with the same ids. So a node connects to all three, and sends to the first at which the peer
//! answers: the log's, the configured one, the introduced one. If all nodes restart at new addresses, the configured ones answer.

use core::time::Duration;
use std::io;
use std::sync::Arc;

use super::endpoint::Endpoint;
use super::peer::Outbox;
use crate::time::Time;

/// An incoming connection holds this from the peer's introduction on. Meanwhile the peer is not forgotten.
#[derive(Clone, Default)]
pub(super) struct Visit(Arc<()>);

/// The queues to one address, each with a connection of its own. So no urgent message waits behind others, neither here nor in the
/// buffers of a socket.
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

/// The routes to one peer. Their endpoints differ.
pub(super) struct Routes<M> {
    configured: Option<Route<M>>,
    logged: Option<Route<M>>,
    introduced: Option<Route<M>>,
    /// The peer has introduced itself with the configured address. Until then, that address may be a proxy's, which no introduction
    /// may bypass. From then on it precedes the log's, which another cluster may have reused.
    is_confirmed: bool,
    visits: Visit,
    /// When the peer was first found to be an [absent guest](Self::is_absent_guest), since its latest visit.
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

    /// Whether the peer is a guest without a connection to this node.
    fn is_absent_guest(&self) -> bool {
        self.is_guest() && !self.is_visiting()
    }

    /// For how long the peer has been an absent guest. The first call in an absence starts its clock.
    pub(super) fn absence(&mut self, now: Time) -> Option<Duration> {
        self.is_absent_guest().then(|| now.since(*self.absent_since.get_or_insert(now)))
    }

    pub(super) fn visit(&mut self) -> Visit {
        self.absent_since = None;
        self.visits.clone()
    }

    /// The route for the next message.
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

    /// Replaces all addresses by one from the application.
    pub(super) fn pin(&mut self, endpoint: &Endpoint, open: Open<'_, M>) -> io::Result<()> {
        let configured = Some(self.take_or_open(endpoint, open)?);
        *self = Self { configured, announcement: self.announcement.take(), ..Self::new() };
        Ok(())
    }

    /// Sets the addresses of a member: the one in the setup, and the one in the log.
    #[cfg(feature = "raft")]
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
        // The log may be outdated, so the earlier address remains in use until the new one works.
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

    /// Removes and returns the route to `endpoint`, so that its connections remain, or opens one.
    fn take_or_open(&mut self, endpoint: &Endpoint, open: Open<'_, M>) -> io::Result<Route<M>> {
        let mut routes = [&mut self.configured, &mut self.logged, &mut self.introduced].into_iter();
        let existing = routes.find_map(|route| route.take_if(|route| route.endpoint == *endpoint));
        existing.map_or_else(|| open(endpoint), Ok)
    }
}

fn leads_to<M>(route: &Option<Route<M>>, endpoint: &Endpoint) -> bool {
    route.as_ref().is_some_and(|route| route.endpoint == *endpoint)
}
