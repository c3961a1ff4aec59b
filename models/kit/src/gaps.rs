//! Detects *gaps*: behaviour of the machines that their world never exercises. For example, steps read the
//! clock, but it never moves. The properties of such a world may hold only because of the gap.
//!
//! A gap has no trace. We add it to the report as an extra property that does not hold, so that every output
//! format shows it.

use crate::basics::Kind;
use crate::erased::AnyRules;
use crate::report::{Report, Verdict, failed};
use crate::spec::Waiver;
use crate::world::{
    CHOICES_ARE_FEW, CHOICES_DECLARED, COMMON_PROPERTIES, HISTORIES_HASH, INPUTS_HASH, NODES_HASH,
    STARTS_ARE_FEW,
};

const SOMETHING_HAPPENS: &str = "a step changes a machine, or has an effect";
const CLOCK_MOVES: &str = "the clock that the steps read moves";
const RECEIVERS_EXIST: &str = "each message goes to a node of the world";
const STEPS_FIT: &str = "the messages of each step fit in flight";
const KINDS_ARE_CHECKED: &str = "each `Property` is an `always` or a `sometimes`";
/// The gap that is reported when a liveness check runs on a spec without liveness claims.
pub(crate) const HAS_CLAIMS: &str = "the spec has a `LeadsTo`";

/// Adds the gaps of a finished search to its report. Does nothing if the search found a violation, because
/// that already decides the verdict.
pub(crate) fn add_gaps(rules: &dyn AnyRules, report: &mut Report) {
    if report.violation.is_some() {
        return;
    }
    // A hash collision makes the search skip states, which could be the cause of any other failure here. The
    // verdict names the first failing property, so put this one first.
    if let Some(name) = rules.hash_collision() {
        report.properties.insert(0, failed(name, Kind::Always));
    }
    let facts = rules.step_facts();
    // If no action leaves the initial state at all, the verdict is already `Vacuous`. `is_idle` is for worlds
    // in which actions happen, but no machine reacts.
    let is_idle = !facts.has_progress && !report.is_motionless();
    let is_frozen = facts.has_read_clock && !facts.has_moved_clock;
    let has_eventually = rules.properties().any(|(_, kind)| kind == Kind::Eventually);
    let gaps = [
        (KINDS_ARE_CHECKED, Kind::Always, has_eventually),
        (
            RECEIVERS_EXIST,
            Kind::Always,
            facts.has_unknown_receiver && !rules.waives(Waiver::UnknownReceivers),
        ),
        (STEPS_FIT, Kind::Always, facts.is_oversized && !rules.waives(Waiver::OversizedSteps)),
        (CLOCK_MOVES, Kind::Sometimes, is_frozen && !rules.waives(Waiver::FrozenClock)),
        (SOMETHING_HAPPENS, Kind::Sometimes, is_idle),
    ];
    let found = gaps.into_iter().filter(|(.., is_found)| *is_found);
    report.properties.extend(found.map(|(name, kind, _)| failed(name, kind)));
}

/// Marks an `always` property as failed if its premise was not met in any of the `reports`, because it then
/// holds only vacuously. `reports` must cover all worlds of the spec.
pub(crate) fn fail_unmet_premises(reports: &mut [&mut Report]) {
    // Ignore reports with a violation. Their search stopped early, and a world that is meant to fail runs the
    // protocol outside its assumptions, so a premise met there proves nothing.
    let all =
        reports.iter().filter(|report| report.violation.is_none()).flat_map(|report| &report.properties);
    let met: Vec<_> = all.filter(|it| it.premise_met == Some(true)).map(|it| it.name).collect();
    for report in reports.iter_mut().filter(|report| report.violation.is_none()) {
        for property in report.properties.iter_mut().filter(|it| it.kind == Kind::Always) {
            // The built-in properties are exempt. A machine that never writes to disk cannot meet the
            // premises of those about records and recovery.
            let is_excused = met.contains(&property.name) || COMMON_PROPERTIES.contains(&property.name);
            property.holds &= property.premise_met != Some(false) || is_excused;
        }
    }
}

/// Applies `fail_unmet_premises` to a world that is checked on its own, so that no other world can meet its
/// premises.
pub(crate) fn judged_alone(mut report: Report, waives_premises: bool) -> Report {
    if report.complete && !waives_premises {
        fail_unmet_premises(&mut [&mut report]);
    }
    report
}

/// Advice for the user about a failure that no trace explains, if we have any.
pub(crate) fn remedy(verdict: Verdict) -> Option<&'static str> {
    if let Verdict::UnmetPremise(_) = verdict {
        return Some(
            "raise the limits until a world meets the premise. If another world of the spec does, and a test checks this one \
             alone, return `Waiver::UnmetPremises` from `Spec::waivers`. That does not apply to a `LeadsTo`: list it only in \
             worlds that meet its premise",
        );
    }
    Some(match verdict.failed_property()? {
        SOMETHING_HAPPENS => {
            "offer a request or set a timer on which a machine acts, and raise the limits that are 0"
        }
        CLOCK_MOVES => {
            "list steps of the clock in `Spec::ticks`, and allow some in `Limits::ticks` and `drift`. If no property depends on the \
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
        NODES_HASH | INPUTS_HASH | HISTORIES_HASH => {
            "the search takes values with one hash for the same, so it has missed states. Derive `Hash`, or hash all that `Eq` compares. \
             For a `HashSet` or a `HashMap`, use a `BTreeSet` or a `BTreeMap`"
        }
        KINDS_ARE_CHECKED => "no search checks a `Property` of `Kind::Eventually`: write it as a `LeadsTo`",
        HAS_CLAIMS => "return a `LeadsTo` from `Spec::liveness_properties`",
        CHOICES_DECLARED => {
            "if your machine wraps Raft, Raft has drawn an id: step it through `quorate::machine::InnerContext`, and begin with \
             `Member::registered_records` on each disk. With a `Context` of your own, return `Waiver::Admission` from `Spec::waivers`. \
             For a choice of your own, return true from `Spec::makes_choices`"
        }
        CHOICES_ARE_FEW => {
            "a search tries each result of `cx.choose`. Make the range a setting, and small in this world, or call `assert_walks_hold`, \
             which draws a result. If your machine wraps Raft, step it through `quorate::machine::InnerContext`, and begin with \
             `Member::registered_records` on each disk"
        }
        STARTS_ARE_FEW => {
            "choose among fewer values, call `assert_walks_hold`, or return `Waiver::FirstStart` from `Spec::waivers`"
        }
        _ => return None,
    })
}
