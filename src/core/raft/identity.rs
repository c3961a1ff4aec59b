//! Cluster identity: makes separately formed clusters reject each other's messages, even if their configured
//! cluster ids and node ids are equal. Such clusters meet when an address is reused, or when a node is
//! started on a directory of another cluster. The *identity* is a random number that all nodes of one cluster
//! share.
//!
//! There are two checks. Both only drop messages, which is always safe in Raft.
//! - **A leader addresses the receiver's store.** In an append, a heartbeat or a snapshot chunk, the upper
//!   half of the `session` field is the upper half of the receiver's store id (see `stores.rs`). Only leaders
//!   of the receiver's own cluster know that id. `step` checks it.
//! - **A sender shows its [`Origin`]**: its store id, and the identity of its cluster. The transport carries
//!   the origin beside the message, and calls
//!   [`Machine::admit_message`](crate::machine::Machine::admit_message). This covers all messages.
//!
//! The founding voters of a new cluster derive the identity from their store ids at the end of registration.
//! A cluster that was formed without an identity gets one from a log entry, which the leader appends once all
//! members have shown an origin. A node that joins or lags adopts the identity from a sender that is provably
//! a member, or along with a snapshot.
//!
//! Nodes of an earlier release send no origin. A node that has an identity admits such a sender only after it
//! has replied with its recorded store id. To prompt that reply, the node sends a *challenge*: a
//! `RequestVote` for term 0.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use super::append::LeaderSession;
use super::{
    Cell, EntryPayload, LINEAGE, Message, Payload, Position, Raft, Rejection, Role, StoreId, Term, reject,
};
use crate::durable::Record;
use crate::id::NodeId;
use crate::machine::{Context, Origin};
use crate::quorum::MAX_NODES;

/// The bits of a message's `session` field that hold the upper half of the receiver's store id. They are all
/// 0 if the leader does not know that id.
pub(super) const STORE_BITS: u64 = u64::MAX << 32;

/// The identity of our cluster, and the state for admitting senders. `admit_message` cannot emit effects, so
/// it leaves them here for the next step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Lineage {
    identity: Option<u64>,
    /// The identity in the last record that we emitted, which may not be durable yet. If `identity` differs,
    /// the next step persists it before anything that depends on the admitted message.
    pub(super) emitted: Option<u64>,
    /// For each member, whether its latest admitted message had an origin. False means that it runs an
    /// earlier release.
    has_origin: BTreeMap<NodeId, bool>,
    /// The rejected senders that we have already reported to the application, so that each is reported only
    /// once.
    reported: BTreeSet<NodeId>,
    /// A rejected sender that the next step reports to the application.
    to_report: Option<(NodeId, Rejection)>,
    /// A rejected sender that the next step challenges to prove its membership (see the module header).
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
            // Until now we did not know our cluster's identity, so we admitted senders that showed no
            // `Origin` (nodes of an earlier release) without any check. `has_origin` records those members as
            // `false`, and `admit_sender` keeps admitting a member with such an entry. Clear the map, so that
            // they have to prove their membership now.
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

    /// Whether a message from `from` may be passed to `step`. `message` is `None` if it is not a Raft
    /// message, but belongs to a machine that embeds this one.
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
            // Let these through, because `step` checks their store ids itself, and must be able to reply with
            // a rejection.
            (Some(Message::Register { .. } | Message::RegisterReply { .. }), _) => return true,
            _ if !self.is_registered() => return false,
            // `step` drops this message, and tells the leader about the mismatch (see `reject_leader`).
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
        // A `RequestVote` for term 0 is a challenge. All we needed from it was its origin, which was handled
        // above, so drop it. Only nodes of an earlier release, which lack this code, reply to it.
        !matches!(message, Some(Message::RequestVote { term: Term(0), .. }))
    }

    /// Whether to admit a sender with this origin. May also adopt the sender's cluster identity.
    ///
    /// A sender that shows our own identity is admitted. So is one that is *proven* to be in our cluster: it
    /// has the store id that we recorded for it, addresses our store, or shows the identity in our log. Where
    /// no proof is possible, it is enough that the sender is *plausible*: nothing contradicts its membership.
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
        // A match of store ids proves nothing if they are the default 0. Being addressed by our store id is
        // not proof either if we have a log and a different identity, because an operator may have added our
        // store to the wrong cluster.
        let is_addressed = own_bits != 0 && addressee == Some(own_bits);
        let is_proven = (is_recorded && origin.store != 0)
            || (is_addressed && (own.is_none() || origin.cluster.is_none() || is_empty))
            || self.log.memberships().identity().is_some_and(|(_, logged)| origin.cluster == Some(logged));
        let is_plausible = if own.is_some() {
            // This matters only for a member with the default store id 0, which `is_proven` cannot recognise.
            // It shows no identity until it has the identity entry. We admit its replies, or it could never
            // catch up. We need not admit its requests, because it cannot be elected without that entry.
            is_recorded && origin.cluster.is_none() && message.is_some_and(Message::is_reply)
        } else {
            (is_recorded || recorded.is_none())
                && addressee.is_none_or(|bits| bits == own_bits)
                && !self.waits_to_join()
        };
        // Adopt the identity of a proven sender if we have none. A proven leader's identity even replaces
        // ours, because founding voters can derive different ones if a disk was wiped during registration. A
        // merely plausible leader's identity is adopted only with its snapshot, which replaces the identity
        // entry.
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
        // While we wait to join, we cannot recognise our future cluster until its leader addresses our store.
        // The sender may well be a member, so drop the message without reporting it.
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

    /// Emits the effects that `admit_sender` has queued, because it has no context to emit them itself.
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
            // The challenge is a vote request for term 0, which changes no state and so need not wait for an
            // fsync. A lagging member learns our identity from the origin that travels with it. A member of
            // an earlier release replies with its store id, which proves its membership.
            cx.send_immediate(
                to,
                Message::RequestVote { term: Term(0), last: Position::default(), transfer: false },
            );
        }
    }

    /// The upper half of the store id of the member at `slot`, to be combined with the `session` field of a
    /// message to it.
    #[inline]
    pub(super) fn address_of(&self, slot: usize) -> u64 {
        let member = self.membership().members().get(slot);
        member
            .and_then(|member| self.recorded_store(slot, member.node))
            .map_or(0, |store| store.0 & STORE_BITS)
    }

    #[inline]
    pub(crate) fn is_for_other_store(&self, message: &Message<C>) -> bool {
        message.addressee().is_some_and(|bits| is_other_store(bits, self.own_store()))
    }

    /// The session of a message from a leader. `None` if we have rejected the message, because the leader
    /// expects another store on this node.
    #[inline]
    pub(super) fn admit_leader(
        &mut self,
        from: NodeId,
        term: Term,
        session: u64,
        cx: &mut impl Context<Self>,
    ) -> Option<LeaderSession> {
        let store = self.own_store();
        if is_other_store(session & STORE_BITS, store) {
            self.reject_leader(from, cx);
            return None;
        }
        Some(LeaderSession { id: from, term, session, store })
    }

    /// Rejects a message from a leader that expects a different store on this node. The reply carries our
    /// store id, so that the leader reports the mismatch too. It has term 0 and acknowledges nothing, so it
    /// need not wait for an fsync.
    #[cold]
    fn reject_leader(&mut self, from: NodeId, cx: &mut impl Context<Self>) {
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

    /// Derives the identity of a new cluster by combining the random store ids of its voters. Does nothing if
    /// a voter has shown no origin, because it runs an earlier release that knows no identities.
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

    /// Appends an entry with a random identity, if the cluster has none and every member runs a release that
    /// can decode that entry. Returns whether it did.
    ///
    /// At most one identity is ever committed, because a later leader would know of it: it has every
    /// committed entry in its log, or has received the identity along with a snapshot.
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
            // Append the proposals that are waiting to be batched first, so that they keep the indices that
            // `next_proposed` has predicted for them.
            self.append_gathered(cx);
            self.append_as_leader(EntryPayload::Identity(identity), cx);
        }
        is_due
    }

    /// Once the identity entry is committed, adopts the identity and persists it in its own cell. Snapshots
    /// do not contain it, so it would otherwise be lost when the entry is compacted.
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

/// Whether `addressee`, the store bits of a leader's session, names a store other than `own`. Zero names none.
const fn is_other_store(addressee: u64, own: StoreId) -> bool {
    addressee != 0 && addressee != own.0 & STORE_BITS
}
