//! Registration keeps a node whose disk was wiped or replaced out of elections and replication. Such a node
//! has forgotten its votes and entries, so it could vote twice in a term, or help to elect a leader that
//! lacks a committed entry. `docs/learn/decisions.md` discusses the design.
//!
//! The rules are:
//! - Each *store*, the durable state on one disk, has a random id that is generated in the node's first step.
//! - A voter records one store id for each node, and rejects any other.
//! - A node takes part only once every other voter has recorded its id and it has recorded theirs, all of it
//!   durably.
//!
//! So all nodes of a cluster must be up for its first start. If a disk is wiped before registration is
//! complete, the other nodes do not wait forever for the lost store. They reject the node's new store, but
//! accept its replies in the name of the old one (see `on_register`).
//!
//! Why this is enough: if a node has ever taken part, every other voter had recorded its store id. So every
//! voter that still has its disk rejects a second store of that node.
//!
//! Registration is part of Raft and not of a driver, so that the model checker covers it. The id is generated
//! in the first step and not when the directory is created, so that copies of an unused directory get
//! different ids.
//!
//! **A node id is bound to one store forever.** A vote on disk names only a node id. If two stores shared
//! that id, both could win the same term, because a voter would take the second request for a duplicate of
//! the first.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};
use core::ops::Deref;

use super::{
    Cell, Config, FailedCampaigns, Member, Message, Notice, Payload, Raft, Rejection, Role, STORES, Timer,
    reject,
};
use crate::durable::{IDENTITY, Identity, Record};
use crate::id::{NodeId, id};
use crate::machine::Context;
use crate::quorum::SlotSet;

id!(
    /// The id of one node's store: the durable state from its creation to its loss. Drawn at random.
    StoreId(u64),
    "store-"
);

/// The store ids of the voters, as recorded by one of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on disk")]
pub struct Stores {
    /// Whether all voters know each other's stores, as far as this one can tell. Until then it takes part in nothing.
    pub registered: bool,
    /// The known store of each voter. The node's own is there from its first step on.
    pub ids: BTreeMap<NodeId, StoreId>,
}

impl Stores {
    /// The stores of a test cluster that skips registration. Every node has the default id 0, and not a
    /// random one.
    pub(super) fn of_formed_cluster(config: &Config, me: NodeId) -> Self {
        let nodes = config.voters.iter().chain([&me]);
        let ids = nodes.map(|node| (*node, StoreId::default())).collect();
        Self { registered: true, ids }
    }
}

/// A node's [`Stores`], with a flat copy of the ids. Each append and each reply needs one of them, and a few
/// ids are found faster in a list than in the record's tree.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(from = "Stores", into = "Stores"))]
pub(super) struct KnownStores {
    record: Stores,
    list: Vec<(NodeId, StoreId)>,
}

impl From<Stores> for KnownStores {
    fn from(record: Stores) -> Self {
        let list = record.ids.iter().map(|(node, store)| (*node, *store)).collect();
        Self { record, list }
    }
}

impl From<KnownStores> for Stores {
    fn from(known: KnownStores) -> Self {
        known.record
    }
}

impl Deref for KnownStores {
    type Target = Stores;

    fn deref(&self) -> &Stores {
        &self.record
    }
}

impl Hash for KnownStores {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.record.hash(state);
    }
}

impl Member {
    /// The first record of a new store: its cluster, its node and the voters. A later start with others is refused.
    #[must_use]
    pub fn identity_record<C>(&self) -> Record<Cell, C> {
        let owner = Identity { cluster: self.config.cluster, node: self.me };
        Record::Put { cell: IDENTITY, value: Cell::Identity { owner, voters: self.config.voters.clone() } }
    }

    /// The first records of a store in a cluster whose voters have already registered: for tests and simulations that
    /// begin with a running cluster. On a real disk they would switch off the protection of this module.
    #[must_use]
    pub fn registered_records<C>(&self) -> [Record<Cell, C>; 2] {
        let stores = Stores::of_formed_cluster(&self.config, self.me);
        [self.identity_record(), Record::Put { cell: STORES, value: Cell::Stores(stores) }]
    }
}

impl<C: Payload> Raft<C> {
    /// In the first step on a new disk, persists the disk's owner and generates its store id. This must
    /// precede all other records.
    pub(super) fn persist_identity(&mut self, cx: &mut impl Context<Self>) {
        if !self.identity_persisted {
            self.identity_persisted = true;
            cx.persist(self.config.member(self.me).identity_record());
            if let Some(stores) = self.stores.take() {
                self.persist_stores(Stores::clone(&stores), cx);
            }
        }
        if self.stores.is_none() {
            let own = StoreId((u64::from(cx.choose(u32::MAX)) << 32) | u64::from(cx.choose(u32::MAX)));
            // Two kinds of nodes skip registration. A single voter has nobody to register with. A node
            // without voters is waiting to join a cluster, and the membership entry that adds it records its
            // store id.
            let registered = self.config.voters.len() <= 1;
            self.persist_stores(Stores { registered, ids: [(self.me, own)].into() }, cx);
            self.derive_identity(cx);
        }
    }

    fn persist_stores(&mut self, stores: Stores, cx: &mut impl Context<Self>) {
        cx.persist(Record::Put { cell: STORES, value: Cell::Stores(stores.clone()) });
        self.stores = Some(Arc::new(stores.into()));
    }

    /// Asks every voter that has not yet confirmed our store id to record it. The election timer retries this
    /// with backoff.
    pub(super) fn register(&mut self, cx: &mut impl Context<Self>) {
        let Role::Registering { recorded_by, .. } = self.role else { return };
        cx.set_timer(Timer::Election, self.failed_campaigns.backoff(self.config.election_timeout));
        self.failed_campaigns.increment();
        for slot in (0..self.config.voters.len()).filter(|slot| !recorded_by.contains(*slot)) {
            self.register_with(slot, cx);
        }
    }

    /// Asks the voter at `slot` to record our store id. `send` holds the request back until the id is
    /// durable. Otherwise we could crash and generate a new id, which that voter would reject forever.
    fn register_with(&self, slot: usize, cx: &mut impl Context<Self>) {
        if let (Some(voter), Some(store)) = (self.config.voters.get(slot), self.registered_store(self.me)) {
            let receiver = self.registered_store(*voter);
            cx.send(*voter, Message::Register { store, receiver, voters: self.config.voters.clone() });
        }
    }

    pub(super) fn on_register(
        &mut self,
        from: NodeId,
        store: StoreId,
        receiver: Option<StoreId>,
        voters: &[NodeId],
        cx: &mut impl Context<Self>,
    ) {
        if from == self.me {
            return reject(from, Rejection::FromMyself, cx);
        }
        let Some(slot) = self.config.slot_of(from) else {
            return reject(from, Rejection::NotAMember, cx);
        };
        let refused = match self.registered_store(from) {
            _ if *voters != self.config.voters => Some(Rejection::OtherVoters),
            Some(known) if known != store => Some(Rejection::OtherStore),
            Some(_) => None,
            None => {
                let mut stores = self.stores().cloned().unwrap_or_default();
                stores.ids.insert(from, store);
                self.persist_stores(stores, cx);
                // The sender is evidently up, so register with it now instead of waiting for the next
                // timeout.
                if matches!(self.role, Role::Registering { recorded_by, .. } if !recorded_by.contains(slot)) {
                    self.register_with(slot, cx);
                }
                None
            }
        };
        if let Some(reason) = refused {
            reject(from, reason, cx);
        }
        // `send` holds the reply back until the sender's store id is durable here. Otherwise we could crash,
        // forget it, and record a different store for the same node.
        //
        // `receiver` is the store that the sender has recorded for us. If that is not our current store, our
        // disk was wiped, and the sender would wait forever for a reply from the lost store. So we reply in
        // that store's name. The lost store can no longer reject a second store of the sender, but that does
        // no harm, because the sender rejects our current store.
        let by = receiver.unwrap_or_else(|| self.own_store());
        cx.send(from, Message::RegisterReply { store, by, rejected: refused });
        self.try_complete_registration(cx);
    }

    /// Handles a voter's reply to our registration. A confirmation counts only if `by` is the store that we
    /// have recorded for that voter. Otherwise it may be a late reply from a store that has since been wiped,
    /// and has forgotten our id.
    pub(super) fn on_register_reply(
        &mut self,
        from: NodeId,
        by: StoreId,
        refused: Option<Rejection>,
        cx: &mut impl Context<Self>,
    ) {
        let Some(slot) = self.config.slot_of(from) else { return };
        let known = self.registered_store(from);
        let Role::Registering { recorded_by, refused_by } = &mut self.role else { return };
        match refused {
            None if known == Some(by) => recorded_by.insert(slot),
            // We have recorded no store for this voter yet, or a different one. Ask again after the next
            // timeout.
            None => {}
            Some(reason) if !refused_by.contains(slot) => {
                refused_by.insert(slot);
                // This only reports the peer's decision, so it need not wait for an fsync.
                cx.notify_immediate(Notice::NotRegistered { peer: from, reason });
            }
            // We have already reported this voter's rejection to the application.
            Some(_) => {}
        }
        self.try_complete_registration(cx);
    }

    /// Completes registration once every voter has recorded our store id, and we have recorded theirs. We
    /// need theirs before we take part, so that we can recognise a peer whose disk is wiped later.
    fn try_complete_registration(&mut self, cx: &mut impl Context<Self>) {
        let (Role::Registering { recorded_by, .. }, Some(stores)) = (&self.role, &self.stores) else {
            return;
        };
        let voters = self.config.voters.len();
        if recorded_by.len() == voters && stores.ids.len() == voters {
            let stores = Stores { registered: true, ..Stores::clone(stores) };
            self.persist_stores(stores, cx);
            self.derive_identity(cx);
            self.failed_campaigns = FailedCampaigns::default();
            self.role = Role::Follower { leader: None };
            cx.set_timer(Timer::Election, self.config.election_timeout);
        }
    }

    /// The store id that we recorded for `node` during registration. Only the founding voters and this node
    /// have one.
    #[inline]
    pub(super) fn registered_store(&self, node: NodeId) -> Option<StoreId> {
        self.stores.as_ref()?.list.iter().find(|(of, _)| *of == node).map(|(_, store)| *store)
    }

    /// Our own store id, which is generated in the first step.
    #[inline]
    pub(super) fn own_store(&self) -> StoreId {
        self.registered_store(self.me).unwrap_or_default()
    }

    /// The role in which a node starts or restarts.
    pub(super) fn first_role(&self) -> Role {
        let registered = self.stores.as_ref().is_some_and(|stores| stores.registered);
        if registered || self.config.voters.len() <= 1 {
            Role::Follower { leader: None }
        } else {
            let own = self.config.slot_of(self.me).map_or(SlotSet::EMPTY, SlotSet::of);
            Role::Registering { recorded_by: own, refused_by: SlotSet::EMPTY }
        }
    }

    /// The stores that this node has recorded; `None` before its first step.
    #[must_use]
    pub fn stores(&self) -> Option<&Stores> {
        self.stores.as_deref().map(Deref::deref)
    }

    /// Whether the node takes part in elections and replication.
    pub(super) const fn is_registered(&self) -> bool {
        !matches!(self.role, Role::Registering { .. })
    }
}
