//! Ghost state for checking a user's plan. It remembers the facts that the user's invariants may ask about,
//! because a compensation erases some of them from the saga's own state.

use quorate::internal::hidden::saga::Event as Progress;
use quorate::internal::hidden::workflow::Event;
use quorate::saga::StepSet;
use quorate::saga::workflow::{Entry, Workflow};
use quorate_check::spec::Observation;

use super::History;
use super::plan_spec::PlanSpec;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct PlanHistory {
    pub(super) application: History,
    /// The steps that were done when the compensation started.
    done_before_compensation: Option<StepSet>,
}

crate::support::waivers::without_symmetry!(PlanHistory);

impl PlanHistory {
    /// Notes the start of the compensation, and forgets it if a crash has lost its record.
    pub(super) fn follow_compensation(&mut self, seen: &Observation<'_, PlanSpec>) {
        if seen.after.sagas().any(|saga| saga.progress.cause.is_some()) {
            self.done_before_compensation.get_or_insert_with(|| done_before_compensation(seen));
        } else {
            self.done_before_compensation = None;
        }
    }

    /// The steps that `saga` has finished or skipped while it ran forward.
    pub(super) fn done_forward(&self, saga: &Workflow) -> StepSet {
        self.done_before_compensation.unwrap_or(saga.progress.done)
    }
}

/// The steps that were done when the compensation started. We replay the event's records to find them,
/// because one request can finish a step, start the compensation, and undo that step.
fn done_before_compensation(seen: &Observation<'_, PlanSpec>) -> StepSet {
    let mut done = seen.before.sagas().next().map_or(StepSet::EMPTY, |saga| saga.progress.done);
    let records = seen.durable.iter().chain(seen.node_after.pending_records());
    for (_, entry) in records.flat_map(|record| record.appended()) {
        match entry {
            Entry::Event(_, Event::Done(step, _) | Event::Progress(Progress::Done(step))) => {
                done.insert(*step);
            }
            Entry::Event(_, Event::Progress(Progress::CompensationStarted(_) | Progress::Refused(_))) => {
                break;
            }
            Entry::Saga(saga) if saga.progress.cause.is_some() => break,
            Entry::Saga(saga) => done = saga.progress.done,
            _ => {}
        }
    }
    done
}
