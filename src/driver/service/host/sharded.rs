//! What only a sharded node needs of its host and of its groups.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use super::keeper::Order;
use super::{GroupError, Host};
use crate::driver::lock;
use crate::driver::service::backup::Capture;
use crate::driver::service::{Health, Reply, Served, Service};
use crate::driver::wal_store::GroupStore;
use crate::durable::Identity;
use crate::id::NodeId;
use crate::internal::replicated::{Application, Asked, HostSpace, Vitals};
use crate::internal::sharding::OPERATIONS;
use crate::replicated::backup::BackupStep;
use crate::replicated::{Cause, Error, Request};
use crate::time::Time;

/// Returns the next bytes of a backup, and none at its end. `None` if the backup has failed.
pub(in crate::driver) type BackupBytes = Box<dyn FnMut() -> Option<Vec<u8>> + Send>;

impl Host {
    /// The ids and the counters of this host, as the health of a replica that has done nothing.
    pub(in crate::driver) fn health_without_log(&self) -> Health {
        let identity = Identity { cluster: self.config().raft.cluster, node: self.id() };
        Health::new(Vitals::alone(identity, Time::ZERO), self.metrics(), None)
    }

    /// `None` if no limit is known or enforced.
    pub(in crate::driver) fn space(&self) -> Option<HostSpace> {
        lock(&self.0.core.budget.latest).map(|(space, _)| space).filter(|_| self.config().enforce_quota)
    }

    /// Whether `peer` has announced [`OPERATIONS`] on its latest connection. `None` before the first one.
    pub(in crate::driver) fn has_operations(&self, peer: NodeId) -> Option<bool> {
        if peer == self.id() {
            return Some(true);
        }
        self.0.core.network.peers.announced(peer).map(|(capabilities, _)| capabilities.contains(OPERATIONS))
    }

    /// Whether `peer` has answered on a connection that is still open.
    pub(in crate::driver) fn reaches(&self, peer: NodeId) -> bool {
        self.0.core.network.peers.announced(peer).is_some_and(|(_, is_open)| is_open)
    }

    /// Runs `read` on the disk thread, after all earlier writes. The writes of all groups wait meanwhile.
    pub(in crate::driver) fn with_store<T: Send + 'static>(
        &self,
        read: impl FnOnce(&GroupStore) -> T + Send + 'static,
    ) -> Result<T, GroupError> {
        let result = self.ask(|mut caller| {
            Order::Start(Box::new(move |store| {
                caller.answer(Ok(catch_unwind(AssertUnwindSafe(|| read(store)))))
            }))
        });
        Ok(result?.unwrap_or_else(|panic| resume_unwind(panic)))
    }
}

impl<S: Served> Service<S> {
    /// As `write`, for a command that may use the reserve of the disk.
    pub(in crate::driver) fn write_within_reserve(&self, command: S::Command) -> Reply<S::Response> {
        self.node().write(<S as Application>::prepare(command).within_reserve(), None).typed()
    }

    /// Takes a snapshot after a linearizable read. It outlives the replica, and has no archive.
    pub(in crate::driver) async fn capture(&self) -> Result<BackupBytes, Error> {
        let reply = self.node().submit(Asked::Read, None, |id| Request::Read { id, query: None });
        // The replica has halted or diverged. For the caller it is as good as stopped.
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
