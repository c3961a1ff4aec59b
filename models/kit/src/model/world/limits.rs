//! Fault budgets: how many faults of each kind a world may have, and how many it has spent.

use serde::{Deserialize, Serialize};

use crate::basics::Bounds;
use crate::spec::Spec;

/// The largest number of faults of each kind. `None` means unlimited, except for
/// [`wrong_starts`](Self::wrong_starts).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Messages in flight at once, including those that a ledger still holds back. A step that would exceed the
    /// limit is withheld until a message is delivered or lost. So the limit must be at least the size of the
    /// largest broadcast.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_flight: Option<u64>,
    /// Messages that are delivered but stay in flight.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duplicates: Option<u64>,
    /// Requests from applications.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests: Option<u64>,
    /// Crashes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crashes: Option<u64>,
    /// Steps of clocks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ticks: Option<u64>,
    /// The largest difference between the [true times](crate::node::Node::true_time) of two nodes, in nanoseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drift: Option<u64>,
    /// Starts by an operator's mistake ([`Mistake`](super::Mistake)). `None` means none, because most protocols
    /// do not model them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wrong_starts: Option<u64>,
}

impl Limits {
    /// Limits messages in flight, crashes and duplicates. Everything else is unlimited.
    #[must_use]
    pub fn faults(in_flight: u64, crashes: u64, duplicates: u64) -> Self {
        Self {
            in_flight: Some(in_flight),
            crashes: Some(crashes),
            duplicates: Some(duplicates),
            ..Self::default()
        }
    }

    /// These limits, replaced by those of `others` that are set.
    #[must_use]
    pub fn overridden_by(self, others: &Self) -> Self {
        Self {
            in_flight: others.in_flight.or(self.in_flight),
            duplicates: others.duplicates.or(self.duplicates),
            requests: others.requests.or(self.requests),
            crashes: others.crashes.or(self.crashes),
            ticks: others.ticks.or(self.ticks),
            drift: others.drift.or(self.drift),
            wrong_starts: others.wrong_starts.or(self.wrong_starts),
        }
    }

    /// Whether no limit is set.
    pub(crate) fn is_unset(&self) -> bool {
        *self == Self::default()
    }

    /// Sets the limit `name`; `false` if there is no such limit.
    pub fn set(&mut self, name: &str, most: u64) -> bool {
        let limit = match name {
            "in_flight" => &mut self.in_flight,
            "duplicates" => &mut self.duplicates,
            "requests" => &mut self.requests,
            "crashes" => &mut self.crashes,
            "ticks" => &mut self.ticks,
            "drift" => &mut self.drift,
            "wrong_starts" => &mut self.wrong_starts,
            _ => return false,
        };
        *limit = Some(most);
        true
    }

    /// The budget for wrong starts. Unlike for other limits, `None` means 0.
    pub(crate) fn wrong_starts_max(&self) -> u64 {
        self.wrong_starts.unwrap_or(0)
    }

    /// The limits by name, for reports.
    #[must_use]
    pub fn to_bounds(&self) -> Bounds {
        let mut bounds = Bounds::from([
            ("in_flight", self.in_flight),
            ("duplicates", self.duplicates),
            ("requests", self.requests),
            ("crashes", self.crashes),
            ("ticks", self.ticks),
            ("drift", self.drift),
        ]);
        // Include `wrong_starts` only if it is set. Reports show `None` as "any", but for this limit it means
        // none.
        bounds.extend(self.wrong_starts.map(|most| ("wrong_starts", Some(most))));
        bounds
    }
}

/// How much of each budget a world has spent. A walk and a fuzzed world count everything.
///
/// A search counts only the kinds that have a limit, because a counter would make equivalent worlds look
/// different. So a spec that numbers its requests by this count must set [`Limits::requests`] for searches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Spent {
    /// Messages that were delivered but stayed in flight.
    pub duplicates: u64,
    /// Requests from applications.
    pub requests: u64,
    /// Crashes.
    pub crashes: u64,
    /// Steps of clocks.
    pub ticks: u64,
    /// Starts by an operator's mistake.
    pub wrong_starts: u64,
}

/// The bounds of a world, the protocol's own included.
pub(crate) fn bounds<S: Spec>(spec: &S, limits: &Limits) -> Bounds {
    let mut bounds = limits.to_bounds();
    bounds.insert("nodes", Some(spec.nodes() as u64));
    bounds.extend(spec.bounds());
    if spec.ticks().is_empty() {
        bounds.remove("ticks");
        bounds.remove("drift");
    }
    bounds
}
