//! Logical clocks and causality: Lamport clocks, vector clocks, dotted version vectors, causal contexts and hybrid
//! logical clocks.
//!
//! | to | use |
//! |---|---|
//! | order events so that a cause comes before its effect | [`LamportClock`] |
//! | the same, with timestamps close to the wall clock | [`HybridClock`] |
//! | find out whether two events are concurrent | [`VectorClock`] |
//! | detect conflicting versions of a value in a key-value store | [`DottedVersion`] |
//! | know exactly which events a replica has seen, in any order of arrival | [`CausalContext`] |
//!
//! An event is identified by its [`Dot`]: the actor that created it, and its number there. A node is a new [`Actor`] after
//! each start, so that a node that was restored from a backup never gives an old dot to a new event.
//!
//! ```
//! use quorate::clock::{Actor, Epoch, VectorClock};
//! use quorate::id::NodeId;
//!
//! let [a, b] = [1, 2].map(|node| Actor { node: NodeId(node), epoch: Epoch(0) });
//! let (mut left, mut right) = (VectorClock::default(), VectorClock::default());
//! left.tick(a);
//! assert!(left > right);
//! right.tick(b);
//! assert_eq!(left.partial_cmp(&right), None); // concurrent
//! right.merge(&left);
//! assert!(left < right);
//! ```
//!
//! Sources: Lamport, "Time, clocks, and the ordering of events in a distributed system" (1978). Fidge and Mattern (1988) for
//! vector clocks. Preguiça et al., "Dotted version vectors" (2010). Kulkarni et al., "Logical physical clocks" (2014).

mod context;
mod hybrid;
mod lamport;
#[cfg(feature = "serde")]
mod serial;
mod vector;

pub use context::{CausalContext, DotRange};
pub use hybrid::{ClockAhead, HybridClock, Timestamp};
pub use lamport::LamportClock;
pub use vector::{DottedVersion, VectorClock};

use crate::id::{NodeId, id};

id!(
    /// One run of a node, from its start to its end. Drawn at random from all 64-bit numbers, at every start.
    Epoch(u64),
    "epoch-"
);
crate::id::no_nodes_inside!(Epoch);

/// One run of one node: the origin of events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are part of every state")]
pub struct Actor {
    /// The node.
    pub node: NodeId,
    /// Its run.
    pub epoch: Epoch,
}

/// The unique name of an event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are part of every state")]
pub struct Dot {
    /// Where the event was created.
    pub actor: Actor,
    /// The number of the event at its actor, from 1.
    pub seq: u64,
}
