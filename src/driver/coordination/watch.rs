//! Watches. Whenever the replica has applied entries, one background task takes a copy of its history, passes
//! it to the [`Watchers`], and wakes the watches that have new events.

use core::future::poll_fn;
use core::task::{Context, Poll, Waker, ready};
use core::time::Duration;
use std::collections::BTreeMap;

use super::keys::variant;
use super::{CoordinationError, KeyspaceCall, KeyspaceNode};
use crate::coordination::keyspace::{Answer, EventPage, KeyRange, Query, Revision};
use crate::driver::runtime::monitor::{block_for, block_on};
use crate::driver::runtime::reached;
use crate::internal::coordination::{STOPPED, Unread, WatchId, Watchers};
use crate::internal::replicated::client::Attempts;

/// The watches of a node. A waker runs the user's code, which could call back into the node. So we clone,
/// wake and drop wakers only while the lock is not held.
#[derive(Default)]
pub(super) struct Watches {
    watchers: Watchers,
    wakers: BTreeMap<WatchId, Waker>,
    is_closed: bool,
}

/// Watches.
impl KeyspaceNode {
    /// Watches a key or a range. The watch has each event after the writes that have finished at any node.
    pub fn watch(&self, keys: impl Into<KeyRange>) -> KeyspaceCall<Watch> {
        let (node, keys) = (self.clone(), keys.into());
        KeyspaceCall::lazy(async move { Ok(node.watch_from(keys, node.status().await?.revision.next())) })
    }

    /// Watches from a revision on: the one after that of a read, or the [cursor](EventPage::next) of a watch at any node.
    pub fn watch_from(&self, keys: impl Into<KeyRange>, from: Revision) -> Watch {
        let keys = keys.into();
        let applied = self.service().applied();
        let id = self.shared.watches.change(|watches| watches.watchers.add(keys.clone(), from, applied));
        Watch { node: self.clone(), id, keys }
    }

    pub(super) async fn feed_watchers(self) {
        let watches = &self.shared.watches;
        while !self.is_stopped() {
            watches.until(|watches| (!watches.watchers.is_empty()).then_some(())).await;
            let applied = self.service().applied();
            let history = match self.read_local(Query::History).await {
                Ok(answer) => variant!(Answer::History, answer),
                Err(CoordinationError::Unavailable(error)) if Attempts::idempotent().may_pass(error) => {
                    continue;
                }
                Err(_) => return,
            };
            let mut woken = Vec::new();
            drop(watches.change(|Watches { watchers, wakers, .. }| {
                watchers.publish(history, applied, |id| woken.extend(wakers.remove(&id)))
            }));
            woken.into_iter().for_each(Waker::wake);
            if self.service().applied_after(applied).await.is_err() {
                return;
            }
            drop(watches.change(|watches| watches.watchers.take_unused_copy()));
        }
    }

    pub(super) fn close_watchers(&self) {
        let wakers = self.shared.watches.change(|watches| {
            watches.is_closed = true;
            core::mem::take(&mut watches.wakers)
        });
        wakers.into_values().for_each(Waker::wake);
    }
}

/// The events of a range of keys, in order, without gaps or repeats.
///
/// It follows the replica of its node, and is silent while that node is cut off: see
/// [`Service::health`](crate::driver::service::Service::health).
///
/// A compaction ends it only if it has an unread event before the compacted revision, or if the node cannot rule that out. That is so if
/// the replica has skipped compacted events by a snapshot, or has applied and compacted over 8 MiB of keys at once. It may also be so
/// while the watch is catching up.
///
/// A write wakes only the watches of its keys, so idle watches and waiting locks do not slow it down. The node finds them by the prefix
/// that all keys of a range share. Prefer keys and prefixes: a range such as `a` to `c` shares none, and is compared with every event.
/// Watches that resume from old revisions share one scan of the history.
#[derive(Debug)]
#[must_use]
pub struct Watch {
    node: KeyspaceNode,
    id: WatchId,
    keys: KeyRange,
}

impl Watch {
    /// The events of the next whole revisions, at least one event. Dropping the future loses none.
    ///
    /// # Errors
    /// [`Compacted`](crate::coordination::keyspace::KeyspaceError::Compacted), if the watch has fallen behind the history: read
    /// the keys again, and watch from there. [`Unavailable`](CoordinationError::Unavailable), once the node has stopped.
    pub async fn next(&mut self) -> Result<EventPage, CoordinationError> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// As [`next`](Self::next), but blocks.
    ///
    /// # Errors
    /// As `next`.
    pub fn wait(&mut self) -> Result<EventPage, CoordinationError> {
        block_on(self.next())
    }

    /// As [`wait`](Self::wait), but `None` after `timeout`.
    pub fn wait_timeout(&mut self, timeout: Duration) -> Option<Result<EventPage, CoordinationError>> {
        block_for(timeout, self.next())
    }

    /// As [`next`](Self::next), for streams.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<EventPage, CoordinationError>> {
        let mut unread = ready!(self.poll_unread(cx))?;
        if unread.is_sorted() {
            reached("watch: used a shared block");
        } else if unread.sort() {
            self.node.shared.watches.change(|watches| watches.watchers.share(&unread));
        }
        let (page, left) = unread.read(&self.keys);
        if let Some(left) = left {
            self.node.shared.watches.change(|watches| watches.watchers.put_back(self.id, left));
        }
        // A page examines a bounded number of events, so it can be empty although more are to come. Yield to
        // other tasks, and have this one polled again immediately.
        if page.as_ref().is_ok_and(|page| page.events.is_empty()) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(Ok(page?))
    }

    /// A revision up to which this watch has returned all events. `None` while it may have unread events, or while the replica
    /// has not reached the revision before its start.
    #[must_use]
    pub fn progress(&self) -> Option<Revision> {
        self.node.shared.watches.read(|watches| watches.watchers.progress(self.id))
    }

    fn poll_unread(&self, cx: &Context<'_>) -> Poll<Result<Unread, CoordinationError>> {
        let mut waker = Some(cx.waker().clone());
        self.node.shared.watches.change(|watches| match watches.watchers.take_unread(self.id) {
            Some(unread) => Poll::Ready(Ok(unread)),
            None if watches.is_closed => Poll::Ready(Err(STOPPED.into())),
            None => {
                waker = waker.take().and_then(|new| watches.wakers.insert(self.id, new));
                Poll::Pending
            }
        })
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        drop(self.node.shared.watches.change(|watches| {
            watches.watchers.remove(self.id);
            watches.wakers.remove(&self.id)
        }));
    }
}
