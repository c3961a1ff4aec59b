//! Renaming of nodes, for symmetry reduction in the model checker: see [`Permute`].

use super::{OnRaft, Replicated};
use crate::id::{Permutation, Permute};
use crate::ledger::Output;

/// The permutation must map replicas to replicas, and must leave the machine's id unchanged.
impl<M> Permute for OnRaft<M>
where
    M: Replicated<Cell: Permute, Entry: Permute, Message: Permute + Clone, Notice: Permute + Clone> + Permute,
{
    fn permute(&mut self, by: &Permutation<'_>) {
        self.applier.permute(by);
        let renamed = |(mut node, report): (crate::id::NodeId, _)| {
            node.permute(by);
            (node, report)
        };
        self.levels.reports = core::mem::take(&mut self.levels.reports).into_iter().map(renamed).collect();
        let Some(life) = &mut self.leadership else { return };
        life.machine.permute(by);
        for waiting in &mut life.pending {
            waiting.outputs.iter_mut().for_each(|output: &mut Output<_, _>| output.permute(by));
        }
    }
}
