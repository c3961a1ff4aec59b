//! The messages between members, and the records on their disks.

use alloc::vec::Vec;

use super::Quorums;
use crate::durable::Identity;
use crate::id::{NodeId, id};

id!(
    /// The random id of a store. A node whose disk was emptied has another one.
    StoreId(u64),
    "store-"
);

/// Names an operation. A node never uses an id twice, not after a crash and not on a new disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on disk")]
pub struct OperationId {
    /// The [run](Membership::run) of the coordinator.
    pub run: u64,
    /// The number of the operation within that run.
    pub sequence: u64,
}

/// Orders the writes of a key. No two writes have the same tag. The default is the tag of a key that was never written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on disk")]
pub struct Tag {
    /// One more than the highest counter in the writer's read quorum.
    pub counter: u64,
    /// The writer.
    pub node: NodeId,
    /// Distinguishes the writer's concurrent writes, and those before a crash.
    pub write: OperationId,
}

/// The content of a register.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on disk")]
pub struct Version<V> {
    /// The tag of the write.
    pub tag: Tag,
    /// `None` if the key was deleted or never written.
    pub value: Option<V>,
}

impl<V> Default for Version<V> {
    fn default() -> Self {
        Self { tag: Tag::default(), value: None }
    }
}

/// An entry of the log. It replaces the earlier entries of its key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on disk")]
pub struct Entry<K, V> {
    /// The key.
    pub key: K,
    /// Its content.
    pub version: Version<V>,
}

/// The value of a durable cell.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Cell {
    /// The owner of the store.
    Identity(Identity),
    /// The store's id and standing, and the ids of the other members' stores.
    Membership(#[cfg_attr(feature = "check", permute(skip))] Membership),
}

/// What a store knows about itself and the other stores.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on disk")]
pub struct Membership {
    /// The settings with which the store was created.
    pub quorums: Quorums,
    /// Its id.
    pub store: StoreId,
    /// Begins at the random id of the store, and grows at each start.
    pub run: u64,
    /// Whether it counts for quorums.
    pub standing: Standing,
    /// The registered store of each other member, in the order of the members.
    pub stores: Vec<Option<StoreId>>,
}

/// The durable part of a [`Status`](super::Status).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Standing {
    /// Not all members have registered the store.
    New,
    /// The store replaces a lost one, and does not have all data yet.
    Rebuilding,
    /// The store counts for quorums.
    Counting,
    /// A member has named an earlier store of this node, and no rebuild has begun.
    Excluded,
}

/// A message between members.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on the wire")]
pub struct Message<K, V> {
    /// The sender's store.
    pub store: StoreId,
    /// The content.
    pub body: Body<K, V>,
}

/// The content of a [`Message`]. Each request is followed by its reply.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Body<K, V> {
    /// The first phase of a write.
    ReadTag {
        /// The write.
        id: OperationId,
        /// Its key.
        key: K,
    },
    /// The reply to `ReadTag`.
    Tag {
        /// The write.
        id: OperationId,
        /// The sender's tag of the key.
        tag: Tag,
    },
    /// The first phase of a read.
    Read {
        /// The read.
        id: OperationId,
        /// Its key.
        key: K,
    },
    /// The reply to `Read`.
    Value {
        /// The read.
        id: OperationId,
        /// Its key, for a repair after the read has ended.
        key: K,
        /// The sender's copy.
        version: Version<V>,
    },
    /// The second phase: the receiver stores the version, unless it has a newer one.
    Write {
        /// The operation that waits for a reply, if any.
        id: Option<OperationId>,
        /// The key.
        key: K,
        /// The version.
        version: Version<V>,
    },
    /// The reply to `Write`: that version or a newer one is durable.
    Written {
        /// The operation.
        id: OperationId,
    },
    /// Asks the receiver to register the sender's store.
    Join {
        /// The sender's settings.
        quorums: Quorums,
        /// The id of the receiver's store, if the sender knows it. It proves that this request was sent after
        /// that store was created, and is not a delayed one.
        receiver: Option<StoreId>,
        /// The store id that the receiver must currently have registered for the sender. The registration is
        /// a compare-and-swap.
        replaces: Option<StoreId>,
    },
    /// The reply to `Join`.
    Known {
        /// The sender's settings.
        quorums: Quorums,
        /// The store that asked.
        asker: StoreId,
        /// The store id that the sender has durably registered for the receiver's node. It equals `asker`
        /// only if the `Join` has named the sender's store.
        registered: Option<StoreId>,
    },
    /// Asks for the next entries of a rebuild.
    Copy {
        /// The last key that was received.
        after: Option<K>,
    },
    /// The reply to `Copy`.
    Chunk {
        /// The store that asked.
        asker: StoreId,
        /// As in the request.
        after: Option<K>,
        /// The next entries, ascending by key, with tombstones.
        entries: Vec<Entry<K, V>>,
        /// Whether no key follows.
        is_last: bool,
    },
    /// A node sends this to itself. Its arrival shows that all earlier records are durable.
    Synced,
}
