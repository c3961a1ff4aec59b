//! The reasons for which a leader may yield, as the manual states them. When and to whom it then yields is left to the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::saga::{Action, SagaId};
use quorate::time::Time;

pub(super) const PATIENCE: Duration = Duration::from_secs(30);

/// The step of a plan, or its compensation.
pub(super) type Callee = (usize, Action);

/// The results of the calls of one leadership.
#[derive(Debug, Default)]
pub(super) struct Outages(BTreeMap<Callee, Outage>);

#[derive(Debug, Default)]
struct Outage {
    /// The sagas that have failed before the last success.
    excused: BTreeSet<SagaId>,
    /// The others, each with the time of its first failure.
    failed: BTreeMap<SagaId, Time>,
    /// Since when the outage justifies a yield.
    since: Option<Time>,
}

impl Outages {
    pub(super) fn note_failure(&mut self, callee: Callee, saga: SagaId, now: Time) {
        let outage = self.0.entry(callee).or_default();
        if !outage.excused.contains(&saga) {
            outage.failed.entry(saga).or_insert(now);
        }
        if outage.failed.len() >= 3 && outage.failed.values().any(|first| now.since(*first) >= PATIENCE) {
            outage.since.get_or_insert(now);
        }
    }

    /// A success ends a yield only while the leader still `waits` to begin its drain. Returns whether it does.
    pub(super) fn note_success(&mut self, callee: Callee, waits: bool) -> bool {
        let outage = self.0.entry(callee).or_default();
        outage.excused.extend(std::mem::take(&mut outage.failed).into_keys());
        outage.since.take_if(|_| waits).is_some()
    }

    /// "Not yet" is a success. It also gives a compensation new attempts, whose failures count again.
    pub(super) fn note_poll(&mut self, callee: Callee, saga: SagaId, waits: bool) {
        self.note_success(callee, waits);
        if callee.1 == Action::Undo {
            self.0.entry(callee).or_default().excused.remove(&saga);
        }
    }

    pub(super) fn justify_yield_since(&self) -> Option<Time> {
        self.0.values().filter_map(|outage| outage.since).min()
    }
}
