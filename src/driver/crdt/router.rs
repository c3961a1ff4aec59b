//! Passes each notice of a replica to the readable copy, to a waiting caller, or to the subscribers.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use super::subscription::{Feed, Subscriber, Subscription};
use super::{Error, Reply, Syncable};
use crate::crdt::sync::{AntiEntropy, Changes, Notice};
use crate::crdt::{Crdt, Refusal};
use crate::driver::adapter::reply::Promise;
use crate::driver::event_loop::drain::Ticket;
use crate::driver::event_loop::node::Shared;
use crate::driver::event_loop::stepper::Application;
use crate::driver::runtime::{Callers, lock, print_problem};
use crate::id::{NodeId, RequestId};

/// The most states with lost changes that wait for the application.
const MAX_LOST: usize = 4;

/// What the event loop shares with the handles.
pub(super) struct Hub<S> {
    /// The durable changes. Locked before `subscribers`.
    copy: RwLock<Crdt<S>>,
    /// `None` once the node has stopped.
    subscribers: Mutex<Option<Vec<Subscriber<S>>>>,
    pub(super) lost: Mutex<VecDeque<Crdt<S>>>,
    pub(super) members: Mutex<BTreeSet<NodeId>>,
    pub(super) callers: Requests,
}

impl<S: Syncable> Hub<S> {
    pub(super) fn new(machine: &AntiEntropy<S>, max_callers: usize) -> Self {
        Self {
            copy: RwLock::new(machine.state().clone()),
            subscribers: Mutex::new(Some(Vec::new())),
            lost: Mutex::default(),
            members: Mutex::new(machine.members().collect()),
            callers: Requests(Mutex::new(Callers::new(max_callers))),
        }
    }

    pub(super) fn read<R>(&self, read: impl FnOnce(&Crdt<S>) -> R) -> R {
        read(&self.copy.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// `keys` returns what changes will change in a state, or `None` if that may be anything.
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
        // One lock covers the keys and the join. So a new subscriber either receives these keys, or reads the new state.
        let mut copy = self.copy.write().unwrap_or_else(PoisonError::into_inner);
        let mut deliveries = Vec::new();
        if let Some(all) = &mut *lock(&self.subscribers) {
            all.retain(Subscriber::is_wanted);
            deliveries.extend(all.iter().map(|subscriber| (subscriber.prepare)(&copy, changes)));
        }
        changes.join_into(&mut copy);
        drop(copy);
        // A delivery calls wakers, which are code of the user.
        deliveries.into_iter().for_each(|deliver| deliver());
    }

    fn report_loss(&self, state: Crdt<S>) {
        let mut lost = lock(&self.lost);
        if lost.len() < MAX_LOST {
            lost.push_back(state);
        }
        drop(lost);
        let feeds: Vec<Arc<dyn Feed>> =
            lock(&self.subscribers).iter().flatten().map(|subscriber| Arc::clone(&subscriber.feed)).collect();
        feeds.into_iter().for_each(|feed| feed.report_loss());
    }
}

/// The requests without a reply.
pub(super) struct Requests(Mutex<Callers<Promise<(), Error>>>);

impl Requests {
    /// Submits a request under a new id.
    pub(super) fn register(
        &self,
        ticket: Ticket,
        submit: impl FnOnce(RequestId) -> Result<(), Error>,
    ) -> Reply {
        let (promise, reply) = Reply::reported(ticket, |error| !matches!(error, Error::Refused(_)));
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
    /// A state with lost changes. It is reported once readers see the state without them.
    outdated: Option<Crdt<S>>,
    /// The peers whose messages were rejected. Each is reported once.
    rejected: BTreeSet<NodeId>,
    /// The same for the peers that run twice.
    duplicates: BTreeSet<NodeId>,
}

impl<S: Syncable> Router<S> {
    pub(super) const fn new(hub: Arc<Hub<S>>) -> Self {
        Self { hub, outdated: None, rejected: BTreeSet::new(), duplicates: BTreeSet::new() }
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
            // The copy began with it.
            Notice::Restored { .. } => {}
            Notice::Joined { changes } => {
                self.hub.join(&changes);
                self.report_loss();
            }
            Notice::Changed { id } => self.hub.callers.answer(id, Ok(())),
            Notice::Refused { id, reason: Refusal::Full } => self.hub.callers.answer(id, Err(Error::Busy)),
            Notice::Refused { id, reason } => self.hub.callers.answer(id, Err(Error::Refused(reason))),
            Notice::Members { members } => *lock(&self.hub.members) = members,
            Notice::Outdated { state } => {
                warn("changes from before a pruning may be lost: see `SyncedCrdt::take_lost`");
                self.outdated = Some(state);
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

/// Reports on standard error, as the rest of the driver does: the application may have no subscriber.
fn warn(message: &str) {
    event!(warn, "{message}");
    print_problem(&message);
}
