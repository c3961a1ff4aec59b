//! Registration: a node whose disk was emptied or replaced is kept out of elections and replication.
//!
//! `docs/learn/decisions.md` has the reason. The rules are:
//! - Each store (disk) has a random id, drawn in the node's first step.
//! - A voter records one store id for each node, and refuses every other.
//! - A node takes part only once every other voter has recorded its id and it has recorded theirs, all of it durably.
//!
//! So the first start of a cluster needs all of its nodes, once. If a disk is emptied before that, the others do not wait
//! for the lost store: its successor, which they refuse, answers for it.
//!
//! Why this is enough: if a node ever took part, each other voter had recorded its id, or has lost its disk since. So a
//! second store of this node is refused by every voter that kept its disk.
//!
//! Registration is part of Raft and not of a driver, so the checker tests it. The id is not drawn when the directory is
//! created, so a copy of an unused directory gets another one.
//!
//! **A node id never changes its store.** A vote on disk names only a node. Two stores under one node id could both win
//! a term, because a voter would take the second request for a repetition.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;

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
    StoreId(u64), "store-"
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
    /// The stores of a cluster whose voters have already registered. All have the same id, which no store on a real
    /// disk has.
    pub(super) fn of_formed_cluster(config: &Config, me: NodeId) -> Self {
        let nodes = config.voters.iter().chain([&me]);
        let ids = nodes.map(|node| (*node, StoreId::default())).collect();
        Self { registered: true, ids }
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
    /// Persists the identity and the stores before any other record.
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
            // A single voter has nobody to register with, and a node that joins a cluster is added with its store.
            let registered = self.config.voters.len() <= 1;
            self.persist_stores(Stores { registered, ids: [(self.me, own)].into() }, cx);
            self.derive_identity(cx);
        }
    }

    fn persist_stores(&mut self, stores: Stores, cx: &mut impl Context<Self>) {
        cx.persist(Record::Put { cell: STORES, value: Cell::Stores(stores.clone()) });
        self.stores = Some(Arc::new(stores));
    }

    /// Asks every voter that has not recorded this node's store to do so. Repeated after each timeout.
    pub(super) fn register(&mut self, cx: &mut impl Context<Self>) {
        let Role::Registering { recorded_by, .. } = self.role else { return };
        cx.set_timer(Timer::Election, self.failed_campaigns.backoff(self.config.election_timeout));
        self.failed_campaigns.increment();
        for slot in (0..self.config.voters.len()).filter(|slot| !recorded_by.contains(*slot)) {
            self.register_with(slot, cx);
        }
    }

    /// Sends the request once the store's id is durable. A node that forgot its id in a crash would be refused for
    /// ever.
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
                let mut stores = self.stores.as_deref().cloned().unwrap_or_default();
                stores.ids.insert(from, store);
                self.persist_stores(stores, cx);
                // The other node is up: ask it now, not after the next timeout.
                if matches!(self.role, Role::Registering { recorded_by, .. } if !recorded_by.contains(slot)) {
                    self.register_with(slot, cx);
                }
                None
            }
        };
        if let Some(reason) = refused {
            reject(from, reason, cx);
        }
        // The reply waits for the record to be durable. A voter that forgot it could record another store of the same
        // node.
        // If the sender has recorded an earlier store of this node, that one is lost. This node answers for it, since the
        // sender would wait for ever. It does not matter that the earlier store cannot refuse another store of the sender:
        // the sender refuses this node's present store.
        let by = receiver.unwrap_or_else(|| self.own_store());
        cx.send(from, Message::RegisterReply { store, by, rejected: refused });
        self.try_complete_registration(cx);
    }

    /// Handles a voter's reply to this node's registration. It counts only if it names the voter's recorded store: a reply
    /// of an earlier store may arrive late, and that store has lost its records.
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
            // The next timeout asks again.
            None => {}
            Some(reason) if !refused_by.contains(slot) => {
                refused_by.insert(slot);
                cx.notify_immediate(Notice::NotRegistered { peer: from, reason });
            }
            // The application was notified before.
            Some(_) => {}
        }
        self.try_complete_registration(cx);
    }

    /// Completes the registration once every voter has recorded this node's store, and this node theirs. Both are
    /// needed, so that a voter that takes part recognises an emptied disk.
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

    /// The store that registration has recorded for a voter of the first members.
    pub(super) fn registered_store(&self, node: NodeId) -> Option<StoreId> {
        self.stores.as_ref().and_then(|stores| stores.ids.get(&node)).copied()
    }

    /// This node's store, which has an id from the first step on.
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
        self.stores.as_deref()
    }

    /// Whether the node takes part in elections and replication.
    pub(super) const fn is_registered(&self) -> bool {
        !matches!(self.role, Role::Registering { .. })
    }
}
