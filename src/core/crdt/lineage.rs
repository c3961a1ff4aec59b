//! Joins of whole states and patches, which are right only between states with the same prunings.
//!
//! A pruning (see `sync/prune.rs`) forgets events, and sums the entries of counters under old dots. A state
//! from before it would bring removed entries back, and would keep its stale entries in place of the sums. So
//! each state has a *lineage*, a hash of the prunings that it has gone through, and we compare the lineages
//! before we join. A state that anti-entropy has never pruned has the lineage 0.

use core::fmt;

use super::{Crdt, DotStore, Patch, Scope};

/// Why a patch or a state was not joined. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum JoinError {
    /// The patch builds on events that this state lacks. It was made for another replica, or this one was restored from a backup
    /// after it had reported its events. Send [`seen()`](Crdt::seen) again, and ask for a new patch.
    MissingEvents,
    /// [Anti-entropy](super::sync#garbage-collection) or the driver has pruned one of the two states since they were last equal.
    /// Replace the copy whole: with a clone of the replica's state, or with what that has [saved](Crdt::save).
    Pruned,
}

impl fmt::Display for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::MissingEvents => {
                "the patch builds on changes that this state lacks: send `seen()` again, and ask for a new patch"
            }
            Self::Pruned => "one of the states has been pruned: replace the copy with the replica's whole state",
        })
    }
}

impl core::error::Error for JoinError {}

impl<S: DotStore> Crdt<S> {
    /// Joins the complete state of another replica. Returns false if it contained nothing new.
    ///
    /// # Errors
    /// [`JoinError::Pruned`], which occurs only with a state that comes from [anti-entropy](super::sync) or the driver.
    pub fn merge(&mut self, other: &Self) -> Result<bool, JoinError> {
        self.check_lineage(other)?;
        if self.seen().is_empty() {
            self.lineage.0 = other.lineage.0;
        }
        self.foreign.0.absorb(&other.foreign.0);
        Ok(self.join_store(&other.store, &other.history, Scope::States))
    }

    /// Joins a patch. Returns false if it contained nothing new.
    ///
    /// # Errors
    /// [`JoinError`], if the patch does not [follow](Patch::follows) this state.
    pub fn join_patch(&mut self, patch: &Patch<S>) -> Result<bool, JoinError> {
        patch.check(self)?;
        self.merge(&patch.rest)
    }

    /// An empty state has nothing that a pruning could have changed, so it fits every lineage.
    pub(super) fn check_lineage(&self, other: &Self) -> Result<(), JoinError> {
        let is_blank = |state: &Self| state.lineage.0 == 0 && state.seen().is_empty();
        let fits = self.lineage.0 == other.lineage.0 || is_blank(self) || is_blank(other);
        if fits { Ok(()) } else { Err(JoinError::Pruned) }
    }
}

impl<S: DotStore> Patch<S> {
    /// Whether [`state.join_patch`](Crdt::join_patch) would accept this patch.
    #[must_use]
    pub fn follows(&self, state: &Crdt<S>) -> bool {
        self.check(state).is_ok()
    }

    pub(super) fn check(&self, state: &Crdt<S>) -> Result<(), JoinError> {
        state.check_lineage(&self.rest)?;
        if self.has_base(state) { Ok(()) } else { Err(JoinError::MissingEvents) }
    }

    pub(super) fn has_base(&self, state: &Crdt<S>) -> bool {
        state.seen().is_superset(&self.base)
    }
}

/// A lineage is serialised as one more event in the history. That needs no new format, so it works in JSON
/// too, and 0.1.4 still decodes the state.
#[cfg(feature = "serde")]
mod as_event {
    use alloc::borrow::Cow;

    use crate::clock::{Actor, Dot, Epoch};
    use crate::crdt::Crdt;
    use crate::crdt::kernel::History;
    use crate::id::NodeId;

    /// The author of that event, whose epoch is the lineage. An arbitrary number that no real node will have.
    const NODE: NodeId = NodeId(0xd1b5_4a32_d192_ed03);

    impl<S> Crdt<S> {
        pub(in crate::crdt) fn history_with_lineage(&self) -> Cow<'_, History> {
            let mut history = Cow::Borrowed(&self.history);
            if self.lineage.0 != 0 {
                let actor = Actor { node: NODE, epoch: Epoch(self.lineage.0) };
                history.to_mut().seen.insert(Dot { actor, seq: 1 });
            }
            history
        }

        /// The inverse of `history_with_lineage`, for a state that has just been decoded.
        pub(in crate::crdt) fn take_lineage(&mut self) {
            // A copy under 0.1.4 may have merged several lineages. Their sum then matches none of them.
            let lineages = self.history.seen.runs_of_node(NODE).iter().map(|run| run.actor.epoch.0);
            if let Some(lineage) = lineages.reduce(u64::wrapping_add) {
                self.lineage.0 = lineage;
                self.history.seen = self.history.seen.of_actors(|actor| actor.node != NODE);
            }
        }
    }
}
