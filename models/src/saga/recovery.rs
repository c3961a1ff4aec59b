//! Checks crash recovery directly. Right after a node has recovered, we compare its state with the calls,
//! answers and notices that it sent before the crash. That finds a lost record even if no later message would
//! expose it.

use quorate::either::Either;
use quorate::id::NodeId;
use quorate::saga::{IdempotencyKey, Orchestrator, Service, Stage};
use quorate_check::spec::{Event, Observation, Property, ensure};

use super::{History, Input, ORCHESTRATOR, SagaHistory, SagaSpec};

pub(super) const PROMISES_SURVIVE: &str = "a recovered node has what it promised";

pub(super) fn property() -> Property<SagaSpec> {
    Property::<SagaSpec>::observed(PROMISES_SURVIVE)
        .with_premise(|seen, history| matches!(seen.event, Event::Recovered) && !history.sagas.is_empty())
}

pub(super) fn observe(
    spec: &SagaSpec,
    seen: &Observation<'_, SagaSpec>,
    history: &History,
) -> Result<(), &'static str> {
    if !matches!(seen.event, Event::Recovered) {
        return Ok(());
    }
    let holds = match seen.after {
        Either::Left(node) => {
            history.latest_epochs.iter().all(|called| *called <= node.epoch())
                && history.sagas.iter().all(|past| orchestrator_agrees(node, past))
        }
        Either::Right(node) => {
            node.owner(ORCHESTRATOR).unwrap_or_default().epoch >= history.latest_epoch(seen.node)
                && history
                    .sagas
                    .iter()
                    .all(|past| past.forgotten || service_agrees(spec, seen.node, node, past))
        }
    };
    ensure(holds, PROMISES_SURVIVE)
}

/// Whether a recovered orchestrator still has all events in `past`, the history of one saga. Other properties
/// ensure that each call and notice follows from those events, so keeping them means keeping every promise
/// made before the crash.
fn orchestrator_agrees(node: &Orchestrator<Input>, past: &SagaHistory) -> bool {
    let Some((_, saga)) = node.sagas().find(|(id, _)| *id == past.saga) else { return past.forgotten };
    !past.forgotten
        && saga.done.union(saga.undone).is_superset(past.done)
        && saga.undone.is_superset(past.undone)
        && saga.refused.is_superset(past.refused)
        && saga.cause.is_some() == past.is_compensating
}

fn service_agrees(spec: &SagaSpec, id: NodeId, node: &Service<Input>, past: &SagaHistory) -> bool {
    let Some(plan) = spec.definition(past.saga) else { return true };
    let mut own = plan.all_steps().iter().filter(|step| plan.step(*step).is_some_and(|it| it.service == id));
    own.all(|step| {
        let is_ruled_out = past.without_effect().contains(step);
        let is_open = !is_ruled_out && !past.has_effect.contains(step);
        match node.stage(IdempotencyKey { owner: ORCHESTRATOR, saga: past.saga, step }) {
            None => is_open && !past.may_have_effect.contains(step),
            Some(Stage::Doing) => is_open && !past.undo_requested.contains(step),
            Some(Stage::Done) => !is_ruled_out && !past.undo_requested.contains(step),
            Some(Stage::Undoing) => !is_ruled_out,
            Some(_) => !past.may_have_effect.contains(step),
        }
    })
}
