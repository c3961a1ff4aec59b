//! Permutes node ids, for symmetry reduction in model checkers: see [`Permute`].

use crate::id::{Permutation, Permute, no_nodes_inside};
use crate::saga::{
    Action, Cause, DefinitionId, End, Entry, Epoch, Event, Orchestrator, Outcome, Rejection, RequestRefusal,
    Resolution, SagaId, SagaState, StepId, TaskId, Timer, Version,
};

no_nodes_inside!(Action, Cause, End, Event, Outcome, RequestRefusal, Rejection, Resolution, Timer);
no_nodes_inside!(DefinitionId, Epoch, SagaId, StepId, TaskId, Version);

/// Does nothing. The configuration contains the node ids of the services, and we do not rename those. So a
/// model must only use permutations that map the orchestrator and each service to itself.
impl<D> Permute for Orchestrator<D> {
    fn permute(&mut self, _by: &Permutation<'_>) {}
}

impl<D> Permute for SagaState<D> {
    fn permute(&mut self, _by: &Permutation<'_>) {}
}

impl<D> Permute for Entry<D> {
    fn permute(&mut self, _by: &Permutation<'_>) {}
}
