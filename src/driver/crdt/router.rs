//! Routes each notice of a replica: to the copy of the state that `SyncedCrdt::read` sees, to a waiting
//! caller, or to the subscribers.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use super::subscription::{Feed, Subscriber, Subscription};
use super::{Error, Reply, Syncable};
use crate::crdt::sync::{AntiEntropy, Changes, Notice};
use crate::crdt::{Crdt, Refusal};
use crate::driver::adapter::reply::Promise;
use crate::driver::event_loop::node::Shared;
use crate::driver::event_loop::stepper::Application;
use crate::driver::runtime::{Callers, lock, print_problem};
use crate::id::{NodeId, RequestId};

const STALL: &str = "this replica is falling behind, because it has no room for another lost state: \
    call `SyncedCrdt::take_lost`, and let it catch up with its peers";

/// What the event loop shares with the handles.
pub(super) struct Hub<S> {
    /// The state that readers see, which contains only durable changes. To avoid deadlock, lock it before
    /// `subscribers`.
    copy: RwLock<Crdt<S>>,
    /// `None` once the node has stopped.
    subscribers: Mutex<Option<Vec<Subscriber<S>>>>,
    /// The states for `take_lost`, with their numbers. The machine limits how many there are.
    pub(super) lost: Mutex<VecDeque<(u64, Crdt<S>)>>,
    /// Whether the machine has reported `Notice::Stalled`, and has not adopted a pruning since.
    is_stalled: AtomicBool,
    pub(super) members: Mutex<BTreeSet<NodeId>>,
    pub(super) callers: Requests,
}

impl<S: Syncable> Hub<S> {
    pub(super) fn new(machine: &AntiEntropy<S>, max_callers: usize) -> Self {
        Self {
            copy: RwLock::new(machine.state().clone()),
            subscribers: Mutex::new(Some(Vec::new())),
            lost: Mutex::new(machine.lost().map(|(number, state)| (number, state.clone())).collect()),
            is_stalled: AtomicBool::new(false),
            members: Mutex::new(machine.members().collect()),
            callers: Requests(Mutex::new(Callers::new(max_callers))),
        }
    }

    pub(super) fn read<R>(&self, read: impl FnOnce(&Crdt<S>) -> R) -> R {
        read(&self.copy.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// The cause and the remedy, if the replica is stalled.
    pub(super) fn stall(&self) -> Option<&'static str> {
        self.is_stalled.load(Relaxed).then_some(STALL)
    }

    /// Adds a subscriber. `keys` computes which keys some changes would affect in a state, or returns `None`
    /// if they may affect any.
    pub(super) fn subscribe<K: Ord + Send + 'static>(
        &self,
        max_keys: usize,
        keys: impl Fn(&Crdt<S>, &Changes<S>) -> Option<Vec<K>> + Send + 'static,
    ) -> Subscription<K> {
        let (subscriber, subscription) = Subscriber::new(max_keys, keys);
        let mut subscribers = lock(&self.subscribers);
        if !lock(&self.lost).is_empty() {
            subscriber.feed.report_loss();
        }
        match &mut *subscribers {
            Some(all) => {
                all.retain(Subscriber::is_wanted);
                all.push(subscriber);
            }
            None => subscriber.feed.close(),
        }
        subscription
    }

    fn join(&self, changes: &Changes<S>) {
        // Hold the write lock from computing the keys until the join is done. A subscriber that registers
        // concurrently then either receives these keys, or sees the new state on its first read.
        let mut copy = self.copy.write().unwrap_or_else(PoisonError::into_inner);
        let mut deliveries = Vec::new();
        if let Some(all) = &mut *lock(&self.subscribers) {
            all.retain(Subscriber::is_wanted);
            deliveries.extend(all.iter().map(|subscriber| (subscriber.prepare)(&copy, changes)));
        }
        changes.join_into(&mut copy);
        drop(copy);
        // Deliver only after the locks are released, because a delivery calls wakers, which run user code.
        deliveries.into_iter().for_each(|deliver| deliver());
    }

    fn report_loss(&self, lost: (u64, Crdt<S>)) {
        lock(&self.lost).push_back(lost);
        let feeds: Vec<Arc<dyn Feed>> =
            lock(&self.subscribers).iter().flatten().map(|subscriber| Arc::clone(&subscriber.feed)).collect();
        feeds.into_iter().for_each(|feed| feed.report_loss());
    }
}

/// The callers that are waiting for the reply to a request.
pub(super) struct Requests(Mutex<Callers<Promise<(), Error>>>);

impl Requests {
    /// Submits a request under a new id.
    pub(super) fn register(
        &self,
        (promise, reply): (Promise<(), Error>, Reply),
        submit: impl FnOnce(RequestId) -> Result<(), Error>,
    ) -> Reply {
        let inserted = lock(&self.0).insert(promise);
        match inserted {
            Ok(id) => submit(id).unwrap_or_else(|error| self.answer(id, Err(error))),
            Err((promise, reason)) => promise.complete(Err(reason.pick(Error::Busy, Error::Stopped))),
        }
        reply
    }

    fn answer(&self, id: RequestId, result: Result<(), Error>) {
        let promise = lock(&self.0).remove(id);
        promise.into_iter().for_each(|promise| promise.complete(result));
    }

    fn close(&self) {
        let open = lock(&self.0).close();
        open.for_each(|promise| promise.complete(Err(Error::Interrupted)));
    }
}

pub(super) struct Router<S: Syncable> {
    hub: Arc<Hub<S>>,
    /// The state from `Notice::Outdated`, with changes that a pruning is about to drop. We report it after
    /// the next `Joined`, so that an application that compares it with the current state sees what is
    /// missing.
    outdated: Option<(u64, Crdt<S>)>,
    /// The greatest number of such a state that the hub has had. Those from before the start are in the hub
    /// from the beginning, and may have been taken by the time that their notices arrive.
    last_lost: u64,
    /// The peers whose rejected messages we have already warned about, so that we warn only once for each.
    rejected: BTreeSet<NodeId>,
    /// Likewise for the peers that we have reported as running in two processes.
    duplicates: BTreeSet<NodeId>,
    /// Likewise for the peers whose program has other types.
    mistyped: BTreeSet<NodeId>,
}

impl<S: Syncable> Router<S> {
    pub(super) fn new(hub: Arc<Hub<S>>) -> Self {
        let last_lost = lock(&hub.lost).back().map_or(0, |(number, _)| *number);
        let (rejected, duplicates, mistyped) = Default::default();
        Self { hub, outdated: None, last_lost, rejected, duplicates, mistyped }
    }

    fn report_loss(&mut self) {
        if let Some(state) = self.outdated.take() {
            self.hub.report_loss(state);
        }
    }
}

impl<S: Syncable> Application<AntiEntropy<S>> for Router<S> {
    #[warn(clippy::wildcard_enum_match_arm)]
    fn on_notice(&mut self, notice: Notice<S>, shared: &Shared<AntiEntropy<S>>) {
        match notice {
            // `Hub::new` has already initialised the readable copy with the recovered state.
            Notice::Restored { .. } => {}
            Notice::Joined { changes } => {
                self.hub.join(&changes);
                if matches!(changes, Changes::State(_)) {
                    self.hub.is_stalled.store(false, Relaxed);
                }
                self.report_loss();
            }
            Notice::Changed { id } => self.hub.callers.answer(id, Ok(())),
            Notice::Refused { id, reason: Refusal::Full } => self.hub.callers.answer(id, Err(Error::Busy)),
            Notice::Refused { id, reason } => self.hub.callers.answer(id, Err(Error::Refused(reason))),
            Notice::Members { members } => *lock(&self.hub.members) = members,
            Notice::Outdated { state, number } => {
                warn("changes from before a pruning may be lost: see `SyncedCrdt::take_lost`");
                if number > self.last_lost {
                    self.last_lost = number;
                    self.outdated = Some((number, state));
                }
            }
            Notice::Stalled => {
                if !self.hub.is_stalled.swap(true, Relaxed) {
                    warn(STALL);
                }
            }
            Notice::ChangedType { from, field } => {
                if self.mistyped.insert(from) {
                    let part =
                        if field.is_empty() { "the state".into() } else { format!("the field `{field}`") };
                    warn(&format!(
                        "changes of {from} are rejected, because its program has another type for {part}: restore the type, and add a field with a new name"
                    ));
                }
            }
            Notice::Rejected { from } => {
                if self.rejected.insert(from) {
                    warn(&format!(
                        "messages of {from} are rejected: admit it, and compare its type and max_replicas"
                    ));
                }
            }
            Notice::Duplicate { node } => {
                shared.counters.rejected_identity.increment();
                if self.duplicates.insert(node) {
                    warn(&format!(
                        "two processes run as {node}, and changes may be lost: stop the copy, and add it with a new id"
                    ));
                }
            }
            _ => crate::driver::adapter::unknown_variant(),
        }
    }
}

impl<S: Syncable> Drop for Router<S> {
    fn drop(&mut self) {
        self.report_loss();
        self.hub.callers.close();
        let subscribers = lock(&self.hub.subscribers).take();
        subscribers.into_iter().flatten().for_each(|subscriber| subscriber.feed.close());
    }
}

/// Logs a warning, and also prints it to standard error as the rest of the driver does, because the
/// application may not have installed a `tracing` subscriber.
fn warn(message: &str) {
    event!(warn, "{message}");
    print_problem(&message);
}
