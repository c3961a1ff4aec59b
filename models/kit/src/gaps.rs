//! Finds the behaviour that a world lacks although its machines have it. Such a world could hold in vain.
//!
//! A gap has no trace. It appears in a report as a further property that does not hold, so that each output shows it.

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
/// A property of liveness worlds.
pub(crate) const HAS_CLAIMS: &str = "the spec has a `LeadsTo`";

/// Adds the gaps of a finished search to its report. A violation needs no further reason to fail.
pub(crate) fn add_gaps(rules: &dyn AnyRules, report: &mut Report) {
    if report.violation.is_some() {
        return;
    }
    // Hidden states can cause any other failure, so this gap comes first.
    if let Some(name) = rules.hash_collision() {
        report.properties.insert(0, failed(name, Kind::Always));
    }
    let facts = rules.step_facts();
    // A world that never leaves its initial state has a verdict of its own.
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

/// Fails each `always` property of a spec whose premise none of these reports has met. They must be all of its worlds.
pub(crate) fn fail_unmet_premises(reports: &mut [&mut Report]) {
    // A counterexample shows a protocol outside of its assumptions, and its search stops early.
    let all =
        reports.iter().filter(|report| report.violation.is_none()).flat_map(|report| &report.properties);
    let met: Vec<_> = all.filter(|it| it.premise_met == Some(true)).map(|it| it.name).collect();
    for report in reports.iter_mut().filter(|report| report.violation.is_none()) {
        for property in report.properties.iter_mut().filter(|it| it.kind == Kind::Always) {
            // A machine without a disk meets the premises of only some common properties.
            let is_excused = met.contains(&property.name) || COMMON_PROPERTIES.contains(&property.name);
            property.holds &= property.premise_met != Some(false) || is_excused;
        }
    }
}

/// Fails the unmet premises of a world that is the only one of its spec.
pub(crate) fn judged_alone(mut report: Report, waives_premises: bool) -> Report {
    if report.complete && !waives_premises {
        fail_unmet_premises(&mut [&mut report]);
    }
    report
}

/// What a user should do about a failure, if it has no trace that tells.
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
            "list steps of the clock in `Environment::ticks`, and allow some in `Limits::ticks` and `drift`. If no property depends on the \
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
        HAS_CLAIMS => "implement `Liveness::leads_to`, and name the trait in `Spec::extensions`",
        CHOICES_DECLARED => {
            "if your machine wraps Raft, Raft has drawn an id: step it through `quorate::machine::InnerContext`, and begin with \
             `Member::registered_records` on each disk. With a `Context` of your own, return `Waiver::Admission` from `Spec::waivers`. \
             For a choice of your own, return true from `Environment::makes_choices`, and name the trait in `Spec::extensions`"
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
