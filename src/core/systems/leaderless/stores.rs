//! Tracks which store represents each member. A member that has lost its disk has forgotten the writes that
//! it acknowledged, so its new, empty store must not *count* toward quorums until it has been rebuilt.
//!
//! **Founding.** A new store counts once all other members have durably *registered* its random id and have
//! confirmed that. A member registers only the first store that it sees for each node. An emptied disk has
//! another id, so every member that knew the lost store answers with the old id, which *excludes* the new
//! store.
//!
//! **Exclusion.** A member that was itself rebuilt may never have known the lost store, and would confirm the
//! new one as a founder. If all other members were rebuilt, the empty store could then count. Two rules
//! prevent that. First, an exclusion is durable, so later confirmations cannot undo it. Second, a new store
//! confirms no other store until it has learned of its predecessor or all members have answered it, so no
//! rebuild can finish before that. With fewer than W disks lost, some member that knew the lost store
//! therefore remains, and its answer excludes the new one.
//!
//! **A rebuild has two phases.**
//! 1. All other members replace the lost store's id. From then on they reject its messages, and open operations forget its replies.
//! 2. The new store copies the data of N - W + 1 members that count.
//!
//! Any operation that counted the lost store toward its quorum has finished before the second phase begins.
//! By then, W - 1 of the other N - 1 members have its value, so we copy from at least one of them. If the
//! phases overlapped, a member could receive the value only after we had copied its data.
//!
//! **Late messages.** A store registers and confirms a sender only if the request names that store's id. So a
//! message from before the store was created has no effect, and any store that it confirms already knows it.
//! Replacing a registration is a compare-and-swap, so a delayed request from an abandoned rebuild cannot undo
//! a later rebuild.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::pace::Pace;
use super::{Body, Entry, Notice, Registers, Standing, StoreId};
use crate::Payload;
use crate::machine::Context;
use crate::quorum::SlotSet;

/// The progress of a store that does not count toward quorums yet. This is not durable, so it starts over
/// after a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Joining<K> {
    /// Whether the operator has requested a rebuild while we were still `New`. If a member then reports an
    /// earlier store of ours, we start rebuilding instead of becoming `Excluded`.
    may_replace: bool,
    /// The members that have registered this store.
    confirmed: SlotSet,
    /// The last key that we have received from each member. `copied` has the members whose data has arrived
    /// completely.
    cursors: BTreeMap<usize, K>,
    copied: SlotSet,
    /// The retransmission state for each member that we have asked for its data.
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

    /// A compare-and-swap: registers `store` for the member at `slot`, if `expected` is what we have
    /// registered now.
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

    /// Advances a store that does not count yet. It first asks all members to register it, then copies their
    /// data if it is rebuilding, and finally starts to count toward quorums.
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
        }
    }

    /// Handles a request from the member at `slot` to register its store `asker`. `receiver` is the id that
    /// the sender believes our own store to have.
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

    /// Answers a `Join` without confirming the registration. The answer tells `asker` the id of our store,
    /// and the id of an earlier store of the asker's node if we know one.
    pub(super) fn introduce(&self, slot: usize, asker: StoreId, cx: &mut impl Context<Self>) {
        self.send_known(slot, asker, self.store_at(slot).filter(|it| *it != asker), cx);
    }

    /// Handles an answer to our `Join`. `store` is the store of the member at `slot`, and `registered` is the
    /// id that it has registered for our node.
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
            // The member knows an earlier store of this node, so we have lost data. Persist that before we
            // register the member below, which records that it has answered. If a crash kept only the
            // registration, we would no longer wait for this answer. We could then confirm the rebuilds of
            // all members that knew the earlier store, and end up counting as a founder.
            let standing = if self.joining.may_replace { Standing::Rebuilding } else { Standing::Excluded };
            self.set_standing(standing, cx);
        }
        self.register(slot, None, store, cx);
        if has_awaited && !self.awaits_answers() {
            // We have ignored the other members' `Join` requests while we were waiting for answers. Send each
            // an answer now, which makes it retry immediately instead of at its next timeout.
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

    /// Whether our store is new and some member has not answered yet. That member may know an earlier store
    /// of this node, so we confirm no other store until then (see the module header).
    fn awaits_answers(&self) -> bool {
        self.membership.standing == Standing::New
            && self.others(SlotSet::EMPTY).any(|slot| self.store_at(slot).is_none())
    }

    fn is_confirmed(&self) -> bool {
        self.others(self.joining.confirmed).next().is_none()
    }

    /// Whether we have copied from N - W + 1 members, which must include one that has each acknowledged
    /// write. With W = 1 that would be N, so we settle for all the others; that setting promises nothing
    /// about lost disks.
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

    /// Requests the next chunk from the member at `slot`, if we have not asked it yet or its answer is
    /// overdue.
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
