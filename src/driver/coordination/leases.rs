//! Leases, and the job that sends their renewals in batches.

use core::time::Duration;
use std::sync::Arc;

use super::keys::variant;
use super::{KeyspaceCall, KeyspaceNode};
use crate::coordination::keyspace::{Command, LeaseId, Outcome, Revision};
use crate::driver::adapter::reply::{Promise, ReplyFuture};
use crate::driver::runtime::OnDrop;
use crate::driver::runtime::monitor::Monitor;
use crate::internal::coordination::{
    RenewalBatch, RenewalQueue, STOPPED, is_alive, keep_alive_interval, renewal_result,
};
use crate::replicated::{Cause, Error};

/// The promise through which a queued renewal gets its result: the lease's TTL, or `None` if the lease no
/// longer exists.
pub(super) type Renewal = Promise<Option<Duration>, Error>;

/// Leases.
impl KeyspaceNode {
    /// Creates a lease that ends after `ttl`, unless it is [renewed](Self::renew).
    ///
    /// Lease ids begin at a random number. Otherwise a client of a cluster that was created anew could renew the lease of another
    /// client. Until all members have agreed on that number, `grant` returns random ids.
    pub fn grant(&self, ttl: Duration) -> KeyspaceCall<LeaseId> {
        let outcome = self.execute(Command::Grant { id: None, ttl });
        KeyspaceCall::lazy(async move { Ok(variant!(Outcome::Granted, outcome.await?).id) })
    }

    /// Restarts the time to live of a lease, and returns it. A lease that has ended gives
    /// [`LeaseNotFound`](crate::coordination::keyspace::KeyspaceError::LeaseNotFound).
    pub fn renew(&self, id: LeaseId) -> KeyspaceCall<Duration> {
        let node = self.clone();
        KeyspaceCall::lazy(async move { renewal_result(id, node.retry(|| node.enqueue_renewal(id)).await) })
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
            let has_ended = Arc::clone(&lease.has_ended);
            lease.node.spawn(lease.node.background().keep_renewing(lease.id, ttl, has_ended));
            Ok(lease)
        })
    }

    /// Renews the lease until it is gone, `has_ended` is set, or the node stops. A drop guard sets
    /// `has_ended` in every case, even if the future is dropped without ever being polled.
    fn keep_renewing(
        self,
        id: LeaseId,
        ttl: Duration,
        has_ended: Arc<Monitor<bool>>,
    ) -> impl Future<Output = ()> {
        let ended = Arc::clone(&has_ended);
        let guard = OnDrop(move || ended.change(|it| *it = true));
        async move {
            let _guard = guard;
            while self
                .timeout(keep_alive_interval(ttl), has_ended.until(|it| it.then_some(())))
                .await
                .is_none()
                && is_alive(&self.renew(id).await) != Some(false)
                && !self.is_stopped()
            {}
        }
    }

    fn enqueue_renewal(&self, id: LeaseId) -> ReplyFuture<Option<Duration>, Error> {
        let (promise, reply) = ReplyFuture::new();
        if let Err((promise, error)) = self.shared.renewals.change(|queue| queue.push(id, promise)) {
            promise.complete(Err(error));
        }
        reply
    }

    pub(super) async fn send_renewals(self) {
        loop {
            let (command, batch) = self.shared.renewals.until(RenewalQueue::take_batch).await;
            let mut batch = InFlight(batch);
            batch.0.answer(&self.service().write(command).await, Promise::complete);
        }
    }

    pub(super) fn close_renewals(&self) {
        self.shared.renewals.change(RenewalQueue::close).answer(&Err(STOPPED), Promise::complete);
    }
}

/// The batch of renewals in flight. If the node stops and drops it, its callers get an error instead of
/// waiting for ever.
struct InFlight(RenewalBatch<Renewal>);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.answer(&Err(Error::Unknown(Cause::Stopped)), Promise::complete);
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
        // Revoke in the background. If that fails, the lease still expires after its TTL, because we no
        // longer renew it.
        self.node.clean_up(self.node.revoke(self.id));
    }
}
