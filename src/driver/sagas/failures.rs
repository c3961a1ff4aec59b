//! Counts the failed attempts of each step for metrics, and picks the errors to log, at a limited rate.

use core::time::Duration;
use std::collections::BTreeMap;

use super::Sagas;
use super::definition::name_of;
use crate::driver::runtime::lock;
use crate::internal::saga::{LaneId, retrying_sagas, shortened};
use crate::saga::Action;
use crate::saga::workflow::{Call, Config, Engine, MAX_NAME_BYTES};
use crate::time::Time;

/// We log an error for the same step at most this often.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// The metrics of one step with its items and its compensation, over all versions: see [`Sagas::step_statistics`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StepStatistics {
    /// The name of the definition.
    pub saga: String,
    /// The name of the step.
    pub step: String,
    /// Counts the calls at this node that have returned an error, panicked or timed out. Refusals do not count.
    pub failed_attempts: u64,
    /// The sagas in which the step has failed and is tried again. `None` unless this node leads.
    pub retrying: Option<u64>,
}

impl Sagas {
    /// The failures of each step that calls a function, ordered by the names. It never waits for the node.
    #[must_use]
    pub fn step_statistics(&self) -> Vec<StepStatistics> {
        let definitions = &self.0.requests.catalog.definitions;
        let mut steps = BTreeMap::new();
        for (lane, tally) in &lock(&self.0.workers.failures).lanes {
            let Some(saga) = definitions.get(lane.plan) else { continue };
            let Some(step) = saga.step(lane.step) else { continue };
            // Sum by name, because a step that has items in only some versions of its saga has two lanes
            // (queues), each with its own tally.
            let sum = steps.entry((&saga.name, &step.plan.name)).or_insert_with(|| StepStatistics {
                saga: saga.name.to_string(),
                step: step.plan.name.to_string(),
                failed_attempts: 0,
                retrying: None,
            });
            sum.failed_attempts += tally.failed_attempts;
            sum.retrying = tally.retrying.map(|sagas| sagas + sum.retrying.unwrap_or(0));
        }
        steps.into_values().collect()
    }
}

pub(super) struct Failures {
    lanes: BTreeMap<LaneId, Tally>,
}

#[derive(Default)]
struct Tally {
    failed_attempts: u64,
    retrying: Option<u64>,
    reported_at: Option<Time>,
    unreported: Option<FirstError>,
}

pub(super) struct FirstError {
    pub(super) key: String,
    pub(super) description: String,
}

impl Failures {
    pub(super) fn new(config: &Config) -> Self {
        Self { lanes: LaneId::all(config).into_iter().map(|lane| (lane, Tally::default())).collect() }
    }

    pub(super) fn count(&mut self, config: &Config, call: &Call, reason: &str, now: Time) {
        let Call { saga, step, action, .. } = call;
        let Some(tally) = LaneId::of(config, saga, *step).and_then(|lane| self.lanes.get_mut(&lane)) else {
            return;
        };
        tally.failed_attempts += 1;
        let is_first = saga.progress.failed_attempts.get(*step) == 0;
        if tally.reported_at.is_none_or(|at| is_first && now.since(at) >= REPORT_INTERVAL) {
            tally.reported_at = Some(now);
            let subject = if *action == Action::Undo { "the compensation of " } else { "" };
            let description = format!(
                "{:?} ({} {}): {subject}{}: {:?}",
                saga.key,
                saga.outline.name,
                saga.progress.version,
                name_of(call),
                shortened(reason, MAX_NAME_BYTES)
            );
            tally.unreported = Some(FirstError { key: saga.key.to_string(), description });
        }
    }

    /// Updates the number of retrying sagas for each step from `engine`, which is `None` unless this node
    /// leads. Returns the errors that have not been logged yet.
    pub(super) fn measure(&mut self, engine: Option<&Engine>) -> Vec<FirstError> {
        self.lanes.values_mut().for_each(|tally| tally.retrying = None);
        for (lane, sagas) in engine.into_iter().flat_map(retrying_sagas) {
            self.lanes.entry(lane).or_default().retrying = Some(sagas as u64);
        }
        self.lanes.values_mut().filter_map(|tally| tally.unreported.take()).collect()
    }
}
