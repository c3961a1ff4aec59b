//! Permutes node ids, for symmetry reduction in model checkers: see [`Permute`].

use core::mem::take;

use super::{Cell, Owner, Refusal, Rejection, Service, Stage};
use crate::id::{Permutation, Permute, no_nodes_inside};

no_nodes_inside!(Owner, Refusal, Rejection, Stage);

/// Renames the orchestrators, but not the service's own id. So a model must only use permutations that map
/// the service to itself.
impl<D> Permute for Service<D> {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.owners =
            take(&mut self.owners).into_iter().map(|(node, owner)| (by.apply(node), owner)).collect();
        let keys = take(&mut self.keys).into_iter().map(|(mut key, known)| {
            key.permute(by);
            (key, known)
        });
        self.keys = keys.collect();
        self.journal.permute(by);
    }
}

impl Permute for Cell {
    fn permute(&mut self, by: &Permutation<'_>) {
        match self {
            Self::Identity(identity) => identity.permute(by),
            Self::Owners(owners) => {
                owners.permute(by);
                owners.sort_unstable();
            }
        }
    }
}
