//! The verdict of a whole check.

use crate::check::{Kind, Report};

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
    /// A counterexample violated this property after this many steps, as it must.
    ExpectedViolation(&'static str, usize),
    /// A counterexample did not violate this property, but must.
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
        let mut fallen = report.properties.iter().filter(|property| !property.holds);
        match fallen.clone().find(|property| property.kind != Kind::Sometimes) {
            Some(property) if property.premise_met == Some(false) => {
                return Self::UnmetPremise(property.name);
            }
            Some(property) => return Self::Violated(property.name),
            None => {}
        }
        match fallen.next() {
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
