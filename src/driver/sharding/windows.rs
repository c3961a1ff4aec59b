//! Lets the tasks of requests wait for the decisions of [`RouteWindows`], and runs its timer.

use core::future::poll_fn;
use core::task::{Poll, Waker};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::shared::Shared;
use crate::driver::runtime::lock;
use crate::id::GroupId;
use crate::internal::sharding::{AttemptKey, RouteWindows};
use crate::time::Time;

/// The windows of a node, and the tasks that wait for them.
pub(super) struct WatchedWindows {
    pub(super) core: RouteWindows,
    pub(super) wakers: BTreeMap<AttemptKey, Waker>,
}

/// An attempt in the queue or the window of its group. Dropping it makes way for the next one.
pub(super) struct WindowSlot<'a> {
    shared: &'a Shared,
    key: AttemptKey,
    pub(super) has_succeeded: bool,
}

impl<'a> WindowSlot<'a> {
    /// See [`RouteWindows::begin`].
    pub(super) fn new(
        shared: &'a Arc<Shared>,
        group: GroupId,
        write_bytes: Option<usize>,
        follows_loss: bool,
        deadline: Time,
    ) -> Self {
        let (was_idle, key) = change(shared, |it, now| {
            (it.core.is_idle(), it.core.begin(group, write_bytes, follows_loss, deadline, now))
        });
        if was_idle {
            shared.executor.spawn(run_timer(Arc::clone(shared)));
        }
        Self { shared, key, has_succeeded: false }
    }

    pub(super) async fn until(&self, condition: fn(&RouteWindows, AttemptKey) -> bool) {
        poll_fn(|cx| {
            let mut windows = lock(&self.shared.windows);
            if condition(&windows.core, self.key) {
                return Poll::Ready(());
            }
            windows.wakers.insert(self.key, cx.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

impl Drop for WindowSlot<'_> {
    fn drop(&mut self) {
        change(self.shared, |it, now| {
            it.wakers.remove(&self.key);
            it.core.end(self.key, self.has_succeeded, now);
        });
    }
}

async fn run_timer(shared: Arc<Shared>) {
    let interval = lock(&shared.windows).core.interval();
    let mut is_idle = false;
    while !is_idle && !shared.executor.is_closed() {
        shared.executor.sleep(interval).await;
        is_idle = change(&shared, |it, now| {
            it.core.end_interval(now);
            it.core.is_idle()
        });
    }
}

/// Applies `change`, and wakes the attempts that it affects. Their wakers belong to our own executor, so they
/// run no code of the user under the lock.
fn change<R>(shared: &Shared, change: impl FnOnce(&mut WatchedWindows, Time) -> R) -> R {
    let mut windows = lock(&shared.windows);
    let result = change(&mut windows, shared.executor.now());
    let changed = windows.core.take_changed();
    changed.iter().filter_map(|key| windows.wakers.remove(key)).for_each(Waker::wake);
    result
}
