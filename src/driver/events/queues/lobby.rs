//! A `Lobby` is where the idle consumers of one group wait at this node. It wraps the core's [`Line`], which
//! decides whom to wake. While any consumer waits, one background job watches the group on behalf of all of
//! them.

use core::future::pending;
use core::mem::replace;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use super::super::EventNode;
use super::super::wakeups::Watch;
use crate::driver::runtime::monitor::Monitor;
use crate::driver::runtime::{OnDrop, either, lock};
use crate::events::broker::BrokerError;
use crate::internal::events::{Interest, Line, PlaceId, Readiness};

/// The lobby of each group that has a consumer at this node.
#[derive(Default)]
pub(in super::super) struct Lobbies(BTreeMap<String, Weak<Lobby>>);

/// Set to true to wake one waiting consumer.
type Signal = Arc<Monitor<bool>>;

/// The state that the consumers of one group share.
pub(super) struct Lobby {
    group: String,
    watch: Watch,
    state: Monitor<State>,
}

#[derive(Default)]
struct State {
    line: Line<Signal>,
    has_job: bool,
}

/// A consumer's entry in the `Line`. Keep it until the fetch has finished, because the line counts the
/// consumer's credit as reserved until this is dropped.
pub(super) struct Place {
    lobby: Arc<Lobby>,
    id: PlaceId,
}

impl Lobby {
    pub(super) fn of(node: &EventNode, group: &str) -> Arc<Self> {
        let mut lobbies = lock(&node.background.lobbies);
        if let Some(lobby) = lobbies.0.get(group).and_then(Weak::upgrade) {
            return lobby;
        }
        let watch = Watch::new(node, Interest::Group(group.into()));
        let lobby = Arc::new(Self { group: group.into(), watch, state: Monitor::default() });
        lobbies.0.insert(group.into(), Arc::downgrade(&lobby));
        lobby
    }

    /// Waits until the group has messages for a consumer that can take `credit` more. The consumer should
    /// then fetch, and drop the returned `Place` afterwards.
    pub(super) async fn wait(self: &Arc<Self>, credit: u32) -> Result<Place, BrokerError> {
        loop {
            let signal = Signal::default();
            let place = self.join(credit, Arc::clone(&signal));
            signal.until(|is_woken| is_woken.then_some(())).await;
            if self.state.change(|it| it.line.accept(place.id)) || self.count_ready().await? > 0 {
                return Ok(place);
            }
        }
    }

    fn join(self: &Arc<Self>, credit: u32, signal: Signal) -> Place {
        let (id, had_job) = self.state.change(|it| {
            let id = it.line.join(credit, signal);
            (id, replace(&mut it.has_job, true))
        });
        if !had_job {
            self.watch.node.background.spawn(Arc::clone(self).job());
        }
        Place { lobby: Arc::clone(self), id }
    }

    async fn count_ready(&self) -> Result<u64, BrokerError> {
        let mut readiness = Readiness::new(&self.group);
        self.watch.node.run(None, |outcome| readiness.step(outcome)).await
    }

    /// The background job that wakes consumers when the group has ready messages. It exits when no consumer
    /// is waiting, because it holds a handle that would otherwise keep the node running.
    fn job(self: Arc<Self>) -> impl Future<Output = ()> {
        let lobby = Arc::clone(&self);
        // However the job exits, wake all waiting consumers so that they read the group themselves. They then
        // either hit the same error as the job, or rejoin the line and start a new job.
        let dismisses = OnDrop(move || {
            wake(lobby.state.change(|it| {
                it.has_job = false;
                it.line.dismiss()
            }));
        });
        async move {
            let _dismisses = dismisses;
            let none_left = self.state.until(|it| (!it.line.has_waiters()).then_some(()));
            either(none_left, self.call_consumers()).await;
        }
    }

    /// Repeatedly reads how many messages are ready, and wakes enough consumers to take them. Returns only if
    /// that read fails, for example because the group was deleted or the node has stopped.
    async fn call_consumers(&self) {
        let executor = &self.watch.node.background.executor;
        loop {
            // Start watching before we read. Otherwise a message that became ready between the read and the
            // wait would not wake us.
            self.watch.begin();
            let round = self.state.change(|it| it.line.begin_round(executor.now()));
            let Ok(ready) = self.count_ready().await else { return };
            wake(self.state.change(|it| it.line.call(round, ready, executor.now())));

            let group_changed = async { _ = self.watch.wait().await };
            let line_changed = self.state.until(|it| it.line.is_round_due().then_some(()));
            let lapsed = async {
                match self.state.read(|it| it.line.next_lapse()) {
                    Some(at) => executor.sleep_until(at).await,
                    None => pending().await,
                }
            };
            either(either(group_changed, line_changed), lapsed).await;
        }
    }
}

impl Drop for Lobby {
    fn drop(&mut self) {
        let mut lobbies = lock(&self.watch.node.background.lobbies);
        // A new consumer may have created another lobby for this group since our last `Arc` was dropped.
        // Remove the entry only if it is still a dead one.
        if lobbies.0.get(&self.group).is_some_and(|lobby| lobby.strong_count() == 0) {
            lobbies.0.remove(&self.group);
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.lobby.state.change(|it| it.line.leave(self.id));
    }
}

fn wake(signals: Vec<Signal>) {
    signals.iter().for_each(|signal| signal.change(|is_woken| *is_woken = true));
}
