//! The interface of a resource manager.

use core::pin::Pin;
use std::sync::Arc;

use super::BranchId;
use crate::commit::Vote;

/// Why a call of a [`Resource`] failed.
pub type ResourceError = Box<dyn core::error::Error + Send + Sync>;

/// A resource manager: a database, or anything else that can prepare work of type `W`, and later commit or abort it.
///
/// Implement the methods as `async fn`. By default each call has a thread of its own, so it may block. With
/// `Setup::on_tokio` the calls are tasks of that runtime.
///
/// Calls for different branches run at the same time, but never two for one branch. A panic counts as an error. No call
/// is cancelled, so give each one a timeout.
///
/// A resource that the replicas of a coordinator share has further duties: see `Setup::shared`.
pub trait Resource<W>: Send + Sync + 'static {
    /// Checks the work, locks what it needs, and stores it durably under `id`. Called at most once for each id.
    ///
    /// [`Vote::Yes`] promises that a commit will succeed, even after a crash. After the other votes nothing may be left.
    ///
    /// # Errors
    /// Any error aborts the transaction. [`abort`](Self::abort) is then called, as after a crash during this call.
    fn prepare(&self, id: &BranchId, work: &W) -> impl Future<Output = Result<Vote, ResourceError>> + Send;

    /// Applies the prepared work durably. A repeated call must succeed, and change nothing.
    ///
    /// The outcome is forgotten after a success. So a repeated call that finds the work applied must also wait until
    /// that is durable, for example at a synchronous replica. A [receipt](BranchId::add_receipt) can tell a repetition from a
    /// branch that was lost.
    ///
    /// # Errors
    /// The call is repeated until it succeeds.
    fn commit(&self, id: &BranchId, work: &W) -> impl Future<Output = Result<(), ResourceError>> + Send;

    /// Discards what was prepared under `id`: all of the work, a part of it, or nothing.
    ///
    /// # Errors
    /// The call is repeated until it succeeds.
    fn abort(&self, id: &BranchId) -> impl Future<Output = Result<(), ResourceError>> + Send;

    /// The ids of the prepared branches, as text. Those that do not begin with `prefix` belong to others: they may be
    /// left out, and are never touched.
    ///
    /// Called at the start and then regularly, because a server can finish a prepare after its client has died. Now and then a further call
    /// has the prefix of all stores, `quorate-`, only to [report](super::Event::ForeignBranch) branches that others have left.
    ///
    /// # Errors
    /// The call is repeated.
    fn prepared(&self, prefix: &str) -> impl Future<Output = Result<Vec<String>, ResourceError>> + Send;

    /// The most branches that the coordinator may have prepared here at a time; no limit by default. It must not block. It is read at the
    /// start, and after each call of [`prepared`](Self::prepared).
    ///
    /// Set it if the resource itself has such a limit. The coordinator handles [overload](super::Setup#overload) without it.
    ///
    /// Further transactions wait before they lock anything. Transactions over one set of resources get at most half of the limit, so
    /// one slow resource leaves room for the others. A served resource is limited by its `config.max_transactions` instead,
    /// beyond which it votes no.
    ///
    /// Each set of resources may use half of the capacity that the other sets leave free. With a limit of
    /// 100, the transactions that wait for one slow resource stop at 50, and another set can then have 25.
    ///
    /// If 1,024 transactions wait for the same resources, and the oldest has waited for a tenth of its time, further ones fail with
    /// `Busy` at once. Otherwise they would use up `config.max_transactions`.
    fn max_prepared(&self) -> Option<usize> {
        None
    }

    /// The most calls of [`prepare`](Self::prepare) that this resource can serve at once, such as the size of its connection pool. It is read
    /// once, at the start. By default, only [`Setup::max_calls`](super::Setup::max_calls) applies. **A resource that wraps another one
    /// should forward this method**, and [`max_prepared`](Self::max_prepared).
    ///
    /// Prepares may stall, for example at a locked row. So transactions over one set of resources run at most three quarters of the
    /// lower limit, and the rest remain for other sets. Several stalled sets can fill the resource. Further prepares wait, and that wait
    /// counts against their timeouts. Commits and aborts have a limit of their own, so the resource must serve them beside these prepares.
    ///
    /// | limit | 1 | 2 | 3 | 4 | 8 | 32 |
    /// |---|---|---|---|---|---|---|
    /// | prepares of one set of resources | 1 | 1 | 2 | 3 | 6 | 24 |
    ///
    /// A limit of 0 counts as 1. Without a limit from this method, the share is rounded up: one set can use all of a `max_calls` below 4.
    ///
    /// The node that calls the resource applies the limit, so it also holds for a served resource. A new leader does not count the calls
    /// of earlier leaderships.
    fn max_concurrent_prepares(&self) -> Option<usize> {
        None
    }
}

impl<W, R: Resource<W>> Resource<W> for Arc<R> {
    fn prepare(&self, id: &BranchId, work: &W) -> impl Future<Output = Result<Vote, ResourceError>> + Send {
        R::prepare(self, id, work)
    }

    fn commit(&self, id: &BranchId, work: &W) -> impl Future<Output = Result<(), ResourceError>> + Send {
        R::commit(self, id, work)
    }

    fn abort(&self, id: &BranchId) -> impl Future<Output = Result<(), ResourceError>> + Send {
        R::abort(self, id)
    }

    fn prepared(&self, prefix: &str) -> impl Future<Output = Result<Vec<String>, ResourceError>> + Send {
        R::prepared(self, prefix)
    }

    fn max_prepared(&self) -> Option<usize> {
        R::max_prepared(self)
    }

    fn max_concurrent_prepares(&self) -> Option<usize> {
        R::max_concurrent_prepares(self)
    }
}

type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, ResourceError>> + Send + 'a>>;

/// A [`Resource`] as a trait object.
pub(super) trait DynResource<W>: Send + Sync {
    fn call_prepare<'a>(&'a self, id: &'a BranchId, work: &'a W) -> Pending<'a, Vote>;
    fn call_commit<'a>(&'a self, id: &'a BranchId, work: &'a W) -> Pending<'a, ()>;
    fn call_abort<'a>(&'a self, id: &'a BranchId) -> Pending<'a, ()>;
    fn call_prepared<'a>(&'a self, prefix: &'a str) -> Pending<'a, Vec<String>>;
    fn limit(&self) -> Option<usize>;
    fn concurrency(&self) -> Option<usize>;
}

impl<W: 'static, R: Resource<W>> DynResource<W> for R {
    fn call_prepare<'a>(&'a self, id: &'a BranchId, work: &'a W) -> Pending<'a, Vote> {
        Box::pin(self.prepare(id, work))
    }

    fn call_commit<'a>(&'a self, id: &'a BranchId, work: &'a W) -> Pending<'a, ()> {
        Box::pin(self.commit(id, work))
    }

    fn call_abort<'a>(&'a self, id: &'a BranchId) -> Pending<'a, ()> {
        Box::pin(self.abort(id))
    }

    fn call_prepared<'a>(&'a self, prefix: &'a str) -> Pending<'a, Vec<String>> {
        Box::pin(self.prepared(prefix))
    }

    fn limit(&self) -> Option<usize> {
        self.max_prepared()
    }

    fn concurrency(&self) -> Option<usize> {
        self.max_concurrent_prepares()
    }
}
