//! The *ends* of pruned epochs, which distinguish a lost change from an overwritten one.
//!
//! When a replica adopts another node's pruning (see `prune.rs`), it drops its entries of the epochs that the
//! pruning has forgotten. Usually that loses nothing: the pruning node had these entries too, and they have
//! been removed or summed. But a node that has lost its disk can lack some of its own changes, which a backup
//! or a retired replica still has. So a pruning records the last event (the end) of each epoch that it
//! forgets. If we drop an entry beyond that end, we report it with `Notice::Outdated`.
//!
//! The ends affect only that report, never the state. So it is safe to keep only a bounded number of them,
//! and to lose them in a crash: we then report a loss that may be none.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::recovery::ENDS;
use super::{AntiEntropy, Cell, Changes, Digest, Generation, Message, Purpose, Snapshot};
use crate::clock::{Actor, CausalContext, DotRange, Epoch};
use crate::crdt::DotStore;
use crate::durable::Record;
use crate::id::NodeId;
use crate::machine::Context;

/// Where the epochs ended that the latest prunings of each node have forgotten. See [backups](super#backups).
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub struct EpochEnds {
    nodes: BTreeMap<NodeId, Forgotten>,
}

/// The epochs that one node has forgotten in the pruning `generation` and in earlier prunings.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
struct Forgotten {
    generation: Generation,
    /// Each epoch with the number of its last event. Epochs of earlier prunings come first.
    ends: Vec<(Epoch, u64)>,
}
crate::id::no_nodes_inside!(Forgotten);

impl EpochEnds {
    /// All events of the forgotten epochs, up to the recorded end of each.
    pub(super) fn events(&self) -> CausalContext {
        let mut events = CausalContext::default();
        for (&node, forgotten) in &self.nodes {
            for &(epoch, last) in &forgotten.ends {
                events.insert_run(DotRange { actor: Actor { node, epoch }, first: 1, last });
            }
        }
        events
    }

    /// Keeps only the ends that belong to exactly the prunings in `data`. A different pruning of the same
    /// node may have been made from another disk with other events, so its ends would mislead us.
    pub(super) fn matching<S: DotStore>(mut self, data: &Snapshot<S>) -> Self {
        self.nodes.retain(|node, forgotten| data.generation(*node) == Some(forgotten.generation));
        self
    }
}

impl<S> Message<S> {
    /// Splits a `Message::State` into a plain exchange and the ends. Other messages are returned unchanged,
    /// with no ends.
    pub(super) fn split_ends(self) -> (Self, EpochEnds) {
        match self {
            Self::State { digest, purpose, snapshot, ends } => {
                (Self::Exchange { digest, purpose, changes: Changes::State(snapshot) }, ends)
            }
            other => (other, EpochEnds::default()),
        }
    }
}

impl<S: DotStore> AntiEntropy<S> {
    /// Builds an exchange that carries the whole digest rather than its hash. A whole state is sent together
    /// with the ends of the pruned epochs.
    pub(super) fn whole_exchange(&self, digest: Digest, purpose: Purpose, changes: Changes<S>) -> Message<S> {
        match changes {
            Changes::State(snapshot) => Message::State { digest, purpose, snapshot, ends: self.ends.clone() },
            changes => Message::Exchange { digest, purpose, changes },
        }
    }

    /// Records the ends of the epochs that our new pruning has forgotten (`events`). To stay within the
    /// limit, we drop the oldest ends of earlier prunings, but none of this one.
    pub(super) fn add_ends(&mut self, generation: Generation, events: &CausalContext) {
        let mut ends = self.ends.nodes.remove(&self.me).map_or_else(Vec::new, |earlier| earlier.ends);
        let room = self.epochs_of_a_member().saturating_sub(events.runs().len());
        ends.drain(..ends.len().saturating_sub(room));
        // An end claims that we had every event of the epoch up to that number. So skip ranges that follow a
        // gap.
        ends.extend(events.runs().iter().filter(|run| run.first == 1).map(|run| (run.actor.epoch, run.last)));
        self.ends.nodes.insert(self.me, Forgotten { generation, ends });
    }

    /// After we have adopted a peer's prunings, takes over the ends that belong to them, and drops ours for
    /// the prunings that were replaced.
    pub(super) fn adopt_ends(&mut self, theirs: EpochEnds) {
        self.ends = core::mem::take(&mut self.ends).matching(&self.data);
        self.ends.nodes.extend(theirs.matching(&self.data).nodes);
    }

    /// Persists the ends. This is a separate record from the pruned state, so a crash can keep the state and
    /// lose the ends. Recovery then ignores stored ends that do not match the state's prunings.
    pub(super) fn persist_ends(&self, cx: &mut impl Context<Self>) {
        cx.persist(Record::Put { cell: ENDS, value: Cell::Ends(self.ends.clone()) });
    }
}
