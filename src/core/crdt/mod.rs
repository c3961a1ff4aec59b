//! Conflict-free replicated data types (CRDTs): replicas change their own copy without coordination, exchange the changes in any
//! order, and converge to the same state (strong eventual consistency).
//!
//! [`docs/guides/crdts.md`] is the guide.
//!
//! | for | use | of two concurrent changes |
//! |---|---|---|
//! | a value | [`MvRegister`] | both remain |
//! | | [`LwwRegister`] | the later one wins |
//! | | [`MinRegister`], [`MaxRegister`] | the least or greatest value wins |
//! | yes or no | [`EnableWinsFlag`], [`DisableWinsFlag`] | as the name says |
//! | a count | [`GCounter`], [`PnCounter`] | both count |
//! | stock, quotas: never below zero | [`BoundedCounter`] | both count |
//! | a set | [`AddWinsSet`] (OR-set), [`RemoveWinsSet`], [`LwwSet`] | as the name says |
//! | a set that only grows, or removes for good | [`GSet`], [`TwoPhaseSet`] | both count |
//! | a sequence | [`List`] | both count; a removal wins over a move |
//! | a struct of any of these | `Document` (feature `derive`) | each field decides |
//! | a map of records, or of counters that you remove | [`RecordMap`] | a removal wins over an update |
//! | a map of any of these, maps included | [`OrMap`] | an update survives a removal |
//! | | [`LwwMap`] | the later of update and removal wins |
//!
//! # Example
//! ```
//! use quorate::clock::Epoch;
//! use quorate::crdt::{AddWinsSet, Crdt, Replica, SetOp};
//! use quorate::id::NodeId;
//!
//! # fn main() -> Result<(), quorate::crdt::Refusal> {
//! // At each start, a process creates a replica with a new random epoch.
//! let mut phone = Replica::new(NodeId(1), Epoch(0x5eed));
//! let mut laptop = Replica::new(NodeId(2), Epoch(0xcafe));
//! let mut on_phone = Crdt::<AddWinsSet<&str>>::default();
//! let mut on_laptop = on_phone.clone();
//!
//! // A change returns a delta for the other replicas. It may arrive late, twice, and in any order.
//! let milk = on_phone.apply(&mut phone, SetOp::Add("milk"))?;
//! on_laptop.join(&milk);
//! let again = on_phone.apply(&mut phone, SetOp::Add("milk"))?;
//! let removed = on_laptop.apply(&mut laptop, SetOp::Remove("milk"))?;
//! on_phone.join(&removed);
//! on_laptop.join(&again);
//!
//! assert_eq!(on_phone, on_laptop);
//! assert!(on_phone.contains(&"milk")); // the removal had not seen the second addition
//! # Ok(())
//! # }
//! ```
//!
//! [`Crdt::apply_all`] makes one change of several operations, and [`Crdt::join_reporting`] returns the keys that a delta changes.
//!
//! [`sync::AntiEntropy`] is the pure state machine that persists and exchanges the deltas. Its [module](sync) begins with one step.
//!
//! # How it works
//! Each change is an *event* with a unique [dot](crate::clock::Dot). It inserts entries, and *supersedes* entries that its replica
//! had seen. What a replica shows are the entries that none of its events supersedes. So the state is a function of the *set* of
//! events, and neither order nor duplicates matter. Three rules follow:
//! - **A removal is an event too.** Otherwise, two replicas with equal events could differ, and would never find out.
//! - **Nothing is dropped by comparison.** A last-writer-wins register retains concurrent values, and compares them when it is read.
//! - **A dot is never used twice.** This is why each start needs a new epoch, also after a restore from a backup.
//!
//! While a delta is missing, an entry that it supersedes remains. Readers see only the newest entry of each actor in a value, so no
//! addition counts twice. An entry that *another* actor has overwritten or removed can be visible until the delta arrives:
//! see [`Delta::follows`].
//!
//! A [`Delta`] contains only the keys that it touches, so joining it costs no more in a large state. Two complete states can be
//! [merged](Crdt::merge) as well, and several deltas [grouped](Delta::join) into one.
//!
//! An epoch in which anything changed adds 32 bytes to the causal context of the state. [Anti-entropy](sync#garbage-collection)
//! prunes old epochs, and collects tombstones.
//!
//! Sources: Shapiro et al., "Conflict-free replicated data types" (2011). Almeida et al., "Delta state replicated data types"
//! (2018), for causal contexts and dot stores.
//!
//! [`docs/guides/crdts.md`]: ../../quorate/manual/crdts/index.html

// | file | content |
// |---|---|
// | `kernel.rs`, `refusal.rs` | states, deltas, and how they join |
// | `store.rs`, `table.rs`, `sorted.rs`, `bits.rs` | the stores that all types consist of |
// | `replica.rs`, `dot_set.rs` | the source of events, and what they supersede |
// | `journal.rs`, `packing.rs` | short patches, and lists as runs |
// | `lineage.rs`, `shape.rs` | the checks that two states have the same prunings, and the same types |
// | `collect.rs` | garbage collection in one state |
// | `sync.rs`, `sync/` | [anti-entropy](sync): replicas exchange their changes |
// | `register.rs`, `flag.rs`, `counter.rs`, `set.rs`, `map.rs`, `record_map.rs`, `list.rs`, `document.rs` | the types |
// | `report.rs`, `plain.rs`, `save.rs` | changed keys, plain values, and states as bytes |

#[cfg(feature = "arbitrary")]
mod arbitrary_impls;
mod bits;
mod collect;
mod counter;
#[cfg(feature = "derive")]
mod document;
mod dot_set;
mod flag;
mod journal;
mod kernel;
mod lineage;
mod list;
mod map;
mod packing;
#[cfg(feature = "serde")]
mod plain;
mod record_map;
mod refusal;
mod register;
mod replica;
mod report;
#[cfg(feature = "wire")]
mod save;
#[cfg(feature = "serde")]
mod serial;
mod set;
mod shape;
mod sorted;
mod store;
pub mod sync;
mod table;
#[cfg(not(feature = "derive"))]
mod unread;

/// What the code of `#[derive(Fields)]` names, and what a wrapper in our tests needs to be a field. Not part of the API.
#[cfg(feature = "derive")]
#[doc(hidden)]
pub mod derived {
    pub use serde::ser::{SerializeMap, SerializeStruct};

    pub use super::document::{Accessor, Coded, Column, Reader, Writer};
}

pub use collect::Collector;
pub use counter::{BoundedCounter, BoundedOp, GCounter, PnCounter};
#[cfg(feature = "derive")]
use document::Unread;
#[cfg(feature = "derive")]
pub use document::{Document, Fields};
pub use flag::{DisableWinsFlag, EnableWinsFlag};
use kernel::Scope;
pub use kernel::{Crdt, Delta, DotStore, Join, Patch};
pub use lineage::JoinError;
pub use list::{ItemId, List, ListFollower, ListOp, Replacement, Splice};
pub use map::{LwwMap, MapOp, OrMap};
#[cfg(feature = "serde")]
pub use plain::Plain;
#[cfg(feature = "derive")]
pub use quorate_derive::Fields;
pub use record_map::{RecordMap, RecordMapOp};
pub use refusal::Refusal;
pub use register::{LwwRegister, MaxRegister, MinRegister, MvRegister};
pub use replica::{Change, Replica};
pub use report::Keys;
pub use set::{AddWinsSet, GSet, LwwSet, RemoveWinsSet, SetOp, TwoPhaseSet};
#[cfg(not(feature = "derive"))]
use unread::Unread;
