//! The numbers of sagas and of calls, for monitors.

use super::{Sagas, Status};
use crate::driver::runtime::lock;
use crate::saga::workflow::Engine;

/// The metrics of sagas at one node: see [`Sagas::statistics`].
///
/// The counters cover the time that this node has led since its start. The other values are `None` unless it leads now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SagaStatistics {
    /// The sagas that have not ended.
    pub open: Option<u64>,
    /// Those of them that are stuck, paused or held.
    pub needing_operator: Option<u64>,
    /// The calls without an answer.
    pub running_calls: Option<u64>,
    /// The size of the ended sagas, as it counts against [`max_archive_bytes`](crate::saga::workflow::Config::max_archive_bytes).
    pub archive_bytes: Option<u64>,
    /// Whether new sagas are [held](Status::Held), after a disaster recovery. While they are, followers report that too.
    pub holds_starts: Option<bool>,
    /// Counts the calls of steps and of compensations.
    pub calls: u64,
    /// Counts the sagas that have completed.
    pub completed: u64,
    /// Counts the sagas that were compensated.
    pub compensated: u64,
    /// Counts the sagas that were given up.
    pub given_up: u64,
}

impl SagaStatistics {
    pub(super) fn measure(&mut self, engine: Option<&Engine>, log_holds_starts: bool) {
        self.open = engine.map(|engine| engine.open_sagas() as u64);
        self.needing_operator = engine.map(|engine| engine.sagas_needing_operator() as u64);
        self.running_calls = engine.map(|engine| engine.running_calls() as u64);
        self.archive_bytes = engine.map(|engine| engine.archive_bytes() as u64);
        self.holds_starts = engine.map(Engine::holds_starts).or_else(|| log_holds_starts.then_some(true));
    }

    pub(super) const fn count(&mut self, status: Status) {
        match status {
            Status::Completed => self.completed += 1,
            Status::Compensated => self.compensated += 1,
            Status::GivenUp => self.given_up += 1,
            _ => {}
        }
    }
}

impl Sagas {
    /// The numbers of sagas and of calls. They may be ahead of the disk. It never waits for the node.
    #[must_use]
    pub fn statistics(&self) -> SagaStatistics {
        *lock(&self.0.requests.statistics)
    }

    /// The text for a `/metrics` route: the [health of the node](crate::driver::service::Health::to_prometheus), and the
    /// statistics of the [node](Self::statistics) and of its [steps](Self::step_statistics) as `quorate_sagas_*`.
    #[must_use]
    pub fn to_prometheus(&self) -> String {
        let health = self.cluster().health();
        let own = self.statistics();
        let samples = [
            ("sagas_open", "The sagas that have not ended.", own.open),
            ("sagas_needing_operator", "The sagas that are stuck, paused or held.", own.needing_operator),
            ("sagas_running_calls", "The calls without an answer.", own.running_calls),
            ("sagas_archive_bytes", "The size of the ended sagas.", own.archive_bytes),
            ("sagas_holds_starts", "Whether new sagas are held.", own.holds_starts.map(u64::from)),
            ("sagas_calls_total", "The calls of steps and of compensations.", Some(own.calls)),
            ("sagas_completed_total", "The sagas that have completed.", Some(own.completed)),
            ("sagas_compensated_total", "The sagas that were compensated.", Some(own.compensated)),
            ("sagas_given_up_total", "The sagas that were given up.", Some(own.given_up)),
        ];
        let steps = self.step_statistics();
        let by_step = |name, help, value: fn(&super::StepStatistics) -> Option<u64>| {
            let samples =
                steps.iter().filter_map(|it| Some(([("saga", &*it.saga), ("step", &*it.step)], value(it)?)));
            health.labelled_samples(name, help, samples)
        };
        [
            health.to_prometheus(),
            health.samples(&samples),
            by_step("sagas_failed_attempts_total", "The calls that have failed.", |step| {
                Some(step.failed_attempts)
            }),
            by_step("sagas_retrying", "The sagas that try a failed step again.", |step| step.retrying),
        ]
        .concat()
    }
}
