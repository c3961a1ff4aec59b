//! Maps Paxos Commit to Gray and Lamport's abstract Transaction Commit specification, to check that it
//! refines it.

use quorate::commit::participant::{Cell, Entry};
use quorate::commit::paxos::ResourceManager;
use quorate::commit::{Outcome, Participant, TxId, Vote};
use quorate::id::NodeId;
use quorate_check::spec::{CellOf, EntryOf};

use super::spec::as_resource_manager;
use super::{History, PaxosCommitSpec, Site};
use crate::support::refinement::Refinement;

impl Refinement for PaxosCommitSpec {
    type Work = u8;

    /// Transaction Commit has no read-only votes, so worlds with them are exempt.
    fn must_refine(&self) -> bool {
        !self.votes.contains(&Vote::ReadOnly)
    }

    fn transactions(history: &History) -> impl Iterator<Item = TxId> {
        history.transactions.keys().copied()
    }

    fn resource_managers(&self, history: &History, tx: TxId) -> impl Iterator<Item = NodeId> {
        history.transactions.get(&tx).into_iter().flat_map(|transaction| &transaction.managers).copied()
    }

    fn reported_outcome(history: &History, tx: TxId) -> Option<Outcome> {
        history.transactions.get(&tx)?.outcome
    }

    fn as_participant(machine: &Site) -> Option<&Participant<u8>> {
        as_resource_manager(machine).map(ResourceManager::participant)
    }

    fn as_participant_cell(cell: &CellOf<Self>) -> Option<&Cell> {
        cell.left()?.left()
    }

    fn as_participant_entry(entry: &EntryOf<Self>) -> Option<&Entry<u8>> {
        entry.left()?.left()
    }
}
