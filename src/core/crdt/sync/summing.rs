//! Early pruning for counters. A counter has one entry for each epoch that has changed it, until a
//! [pruning](super::prune) sums them.
//!
//! A pruning sends the whole state to every member, and makes it more likely that a restore from a backup
//! loses changes. So we prune ahead of schedule only if the sums save a lot of space.

use alloc::vec::Vec;

use super::prune::MIN_EPOCHS;
use super::{AntiEntropy, Config};
use crate::crdt::DotStore;
use crate::crdt::kernel::Part;
use crate::id::NodeId;

/// The typical size of a counter entry on disk. We use a fixed estimate, so that the decision is the same
/// with and without a codec.
const ENTRY_BYTES: usize = 16;
/// We prune early only if that saves at least this many entries, which take about 64 KiB.
const MIN_SAVED_ENTRIES: usize = (64 << 10) / ENTRY_BYTES;

/// Caches whether an early pruning is worth it. Finding out takes time in proportion to the state, so we
/// decide again only when the number of our epochs changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Summing {
    /// How many epochs of our own we had when we decided.
    epochs: usize,
    pub(super) is_due: bool,
}
crate::id::no_nodes_inside!(Summing);

impl<S: DotStore> AntiEntropy<S> {
    /// Decides again whether to prune early, if the number of our epochs has changed. That happens with the
    /// first event after each start.
    pub(super) fn review_summing(&mut self) {
        let epochs = self.own_epochs().len();
        let may_be_early = self.config.prune_after_epochs == Config::ADAPTIVE_PRUNING && epochs > MIN_EPOCHS;
        if may_be_early && epochs != self.summing.epochs {
            let is_due = self.has_more_epochs_than(MIN_EPOCHS) && self.is_worth_summing();
            self.summing = Summing { epochs, is_due };
        }
    }

    /// Checks the cached decision again just before an early pruning. We may have waited a long time for an
    /// absent member, and the counters may have been removed since.
    pub(super) fn confirm_summing(&mut self) {
        self.summing.is_due = self.summing.is_due && self.is_worth_summing();
    }

    /// Whether summing the counters would remove at least half of this node's entries, and at least
    /// `MIN_SAVED_ENTRIES`.
    fn is_worth_summing(&self) -> bool {
        let state = self.state();
        let before = count_entries(&state.store, self.me);
        if before < MIN_SAVED_ENTRIES || !state.has(Part::Counter) {
            return false;
        }
        let mut summed = state.store.clone();
        summed.sum_entries(&self.ended_events());
        let after = count_entries(&summed, self.me);
        after <= before / 2 && before.saturating_sub(after) >= MIN_SAVED_ENTRIES
    }
}

fn count_entries(store: &impl DotStore, node: NodeId) -> usize {
    let mut dots = Vec::new();
    store.dots(&mut dots);
    dots.iter().filter(|dot| dot.actor.node == node).count()
}
