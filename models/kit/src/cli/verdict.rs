//! Maps verdicts to exit statuses and JSON names, and computes the status of a single property in a check.

use crate::check::{Kind, PropertyReport, Report};
pub(crate) use crate::report::Verdict;

use super::{HOLDS, UNDECIDED, VIOLATED};

impl Verdict {
    /// The exit status of a single check with this verdict.
    pub(super) const fn exit_status(self) -> u8 {
        match self {
            Self::Holds | Self::ExpectedViolation(..) => HOLDS,
            Self::Violated(_)
            | Self::NeverReached(_)
            | Self::Vacuous
            | Self::UnmetPremise(_)
            | Self::NotViolated(_) => VIOLATED,
            Self::Incomplete => UNDECIDED,
        }
    }

    /// The verdict in one word, for JSON.
    pub(super) const fn json_name(self) -> &'static str {
        match self {
            Self::Holds => "holds",
            Self::Violated(_) => "violated",
            Self::NeverReached(_) => "never_reached",
            Self::Incomplete => "incomplete",
            Self::Vacuous | Self::UnmetPremise(_) => "vacuous",
            Self::ExpectedViolation(..) => "expected_violation",
            Self::NotViolated(_) => "not_violated",
        }
    }
}

/// Whether the search is finished: it expanded every state, or found the violation that its world is meant to
/// show.
pub(super) fn has_ended(report: &Report) -> bool {
    report.complete || matches!(Verdict::of(report), Verdict::ExpectedViolation(..))
}

/// The exit status of several checks: a violation outweighs what is undecided.
pub(super) fn exit_status(verdicts: impl Iterator<Item = Verdict>) -> u8 {
    verdicts.fold(HOLDS, |so_far, verdict| match (so_far, verdict.exit_status()) {
        (VIOLATED, _) | (_, VIOLATED) => VIOLATED,
        (UNDECIDED, _) | (_, UNDECIDED) => UNDECIDED,
        _ => HOLDS,
    })
}

/// The status of one property after one check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PropertyStatus {
    /// The property was violated.
    Violated,
    /// A `sometimes` property was not reached, and every state was expanded.
    NeverReached,
    /// No state meets the premise of the property.
    UnmetPremise,
    /// A `sometimes` property was not reached yet: not every state was expanded.
    NotReachedYet,
    /// The property holds so far: not every state was expanded.
    HoldsSoFar,
    /// The property holds, or was reached.
    Holds,
    /// The property was violated, as it must be.
    ExpectedViolation,
}

impl PropertyStatus {
    /// The status of `property` after `report`.
    pub(super) fn of(property: &PropertyReport, report: &Report) -> Self {
        let is_violated =
            report.violation.as_ref().is_some_and(|violation| violation.property == property.name);
        if is_violated && report.expected_violation == Some(property.name) {
            return Self::ExpectedViolation;
        }
        match (property.holds && !is_violated, property.kind) {
            (true, Kind::Sometimes) => Self::Holds,
            (true, Kind::Always | Kind::Eventually) if report.complete => Self::Holds,
            (true, Kind::Always | Kind::Eventually) => Self::HoldsSoFar,
            (false, _) if !is_violated && property.premise_met == Some(false) => Self::UnmetPremise,
            (false, Kind::Always | Kind::Eventually) => Self::Violated,
            (false, Kind::Sometimes) if is_violated => Self::NeverReached,
            (false, Kind::Sometimes) if report.complete => Self::NeverReached,
            (false, Kind::Sometimes) => Self::NotReachedYet,
        }
    }

    /// The status in a few words, for people.
    pub(super) const fn text(self, kind: Kind) -> &'static str {
        match (self, kind) {
            (Self::ExpectedViolation, _) => "violated, as expected",
            (Self::Violated, _) => "VIOLATED",
            (Self::NeverReached, _) => "NEVER REACHED",
            (Self::UnmetPremise, _) => "VACUOUS",
            (Self::NotReachedYet, _) => "not reached yet",
            (Self::HoldsSoFar, _) => "holds so far",
            (Self::Holds, Kind::Sometimes) => "reached",
            (Self::Holds, Kind::Always | Kind::Eventually) => "holds",
        }
    }
}
