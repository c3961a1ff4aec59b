//! The interface to the application, and the messages between replicas.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Digest, EpochEnds, ShortMessage, Snapshot, TransferMessage};
use crate::crdt::{Crdt, Delta, DotStore, Patch, Refusal, Scope};
use crate::id::{NodeId, RequestId};

/// The timers of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Timer {
    /// Some node may have other events.
    Sync,
    /// `Config::max_message_delay` has passed since the start, so no message from before the start is still
    /// in flight.
    Recheck,
}

/// A request of the application. `O` is an operation on the replicated type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Request<O> {
    /// Change the state. Answered with the same `id`: [`Notice::Changed`] or [`Notice::Refused`].
    Change {
        /// Correlates the answer.
        id: RequestId,
        /// The wall time, in milliseconds since an origin that all nodes share. Only last-writer-wins types use it.
        wall_ms: u64,
        /// The operation.
        op: O,
    },
    /// Retire a replica that is not expected to return, so that garbage collection no longer waits for it. Ask any one member: the
    /// others learn it from there. Answered like a change.
    Retire {
        /// Correlates the answer.
        id: RequestId,
        /// The replica.
        node: NodeId,
    },
    /// Make a new or a retired node a member. Ask any one member. Answered like a change.
    Admit {
        /// Correlates the answer.
        id: RequestId,
        /// The node.
        node: NodeId,
    },
    /// Make [one change of several operations](Crdt::apply_all): all of them or none. Answered like a change.
    ChangeAll {
        /// Correlates the answer.
        id: RequestId,
        /// The wall time, as in [`Self::Change`].
        wall_ms: u64,
        /// The operations, in order.
        ops: Vec<O>,
    },
    /// The application has dealt with the state of a [`Notice::Outdated`], so delete it from the store. Answered with
    /// [`Notice::Changed`], also if there is no such state.
    Dismiss {
        /// Correlates the answer.
        id: RequestId,
        /// The `number` of the notice.
        number: u64,
    },
}

/// A notice to the application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(
    feature = "serde",
    serde(bound(deserialize = "S: DotStore + serde::Serialize + serde::Deserialize<'de>"))
)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Notice<S> {
    /// The state at the start, if there is one. The application begins its own copy with it.
    Restored {
        /// The state.
        state: Crdt<S>,
    },
    /// Changes of this or of other nodes are durable. The application [joins](Changes::join_into) them to its copy.
    Joined {
        /// The changes.
        changes: Changes<S>,
    },
    /// The change is durable, and on its way to the other nodes. [`Self::Joined`] came before, unless it had no effect.
    Changed {
        /// The request.
        id: RequestId,
    },
    /// Nothing has changed.
    Refused {
        /// The request.
        id: RequestId,
        /// Why.
        reason: Refusal,
    },
    /// A node was admitted or retired. Repeated at each start.
    Members {
        /// All members.
        members: BTreeSet<NodeId>,
    },
    /// A pruning is about to drop entries that its node may never have had, because that node has lost a disk: see
    /// [backups](super#backups). The state is durable, and the notice is repeated at each start, until you
    /// [dismiss](Request::Dismiss) it.
    Outdated {
        /// The state with these changes, from which the application can make them again.
        state: Crdt<S>,
        /// Identifies the state among those that are not dismissed. A later one has a greater number.
        number: u64,
    },
    /// A message was dropped, because its sender was never a replica, or it names more than
    /// [`max_replicas`](super::Config::max_replicas), or its chunks do not decode.
    Rejected {
        /// The sender.
        from: NodeId,
    },
    /// Two processes run under the id of a peer: see [copies](super#copies). Repeated while both run.
    Duplicate {
        /// The peer.
        node: NodeId,
    },
    /// Changes of a peer were dropped, because its program has another type for them, and we would read other values than it wrote.
    /// Repeated until one of the programs is corrected.
    ChangedType {
        /// The peer.
        from: NodeId,
        /// The innermost field of a `Document` that has the difference. Empty if the difference is outside any `Document`.
        field: String,
    },
    /// The replica cannot adopt a pruning, because that would lose changes, and the states of 32 [`Outdated`](Self::Outdated)
    /// notices are still in the store. Until you [dismiss](Request::Dismiss) one, it exchanges no changes with the
    /// peers that have the pruning. Repeated whenever one of them sends its state.
    Stalled,
}

/// A message between replicas.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(
    feature = "serde",
    serde(bound(deserialize = "S: DotStore + serde::Serialize + serde::Deserialize<'de>"))
)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
#[allow(clippy::large_enum_variant, reason = "the large variant is the usual one")]
pub enum Message<S> {
    /// What the sender has, and what the receiver may lack.
    Exchange {
        /// What the sender has.
        digest: Digest,
        /// Whether the sender expects an answer.
        purpose: Purpose,
        /// Changes that the receiver may lack.
        changes: Changes<S>,
    },
    /// From a node to itself: the log is durable up to this index.
    Written {
        /// The index.
        upto: u64,
    },
    /// A part of a long exchange. Sent only if the driver provides a [codec](crate::machine::Context::codec).
    Transfer(#[cfg_attr(feature = "check", permute(skip))] TransferMessage<S>),
    /// What the sender has, and who else has had it. Sent only in [large groups](super#large-groups).
    Holders {
        /// What the sender has.
        digest: Digest,
        /// Other nodes that have had exactly this digest.
        holders: BTreeSet<NodeId>,
    },
    /// Asks the member that collects garbage whether its release [seals](crate::crdt::List#tombstones) the tombstones of lists.
    /// Sent only by releases before 0.2.
    AskCollector,
    /// The reply to [`Self::AskCollector`]: the sender seals.
    Collector {
        /// What the sender has, without the events of its present run.
        digest: Digest,
    },
    /// Asks whether the receiver's release reads [compacted](Crdt::compact) lists. Sent only by releases before 0.2.
    AskBridges,
    /// The reply to [`Self::AskBridges`]: the sender reads them.
    Bridges,
    /// One of the messages with a digest, which is replaced by a [short one](super#short-digests).
    Short(#[cfg_attr(feature = "check", permute(skip))] ShortMessage<S>),
    /// Asks for the whole digest, because a short one has matched none that the sender has.
    AskDigest,
    /// An [exchange](Self::Exchange) of [`Changes::State`], with the ends of the epochs that are pruned from it.
    #[non_exhaustive]
    State {
        /// What the sender has.
        digest: Digest,
        /// Whether the sender expects an answer.
        purpose: Purpose,
        /// The whole state.
        snapshot: Snapshot<S>,
        /// The ends.
        ends: EpochEnds,
    },
}

/// Why a message is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_enums, reason = "a replica must know whether to answer")]
pub enum Purpose {
    /// New changes of the sender.
    Push,
    /// The answer to [`Self::Ask`].
    Answer,
    /// The sender may lack events of the receiver.
    Ask,
}

/// Changes in a message, and in the log of a replica.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(
    feature = "serde",
    serde(bound(deserialize = "S: DotStore + serde::Serialize + serde::Deserialize<'de>"))
)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_enums, reason = "its bytes are versioned on disk and on the wire")]
pub enum Changes<S> {
    /// None.
    None,
    /// Some events.
    Delta(Delta<S>),
    /// Everything that a node lacks, computed from the whole state.
    Patch(Patch<S>),
    /// The whole state, after a node has pruned its epochs.
    State(Snapshot<S>),
}

impl<S: DotStore> Changes<S> {
    /// Joins the changes of a notice to the copy of the application, in the order of the notices. A whole state replaces the copy.
    /// Returns whether anything was new.
    pub fn join_into(&self, state: &mut Crdt<S>) -> bool {
        match self {
            Self::None => false,
            Self::Delta(delta) => state.join(delta),
            // Replicas compare their prunings by digests, so these patches have no lineage.
            Self::Patch(patch) => {
                patch.has_base(state)
                    && state.join_store(&patch.rest.store, &patch.rest.history, Scope::States)
            }
            Self::State(snapshot) => {
                state.clone_from(&snapshot.state);
                state.unpack();
                state.history.check.0 = None;
                state.lineage.0 = snapshot.lineage();
                true
            }
        }
    }
}

#[cfg(feature = "std")]
impl<S: DotStore> Changes<S> {
    /// The keys that joining these changes would change in one `part` of `state`. Returns `None` for a whole
    /// state, which may change any key.
    pub(crate) fn keys<P: crate::crdt::Keys>(
        &self,
        state: &Crdt<S>,
        part: fn(&S) -> &P,
    ) -> Option<Vec<P::Key>> {
        use crate::crdt::Join;

        match self {
            Self::None => Some(Vec::new()),
            Self::Delta(delta) => Some(state.keys_changed_by(delta, part)),
            Self::Patch(Patch { rest, .. }) => {
                let join = Join::new(Some(&state.history), &rest.history, Scope::States);
                Some(part(state).changed_keys(part(rest), &join))
            }
            Self::State(_) => None,
        }
    }
}
