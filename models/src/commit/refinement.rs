//! Maps two-phase commit to Gray and Lamport's abstract Transaction Commit specification, to check that it
//! refines it.

use quorate::commit::participant::{Cell, Entry};
use quorate::commit::{Outcome, TxId, Vote};
use quorate::id::NodeId;
use quorate_check::spec::{CellOf, EntryOf};

use super::{CommitSpec, History, Node, Participant, Work};
use crate::support::refinement::Refinement;

impl Refinement for CommitSpec {
    type Work = Work;

    fn must_refine(&self) -> bool {
        let is_simulation = self.planned.is_empty();
        !is_simulation && !self.votes.contains(&Vote::ReadOnly) && self.resolutions == 0 && !self.writes_off
    }

    fn transactions(history: &History) -> impl Iterator<Item = TxId> {
        history.transactions.iter().map(|transaction| transaction.tx)
    }

    fn resource_managers(&self, history: &History, tx: TxId) -> impl Iterator<Item = NodeId> {
        let transaction = history.transaction(tx).into_iter();
        transaction.flat_map(|transaction| &transaction.participants).map(|participant| participant.node)
    }

    fn reported_outcome(history: &History, tx: TxId) -> Option<Outcome> {
        history.transaction(tx)?.outcome
    }

    fn as_participant(machine: &Node) -> Option<&Participant> {
        machine.right()
    }

    fn as_participant_cell(cell: &CellOf<Self>) -> Option<&Cell> {
        cell.right()
    }

    fn as_participant_entry(entry: &EntryOf<Self>) -> Option<&Entry<Work>> {
        entry.right()
    }
}
