//! Refinement: each step of a commit protocol is a sequence of steps of the abstract [Transaction Commit](transaction_commit).
//!
//! The refinement mapping reads the disk of each participant, because a crash reverts whatever is only in memory. It adds
//! nothing to the state of a world.
//!
//! | the last entry of the transaction on the disk | resource manager |
//! |---|---|
//! | none, or a recorded prepare | working |
//! | a yes vote | prepared |
//! | a decision, or its tombstone | committed or aborted |
//! | none, and the low watermark has passed the transaction | committed if a commit was reported, else aborted |
//!
//! Transaction Commit has no read-only votes, heuristic decisions or write-offs, so worlds with any of them are not checked.
//! Neither are the worlds of the dispatcher and its databases: a late prepare can reach a database after its abort, until the scan
//! aborts it again.

mod transaction_commit;

use std::sync::Arc;

use quorate::commit::participant::{Cell, Entry, LOW_WATERMARKS, Phase};
use quorate::commit::{JOURNAL, Outcome, Participant, TxId};
use quorate::durable::Record;
use quorate::id::NodeId;
use quorate_check::node::Frozen;
use quorate_check::spec::{CellOf, EntryOf, Observation, Property, Spec, ensure};
use quorate_check::world::World;

use transaction_commit::{Manager, State};

/// On the disks of the participants, each step is a sequence of steps of Gray and Lamport's *Transaction Commit*, which may be
/// empty. Checked in the worlds without read-only votes, heuristic decisions or write-offs.
pub const REFINES: &str = "each step refines Transaction Commit";

/// A commit protocol whose resource managers are the participants of two-phase commit.
pub(crate) trait Refinement: Spec {
    /// The work of a participant.
    type Work: quorate::Payload;

    /// Whether this world must refine Transaction Commit.
    fn must_refine(&self) -> bool;

    /// The transactions that have begun.
    fn transactions(history: &Self::History) -> impl Iterator<Item = TxId>;

    /// The resource managers of a transaction that has begun.
    fn resource_managers(&self, history: &Self::History, tx: TxId) -> impl Iterator<Item = NodeId>;

    /// The first outcome that any node has reported.
    fn reported_outcome(history: &Self::History, tx: TxId) -> Option<Outcome>;

    fn as_participant(machine: &Self::Machine) -> Option<&Participant<Self::Work>>;

    fn as_participant_cell(cell: &CellOf<Self>) -> Option<&Cell>;

    fn as_participant_entry(entry: &EntryOf<Self>) -> Option<&Entry<Self::Work>>;
}

/// The property, if this world has it.
pub(crate) fn property<S: Refinement>(spec: &S) -> Option<Property<S>> {
    spec.must_refine().then(|| Property::observed(REFINES).with_premise(writes_participant_entry::<S>))
}

/// Checks the step from `before` to `after`.
pub(crate) fn check<S: Refinement>(
    spec: &S,
    before: &World<S>,
    after: &World<S>,
) -> Result<(), &'static str> {
    if !spec.must_refine() {
        return Ok(());
    }
    for (old, new) in before.nodes().iter().zip(after.nodes()) {
        // Most steps are empty, and must be cheap. The mapping of an unchanged node can change only through the history.
        let is_unchanged = Arc::ptr_eq(old, new) && low_watermarks::<S>(new).is_empty();
        if is_unchanged || S::as_participant(&new.machine).is_none() {
            continue;
        }
        for tx in S::transactions(after.history()) {
            if abstract_manager::<S>(old, before.history(), tx)
                != abstract_manager::<S>(new, after.history(), tx)
            {
                check_transaction(spec, before, after, tx)?;
            }
        }
    }
    Ok(())
}

fn check_transaction<S: Refinement>(
    spec: &S,
    before: &World<S>,
    after: &World<S>,
    tx: TxId,
) -> Result<(), &'static str> {
    let abstract_state = |world: &World<S>| -> State {
        let nodes = spec.resource_managers(after.history(), tx).filter_map(|id| world.node(id));
        nodes.map(|node| abstract_manager(node, world.history(), tx)).collect()
    };
    ensure(transaction_commit::leads_to(&abstract_state(before), &abstract_state(after)), REFINES)
}

/// The refinement mapping for one participant.
fn abstract_manager<S: Refinement>(node: &Frozen<S>, history: &S::History, tx: TxId) -> Manager {
    let mut entries = node.disk().log(JOURNAL).filter_map(|(_, entry)| S::as_participant_entry(entry));
    let outcome = match entries.rfind(|entry| entry.tx() == tx) {
        Some(Entry::Prepared { heuristic: None, .. }) => return Manager::Prepared,
        Some(Entry::Prepared { heuristic: Some(heuristic), .. }) => heuristic.outcome,
        Some(Entry::Decided { outcome, .. } | Entry::Finished { outcome: Some(outcome), .. }) => *outcome,
        None if is_forgotten(node, tx) => S::reported_outcome(history, tx).unwrap_or(Outcome::Abort),
        _ => return Manager::Working,
    };
    match outcome {
        Outcome::Commit => Manager::Committed,
        Outcome::Abort => Manager::Aborted,
    }
}

/// Whether the durable low watermark has passed `tx`. An announced transaction is exempt, which only the machine knows.
///
/// If the application reports leftover work for a forgotten transaction, the machine holds an abort for it before the disk does.
/// The transaction must count as forgotten meanwhile, or it would appear to be working again.
fn is_forgotten<S: Refinement>(node: &Frozen<S>, tx: TxId) -> bool {
    let has_passed =
        |(coordinator, mark): &(NodeId, u64)| *coordinator == tx.coordinator && tx.number <= *mark;
    low_watermarks(node).iter().any(has_passed)
        && S::as_participant(&node.machine)
            .and_then(|participant| participant.phase(tx))
            .is_some_and(|phase| matches!(phase, Phase::Forgotten | Phase::Decided(Outcome::Abort)))
}

fn low_watermarks<S: Refinement>(node: &Frozen<S>) -> &[(NodeId, u64)] {
    match node.disk().get(LOW_WATERMARKS).and_then(S::as_participant_cell) {
        Some(Cell::LowWatermarks(marks)) => marks,
        _ => &[],
    }
}

fn writes_participant_entry<S: Refinement>(seen: &Observation<'_, S>, _: &S::History) -> bool {
    seen.durable.iter().flat_map(Record::appended).any(|(_, entry)| S::as_participant_entry(entry).is_some())
}
