//! Finds the behaviour that a world lacks although its machines have it. Such a world could hold in vain.
//!
//! A gap has no trace. It appears in a report as a further property that does not hold, so that each output shows it.

use crate::check::{Kind, PropertyReport, Report};
use crate::erased::AnyRules;
use crate::spec::Waiver;
use crate::world::{CHOICES_DECLARED, COMMON_PROPERTIES};

const SOMETHING_HAPPENS: &str = "a step changes a machine, or has an effect";
const CLOCK_MOVES: &str = "the clock that the steps read moves";
const RECEIVERS_EXIST: &str = "each message goes to a node of the world";
const STEPS_FIT: &str = "the messages of each step fit in flight";
const KINDS_ARE_CHECKED: &str = "each `Property` is an `always` or a `sometimes`";
/// A property of liveness worlds.
pub(crate) const HAS_CLAIMS: &str = "the spec has a `LeadsTo`";

/// What any of some steps did.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StepFacts {
    /// It changed its machine, or had an effect other than on timers. The first start does not count.
    pub(crate) has_progress: bool,
    /// It read a clock that has no ticks.
    pub(crate) reads_frozen_clock: bool,
    pub(crate) has_unknown_receiver: bool,
    /// It sent more messages than may be in flight.
    pub(crate) is_oversized: bool,
}

impl StepFacts {
    pub(crate) const fn add(&mut self, other: Self) {
        self.has_progress |= other.has_progress;
        self.reads_frozen_clock |= other.reads_frozen_clock;
        self.has_unknown_receiver |= other.has_unknown_receiver;
        self.is_oversized |= other.is_oversized;
    }
}

/// Adds the gaps of a finished search to its report. A violation needs no further reason to fail.
pub(crate) fn add_gaps(rules: &dyn AnyRules, report: &mut Report) {
    if report.violation.is_some() {
        return;
    }
    let facts = rules.step_facts();
    // A world without any successor has a verdict of its own.
    let is_idle = !facts.has_progress && report.by_depth.len() > 1;
    let has_eventually = rules.properties().any(|(_, kind)| kind == Kind::Eventually);
    let gaps = [
        (KINDS_ARE_CHECKED, Kind::Always, has_eventually),
        (
            RECEIVERS_EXIST,
            Kind::Always,
            facts.has_unknown_receiver && !rules.waives(Waiver::UnknownReceivers),
        ),
        (STEPS_FIT, Kind::Always, facts.is_oversized && !rules.waives(Waiver::OversizedSteps)),
        (CLOCK_MOVES, Kind::Sometimes, facts.reads_frozen_clock && !rules.waives(Waiver::FrozenClock)),
        (SOMETHING_HAPPENS, Kind::Sometimes, is_idle),
    ];
    let found = gaps.into_iter().filter(|(.., is_found)| *is_found);
    report.properties.extend(found.map(|(name, kind, _)| failed(name, kind)));
}

/// The report of a property that does not hold, and has no premise.
pub(crate) const fn failed(name: &'static str, kind: Kind) -> PropertyReport {
    PropertyReport { name, kind, holds: false, premise_met: None }
}

/// Fails each `always` property of a spec whose premise none of these reports has met. They must be all of its worlds.
pub(crate) fn fail_unmet_premises(reports: &mut [&mut Report]) {
    let all = reports.iter().flat_map(|report| &report.properties);
    let met: Vec<_> = all.filter(|it| it.premise_met == Some(true)).map(|it| it.name).collect();
    for report in reports.iter_mut().filter(|report| report.violation.is_none()) {
        for property in report.properties.iter_mut().filter(|it| it.kind == Kind::Always) {
            // A machine without a disk meets the premises of only some common properties.
            let is_excused = met.contains(&property.name) || COMMON_PROPERTIES.contains(&property.name);
            property.holds &= property.premise_met != Some(false) || is_excused;
        }
    }
}

/// What a user should do if `property` fails.
pub(crate) fn remedy(property: &str) -> Option<&'static str> {
    Some(match property {
        SOMETHING_HAPPENS => {
            "offer a request or set a timer on which a machine acts, and raise the limits that are 0"
        }
        CLOCK_MOVES => {
            "list steps of the clock in `Environment::ticks`, and bound them by `Limits::ticks`. If no property depends on the \
             time, return `Waiver::FrozenClock` from `Spec::waivers`"
        }
        RECEIVERS_EXIST => {
            "the nodes have the ids from 0 to `Spec::nodes` - 1. If messages to other ids may be lost, return \
             `Waiver::UnknownReceivers` from `Spec::waivers`"
        }
        STEPS_FIT => {
            "raise `Limits::in_flight` to the size of the widest broadcast. If that step may be left out, return \
             `Waiver::OversizedSteps` from `Spec::waivers`"
        }
        KINDS_ARE_CHECKED => "no search checks a `Property` of `Kind::Eventually`: write it as a `LeadsTo`",
        HAS_CLAIMS => "implement `Liveness::leads_to`, and name the trait in `Spec::extensions`",
        CHOICES_DECLARED => {
            "return true from `Environment::makes_choices`, and name the trait in `Spec::extensions`"
        }
        _ => return None,
    })
}
