//! Why an operation or a request is refused.

use core::fmt;

/// Why an operation was refused. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Refusal {
    /// The state already has an event with the replica's next dot. A second process uses the same epoch, or the replica was
    /// created for another state. Create a new [`Replica`](super::Replica) with a new random epoch.
    EpochInUse,
    /// The counter has reached the end of its range.
    Overflow,
    /// The replica has no right to decrement the counter by so much. Another replica must transfer rights to it.
    InsufficientRights,
    /// A grow-only set removes nothing, and a two-phase set never adds again what was removed.
    Final,
    /// 65,536 changes wait for the disk.
    Full,
    /// The node to retire was never a replica.
    UnknownReplica,
    /// There are [`max_replicas`](super::sync::Config::max_replicas) replicas already.
    TooManyReplicas,
    /// A key or a value does not [read back as written](crate::machine::Context::can_encode).
    Unreadable,
    /// An index is beyond the end of the list.
    OutOfRange,
    /// The list has no position for the neighbour that an operation names: it is collected, or was never in this list.
    UnknownNeighbour,
    /// The [`RecordMap`](super::RecordMap) lacks the key of an update: it is removed, or was never inserted.
    UnknownKey,
    /// The value to remove from an [`OrMap`](super::OrMap) has a count. A concurrent increment would bring the count back, because it
    /// carries its author's total. An [`LwwMap`](super::LwwMap) refuses even while the counter is empty, because its removal also
    /// hides concurrent counts. A [`RecordMap`](super::RecordMap) removes counters for good.
    ///
    /// A count in a field that this program's `Document` lacks does not prevent a removal.
    RemovesCounter,
    /// The state lacks the previous change of this [`Replica`](super::Replica), which has therefore changed another state. Create a
    /// replica for each state, and a new one when you replace a state.
    OtherState,
}
crate::id::no_nodes_inside!(Refusal);

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::EpochInUse => {
                "the replica's epoch is in use: create the replica again, with a new random epoch"
            }
            Self::Overflow => "the counter has reached the end of its range",
            Self::InsufficientRights => {
                "the replica has too few rights: another one must transfer rights to it"
            }
            Self::Final => "the element was added or removed for good",
            Self::Full => "too many changes wait for the disk: try again later",
            Self::UnknownReplica => "the node was never a replica: check its id",
            Self::TooManyReplicas => "max_replicas is reached: raise it on all nodes",
            Self::Unreadable => {
                "the value does not read back as written: check its serde attributes, or use SelfDescribing"
            }
            Self::OutOfRange => "the index is beyond the end of the list: read its length again",
            Self::UnknownNeighbour => {
                "the neighbour has no position in the list: read the list again, and name another item"
            }
            Self::UnknownKey => "the map has no record with this key: drop the update, or insert the record",
            Self::RemovesCounter => {
                "a concurrent increment would bring the removed count back: keep the counters in a RecordMap"
            }
            Self::OtherState => "the replica has changed another state: create a new Replica for each state",
        })
    }
}

impl core::error::Error for Refusal {}
