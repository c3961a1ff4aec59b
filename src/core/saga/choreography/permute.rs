//! Permutes node ids, for symmetry reduction in model checkers: see [`Permute`].

use super::{Cell, Entry, Event, Facts, Participant, Rejection, SagaState};
use crate::id::{Permutation, Permute, no_nodes_inside};

no_nodes_inside!(Event, Facts, Rejection);

/// Does nothing. The configuration assigns steps to participants by node id, and we do not rename those. So a
/// model must only use permutations that map each participant to itself.
impl<D> Permute for Participant<D> {
    fn permute(&mut self, _by: &Permutation<'_>) {}
}

impl<D> Permute for SagaState<D> {
    fn permute(&mut self, _by: &Permutation<'_>) {}
}

impl<D> Permute for Entry<D> {
    fn permute(&mut self, by: &Permutation<'_>) {
        let (Self::Saga { saga, .. } | Self::Event { saga, .. }) = self;
        saga.permute(by);
    }
}

impl Permute for Cell {
    fn permute(&mut self, by: &Permutation<'_>) {
        match self {
            Self::Identity(identity) => identity.permute(by),
            Self::LowWatermarks(low_watermarks) => {
                low_watermarks.iter_mut().for_each(|(node, _)| node.permute(by));
                low_watermarks.sort_unstable();
            }
        }
    }
}
