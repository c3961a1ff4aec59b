//! Locks, semaphores and leader election on a running node.

use core::time::Duration;

use super::holder::Holding;
use super::{KeyspaceCall, KeyspaceNode};
use crate::coordination::keyspace::{Compare, KeyValue, LeaseId, Operand, Relation, Revision};
use crate::coordination::locks::{Claim, Contender};
use crate::coordination::{FencingToken, LeaseTerms, RecipeError};
use crate::internal::coordination::{Ownership, STOPPED};

/// Locks, semaphores and elections. Contenders are served in the order of their arrival. No lock is reentrant.
impl KeyspaceNode {
    /// Acquires an exclusive lock. Its keys are `NAME/LEASE`: store nothing else with a lease there. Deleting the holder's key
    /// ends its guard, but the successor may start before the holder has noticed.
    ///
    /// A hand-over wakes one waiter. An old key below `NAME/` that gains a lease counts as the oldest contender, so observers take it
    /// for the leader.
    ///
    /// **Limit the number of waiters for a busy lock.** If callers with a [timeout](Acquire::timeout) arrive
    /// faster than the lock can serve them, the queue grows until each waiter gives up just as its turn comes,
    /// and the lock is hardly ever held. Let only as many callers wait as the lock serves well within that
    /// timeout, and reject the others immediately. Each waiter also reads all keys that are ahead of it, so the
    /// time and memory to pass a lock or a semaphore through its queue grow with the square of its length.
    /// Hundreds of waiters are cheap, but thousands keep a replica busy for seconds.
    ///
    /// Renewals share the log with all other writes, so under overload a renewal can take a few seconds. Each
    /// node [holds back its large puts](Self::with_retry_timeout), but only for a limited time. A longer burst
    /// can still cost locks, so in a large import, wait for earlier puts before you begin more.
    ///
    /// ```no_run
    /// # async fn run(node: quorate::driver::coordination::KeyspaceNode) -> Result<(), Box<dyn std::error::Error>> {
    /// let guard = node.lock("reports").await?;
    /// println!("send {} with each write", guard.token());
    /// guard.release().await?;
    /// # Ok(()) }
    /// ```
    pub fn lock(&self, name: impl AsRef<[u8]>) -> Acquire {
        self.acquire(Claim::lock(name))
    }

    /// Acquires a lock if nobody holds it or waits for it.
    pub fn try_lock(&self, name: impl AsRef<[u8]>) -> KeyspaceCall<Option<LockGuard>, RecipeError> {
        self.lock(name).if_free()
    }

    /// Acquires one of `permits` permits. Fails with [`RecipeError::PermitsDiffer`] if the oldest contender has another number.
    /// Behind any other contender with another number, it waits until that one has left.
    ///
    /// With n permits, a hand-over wakes about 2n waiters, however long the queue is. About two of them read the queue.
    pub fn semaphore(&self, name: impl AsRef<[u8]>, permits: u32) -> Acquire {
        self.acquire(Claim::semaphore(name, permits))
    }

    /// Becomes the leader of an election. [Observers](Self::observe) see `value`, such as an address.
    pub fn campaign(&self, name: impl AsRef<[u8]>, value: impl Into<Vec<u8>>) -> Acquire {
        self.acquire(Claim::campaign(name, value))
    }

    /// Waits for a lock or a leadership under a [lease of the caller](Claim::lease), as a server does for a remote client.
    /// Returns the key, which holds until it is deleted or the lease ends. The log confirms the result, so a node that lags
    /// grants nothing to a lease that has ended.
    ///
    /// That client has no guard. Its fencing token is the `create_revision()` of the returned key, which is also what `guard.token()` returns.
    ///
    /// Calls with one lease share one key. Dropping one of them deletes the key, unless another may have succeeded or
    /// still waits. A waiting call has 250 ms to show itself. If its node is slower, or a member runs an older release, it
    /// may queue again at the end, or fail with [`RecipeError::KeyLost`].
    ///
    /// A key also remains if the node of its only call dies. So a client that gives up should also unlock, or revoke its lease.
    pub fn enqueue(
        &self,
        name: impl AsRef<[u8]>,
        lease: LeaseId,
        value: impl Into<Vec<u8>>,
    ) -> KeyspaceCall<KeyValue, RecipeError> {
        let call = self.enqueue_with_revision(name, lease, value);
        KeyspaceCall::lazy(async move { Ok(call.await?.0) })
    }

    /// As [`enqueue`](Self::enqueue), and also returns a revision at which the key held.
    /// That revision is no fencing token: use the key's [`create_revision`](KeyValue::create_revision), as [`LockGuard::token`] does.
    pub fn enqueue_with_revision(
        &self,
        name: impl AsRef<[u8]>,
        lease: LeaseId,
        value: impl Into<Vec<u8>>,
    ) -> KeyspaceCall<(KeyValue, Revision), RecipeError> {
        let mut acquire = self.campaign(name, value);
        acquire.claim.lease = Some(lease);
        KeyspaceCall::lazy(async move {
            acquire.claim.level = acquire.node.service().health().status.level;
            let LockGuard { ownership, entry } = acquire.await?;
            let revision = ownership
                .inspect(|ownership, _| ownership.contender.confirmed_at())
                .ok_or(RecipeError::KeyLost)?;
            ownership.change(Contender::detach);
            Ok((entry, revision))
        })
    }

    fn acquire(&self, claim: Claim) -> Acquire {
        Acquire { node: self.clone(), claim, timeout: None }
    }
}

/// A request for a [`LockGuard`]: `.await` it, or block with [`.wait()`](Self::wait). Dropping its future leaves the queue.
///
/// A waiter that loses its lease queues again at the end. It fails if the cluster does not answer its requests.
#[derive(Debug)]
#[must_use = "nothing is acquired before `.await` or `.wait()`"]
pub struct Acquire {
    node: KeyspaceNode,
    claim: Claim,
    timeout: Option<Duration>,
}

impl Acquire {
    /// Sets the time for which a dead holder blocks the others; 10 s by default. It should cover several elections.
    pub fn ttl(self, ttl: Duration) -> Self {
        self.terms(LeaseTerms::new(ttl))
    }

    /// Sets the TTL and the clock error.
    pub const fn terms(mut self, terms: LeaseTerms) -> Self {
        self.claim.terms = terms;
        self
    }

    /// Fails with [`RecipeError::TimedOut`] after this time.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Returns `None` in place of waiting for others.
    pub fn if_free(mut self) -> KeyspaceCall<Option<LockGuard>, RecipeError> {
        self.claim.waits = false;
        KeyspaceCall::lazy(async move {
            match self.await {
                Err(RecipeError::Busy) => Ok(None),
                result => result.map(Some),
            }
        })
    }

    /// Blocks until the lock is acquired. In asynchronous code use `.await`.
    ///
    /// # Errors
    /// [`RecipeError`]. The contender then leaves the queue.
    pub fn wait(self) -> Result<LockGuard, RecipeError> {
        self.into_future().wait()
    }
}

impl IntoFuture for Acquire {
    type Output = Result<LockGuard, RecipeError>;
    type IntoFuture = KeyspaceCall<LockGuard, RecipeError>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { node, claim, timeout } = self;
        KeyspaceCall::lazy(async move {
            let ownership = Holding::start(node.clone(), claim)?;
            let held = ownership.until(Ownership::acquired);
            let result = match timeout {
                Some(timeout) => match node.timeout(timeout, held).await {
                    Some(result) => result,
                    None if node.is_stopped() => Err(RecipeError::Unavailable(STOPPED)),
                    None => Err(RecipeError::TimedOut),
                },
                None => held.await,
            };
            if result == Err(RecipeError::Busy) {
                // Wait until our key has left the queue before we report `Busy`. Otherwise the caller's next
                // try could queue behind that key, and fail although the lock is free.
                return ownership.release().await.and(Err(RecipeError::Busy));
            }
            result.map(|entry| LockGuard { ownership, entry })
        })
    }
}

/// A lock, a permit or a leadership. The node renews it. Dropping it releases it without blocking; if the node stops first,
/// it is free after its TTL.
///
/// A process can pause just after a check of [`is_valid`](Self::is_valid), and the clock of a suspended machine may stand
/// still. Only a resource that checks the [`token`](Self::token) is safe from such a holder.
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock"]
pub struct LockGuard {
    ownership: Holding,
    entry: KeyValue,
}

impl LockGuard {
    /// The token for a [`Fence`](crate::coordination::Fence): the revision that created the key.
    /// The permits of a semaphore cannot be fenced.
    #[must_use]
    pub fn token(&self) -> FencingToken {
        FencingToken(self.entry.create_revision().0)
    }

    /// The key of this holder.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        self.entry.key()
    }

    /// The condition that fences a transaction on the keyspace itself: `Txn::new().when(guard.held())`.
    #[must_use]
    pub fn held(&self) -> Compare {
        // Compare the key's lease, which is unique to this acquisition. Comparing the creation revision would
        // not do: it stays the same if a put detaches the key from its lease, although the lock is then lost.
        Compare::new(self.key(), Relation::Equal, Operand::Lease(self.entry.lease()))
    }

    /// Whether the lock is still held, by this node's clock. Once false, it stays false.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.ownership.inspect(Ownership::is_valid)
    }

    /// The time for which the lock is held even without another renewal; zero once it is not valid.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.ownership.inspect(Ownership::remaining)
    }

    /// Waits until the guard is not valid, and returns the reason. If renewals fail, that is about a tenth of the TTL before
    /// the lease can expire.
    pub fn lost(&self) -> KeyspaceCall<core::convert::Infallible, RecipeError> {
        self.ownership.until(|ownership, now| ownership.verdict(now)?.err().map(Err))
    }

    /// Replaces the value that observers see. The write starts at once. If it fails, the guard ends.
    pub fn proclaim(&self, value: impl Into<Vec<u8>>) -> KeyspaceCall<(), RecipeError> {
        self.ownership.publish(value.into())
    }

    /// Releases the lock at once. The call waits until the keyspace has deleted the key.
    pub fn release(self) -> KeyspaceCall<(), RecipeError> {
        self.ownership.release()
    }
}
