//! What only a sharded node needs of its host and of its groups.

use core::any::Any;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;

use super::disk_thread::{Caller, Order};
use super::{GroupError, Host};
use crate::driver::adapter::reply;
use crate::driver::network::peers::Peers;
use crate::driver::runtime::{catch_unwind, lock};
use crate::driver::service::backup::Capture;
use crate::driver::service::health::answered_connections;
use crate::driver::service::{Health, Reply, Served, Service};
use crate::driver::store::wal_store::GroupStore;
use crate::durable::Identity;
use crate::id::NodeId;
use crate::internal::replicated::{Application, HostSpace, Parcel, Vitals};
use crate::internal::sharding::Note;
use crate::replicated::backup::BackupStep;
use crate::replicated::{Cause, Error};
use crate::time::Time;

/// Each call returns the next bytes of a backup: an empty vector at its end, and `None` if the backup has
/// failed.
pub(in crate::driver) type BackupBytes = Box<dyn FnMut() -> Option<Vec<u8>> + Send>;

/// For each peer that we cannot reach directly, the host that relays our messages to it.
#[derive(Default)]
pub(super) struct Detours {
    relays: BTreeMap<NodeId, NodeId>,
    message_bytes: u32,
}

impl Detours {
    /// Returns the host to which `parcels` for `to` should be sent, and what to send. If the connection to
    /// `to` is down and it has a relay, the parcels are wrapped for that relay.
    pub(super) fn route(
        &self,
        peers: &Peers<Parcel>,
        to: NodeId,
        parcels: Vec<Parcel>,
    ) -> (NodeId, Vec<Parcel>) {
        let is_open = || peers.announced(to).is_some_and(|(_, is_open)| is_open);
        let Some(&relay) = self.relays.get(&to).filter(|_| !is_open()) else { return (to, parcels) };
        if peers.announced(relay).is_none() {
            return (to, parcels);
        }
        let wrap = |parcel: Parcel| {
            let bytes = Note::Relay(to, parcel).encode(self.message_bytes).ok()?;
            Some(Parcel::note(bytes).0)
        };
        (relay, parcels.into_iter().filter_map(wrap).collect())
    }
}

impl Host {
    /// A `Health` with only this host's ids and counters, for a node that has no replica to report on.
    pub(in crate::driver) fn health_without_log(&self) -> Health {
        let identity = Identity { cluster: self.config().raft.cluster, node: self.id() };
        Health::new(Vitals::alone(identity, Time::ZERO), self.metrics())
    }

    /// Adds the connections and the certificates of this host.
    pub(in crate::driver) fn with_network(&self, mut health: Health) -> Health {
        health.peers = answered_connections(&*self.0.core.network.peers);
        #[cfg(feature = "tls")]
        let health = health.with_tls(self.0.core.site.tls.as_ref());
        health
    }

    /// Counts a damaged file that is no part of the store.
    pub(in crate::driver) fn count_damage(&self) {
        self.0.core.network.counters.damage_found.increment();
    }

    /// The latest disk budget of this host. `None` if no limit is known or enforced.
    pub(in crate::driver) fn space(&self) -> Option<HostSpace> {
        lock(&self.0.core.budget.latest).map(|(space, _)| space).filter(|_| self.config().enforce_quota)
    }

    /// Whether `peer` is this host, or has answered on any connection.
    pub(in crate::driver) fn has_answered(&self, peer: NodeId) -> bool {
        peer == self.id() || self.0.core.network.peers.announced(peer).is_some()
    }

    /// Sets the relay for each of these peers. Messages to a peer go through its relay only while our own
    /// connection to it is down.
    pub(in crate::driver) fn set_detours(&self, relays: BTreeMap<NodeId, NodeId>) {
        let message_bytes = self.0.core.limits.message_bytes;
        *lock(&self.0.core.send_queue.detours) = Detours { relays, message_bytes };
    }

    /// The host that currently relays our messages to `peer`, if they do not go there directly.
    pub(in crate::driver) fn relay_to(&self, peer: NodeId) -> Option<NodeId> {
        let relay = *lock(&self.0.core.send_queue.detours).relays.get(&peer)?;
        (!self.reaches(peer)).then_some(relay)
    }

    /// Whether `peer` has answered on a connection that is still open.
    pub(in crate::driver) fn reaches(&self, peer: NodeId) -> bool {
        self.0.core.network.peers.announced(peer).is_some_and(|(_, is_open)| is_open)
    }

    /// Whether a connection to `peer` has closed, and is not open again.
    pub(in crate::driver) fn has_closed(&self, peer: NodeId) -> bool {
        self.0.core.network.peers.has_closed(peer)
    }

    /// Runs `read` on the disk thread, after all earlier writes, and catches its panic. The writes of all groups wait meanwhile.
    pub(in crate::driver) fn with_store<T: Send + 'static>(
        &self,
        read: impl FnOnce(&GroupStore) -> T + Send + 'static,
    ) -> reply::ReplyFuture<Result<T, Box<dyn Any + Send>>, GroupError> {
        let (promise, reply) = reply::ReplyFuture::new();
        let mut caller = Caller(Some(promise));
        self.0.core.send_queue.order(Order::Start(Box::new(move |store| {
            caller.answer(Ok(catch_unwind(AssertUnwindSafe(|| read(store)))));
        })));
        reply
    }
}

impl<S: Served> Service<S> {
    /// As `write`, for a command that may use the reserve of the disk.
    pub(in crate::driver) fn write_within_reserve(&self, command: S::Command) -> Reply<S::Response> {
        self.node().write(<S as Application>::prepare(command).within_reserve(), None, None).typed()
    }

    /// Makes a linearizable read, takes a snapshot, and returns it as the bytes of a backup. The result stays
    /// usable after the replica has stopped. A state with archive pages is not supported: its backup fails.
    pub(in crate::driver) async fn capture(&self) -> Result<BackupBytes, Error> {
        let reply = self.node().request_backup();
        // The capture fails if the replica has halted or diverged. Our caller can treat both like a stopped
        // node.
        let mut writer = reply.typed::<Capture>().await?.map_err(|_| Error::NotApplied(Cause::Stopped))?;
        let state = std::sync::Arc::clone(&self.node().state);
        Ok(Box::new(move || {
            let status = lock(&state.health).status;
            match writer.next_step(&status).ok()? {
                BackupStep::Write(bytes) => Some(bytes),
                BackupStep::Done(_) => Some(Vec::new()),
                BackupStep::ReadPage(_) => None,
            }
        }))
    }
}
