//! Cluster identity: clusters that were formed separately reject each other, although their cluster ids and node ids are
//! equal. They meet when an address is reused, or when a node is started on a directory of another cluster.
//!
//! There are two checks. Both only drop messages, which is always safe.
//! - **A leader addresses a store.** The upper half of the session in an append, a heartbeat or a snapshot is that of the
//!   receiver's store id. Every leader of the receiver's cluster knows this id, and no other does. Each step checks it.
//! - **A sender shows its [`Origin`]**: its store, and the identity of its cluster. The transport carries the origin beside
//!   the message, and calls [`Machine::admit_message`](crate::machine::Machine::admit_message). This covers all messages.
//!
//! | a node of | gets the identity |
//! |---|---|
//! | a new cluster | at the end of registration, from the store ids of the voters |
//! | a cluster without one | from a committed entry, which the leader appends once all members show an origin |
//! | either, if it joins or lags | from a sender that is certainly a member, or with a snapshot |
//!
//! Nodes of an earlier release have no origin. A node with an identity admits only those that reply with a recorded store.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use super::{
    Cell, EntryPayload, LINEAGE, Message, Payload, Position, Raft, Rejection, Role, StoreId, Term, reject,
};
use crate::durable::Record;
use crate::id::NodeId;
use crate::machine::{Context, Origin};
use crate::quorum::MAX_NODES;

/// The bits of a session in a message that name the receiver's store. All are 0 if the sender names none.
pub(super) const STORE_BITS: u64 = u64::MAX << 32;

/// The identity of a node's cluster, and what the node knows about the origins of senders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Lineage {
    identity: Option<u64>,
    /// The identity that was emitted to disk. The next step emits a different one before its other records.
    pub(super) emitted: Option<u64>,
    /// Whether the latest admitted message of a member had an origin.
    has_origin: BTreeMap<NodeId, bool>,
    /// The senders that were reported. Each is reported once.
    reported: BTreeSet<NodeId>,
    /// The refusal that the next step reports.
    to_report: Option<(NodeId, Rejection)>,
    /// The refused sender that the next step challenges.
    to_challenge: Option<NodeId>,
}

impl Lineage {
    pub(super) fn recovered(identity: Option<u64>) -> Self {
        Self { identity, emitted: identity, ..Self::default() }
    }

    /// Whether the next step has anything to emit.
    #[inline]
    pub(super) fn has_effects(&self) -> bool {
        self.emitted != self.identity || self.to_report.is_some() || self.to_challenge.is_some()
    }

    fn adopt(&mut self, identity: u64) {
        if self.identity.replace(identity).is_none() {
            // Until now, senders without an origin were admitted without proof.
            self.has_origin.clear();
        }
    }

    fn report(&mut self, from: NodeId, reason: Rejection) {
        if self.reported.len() > MAX_NODES {
            self.reported.clear();
        }
        if self.to_report.is_none() && self.reported.insert(from) {
            self.to_report = Some((from, reason));
        }
    }
}

#[cfg(feature = "check")]
impl crate::id::Permute for Lineage {
    fn permute(&mut self, by: &crate::id::Permutation<'_>) {
        self.has_origin = self.has_origin.iter().map(|(node, shown)| (by.apply(*node), *shown)).collect();
        self.reported.permute(by);
        self.to_report.permute(by);
        self.to_challenge.permute(by);
    }
}

impl<C: Payload> Raft<C> {
    /// The random number that distinguishes this node's cluster from all others, once the node knows it.
    #[must_use]
    pub const fn cluster_identity(&self) -> Option<u64> {
        self.lineage.identity
    }

    /// Whether a message may be stepped. `message` is `None` for a message of a machine around this one.
    pub(crate) fn admit_sender(
        &mut self,
        from: NodeId,
        origin: Option<Origin>,
        message: Option<&Message<C>>,
    ) -> bool {
        let recorded = self.membership().slot_of(from).and_then(|slot| self.recorded_store(slot, from));
        let is_member = match (message, origin) {
            _ if from == self.me => return true,
            (Some(Message::RegisterReply { store, .. }), _)
                if !self.is_registered() && *store == self.own_store() =>
            {
                true
            }
            // The step checks these itself, and replies to them.
            (Some(Message::Register { .. } | Message::RegisterReply { .. }), _) => return true,
            _ if !self.is_registered() => return false,
            (Some(message), _) if self.is_for_other_store(message) => return true,
            (_, Some(origin)) => self.admit_origin(origin, recorded, message),
            (_, None) => {
                self.lineage.identity.is_none()
                    || self.lineage.has_origin.get(&from) == Some(&false)
                    || message
                        .and_then(Message::store)
                        .is_some_and(|store| store.0 != 0 && recorded == Some(store))
            }
        };
        if !is_member {
            self.refuse_sender(from, origin, recorded, message);
            return false;
        }
        if self.lineage.has_origin.insert(from, origin.is_some()).is_none() {
            let members = alloc::sync::Arc::clone(self.membership());
            self.lineage.has_origin.retain(|node, _| members.slot_of(*node).is_some());
        }
        // A challenge has delivered its origin. Only a node of an earlier release must reply to it.
        !matches!(message, Some(Message::RequestVote { term: Term(0), .. }))
    }

    /// Whether a sender with this origin is admitted. Adopts its identity if that is certainly the right one.
    fn admit_origin(
        &mut self,
        origin: Origin,
        recorded: Option<StoreId>,
        message: Option<&Message<C>>,
    ) -> bool {
        let own = self.lineage.identity;
        if own.is_some() && own == origin.cluster {
            return true;
        }
        let (addressee, own_bits) = (message.and_then(Message::addressee), self.own_store().0 & STORE_BITS);
        let is_recorded = recorded == Some(StoreId(origin.store));
        let is_empty = self.last().index.0 == 0;
        // Default store ids prove nothing. Nor does the address, if an operator has added a store with another cluster's log.
        let is_addressed = own_bits != 0 && addressee == Some(own_bits);
        let is_proven = (is_recorded && origin.store != 0)
            || (is_addressed && (own.is_none() || origin.cluster.is_none() || is_empty))
            || self.log.memberships().identity().is_some_and(|(_, logged)| origin.cluster == Some(logged));
        let is_plausible = if own.is_some() {
            // A member that lacks the entry with the identity cannot be elected, but it must be able to reply.
            is_recorded && origin.cluster.is_none() && message.is_some_and(Message::is_reply)
        } else {
            (is_recorded || recorded.is_none())
                && addressee.is_none_or(|bits| bits == own_bits)
                && !self.waits_to_join()
        };
        // Voters derive different identities if a disk was emptied during their registration. Then the leader's counts.
        let leads = addressee.is_some() && message.is_some_and(|message| message.term() >= self.term);
        let replaces_log = leads && matches!(message, Some(Message::InstallSnapshot { .. }));
        if let Some(identity) = origin.cluster
            && ((is_proven && (own.is_none() || leads)) || (is_plausible && replaces_log))
        {
            self.lineage.adopt(identity);
        }
        is_proven || is_plausible
    }

    fn waits_to_join(&self) -> bool {
        let is_new = self.last().index.0 == 0 && self.lineage.identity.is_none();
        is_new && self.own_store().0 & STORE_BITS != 0 && self.config.voters.is_empty()
    }

    fn refuse_sender(
        &mut self,
        from: NodeId,
        origin: Option<Origin>,
        recorded: Option<StoreId>,
        message: Option<&Message<C>>,
    ) {
        // A node that waits to join cannot recognise its own cluster before a leader has addressed it.
        if self.waits_to_join() && message.and_then(Message::addressee).is_none() {
            return;
        }
        let is_anonymous = origin.is_none_or(|origin| origin.cluster.is_none());
        let names_store = message.and_then(Message::store).is_some();
        if is_anonymous && !names_store && self.lineage.identity.is_some() {
            self.lineage.to_challenge = Some(from);
        }
        let is_other_store = is_anonymous && names_store && recorded.is_some();
        self.lineage
            .report(from, if is_other_store { Rejection::OtherStore } else { Rejection::OtherCluster });
    }

    /// Emits the effects of earlier decisions: admission itself has none.
    #[cold]
    pub(super) fn emit_lineage(&mut self, cx: &mut impl Context<Self>) {
        if self.lineage.emitted != self.lineage.identity
            && let Some(identity) = self.lineage.identity
        {
            self.lineage.emitted = Some(identity);
            cx.persist(Record::Put { cell: LINEAGE, value: Cell::Lineage(identity) });
        }
        if let Some((from, reason)) = self.lineage.to_report.take() {
            reject(from, reason, cx);
        }
        if let Some(to) = self.lineage.to_challenge.take() {
            // Term 0 elects nobody. A member that lags learns the identity, and one without an origin replies with its store.
            cx.send_immediate(
                to,
                Message::RequestVote { term: Term(0), last: Position::default(), transfer: false },
            );
        }
    }

    /// The bits of a session that address the store of the member at `slot`.
    pub(super) fn address_of(&self, slot: usize) -> u64 {
        let member = self.membership().members().get(slot);
        member
            .and_then(|member| self.recorded_store(slot, member.node))
            .map_or(0, |store| store.0 & STORE_BITS)
    }

    pub(crate) fn is_for_other_store(&self, message: &Message<C>) -> bool {
        message.addressee().is_some_and(|bits| bits != 0 && bits != self.own_store().0 & STORE_BITS)
    }

    /// Rejects a leader that addresses another store. The reply names this one, so that the leader reports it too.
    pub(super) fn reject_leader(&mut self, from: NodeId, cx: &mut impl Context<Self>) {
        self.lineage.report(from, Rejection::OtherCluster);
        self.emit_lineage(cx);
        let (store, promise) = (self.own_store(), Duration::ZERO);
        cx.send_immediate(
            from,
            Message::HeartbeatReply { term: Term(0), store, round: 0, promise, priority: 0 },
        );
    }

    fn shows_origin(&self, node: NodeId) -> bool {
        node == self.me || self.lineage.has_origin.get(&node) == Some(&true)
    }

    /// Derives the identity of a new cluster from the random store ids of its voters, if all of them support identities.
    pub(super) fn derive_identity(&mut self, cx: &mut impl Context<Self>) {
        let identity = self.config.voters.iter().try_fold(0_u64, |mixed, voter| {
            let store = self.registered_store(*voter).filter(|_| self.shows_origin(*voter))?;
            Some(mixed.rotate_left(7) ^ store.0)
        });
        if let Some(identity @ 1..) = identity {
            self.lineage.adopt(identity);
            self.emit_lineage(cx);
        }
    }

    /// Appends an identity if the cluster has none, and all members can read the entry. Returns whether it did.
    ///
    /// A leader has every committed entry, or has received the identity with a snapshot. So at most one is ever committed.
    pub(super) fn propose_identity(&mut self, cx: &mut impl Context<Self>) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let timeout = self.config.election_timeout.max;
        let mut peers = self.membership().members().iter().zip(&leader.progress);
        let is_due = self.lineage.identity.is_none()
            && self.log.memberships().identity().is_none()
            && !self.lineage.has_origin.is_empty()
            && cx.can_draw()
            && self.check_change_allowed().is_ok()
            && peers.all(|(member, peer)| {
                let supports = self.shows_origin(member.node)
                    && peer.contact.has_replied
                    && peer.contact.silence(cx.now()) <= timeout;
                supports || member.node == self.me || peer.is_retired
            });
        if is_due {
            let identity = (u64::from(cx.choose(u32::MAX)) << 32) | u64::from(cx.choose(u32::MAX));
            // Gathered proposals keep the indices that were predicted for them.
            self.append_gathered(cx);
            self.append_as_leader(EntryPayload::Identity(identity), cx);
        }
        is_due
    }

    /// Persists the identity in the log once it is committed, before a snapshot can replace the entry.
    pub(super) fn commit_identity(&mut self, cx: &mut impl Context<Self>) {
        if let Some((index, identity)) = self.log.memberships().identity()
            && index <= self.commit
            && self.lineage.identity.is_none()
        {
            self.lineage.adopt(identity);
            self.emit_lineage(cx);
        }
    }
}
