//! Early pruning: a counter has an entry for each run that has changed it, until a [pruning](super::prune) sums them.
//!
//! A pruning sends the whole state to each member, and makes backups age. So it comes early only if it saves much.

use alloc::vec::Vec;

use super::prune::MIN_EPOCHS;
use super::{AntiEntropy, Config};
use crate::crdt::DotStore;
use crate::crdt::kernel::Part;
use crate::id::NodeId;

/// The usual size of a counter's entry on disk. An estimate lets a replica without a codec decide alike.
const ENTRY_BYTES: usize = 16;
/// An early pruning saves at least 64 KiB.
const MIN_SAVED_ENTRIES: usize = (64 << 10) / ENTRY_BYTES;

/// The latest decision. It takes time in proportion to the state, so it is made again only for other epochs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Summing {
    /// The number of own epochs at that time.
    epochs: usize,
    pub(super) is_due: bool,
}
crate::id::no_nodes_inside!(Summing);

impl<S: DotStore> AntiEntropy<S> {
    /// Decides whether to prune early, if this node has gained an epoch. The first event of each run adds one.
    pub(super) fn review_summing(&mut self) {
        let epochs = self.own_epochs().len();
        let may_be_early = self.config.prune_after_epochs == Config::ADAPTIVE_PRUNING && epochs > MIN_EPOCHS;
        if may_be_early && epochs != self.summing.epochs {
            let is_due = self.has_more_epochs_than(MIN_EPOCHS) && self.is_worth_summing();
            self.summing = Summing { epochs, is_due };
        }
    }

    /// Decides again before an early pruning. The counters may have been removed while a member was absent.
    pub(super) fn confirm_summing(&mut self) {
        self.summing.is_due = self.summing.is_due && self.is_worth_summing();
    }

    /// Whether the sums would replace half of this node's entries, and enough of them.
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
