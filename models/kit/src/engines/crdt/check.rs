//! Wraps the search through CRDT histories in a `Check`, so that the command line can run it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use super::search::{Bounds, explore};
use super::tested::{INVARIANTS, RULES, Tested};
use super::{EFFECT, Replicated, Violation};
use crate::basics::{self, Kind, Level};
use crate::coverage::Coverage;
use crate::engine::{Check, Progress, RunOptions};
use crate::report::{self, PropertyReport, Report};
use crate::usage::Usage;

/// Explores all histories of a replicated type, as a check on the command line.
pub struct HistoryCheck<R> {
    protocol: &'static str,
    name: &'static str,
    varies: &'static str,
    min_level: Level,
    subject: R,
    bounds: fn(Level) -> Bounds,
}

impl<R: Replicated> HistoryCheck<R> {
    /// The check `name` of `protocol`. `varies` names the type; `bounds` sets the size of histories at each level.
    #[must_use]
    pub const fn new(
        protocol: &'static str,
        name: &'static str,
        varies: &'static str,
        subject: R,
        bounds: fn(Level) -> Bounds,
    ) -> Self {
        Self { protocol, name, varies, min_level: Level::Quick, subject, bounds }
    }

    /// Runs the check only from this level on.
    #[must_use]
    pub fn from_level(self, min_level: Level) -> Self {
        Self { min_level, ..self }
    }
}

impl<R: Replicated> Check for HistoryCheck<R> {
    fn protocol(&self) -> &'static str {
        self.protocol
    }

    fn name(&self) -> &'static str {
        self.name
    }

    fn varies(&self) -> &'static str {
        self.varies
    }

    fn bounds(&self, level: Level) -> basics::Bounds {
        let Bounds { replicas, changes } = (self.bounds)(level);
        basics::Bounds::from([("replicas", Some(replicas)), ("changes", Some(changes as u64))])
    }

    fn min_level(&self) -> Level {
        self.min_level
    }

    fn supports_reductions(&self) -> bool {
        false
    }

    fn run(&self, level: Level, options: &RunOptions, progress: &Progress) -> Report {
        let (began, usage) = (Instant::now(), Usage::now());
        let until = options.timeout.map(|timeout| began + timeout);
        let stopped = AtomicBool::new(false);
        let stop = || {
            let histories = progress.unique.fetch_add(1, Ordering::Relaxed) + 1;
            let stops = progress.is_stopped()
                || until.is_some_and(|until| Instant::now() >= until)
                || options.max_states.is_some_and(|most| histories >= most);
            stopped.fetch_or(stops, Ordering::Relaxed) || stops
        };
        let tested = Tested::default();
        let found = explore(&self.subject, &tested, (self.bounds)(level), options.threads, &stop);
        let (cpu_seconds, memory_bytes) = usage.since();
        let explored = found.as_ref().copied().unwrap_or_default();
        let violated = found.as_ref().err().map(|violation| violation.rule);
        let property = |name| PropertyReport {
            name,
            kind: Kind::Always,
            holds: violated != Some(name),
            premise_met: None,
        };
        let mut properties = Vec::from(RULES.map(property));
        if found.is_ok() && explored.states == 0 {
            properties.push(PropertyReport { kind: Kind::Sometimes, holds: false, ..property(EFFECT) });
        }
        let mut coverage = Coverage::default();
        coverage.remarks.unevaluated = tested.rules(false);
        coverage.remarks.notes.extend((explored.states > 0).then(|| INVARIANTS.to_owned()));
        Report {
            protocol: self.protocol,
            name: self.name,
            explorer: "histories",
            bounds: self.bounds(level),
            withheld: BTreeMap::new(),
            complete: found.is_ok() && !stopped.load(Ordering::Relaxed),
            states: explored.states,
            unique: explored.histories,
            depth: (self.bounds)(level).changes as u64,
            by_depth: Vec::new(),
            seconds: began.elapsed().as_secs_f64(),
            cpu_seconds,
            memory_bytes,
            properties,
            coverage,
            violation: found.err().map(|Violation { rule, history, difference, .. }| report::Violation {
                property: rule,
                steps: history,
                shortest: false,
                state: difference,
                file: None,
            }),
            expected_violation: None,
        }
    }

    /// Does nothing. This check has no `World`, so there is nothing for the web explorer to show.
    fn serve_explorer(&self, _level: Level, _port: u16) {}
}
