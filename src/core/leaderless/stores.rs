//! Which store counts for each member: the founding of a cluster, emptied disks, and rebuilds.
//!
//! **Founding.** A new store counts once all other members have durably registered its id. A member registers only the first store
//! of each node. An emptied disk has another id, so every member that knew the lost store excludes it.
//!
//! **Exclusion.** A rebuilt member never knew the lost store, and would take its successor for a founder. So an exclusion is durable,
//! and a new store confirms no other until it is excluded or all members have answered it. No rebuild ends before that. With fewer
//! than W disks lost, a member that knew the lost store remains, and its answer excludes the successor.
//!
//! **A rebuild has two phases.**
//! 1. All other members replace the lost store's id. From then on they reject its messages, and open operations forget its replies.
//! 2. The new store copies the data of N - W + 1 members that count.
//!
//! An operation that counted the lost store has ended before the second phase begins. So W - 1 of the N - 1 other members have its
//! value by then, and one of them is copied. If the phases overlapped, a member could receive the value after it was copied.
//!
//! **Late messages.** A store registers and confirms only a sender that names it. So no message from before its creation has an
//! effect, and a store that it confirms knows it already. A replacement is a compare-and-swap, so a late request of an abandoned
//! rebuild cannot undo a later one.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::pace::Pace;
use super::{Body, Entry, Notice, Registers, Standing, StoreId};
use crate::Payload;
use crate::machine::Context;
use crate::quorum::SlotSet;

/// The progress of a store that does not count yet. After a crash it begins again.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Joining<K> {
    /// Whether the operator has requested a rebuild before any member has named an earlier store.
    may_replace: bool,
    /// The members that have registered this store.
    confirmed: SlotSet,
    /// The last key received from each member, and the members whose data has arrived completely.
    cursors: BTreeMap<usize, K>,
    copied: SlotSet,
    /// The members that have been asked for their data.
    paces: BTreeMap<usize, Pace>,
}

impl<K> Default for Joining<K> {
    fn default() -> Self {
        let none = SlotSet::EMPTY;
        Self {
            may_replace: false,
            confirmed: none,
            cursors: BTreeMap::new(),
            copied: none,
            paces: BTreeMap::new(),
        }
    }
}

impl<K: Payload + Ord, V: Payload> Registers<K, V> {
    pub(super) fn store_at(&self, slot: usize) -> Option<StoreId> {
        self.membership.stores.get(slot).copied().flatten()
    }

    /// Registers `store` for the member at `slot`, if `expected` is registered now.
    pub(super) fn register(
        &mut self,
        slot: usize,
        expected: Option<StoreId>,
        store: StoreId,
        cx: &mut impl Context<Self>,
    ) {
        if let Some(registered) = self.membership.stores.get_mut(slot).filter(|it| **it == expected) {
            *registered = Some(store);
            self.operations.values_mut().for_each(|operation| operation.uncount(slot));
            self.persist_membership(cx);
        }
    }

    pub(super) fn rebuild(&mut self, cx: &mut impl Context<Self>) {
        match self.membership.standing {
            Standing::New => self.joining.may_replace = true,
            Standing::Excluded => self.set_standing(Standing::Rebuilding, cx),
            Standing::Rebuilding | Standing::Counting => return,
        }
        self.join(cx);
    }

    /// Sends the requests that this store still needs answers to, or makes it count.
    pub(super) fn join(&mut self, cx: &mut impl Context<Self>) {
        if matches!(self.membership.standing, Standing::Counting | Standing::Excluded) {
            return;
        }
        if !self.is_confirmed() {
            self.others(self.joining.confirmed).for_each(|slot| self.send_join(slot, None, cx));
        } else if self.membership.standing == Standing::Rebuilding && !self.has_copied_enough() {
            self.others(self.joining.copied).for_each(|slot| self.ask_for_data(slot, cx));
        } else {
            self.joining = Joining::default();
            self.set_standing(Standing::Counting, cx);
            for sequence in Vec::from_iter(self.operations.keys().copied()) {
                self.query(sequence, cx);
            }
        }
    }

    /// The store `asker` of the member at `slot` asks to be registered. It takes this node's store for `receiver`.
    pub(super) fn on_join(
        &mut self,
        slot: usize,
        asker: StoreId,
        receiver: Option<StoreId>,
        replaces: Option<StoreId>,
        cx: &mut impl Context<Self>,
    ) {
        if receiver != Some(self.membership.store) {
            self.introduce(slot, asker, cx);
        } else if !self.awaits_answers() {
            self.register(slot, replaces, asker, cx);
            self.send_known(slot, asker, self.store_at(slot), cx);
        }
    }

    /// Tells `asker` the id of this store, and of an earlier store of its own node. That confirms nothing.
    pub(super) fn introduce(&self, slot: usize, asker: StoreId, cx: &mut impl Context<Self>) {
        self.send_known(slot, asker, self.store_at(slot).filter(|it| *it != asker), cx);
    }

    /// The store `store` of the member at `slot` has `registered` for this node.
    pub(super) fn on_known(
        &mut self,
        slot: usize,
        store: StoreId,
        registered: Option<StoreId>,
        cx: &mut impl Context<Self>,
    ) {
        let has_awaited = self.awaits_answers();
        if self.membership.standing == Standing::New
            && registered.is_some_and(|it| it != self.membership.store)
        {
            // Durable before the answer is registered: after a crash, the store would otherwise look like a founder.
            let standing = if self.joining.may_replace { Standing::Rebuilding } else { Standing::Excluded };
            self.set_standing(standing, cx);
        }
        self.register(slot, None, store, cx);
        if has_awaited && !self.awaits_answers() {
            // The members repeat at once the requests that this store has ignored.
            for other in self.others(SlotSet::EMPTY) {
                if let Some(asker) = self.store_at(other) {
                    self.introduce(other, asker, cx);
                }
            }
        }
        if self.store_at(slot) != Some(store) || self.joining.confirmed.contains(slot) {
            return;
        }
        if registered == Some(self.membership.store) {
            self.joining.confirmed.insert(slot);
            if self.is_confirmed() {
                self.join(cx);
            }
        } else if registered.is_none() || self.membership.standing == Standing::Rebuilding {
            self.send_join(slot, registered, cx);
        }
    }

    pub(super) fn on_chunk(
        &mut self,
        slot: usize,
        after: Option<&K>,
        entries: Vec<Entry<K, V>>,
        is_last: bool,
        cx: &mut impl Context<Self>,
    ) {
        let is_next = after == self.joining.cursors.get(&slot) && !self.joining.copied.contains(slot);
        if self.membership.standing != Standing::Rebuilding || !is_next {
            return;
        }
        self.joining.cursors.extend(entries.last().map(|entry| (slot, entry.key.clone())));
        for Entry { key, version } in entries {
            self.store(key, version, cx);
        }
        if !is_last {
            if let Some(pace) = self.joining.paces.get_mut(&slot) {
                pace.on_chunk(&self.config);
            }
            return self.send_copy(slot, cx);
        }
        self.joining.copied.insert(slot);
        if self.has_copied_enough() {
            self.join(cx);
        }
    }

    /// Whether a member that has not answered yet may know an earlier store of this node.
    fn awaits_answers(&self) -> bool {
        self.membership.standing == Standing::New
            && self.others(SlotSet::EMPTY).any(|slot| self.store_at(slot).is_none())
    }

    fn is_confirmed(&self) -> bool {
        self.others(self.joining.confirmed).next().is_none()
    }

    /// With W = 1, which promises nothing about lost disks, all other members are enough.
    fn has_copied_enough(&self) -> bool {
        let needed = (self.members().len() + 1).saturating_sub(self.membership.quorums.write.max(2));
        self.joining.copied.len() >= needed
    }

    fn set_standing(&mut self, standing: Standing, cx: &mut impl Context<Self>) {
        self.membership.standing = standing;
        self.persist_membership(cx);
        cx.notify(Notice::Status(self.status()));
    }

    fn send_join(&self, slot: usize, replaces: Option<StoreId>, cx: &mut impl Context<Self>) {
        let quorums = self.membership.quorums.clone();
        self.send(slot, Body::Join { quorums, receiver: self.store_at(slot), replaces }, cx);
    }

    fn send_known(
        &self,
        slot: usize,
        asker: StoreId,
        registered: Option<StoreId>,
        cx: &mut impl Context<Self>,
    ) {
        self.send(slot, Body::Known { quorums: self.membership.quorums.clone(), asker, registered }, cx);
    }

    /// Asks the member at `slot` for the first time, or again if its chunk is overdue.
    fn ask_for_data(&mut self, slot: usize, cx: &mut impl Context<Self>) {
        let is_first = !self.joining.paces.contains_key(&slot);
        let pace = self.joining.paces.entry(slot).or_insert(Pace::FIRST);
        if is_first || pace.on_expiry(&self.config) {
            self.send_copy(slot, cx);
        }
    }

    fn send_copy(&self, slot: usize, cx: &mut impl Context<Self>) {
        self.send(slot, Body::Copy { after: self.joining.cursors.get(&slot).cloned() }, cx);
    }
}
