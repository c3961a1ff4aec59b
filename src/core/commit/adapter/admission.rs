//! Admission control: limits how many branches can be prepared at each local resource.
//!
//! A *place* is a permit for one prepared branch at one resource. Before a transaction begins, it takes a
//! place at each of its resources, either all or none. So it holds neither locks nor places while it waits,
//! and cannot deadlock here. A place is released once the transaction is decided and the branch at that
//! resource has finished.
//!
//! **Transactions that wait for one slow resource must not use up the places of the others.** Transactions
//! over the same set of resources form a *class*. A class gets another place only while it holds fewer than
//! are still free (the "dynamic threshold" scheme for shared buffers). So a stuck class holds at most half of
//! the places (rounded up), a second one half of the rest, and so on.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use super::Slot;
use crate::commit::TxId;
use crate::id::{NodeId, RequestId};
use crate::time::Time;

/// The queue length from which `Dispatcher::check_queue` may reject new transactions. It is a quarter of the
/// default `max_transactions`.
const LONG_QUEUE: usize = 1024;

/// Identifies a set of resources: the node ids of a transaction's participants, ordered by resource name.
type Class = Vec<NodeId>;

/// A transaction that asks for admission, and has not been passed to the coordinator yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Applicant<W> {
    pub(super) id: RequestId,
    pub(super) branches: Vec<(NodeId, W)>,
    pub(super) deadline: Time,
}

/// The permits for prepared branches at one resource: how many exist, and how many each class holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Places {
    limit: usize,
    taken: BTreeMap<Class, usize>,
}

/// The permits that one admitted transaction holds: one at each resource in `slots`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Holding {
    class: Class,
    slots: BTreeSet<Slot>,
    is_decided: bool,
}

/// The admission state of one node. The queues need no limit here, because the driver limits the number of
/// waiting callers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Admission<W> {
    /// The resources that have a limit.
    places: BTreeMap<Slot, Places>,
    /// The transactions that wait for permits, by class. Empty queues are removed.
    queues: BTreeMap<Class, VecDeque<Applicant<W>>>,
    beginning: BTreeMap<RequestId, Holding>,
    open: BTreeMap<TxId, Holding>,
    /// For each resource, the unfinished branches that date from before the last restart or leader change.
    /// They are still prepared, so they count against the limit.
    inherited: BTreeMap<Slot, BTreeSet<TxId>>,
}

impl<W> Admission<W> {
    pub(super) const fn new() -> Self {
        Self {
            places: BTreeMap::new(),
            queues: BTreeMap::new(),
            beginning: BTreeMap::new(),
            open: BTreeMap::new(),
            inherited: BTreeMap::new(),
        }
    }

    pub(super) fn set_limit(&mut self, slot: Slot, limit: usize) {
        self.places.entry(slot).or_default().limit = limit;
    }

    pub(super) fn inherit(&mut self, slot: Slot, branches: impl Iterator<Item = TxId>) {
        self.inherited.insert(slot, branches.collect());
    }

    /// Called when a commit or abort has succeeded. If the branch was inherited, it stops counting against
    /// the limit.
    pub(super) fn ended(&mut self, slot: Slot, tx: TxId) {
        if let Some(inherited) = self.inherited.get_mut(&slot) {
            inherited.remove(&tx);
        }
    }

    /// Whether any transaction is queued for permits.
    pub(super) fn has_applicants(&self) -> bool {
        !self.queues.is_empty()
    }

    /// Admits `applicant` and returns it, if permits are free and nobody of its class is queued ahead.
    /// Otherwise, or if it `must_wait`, queues it, and [`pop`](Self::pop) returns it later.
    pub(super) fn apply(&mut self, applicant: Applicant<W>, must_wait: bool) -> Option<Applicant<W>> {
        let class: Class = applicant.branches.iter().map(|(node, _)| *node).collect();
        if must_wait || self.queues.contains_key(&class) || self.bottleneck(&class).is_some() {
            self.queues.entry(class).or_default().push_back(applicant);
            return None;
        }
        self.take_places(applicant.id, class);
        Some(applicant)
    }

    /// The deadline of the oldest transaction that is queued for the same resources as `branches`, if that
    /// queue has at least `LONG_QUEUE` entries.
    pub(super) fn head_of_long_queue(&self, branches: &[(NodeId, W)]) -> Option<Time> {
        let mut long = self.queues.iter().filter(|(_, queue)| queue.len() >= LONG_QUEUE);
        let (_, queue) = long.find(|(class, _)| class.iter().eq(branches.iter().map(|(node, _)| node)))?;
        queue.front().map(|first| first.deadline)
    }

    /// Admits and returns the oldest queued transaction for which permits are now free.
    pub(super) fn pop(&mut self) -> Option<Applicant<W>> {
        let ready = self.queues.iter().filter(|(class, _)| self.bottleneck(class).is_none());
        let (class, _) = ready.min_by_key(|(_, queue)| queue.front().map(|first| first.id))?;
        let class = class.clone();
        let applicant = self.queues.get_mut(&class)?.pop_front()?;
        self.queues.retain(|_, queue| !queue.is_empty());
        self.take_places(applicant.id, class);
        Some(applicant)
    }

    /// Removes the queued transactions whose deadline has passed. Returns each with the resource that had no
    /// free permit for it, and that resource's limit.
    pub(super) fn expire(&mut self, now: Time) -> Vec<(RequestId, Slot, usize)> {
        let mut expired = Vec::new();
        let mut queues = core::mem::take(&mut self.queues);
        for (class, queue) in &mut queues {
            let Some((slot, limit)) = self.bottleneck(class) else { continue };
            let due = queue.iter().take_while(|applicant| applicant.deadline <= now).count();
            expired.extend(queue.drain(..due).map(|applicant| (applicant.id, slot, limit)));
        }
        queues.retain(|_, queue| !queue.is_empty());
        self.queues = queues;
        expired
    }

    /// Removes all applicants that wait.
    pub(super) fn dismiss(&mut self) -> impl Iterator<Item = RequestId> + use<W> {
        core::mem::take(&mut self.queues).into_values().flatten().map(|applicant| applicant.id)
    }

    pub(super) fn begun(&mut self, id: RequestId, tx: TxId) {
        self.open.extend(self.beginning.remove(&id).map(|holding| (tx, holding)));
    }

    pub(super) fn refused(&mut self, id: RequestId) {
        let Some(holding) = self.beginning.remove(&id) else { return };
        for slot in holding.slots {
            free(&mut self.places, slot, &holding.class);
        }
    }

    /// Notes that `tx` is decided. It will prepare no further branch, so `release` may now free its permits.
    pub(super) fn decided(&mut self, tx: TxId) {
        if let Some(holding) = self.open.get_mut(&tx) {
            holding.is_decided = true;
        }
    }

    /// If `tx` is decided, releases its permits at the resources where `has_branch` says that its branch is
    /// gone.
    pub(super) fn release(&mut self, tx: TxId, has_branch: impl Fn(Slot) -> bool) {
        let Some(holding) = self.open.get_mut(&tx).filter(|holding| holding.is_decided) else { return };
        let ended: Vec<Slot> = holding.slots.iter().copied().filter(|slot| !has_branch(*slot)).collect();
        for slot in ended {
            holding.slots.remove(&slot);
            free(&mut self.places, slot, &holding.class);
        }
        if holding.slots.is_empty() {
            self.open.remove(&tx);
        }
    }

    /// Drops the limit of a resource that was written off. Transactions that were queued for it can then
    /// proceed to the coordinator, which refuses them.
    pub(super) fn remove(&mut self, slot: Slot) {
        self.places.remove(&slot);
        self.open.retain(|_, holding| {
            holding.slots.remove(&slot);
            !holding.slots.is_empty()
        });
    }

    /// The first resource that cannot give `class` another permit, and that resource's limit.
    fn bottleneck(&self, class: &Class) -> Option<(Slot, usize)> {
        class.iter().find_map(|node| {
            let slot = Slot::of(*node)?;
            let places = self.places.get(&slot)?;
            let inherited = self.inherited.get(&slot).map_or(0, BTreeSet::len);
            let vacant = places.limit.saturating_sub(places.taken.values().sum()).saturating_sub(inherited);
            let own = places.taken.get(class).copied().unwrap_or(0);
            (own >= vacant).then_some((slot, places.limit))
        })
    }

    fn take_places(&mut self, id: RequestId, class: Class) {
        let mut slots = BTreeSet::new();
        for slot in class.iter().filter_map(|node| Slot::of(*node)) {
            if let Some(places) = self.places.get_mut(&slot)
                && slots.insert(slot)
            {
                *places.taken.entry(class.clone()).or_default() += 1;
            }
        }
        if !slots.is_empty() {
            self.beginning.insert(id, Holding { class, slots, is_decided: false });
        }
    }
}

fn free(places: &mut BTreeMap<Slot, Places>, slot: Slot, class: &Class) {
    let Some(Places { taken, .. }) = places.get_mut(&slot) else { return };
    match taken.get_mut(class) {
        Some(count) if *count > 1 => *count -= 1,
        _ => drop(taken.remove(class)),
    }
}
