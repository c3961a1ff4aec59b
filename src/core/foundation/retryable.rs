//! What the errors of all families have in common: whether the request may have run, and whether a retry can help.

/// The error of a request, in any family. It tells a retry loop whether another attempt is safe and useful.
///
/// An error describes one call, with the retries that its adapter has made. It knows nothing of your earlier calls. So once an attempt
/// may have run, your loop must not report a later refusal as "nothing has changed". [`docs/guides/adapters.md`] has such a loop.
///
/// # Special cases
/// Locks, registrations and jobs make several writes for one call. So all their errors, except `Invalid`, count as "may have run".
///
/// A transaction that aborts with the error of a resource is transient, because that error may be a deadlock. For a refusal that no retry can change,
/// return `Vote::No`, or `VoteNo` from the function of a `Postgres`.
///
/// The errors of starts, backups, recoveries, the outbox's relay and local channels are not `Retryable`.
///
/// [`docs/guides/adapters.md`]: ../../quorate/manual/adapters/index.html
pub trait Retryable {
    /// Whether the request may have taken effect, in part or in full, or may still do so.
    ///
    /// `false` is a promise. `true` is also the answer if the error cannot tell, and may be the answer for a read.
    fn may_have_run(&self) -> bool;

    /// Whether the same request may succeed later, or at another node. That does not make a repetition safe.
    ///
    /// An error that lasts until an operator acts, such as a full disk, is not transient. It may still concern only one node.
    /// So after `DiskFull` or `DamagedPage`, a client that can choose its node may try each other node once.
    /// Wait a few seconds first, because the other nodes may also reject the request until the cluster has
    /// adapted to a full disk.
    ///
    /// The errors of a stopped node are transient, although its handle never recovers. So limit the attempts.
    fn is_transient(&self) -> bool;

    /// Whether another attempt is both useful and safe. A request `is_idempotent` if it may run twice, even with the first attempt
    /// after the second.
    fn may_retry(&self, is_idempotent: bool) -> bool {
        self.is_transient() && (is_idempotent || !self.may_have_run())
    }
}
