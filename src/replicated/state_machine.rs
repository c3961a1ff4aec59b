//! The trait that an application implements.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::raft::Index;

/// A value that can be stored and sent. Implemented for every type with serde's traits.
///
/// The [format](crate::wire) does not describe itself. So add variants only at the end of an enum, and do not use
/// `untagged`, `flatten` or `skip_serializing_if`.
pub trait Data: Serialize + DeserializeOwned {}
impl<T: Serialize + DeserializeOwned> Data for T {}

/// One part of a snapshot of `S`.
pub type PartOf<S> = <<S as StateMachine>::Snapshot as IntoIterator>::Item;

/// The state of a replicated service. [`Default`] is the state before the first command.
///
/// Every method must be deterministic and must not panic: no clock, random number, I/O, or iteration over a hashed
/// container. Otherwise replicas differ. The methods run inside a step, so a slow one delays heartbeats.
pub trait StateMachine: Default {
    /// A change of the state.
    type Command: Data;
    /// The result of a command. Sessions retain it for retries.
    type Response: Data + Clone;
    /// A question about the state. It never leaves its node.
    type Query;
    /// The result of a query.
    type Answer;
    /// The state as a sequence of parts: an array of one for a small state, or a map, whose entries are the parts.
    type Snapshot: IntoIterator<Item: Data>;

    /// The highest version of [`apply`](Self::apply) that this release supports. Raise it with each change of behaviour.
    const VERSION: u32 = 0;

    /// Applies the committed command at `index` of the log.
    fn apply(&mut self, index: Index, command: Self::Command) -> Self::Response;

    /// Answers a query.
    fn query(&self, query: Self::Query) -> Self::Answer;

    /// The current state. Its parts are encoded later, one chunk in each step, while commands are applied. A large state
    /// should share its memory with the snapshot, for example through `Arc`.
    fn snapshot(&self) -> Self::Snapshot;

    /// Adds one part of a snapshot. The parts arrive in order, and the first one finds the default state.
    fn restore(&mut self, part: PartOf<Self>);

    /// Rolling upgrades: `apply` must behave as `version` from now on. The first version is 0.
    ///
    /// The leader raises the version through the log once all members support it, so all replicas switch at the same entry.
    /// This method is also called before the first part of a snapshot is restored.
    fn set_version(&mut self, version: u32) {
        let _ = version;
    }

    /// The version that introduced `command`. A write waits for this version, since older replicas could not decode it.
    fn version_of(command: &Self::Command) -> u32 {
        let _ = command;
        0
    }
}
