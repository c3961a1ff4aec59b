//! Wakes subscribers and consumers when there is something new for them. While a node has any, one background
//! job looks at each batch of newly applied entries and wakes only those that the entries affect.

use std::sync::Arc;

use super::EventNode;
use crate::driver::runtime::monitor::Monitor;
use crate::driver::runtime::{OnDrop, either};
use crate::internal::events::{Call, Interest, Interests, Outcome, SubscriberId};
use crate::raft::Index;

/// `None` until the subscriber is woken. Then it holds the log index for [`Outcome::Woken`], up to which
/// nothing relevant had changed. Later wake-ups leave it alone until `Watch::begin` clears it.
type Signal = Arc<Monitor<Option<Index>>>;

#[derive(Default)]
pub(super) struct Subscribers {
    interests: Interests<Signal>,
    has_job: bool,
}

/// One subscriber's registration for wake-ups. Dropping it unregisters the subscriber.
pub(super) struct Watch {
    pub(super) node: EventNode,
    id: SubscriberId,
    signal: Signal,
}

impl Watch {
    pub(super) fn new(node: &EventNode, interest: Interest) -> Self {
        let signal = Signal::default();
        let id = node.background.subscribers.change(|it| it.interests.insert(interest, Arc::clone(&signal)));
        Self { node: node.clone(), id, signal }
    }

    /// Performs [`Call::Watch`].
    pub(super) fn begin(&self) {
        self.signal.change(Option::take);
        let subscribers = &self.node.background.subscribers;
        if subscribers.read(|it| it.has_job) {
            return;
        }
        // All subscribers share one job, which reports only changes after the log index `since`. A subscriber
        // that finds `has_job` set starts no job, and queries the state after `begin` returns. We take
        // `since` under the lock that sets `has_job`, so that query sees at least the state at `since`.
        // Otherwise a change could be too late for the query and too early for the job.
        let start = |it: &mut Subscribers| {
            (!core::mem::replace(&mut it.has_job, true)).then(|| self.node.service().applied())
        };
        if let Some(since) = subscribers.change(start) {
            self.node.background.spawn(job(self.node.clone(), since));
        }
    }

    /// Performs [`Call::Wait`].
    pub(super) async fn wait(&self) -> Index {
        self.signal.until(|signal| *signal).await
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.node.background.subscribers.change(|it| it.interests.remove(self.id));
    }
}

/// The background job that wakes subscribers for the changes after the log entry `since`. It exits when the
/// last subscriber is gone, because it holds a handle that would otherwise keep the node running.
fn job(node: EventNode, since: Index) -> impl Future<Output = ()> {
    let background = Arc::clone(&node.background);
    // However the job exits, wake all subscribers so that they read again. They then either find that the
    // node has stopped, or start a new job.
    let wakes_all = OnDrop(move || {
        let all = background.subscribers.change(|it| {
            it.has_job = false;
            it.interests.concerned(None).cloned().collect()
        });
        wake(all, Index(0));
    });
    async move {
        let _wakes_all = wakes_all;
        let none_left = node.background.subscribers.until(|it| it.interests.is_empty().then_some(()));
        either(none_left, forward(&node, since)).await;
    }
}

async fn forward(node: &EventNode, mut since: Index) {
    let subscribers = &node.background.subscribers;
    while let Ok(applied) = node.service().applied_after(since).await {
        let query = subscribers.read(|it| it.interests.query(since));
        let outcome = node.perform(Call::ReadLocal(query), None).await;
        let answer = if let Outcome::Answered(answer) = &outcome { Some(answer) } else { None };
        wake(subscribers.read(|it| it.interests.concerned(answer).cloned().collect()), since);
        since = applied;
    }
}

fn wake(signals: Vec<Signal>, quiet: Index) {
    signals.iter().for_each(|signal| signal.change(|signal| _ = signal.get_or_insert(quiet)));
}
