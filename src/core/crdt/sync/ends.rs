//! The ends of pruned epochs, which distinguish a lost change from an overwritten one.
//!
//! A replica that adopts a pruning drops its entries of the forgotten epochs. Usually the pruning node had them, and has removed or summed
//! them. But a node that has lost a disk can lack changes of its own, which a backup or a retired replica still has. So a pruning records
//! the last event of each epoch that it forgets, and a dropped entry beyond that is reported.
//!
//! The ends decide only that report, and never the state. So they can be bounded, and a release without them can take part.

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

/// What a pruning and its predecessors have forgotten.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
struct Forgotten {
    generation: Generation,
    /// Each epoch with the number of its last event. Those of earlier prunings come first.
    ends: Vec<(Epoch, u64)>,
}
crate::id::no_nodes_inside!(Forgotten);

impl EpochEnds {
    pub(super) fn has_node(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node)
    }

    /// The forgotten events.
    pub(super) fn events(&self) -> CausalContext {
        let mut events = CausalContext::default();
        for (&node, forgotten) in &self.nodes {
            for &(epoch, last) in &forgotten.ends {
                events.insert_run(DotRange { actor: Actor { node, epoch }, first: 1, last });
            }
        }
        events
    }

    /// The part that describes the prunings of `data`. Any other pruning may come from another disk, which had other events.
    pub(super) fn matching<S: DotStore>(mut self, data: &Snapshot<S>) -> Self {
        self.nodes.retain(|node, forgotten| data.generation(*node) == Some(forgotten.generation));
        self
    }
}

impl<S> Message<S> {
    /// The form for a peer without [`EPOCH_ENDS`](crate::versions::EPOCH_ENDS), and the ends that it lacks.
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
    /// An exchange with the whole digest. A state travels with its ends.
    pub(super) fn whole_exchange(&self, digest: Digest, purpose: Purpose, changes: Changes<S>) -> Message<S> {
        match changes {
            Changes::State(snapshot) => Message::State { digest, purpose, snapshot, ends: self.ends.clone() },
            changes => Message::Exchange { digest, purpose, changes },
        }
    }

    /// Adds the events that a new pruning of this node has forgotten. They displace only those of earlier prunings.
    pub(super) fn add_ends(&mut self, generation: Generation, events: &CausalContext) {
        let mut ends = self.ends.nodes.remove(&self.me).map_or_else(Vec::new, |earlier| earlier.ends);
        let room = self.epochs_of_a_member().saturating_sub(events.runs().len());
        ends.drain(..ends.len().saturating_sub(room));
        // An end stands for all earlier events, so none is recorded behind a gap.
        ends.extend(events.runs().iter().filter(|run| run.first == 1).map(|run| (run.actor.epoch, run.last)));
        self.ends.nodes.insert(self.me, Forgotten { generation, ends });
    }

    /// Takes the ends of the prunings that this replica has just adopted.
    pub(super) fn adopt_ends(&mut self, theirs: EpochEnds) {
        self.ends = core::mem::take(&mut self.ends).matching(&self.data);
        self.ends.nodes.extend(theirs.matching(&self.data).nodes);
    }

    /// If a crash separates this record from the state, recovery ignores the ends that do not match.
    pub(super) fn persist_ends(&self, cx: &mut impl Context<Self>) {
        cx.persist(Record::Put { cell: ENDS, value: Cell::Ends(self.ends.clone()) });
    }
}
