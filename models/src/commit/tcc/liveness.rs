//! The liveness property of TCC, for runs without further crashes in which applications answer.

use quorate::commit::tcc::service::Request;
use quorate::either::Either;

use super::TccSpec;
use super::history::{Reservation, Transaction};
use super::spec::{RequestOfSite, Site};
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::world::{Action, ActionOf, World};

/// Every transaction ends, and no reservation remains, not even for a try that arrived after its cancel.
pub const ENDS_AT_LAST: &str = "every transaction ends, and nothing stays reserved";

pub(super) fn liveness_properties() -> Vec<LeadsTo<TccSpec>> {
    vec![LeadsTo {
        name: ENDS_AT_LAST,
        from: is_under_way,
        to: |world| !is_under_way(world),
        allowed_forever: is_fault_free,
    }]
}

/// Applications eventually answer every request and instruction.
pub(super) fn fairness(action: &ActionOf<TccSpec>) -> Fairness {
    match action {
        Action::Request(_, request, _) if is_answer(request) => Fairness::Strong,
        other => Fairness::default_for(other),
    }
}

fn is_under_way(world: &World<TccSpec>) -> bool {
    let holds = |transaction: &Transaction| {
        transaction
            .branches
            .iter()
            .any(|branch| matches!(branch.reservation, Reservation::Reserved | Reservation::Unknown))
    };
    let live = |machine: &Site| match machine {
        Either::Left(coordinator) => coordinator.in_flight() > 0,
        Either::Right(service) => service.in_flight() > 0,
    };
    world.machines().any(live) || world.history().transactions.iter().any(holds)
}

/// Whether an action may repeat for ever: no crash, duplicate or failure, and no new transaction.
const fn is_fault_free(action: &ActionOf<TccSpec>) -> bool {
    match action {
        Action::Crash(..) | Action::Duplicate(..) => false,
        Action::Request(_, request, _) => is_answer(request),
        _ => true,
    }
}

const fn is_answer(request: &RequestOfSite) -> bool {
    matches!(
        request,
        Either::Right(Request::Reserved { .. } | Request::Done { .. } | Request::QueryOutcome { .. })
    )
}
