//! Checks replicated data types (CRDTs) of any crate: do replicas converge, and do readers see what they should?
//!
//! Implement [`Replicated`] for your type. Pass it to [`assert_holds`] in a test, to [`exhaustive`] or [`random`], to [`from_bytes`] in
//! a fuzz target, or as a [`HistoryCheck`] to
//! [`Protocol::check`](crate::check::Protocol::check). All **histories** up to a number of changes are explored: each change is
//! made by some replica that has received some of the earlier ones. For every set of changes that a replica can have, these rules
//! must hold:
//!
//! | rule | meaning |
//! |---|---|
//! | [`LOCAL`] | the delta of a change does the same as the change itself |
//! | [`ORDER`] | deltas give the same state in any order |
//! | [`DUPLICATES`] | a delta that arrives again changes nothing |
//! | [`MERGE`] | two complete states merge to the state of all their changes |
//! | [`VIEW`] | readers see what follows from the operations, and from who had seen which; also [while deltas are missing](Replicated::allows_early) |
//!
//! A type can add [invariants](Replicated::violated) of its own. A search in which no operation has an effect fails with [`EFFECT`].
//!
//! Together the rules imply strong eventual consistency (Shapiro et al., "Conflict-free replicated data types", 2011). No interleaving of
//! deliveries is explored, since the rules are about sets of changes.
//!
//! Use at least four changes, three replicas and two keys. The nested map of one popular crate converges in
//! all smaller histories, and only diverges at that size.
//!
//! # Example
//! ```
//! use quorate_check::crdt::{Bounds, Origin, Replicated, VIEW, Visible, exhaustive};
//!
//! /// A counter that forgets to distinguish the replicas.
//! struct Maximum;
//!
//! impl Replicated for Maximum {
//!     type State = u64;
//!     type Op = ();
//!     type Delta = u64;
//!     type View = u64;
//!
//!     fn ops(&self) -> Vec<()> {
//!         vec![()]
//!     }
//!     fn apply(&self, state: &mut u64, _: Origin, (): &()) -> Option<u64> {
//!         *state += 1;
//!         Some(*state)
//!     }
//!     fn join(&self, state: &mut u64, delta: &u64) {
//!         *state = (*state).max(*delta);
//!     }
//!     fn view(&self, state: &u64) -> u64 {
//!         *state
//!     }
//!     fn expected(&self, seen: &Visible<'_, ()>) -> Option<u64> {
//!         Some(seen.all().count() as u64)
//!     }
//! }
//!
//! // It converges, but two concurrent increments count as one.
//! let violation = exhaustive(&Maximum, Bounds { replicas: 3, changes: 4 }).unwrap_err();
//! assert_eq!((violation.rule, violation.history.len()), (VIEW, 2));
//! ```

mod check;
mod failure;
mod history;
mod search;
mod tested;

use std::fmt::Debug;

pub use check::HistoryCheck;
pub use failure::{assert_holds, assert_holds_with_stateright};
pub use history::{Change, Visible};
pub use search::{Bounds, Explored, Violation, exhaustive, from_bytes, random};

/// The delta of a change does the same as the change itself.
pub const LOCAL: &str = "a delta has the effect of its change";
/// Deltas give the same state in any order.
pub const ORDER: &str = "deltas commute";
/// A delta that arrives again changes nothing.
pub const DUPLICATES: &str = "a repeated delta changes nothing";
/// Two complete states merge to the state of all their changes.
pub const MERGE: &str = "states merge to that of all their changes";
/// Readers see what follows from the operations, and from who had seen which.
pub const VIEW: &str = "readers see what the operations imply";
/// The search is not vacuous: at least one change was made.
pub const EFFECT: &str = "an operation has an effect";

/// Who makes a change, and when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "made by the search")]
pub struct Origin {
    /// The number of the replica, from 0.
    pub replica: u64,
    /// The number of changes that this replica has made before. It has all of them.
    pub own: u64,
    /// The number of the change in the history, from 0: its time, for types that need one.
    pub time: u64,
}

/// A replicated data type under check.
pub trait Replicated: Send + Sync + 'static {
    /// The state of a replica. Equal states must be equal in all that can ever be read or sent.
    type State: Clone + Default + PartialEq + Debug + Send;
    /// An operation.
    type Op: Clone + Debug + Send + Sync;
    /// What a change sends to other replicas.
    type Delta: Clone + Send;
    /// What readers see.
    type View: PartialEq + Debug;

    /// The operations to try.
    fn ops(&self) -> Vec<Self::Op>;

    /// Applies an operation. Returns what other replicas need, or `None` if the operation is refused or has no effect. The
    /// state is not used then.
    fn apply(&self, state: &mut Self::State, origin: Origin, op: &Self::Op) -> Option<Self::Delta>;

    /// Receives the change of another replica.
    fn join(&self, state: &mut Self::State, delta: &Self::Delta);

    /// Merges a complete state. Returns false if the type has no such operation, as by default.
    fn merge(&self, state: &mut Self::State, other: &Self::State) -> bool {
        let _ = (state, other);
        false
    }

    /// What readers see.
    fn view(&self, state: &Self::State) -> Self::View;

    /// What readers should see, computed from the operations and not from any state. `None` if this is not checked, as by
    /// default.
    fn expected(&self, seen: &Visible<'_, Self::Op>) -> Option<Self::View> {
        let _ = seen;
        None
    }

    /// Whether readers may see `view` while some deltas are still missing. `arrived` are the changes that the
    /// replica has. `known` also includes every change that their authors had seen. True by default.
    fn allows_early(
        &self,
        view: &Self::View,
        arrived: &Visible<'_, Self::Op>,
        known: &Visible<'_, Self::Op>,
    ) -> bool {
        let _ = (view, arrived, known);
        true
    }

    /// The name of an invariant that `state` violates; none by default. It is checked for every causally
    /// complete state, one that has all changes that its changes had seen, except the empty state.
    fn violated(&self, state: &Self::State) -> Option<&'static str> {
        let _ = state;
        None
    }

    /// Whether each change must be delivered exactly once, and after all changes that its author had seen.
    /// True for operation-based CRDTs.
    fn needs_causal_order(&self) -> bool {
        false
    }
}
