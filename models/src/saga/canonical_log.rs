//! Canonical form of a node's log. Logs only grow, so without it a world would have infinitely many states.
//!
//! # Why no behaviour is lost
//! A machine reads its log only at recovery, and recovery reduces the log to the current state of each item in
//! it. So nodes behave alike from here on if their disks recover to the same state, also after every prefix of
//! the pending records. The canonical log replaces the durable entries by one entry for each item, followed by
//! all pending records. The indices that the machine stores are shifted accordingly.

use quorate::durable::{Image, Record};
use quorate::id::{CellId, LogId, NodeId};
use quorate::ledger::{LedgerOf, Output, PendingEffect};
use quorate::machine::{Context, RecordOf};
use quorate::time::Delay;

use quorate_check::node::Node;
use quorate_check::spec::{EntryOf, Spec};

/// The canonical log of a node, and the machine that fits it.
pub(crate) struct CanonicalLog<M, E> {
    /// The machine, with its stored indices shifted.
    pub(crate) machine: M,
    /// The canonical entries, from the first index on.
    pub(crate) entries: E,
    /// How far the indices of the pending entries move towards the start.
    pub(crate) index_offset: u64,
}

/// The node with its `log` in canonical form; `cells` are copied. Only for machines that send nothing to
/// themselves and read no entries back.
pub(crate) fn with_canonical_log<S: Spec>(
    id: NodeId,
    node: &Node<S>,
    (cells, log): (&[CellId], LogId),
    canonical: CanonicalLog<S::Machine, impl IntoIterator<Item = EntryOf<S>>>,
) -> Option<Node<S>> {
    let mut image = Image::default();
    for cell in cells {
        if let Some(value) = node.disk().get(*cell) {
            image.apply(Record::Put { cell: *cell, value: value.clone() }).ok()?;
        }
    }
    for (index, entry) in (1..).zip(canonical.entries) {
        image.apply(Record::append(log, index, entry)).ok()?;
    }
    let mut placed = Node::new(id, canonical.machine, image, node.applied, node.now);
    placed.started_at = node.started_at;
    placed.inbox.clone_from(&node.inbox);
    placed.ledger = shifted_ledger(id, node, canonical.index_offset);
    Some(placed)
}

/// The node's ledger with shifted log indices, and with its timers.
fn shifted_ledger<S: Spec>(id: NodeId, node: &Node<S>, earlier: u64) -> LedgerOf<S::Machine> {
    let mut ledger = LedgerOf::<S::Machine>::new(id);
    for held in node.ledger.pending() {
        let port = &mut ledger.context(node.now, || 0);
        match held.clone() {
            PendingEffect::Record(record) => {
                Context::<S::Machine>::persist(port, shift_index::<S>(record, earlier));
            }
            PendingEffect::Output(Output::Send { to, message }) => {
                Context::<S::Machine>::send(port, to, message);
            }
            PendingEffect::Output(Output::Notify(notice)) => Context::<S::Machine>::notify(port, notice),
            PendingEffect::Output(Output::Loopback(_) | Output::Load { .. }) => {}
        }
    }
    for (timer, due) in node.ledger.timers().iter() {
        let after = Delay::exactly(due.since(node.now));
        Context::<S::Machine>::set_timer(&mut ledger.context(node.now, || 0), timer, after);
    }
    ledger
}

fn shift_index<S: Spec>(record: RecordOf<S::Machine>, earlier: u64) -> RecordOf<S::Machine> {
    match record {
        Record::Append { log, index, entries } => {
            Record::Append { log, index: index.saturating_sub(earlier), entries }
        }
        other => other,
    }
}
