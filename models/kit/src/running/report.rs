//! The report of a check, and its verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;

use crate::basics::{Bounds, Kind};
use crate::coverage::Coverage;
use crate::world::COMMON_PROPERTIES;

/// The suffix of those keys of [`Report::withheld`] that count only the actions that are subject to fairness.
pub(crate) const FAIR_SUFFIX: &str = " (fair actions)";
/// The key of [`Report::withheld`] that counts the withheld requests which a `LeadsTo` allows for ever.
pub(crate) const ENDLESS_REQUESTS: &str = "requests (allowed for ever)";

/// The result for one property.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PropertyReport {
    /// Its name.
    pub name: &'static str,
    /// Its kind.
    pub kind: Kind,
    /// Whether the property held in the explored states. In an incomplete run, a `sometimes` property that was
    /// not reached does not hold *yet*.
    pub holds: bool,
    /// For an `always` property with a premise: whether the premise was ever met. If not, the property holds
    /// only vacuously.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub premise_met: Option<bool>,
}

impl PropertyReport {
    /// Whether this is an `always` property whose premise was never met. The built-in properties are exempt,
    /// because a machine that never writes to disk cannot meet the premises of those about records and recovery.
    pub(crate) fn is_vacuous(&self) -> bool {
        self.kind == Kind::Always
            && self.premise_met == Some(false)
            && !COMMON_PROPERTIES.contains(&self.name)
    }
}

/// A violated property with a trace that leads to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// The violated property.
    pub property: &'static str,
    /// The trace, one readable line for each action.
    pub steps: Vec<String>,
    /// Whether no trace has fewer actions. Message losses are not counted, because the search adds them only
    /// to stay within the limit on messages in flight. A trace without crashes is compared only with other
    /// such traces.
    #[serde(skip)]
    pub shortest: bool,
    /// The state that violates the property, readable.
    #[serde(skip)]
    pub state: String,
    /// The trace as a file that can be replayed ([`trace`](crate::trace)); `None` if it could not be written.
    #[serde(skip)]
    pub file: Option<String>,
}

/// The result of one check. All values were measured in this run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The protocol, as in `cargo verify check PROTOCOL`.
    pub protocol: &'static str,
    /// The world's name within the protocol.
    pub name: &'static str,
    /// The kind of search (`dfs`, `stateright`, `lasso`, `histories`).
    pub explorer: &'static str,
    /// The bounds.
    pub bounds: Bounds,
    /// How many actions each bound withheld. A liveness world also counts the fair ones apart: see
    /// [`bounds_on_fairness`](Self::bounds_on_fairness).
    pub withheld: BTreeMap<&'static str, u64>,
    /// Whether every state found was expanded. Only then is the check exhaustive within its bounds.
    pub complete: bool,
    /// States generated, repetitions included.
    pub states: u64,
    /// Distinct states, up to symmetry.
    pub unique: u64,
    /// The length of the longest path.
    pub depth: u64,
    /// How many distinct states were first found by a path of each length, from length 0 on.
    pub by_depth: Vec<u64>,
    /// Wall-clock seconds.
    pub seconds: f64,
    /// CPU seconds of the process over this check; 0 where unknown.
    pub cpu_seconds: f64,
    /// Growth of resident memory over this check, in bytes; 0 where unknown.
    pub memory_bytes: u64,
    /// The properties.
    pub properties: Vec<PropertyReport>,
    /// What the exploration covered, and what it did not.
    #[serde(skip_serializing_if = "Coverage::has_no_vocabulary")]
    pub coverage: Coverage,
    /// The first violation found.
    pub violation: Option<Violation>,
    /// The property that this check must violate, if it is a [counterexample](crate::counterexample).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_violation: Option<&'static str>,
}

impl Report {
    /// The report of a check that found `violation` without a search. Its names are empty.
    pub(crate) fn of_violation(
        violation: Violation,
        explorer: &'static str,
        bounds: Bounds,
        spent: Duration,
    ) -> Self {
        Self {
            properties: vec![failed(violation.property, Kind::Always)],
            violation: Some(violation),
            ..Self::empty(explorer, bounds, spent)
        }
    }

    /// An incomplete report without names, states and properties.
    pub(crate) fn empty(explorer: &'static str, bounds: Bounds, spent: Duration) -> Self {
        Self {
            protocol: "",
            name: "",
            explorer,
            bounds,
            withheld: BTreeMap::new(),
            complete: false,
            states: 0,
            unique: 0,
            depth: 0,
            by_depth: Vec::new(),
            seconds: spent.as_secs_f64(),
            cpu_seconds: 0.0,
            memory_bytes: 0,
            properties: Vec::new(),
            coverage: Coverage::default(),
            violation: None,
            expected_violation: None,
        }
    }

    /// Whether the search was complete, no property was violated, and every `sometimes` property was reached. A search that
    /// stopped early does not hold, and neither does a check without properties or without steps. For a
    /// [counterexample](crate::counterexample): whether exactly the expected property was violated.
    ///
    /// The search must also have judged every claim of its spec, unless the spec has a [`Waiver`](crate::spec::Waiver) for that. A safety
    /// world skips each `LeadsTo`, a liveness world skips each `sometimes`, and a property is not judged if its premise is
    /// never met. [`assert_holds`](Self::assert_holds) says which claim is missing.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.holds_as_far_as_judged() && self.unwaived_skips().is_empty() && self.unwaived_premise().is_none()
    }

    /// As [`holds`](Self::holds), but ignores the claims that this search has not judged. Use it only if other searches judge them.
    #[must_use]
    pub fn holds_as_far_as_judged(&self) -> bool {
        matches!(Verdict::of(self), Verdict::Holds | Verdict::ExpectedViolation(..))
    }

    /// The claims that this kind of search skips, unless the spec may skip them.
    pub(crate) fn unwaived_skips(&self) -> &[(&'static str, Kind)] {
        let remarks = &self.coverage.remarks;
        if remarks.may_skip || self.expected_violation.is_some() { &[] } else { &remarks.skipped }
    }

    /// A property whose premise this search has not met, unless the spec leaves that to other worlds.
    pub(crate) fn unwaived_premise(&self) -> Option<&'static str> {
        let is_excused = self.coverage.remarks.may_miss_premises || self.expected_violation.is_some();
        self.properties.iter().find(|it| !is_excused && it.is_vacuous()).map(|it| it.name)
    }

    /// In a liveness world, each bound that withheld an action which fairness demands.
    ///
    /// Such a bound can decide the verdict. If it ends the heartbeats that reset a timer, the timer expires in the world, and never
    /// in a real node.
    ///
    /// `requests` is also listed if it withheld a request that a claim [allows for ever](crate::liveness::LeadsTo::allowed_forever).
    /// An endless stream of requests can starve a client, and a world with this limit has no such run.
    #[must_use]
    pub fn bounds_on_fairness(&self) -> Vec<&'static str> {
        let requests = self.withheld.contains_key(ENDLESS_REQUESTS).then_some("requests");
        let bounds: BTreeSet<_> = self.bounds_on_fair_actions().chain(requests).collect();
        bounds.into_iter().collect()
    }

    pub(crate) fn bounds_on_fair_actions(&self) -> impl Iterator<Item = &'static str> {
        self.withheld.keys().filter_map(|key| key.strip_suffix(FAIR_SUFFIX))
    }

    /// Each bound that withheld any action.
    pub(crate) fn withholding_bounds(&self) -> impl Iterator<Item = &'static str> {
        let keys = self.withheld.iter().filter(|(key, actions)| **actions > 0 && **key != ENDLESS_REQUESTS);
        keys.map(|(key, _)| key.strip_suffix(FAIR_SUFFIX).unwrap_or(key))
    }

    /// Lines about the limits of the search that can explain its verdict, whether it passes or fails.
    pub(crate) fn caveats(&self) -> Vec<String> {
        let mut lines = self.coverage.remarks.notes.clone();
        let bounds: Vec<_> = self.bounds_on_fair_actions().collect();
        if !bounds.is_empty() {
            lines.push(format!("liveness is judged without fair actions beyond: {}", bounds.join(", ")));
        }
        if self.withheld.contains_key(ENDLESS_REQUESTS) {
            lines.push(
                "liveness is judged only on runs whose `requests` end, so starvation can go unnoticed"
                    .to_owned(),
            );
        }
        lines
    }

    /// Whether the search never got beyond its initial states. A search of CRDT histories leaves `by_depth`
    /// empty, so it counts as motionless only if it has no states at all.
    pub(crate) fn is_motionless(&self) -> bool {
        self.unique == 0 || self.by_depth.len() == 1 && (self.unique == 1 || self.states <= self.unique)
    }

    /// The expected number of pairs of states that share a 64-bit fingerprint: n^2 / 2^65.
    #[must_use]
    pub fn expected_collisions(&self) -> f64 {
        let n = self.unique as f64;
        n * n / 2f64.powi(65)
    }
}

/// The report of a property that does not hold, and has no premise.
pub(crate) const fn failed(name: &'static str, kind: Kind) -> PropertyReport {
    PropertyReport { name, kind, holds: false, premise_met: None }
}

/// The verdict of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Every property held in every state within the bounds.
    Holds,
    /// This property was violated.
    Violated(&'static str),
    /// This `sometimes` property was never reached, although every state was expanded.
    NeverReached(&'static str),
    /// No violation, but not every state was expanded.
    Incomplete,
    /// The check has no properties, or no step leads out of its initial state.
    Vacuous,
    /// No state meets the premise of this property.
    UnmetPremise(&'static str),
    /// A world that is meant to fail violated the expected property, after this many steps. This is a
    /// success.
    ExpectedViolation(&'static str, usize),
    /// A world that is meant to violate this property did not.
    NotViolated(&'static str),
}

impl Verdict {
    /// The verdict of `report`.
    pub(crate) fn of(report: &Report) -> Self {
        if let Some(violation) = &report.violation {
            return match report.expected_violation {
                Some(wanted) if wanted == violation.property => {
                    Self::ExpectedViolation(wanted, violation.steps.len())
                }
                _ => Self::Violated(violation.property),
            };
        }
        let mut failing = report.properties.iter().filter(|property| !property.holds);
        match failing.clone().find(|property| property.kind != Kind::Sometimes) {
            Some(property) if property.premise_met == Some(false) => {
                return Self::UnmetPremise(property.name);
            }
            Some(property) => return Self::Violated(property.name),
            None => {}
        }
        match failing.next() {
            _ if report.expected_violation.is_some() && report.complete => {
                Self::NotViolated(report.expected_violation.unwrap_or_default())
            }
            _ if report.properties.is_empty() => Self::Vacuous,
            _ if !report.complete => Self::Incomplete,
            Some(property) => Self::NeverReached(property.name),
            None if report.is_motionless() => Self::Vacuous,
            None => Self::Holds,
        }
    }

    /// The property that makes the check fail: violated, never reached, vacuous, or not violated by a counterexample.
    pub(crate) const fn failed_property(self) -> Option<&'static str> {
        match self {
            Self::Violated(property)
            | Self::NeverReached(property)
            | Self::UnmetPremise(property)
            | Self::NotViolated(property) => Some(property),
            Self::Holds | Self::Incomplete | Self::Vacuous | Self::ExpectedViolation(..) => None,
        }
    }

    /// The verdict in a few words, for people.
    pub(crate) fn text(self) -> String {
        match self {
            Self::Holds => "holds".to_owned(),
            Self::Violated(property) => format!("VIOLATED: {property}"),
            Self::NeverReached(property) => format!("NEVER REACHED: {property}"),
            Self::Incomplete => "holds so far".to_owned(),
            Self::Vacuous => "VACUOUS: it has no properties, or no steps".to_owned(),
            Self::UnmetPremise(property) => format!("VACUOUS: no state meets the premise of \"{property}\""),
            Self::ExpectedViolation(property, steps) => {
                let unit = if steps == 1 { "step" } else { "steps" };
                format!("violated, as expected: {property}, in {steps} {unit}")
            }
            Self::NotViolated(property) => format!("NOT VIOLATED, though it must be: {property}"),
        }
    }
}
