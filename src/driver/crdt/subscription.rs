//! Subscriptions: the changed keys that a subscriber has not received yet, within a limit.

use core::fmt;
use core::mem::take;
use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use crate::crdt::Crdt;
use crate::crdt::sync::Changes;
use crate::driver::event_loop::node::Stopped;
use crate::driver::runtime::monitor::{Monitor, block_for, block_on};

/// What has happened since a subscriber's previous update. [`read`](super::SyncedCrdt::read) already shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Update<K> {
    /// These keys were inserted, changed or removed: each once, in ascending order. A key [may read as before](Crdt::join_reporting).
    Changed(Vec<K>),
    /// More than 4,096 keys have changed. Read everything again.
    Missed {
        /// The changes whose keys are not reported. Those that arrived together from another node count as one.
        changes: u64,
    },
    /// The state was replaced after a [pruning](crate::crdt::sync#garbage-collection), and any key may differ. Read everything again.
    Replaced,
    /// A node has [lost a disk](crate::crdt::sync#backups), and its pruning may have dropped changes that this replica had.
    /// [`take_lost`](super::SyncedCrdt::take_lost) returns the state that had them. Tell the user.
    Lost,
}

/// The updates for one subscriber. While it does not receive, they are combined: it never delays the node, and its memory is bounded.
pub struct Subscription<K>(Arc<Monitor<Backlog<K>>>);

impl<K> fmt::Debug for Subscription<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").finish_non_exhaustive()
    }
}

impl<K> Subscription<K> {
    /// Waits for the next update. `None` once the node has stopped and all updates were received.
    #[must_use]
    pub fn recv(&self) -> Option<Update<K>> {
        block_on(self.recv_async())
    }

    /// As [`recv`](Self::recv), for asynchronous code. No update is lost if the future is dropped.
    pub async fn recv_async(&self) -> Option<Update<K>> {
        self.0.until(|backlog| backlog.pop().map(Some).or_else(|| backlog.is_closed.then_some(None))).await
    }

    /// Waits for the next update, at most for `timeout`, which may be zero; `None` if there was none.
    ///
    /// # Errors
    /// [`Stopped`] once the node has stopped and all updates were received.
    pub fn recv_timeout(&self, timeout: Duration) -> Result<Option<Update<K>>, Stopped> {
        match block_for(timeout, self.recv_async()) {
            Some(None) => Err(Stopped),
            update => Ok(update.flatten()),
        }
    }
}

struct Backlog<K> {
    keys: BTreeSet<K>,
    /// The number of changes since the last update.
    changes: u64,
    /// If set, we have stopped tracking `keys` until the next update, for this reason. The subscriber must
    /// read everything again.
    gap: Option<Gap>,
    has_lost: bool,
    is_closed: bool,
}

#[derive(Clone, Copy)]
enum Gap {
    TooManyKeys,
    Replaced,
}

impl<K> Backlog<K> {
    fn push(&mut self, keys: Option<Vec<K>>, max_keys: usize)
    where
        K: Ord,
    {
        self.changes = self.changes.saturating_add(1);
        if self.gap.is_some() {
            return;
        }
        self.gap = keys.map_or(Some(Gap::Replaced), |keys| {
            self.keys.extend(keys);
            (self.keys.len() > max_keys).then_some(Gap::TooManyKeys)
        });
        if self.gap.is_some() {
            self.keys.clear();
        }
    }

    fn pop(&mut self) -> Option<Update<K>> {
        // Report a loss before any changes. Otherwise a steady stream of changes could delay it for ever.
        if take(&mut self.has_lost) {
            return Some(Update::Lost);
        }
        match (take(&mut self.changes), self.gap.take()) {
            (0, _) => None,
            (_, None) => Some(Update::Changed(take(&mut self.keys).into_iter().collect())),
            (changes, Some(Gap::TooManyKeys)) => Some(Update::Missed { changes }),
            (_, Some(Gap::Replaced)) => Some(Update::Replaced),
        }
    }
}

/// The sending end of a subscription, with the key type erased.
pub(super) trait Feed: Send + Sync {
    fn is_wanted(&self) -> bool;
    fn report_loss(&self);
    fn close(&self);
}

impl<K: Send> Feed for Weak<Monitor<Backlog<K>>> {
    fn is_wanted(&self) -> bool {
        self.strong_count() > 0
    }

    fn report_loss(&self) {
        change(self, |backlog| backlog.has_lost = true);
    }

    fn close(&self) {
        change(self, |backlog| backlog.is_closed = true);
    }
}

fn change<K>(feed: &Weak<Monitor<Backlog<K>>>, edit: impl FnOnce(&mut Backlog<K>)) {
    if let Some(backlog) = feed.upgrade() {
        backlog.change(edit);
    }
}

/// Called before a join to compute the keys that it will change. Returns a closure that delivers those keys,
/// to be called after the join.
type Prepare<S> = dyn Fn(&Crdt<S>, &Changes<S>) -> Box<dyn FnOnce()> + Send;

/// A subscription, as the event loop sees it.
pub(super) struct Subscriber<S> {
    pub(super) feed: Arc<dyn Feed>,
    pub(super) prepare: Box<Prepare<S>>,
}

impl<S> Subscriber<S> {
    pub(super) fn new<K: Ord + Send + 'static>(
        max_keys: usize,
        keys: impl Fn(&Crdt<S>, &Changes<S>) -> Option<Vec<K>> + Send + 'static,
    ) -> (Self, Subscription<K>) {
        let empty =
            Backlog { keys: BTreeSet::new(), changes: 0, gap: None, has_lost: false, is_closed: false };
        let backlog = Arc::new(Monitor::new(empty));
        let feed = Arc::downgrade(&backlog);
        let subscriber = Self {
            feed: Arc::new(Weak::clone(&feed)),
            prepare: Box::new(move |state, changes| {
                let (keys, feed) = (keys(state, changes), Weak::clone(&feed));
                Box::new(move || {
                    if keys.as_ref().is_none_or(|keys| !keys.is_empty()) {
                        change(&feed, |backlog| backlog.push(keys, max_keys));
                    }
                })
            }),
        };
        (subscriber, Subscription(backlog))
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.feed.is_wanted()
    }
}
