//! Renames the nodes in a coordinator, for the symmetry reduction of the model checker: see [`Permute`].

use super::{Cell, Coordinator, Entry};
use crate::id::{Permutation, Permute};

impl<W: Permute + Clone> Permute for Coordinator<W> {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.me.permute(by);
        self.journal.permute(by);
        self.written_off.permute(by);
        self.written_off.sort_unstable();
        self.congestion.permute(by);
        for transaction in &mut self.transactions {
            transaction.unasked.permute(by);
            transaction.branches.permute(by);
            transaction.branches.sort_unstable_by_key(|branch| branch.node);
        }
    }
}

impl Permute for Cell {
    fn permute(&mut self, by: &Permutation<'_>) {
        match self {
            Self::Identity(owner) | Self::Numbered { owner, .. } => owner.permute(by),
            Self::Reserved { .. } => {}
            Self::WrittenOff { owner, participants } => {
                owner.permute(by);
                participants.permute(by);
                participants.sort_unstable();
            }
        }
    }
}

impl Permute for Entry {
    fn permute(&mut self, by: &Permutation<'_>) {
        match self {
            Self::Collecting { tx, participants: nodes, .. } | Self::Decided { tx, awaited: nodes, .. } => {
                tx.permute(by);
                nodes.permute(by);
                nodes.sort_unstable();
            }
            Self::Finished { tx, .. } => tx.permute(by),
        }
    }
}
