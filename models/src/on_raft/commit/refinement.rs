//! Maps two-phase commit with a replicated coordinator to Gray and Lamport's abstract Transaction Commit
//! specification, to check that it refines it.

use quorate::commit::participant::{Cell, Entry};
use quorate::commit::{Outcome, Participant, TxId};
use quorate::id::NodeId;
use quorate_check::spec::{CellOf, EntryOf};

use super::spec::MISCONFIGURED;
use super::{CommitOnRaftSpec, History, Node, Work};
use crate::support::refinement::Refinement;

impl Refinement for CommitOnRaftSpec {
    type Work = Work;

    /// Transaction Commit has no read-only votes, which only simulations generate. So this exempts
    /// simulations, which are recognised by their effectively unbounded `max_term`.
    fn must_refine(&self) -> bool {
        self.max_term < MISCONFIGURED
    }

    fn transactions(history: &History) -> impl Iterator<Item = TxId> {
        history.transactions.iter().map(|transaction| transaction.tx)
    }

    fn resource_managers(&self, _: &History, _: TxId) -> impl Iterator<Item = NodeId> {
        self.participants.iter().copied()
    }

    fn reported_outcome(history: &History, tx: TxId) -> Option<Outcome> {
        history.transactions.iter().find(|transaction| transaction.tx == tx)?.outcome
    }

    fn as_participant(machine: &Node) -> Option<&Participant<Work>> {
        Some(machine.right()?.machine())
    }

    fn as_participant_cell(cell: &CellOf<Self>) -> Option<&Cell> {
        cell.right()
    }

    fn as_participant_entry(entry: &EntryOf<Self>) -> Option<&Entry<Work>> {
        entry.right()
    }
}
