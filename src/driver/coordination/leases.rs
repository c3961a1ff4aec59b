//! Leases. Renewals that wait at the same time share one entry of the log.

use core::mem::take;
use core::time::Duration;
use std::collections::VecDeque;
use std::sync::Arc;

use super::error::STOPPED;
use super::keys::variant;
use super::{CoordinationError, KeyspaceCall, KeyspaceNode};
use crate::coordination::keyspace::{Command, KeyspaceError, LeaseId, Outcome, Revision};
use crate::driver::monitor::Monitor;
use crate::driver::reply::{Promise, Reply};
use crate::driver::runtime::OnDrop;
use crate::replicated::{Cause, Error};

/// One batch is in flight at a time, so this bounds the leases that a node can renew in one round trip.
const MAX_BATCH: usize = 8192;
/// The most renewals that wait for a batch. Further ones are retried.
const MAX_WAITING: usize = 8 * MAX_BATCH;

#[derive(Default)]
pub(super) struct Renewals {
    waiting: VecDeque<(LeaseId, Promise<Option<Duration>, Error>)>,
    is_closed: bool,
}

/// Leases.
impl KeyspaceNode {
    /// Creates a lease that ends after `ttl`, unless it is [renewed](Self::renew).
    pub fn grant(&self, ttl: Duration) -> KeyspaceCall<LeaseId> {
        let outcome = self.execute(Command::Grant { id: None, ttl });
        KeyspaceCall::lazy(async move { Ok(variant!(Outcome::Granted, outcome.await?).id) })
    }

    /// Restarts the time to live of a lease, and returns it. A lease that has ended gives
    /// [`LeaseNotFound`](KeyspaceError::LeaseNotFound).
    pub fn renew(&self, id: LeaseId) -> KeyspaceCall<Duration> {
        let node = self.clone();
        KeyspaceCall::lazy(async move {
            Ok(node.retry(|| node.enqueue_renewal(id)).await?.ok_or(KeyspaceError::LeaseNotFound(id))?)
        })
    }

    /// Ends a lease, deletes its keys, and returns the revision after that.
    pub fn revoke(&self, id: LeaseId) -> KeyspaceCall<Revision> {
        self.execute_for_revision(Command::Revoke(id))
    }

    /// Creates a lease that is renewed in the background, three times in each `ttl`, until the result is dropped.
    pub fn keep_alive(&self, ttl: Duration) -> KeyspaceCall<KeptLease> {
        let node = self.clone();
        KeyspaceCall::lazy(async move {
            let lease = KeptLease { id: node.grant(ttl).await?, has_ended: Arc::default(), node };
            let (id, has_ended, node) = (lease.id, Arc::clone(&lease.has_ended), lease.node.background());
            let guard = OnDrop({
                let has_ended = Arc::clone(&has_ended);
                move || has_ended.change(|it| *it = true)
            });
            lease.node.spawn(async move {
                let _guard = guard;
                while node.timeout(ttl / 3, has_ended.until(|it| it.then_some(()))).await.is_none()
                    && !matches!(node.renew(id).await, Err(CoordinationError::Refused(_)))
                    && !node.is_stopped()
                {}
            });
            Ok(lease)
        })
    }

    fn enqueue_renewal(&self, id: LeaseId) -> Reply<Option<Duration>, Error> {
        self.shared.renewals.change(|renewals| {
            if renewals.is_closed {
                return Reply::failed(STOPPED);
            } else if renewals.waiting.len() >= MAX_WAITING {
                return Reply::failed(Error::NotApplied(Cause::Full));
            }
            let (promise, reply) = Reply::new();
            renewals.waiting.push_back((id, promise));
            reply
        })
    }

    /// A renewal that runs twice only lengthens its lease, so batches need no session.
    pub(super) async fn send_renewals(self) {
        loop {
            let batch = self.shared.renewals.until(|Renewals { waiting, .. }| {
                (!waiting.is_empty()).then(|| waiting.drain(..waiting.len().min(MAX_BATCH)).unzip())
            });
            let (ids, promises) = batch.await;
            let mut batch = Batch(promises);
            let response = self.service().write(Command::Renew(ids)).await;
            let ttls = response
                .map(|response| response.map(|it| variant!(Outcome::Renewed, it).ttls).unwrap_or_default());
            for (at, promise) in take(&mut batch.0).into_iter().enumerate() {
                promise.complete(
                    ttls.as_ref().map(|ttls| ttls.get(at).copied().flatten()).map_err(|error| *error),
                );
            }
        }
    }

    pub(super) fn close_renewals(&self) {
        let waiting = self.shared.renewals.change(|renewals| {
            renewals.is_closed = true;
            take(&mut renewals.waiting)
        });
        waiting.into_iter().for_each(|(_, promise)| promise.complete(Err(STOPPED)));
    }
}

/// The renewals in flight. They fail if the node stops first.
struct Batch(Vec<Promise<Option<Duration>, Error>>);

impl Drop for Batch {
    fn drop(&mut self) {
        self.0.drain(..).for_each(|promise| promise.complete(Err(Error::Unknown(Cause::Stopped))));
    }
}

/// A lease that its node renews. Dropping it revokes the lease in the background.
///
/// It removes the keys of a process that has died. It is no lock: a node that is cut off learns of the end only afterwards.
#[derive(Debug)]
#[must_use = "dropping it revokes the lease"]
pub struct KeptLease {
    id: LeaseId,
    has_ended: Arc<Monitor<bool>>,
    node: KeyspaceNode,
}

impl KeptLease {
    /// The id, for [`Put::lease`](crate::coordination::keyspace::Put::lease).
    #[must_use]
    pub const fn id(&self) -> LeaseId {
        self.id
    }

    /// Waits until a renewal finds that the lease has ended, or until the node has stopped. It never fails.
    pub fn ended(&self) -> KeyspaceCall<()> {
        let has_ended = Arc::clone(&self.has_ended);
        KeyspaceCall::lazy(async move { has_ended.until(|it| it.then_some(Ok(()))).await })
    }
}

impl Drop for KeptLease {
    fn drop(&mut self) {
        self.has_ended.change(|it| *it = true);
        // If this fails, the lease expires.
        self.node.clean_up(self.node.revoke(self.id));
    }
}
