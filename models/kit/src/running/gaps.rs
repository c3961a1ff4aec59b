//! Detects *gaps*: behaviour of the machines that their world never exercises. For example, steps read the
//! clock, but it never moves. The properties of such a world may hold only because of the gap.
//!
//! A gap has no trace. We add it to the report as an extra property that does not hold, so that every output
//! format shows it.

use crate::basics::Kind;
use crate::erased::AnyRules;
use crate::report::{ENDLESS_REQUESTS, Report, Verdict, failed};
use crate::spec::Waiver;
use crate::world::{
    CHOICES_ARE_FEW, CHOICES_DECLARED, HISTORIES_HASH, INPUTS_HASH, MESSAGES_DECODE, NETWORK_IS_BOUNDED,
    NODES_HASH, STARTS_ARE_FEW,
};

const SOMETHING_HAPPENS: &str = "a step changes a machine, or has an effect";
pub(crate) const CLOCK_MOVES: &str = "the clock that the steps read moves";
const RECEIVERS_EXIST: &str = "each message goes to a node of the world";
const STEPS_FIT: &str = "the messages of each step fit in flight";
const KINDS_ARE_CHECKED: &str = "each `Property` is an `always` or a `sometimes`";
const PEERS_ARE_ALIKE: &str = "no message has another form for older peers";
const DISK_FAULTS_OCCUR: &str = "the requests about free space and corruption are made";
pub(crate) const WRONG_STARTS_OCCUR: &str = "the budget of wrong starts can be spent";
const STARTS_FIT: &str = "the first starts and the prologue are within the bounds";
const STARTS_ARE_WHOLE: &str = "no crash can separate the outputs of a first start";
const PROLOGUE_ENDS: &str = "the prologue runs to its end";
const REQUESTS_ARE_COUNTED: &str = "requests that depend on their count are counted";
const REQUESTS_CAN_GO_ON: &str = "the requests that a `LeadsTo` allows for ever can go on for ever";
const FAIR_ACTIONS_HAPPEN: &str = "no bound withholds an action that fairness demands";
/// The property that is reported when a step or a property has different results for the same arguments.
pub(crate) const REPEATABLE: &str = "steps and properties are deterministic";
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
    if facts.is_impure {
        report.properties.insert(0, failed(REPEATABLE, Kind::Always));
    }
    // If no action leaves the initial state at all, the verdict is already `Vacuous`. `is_idle` is for worlds
    // in which actions happen, but no machine reacts.
    let is_idle = !facts.has_progress && !report.is_motionless();
    let is_frozen = facts.has_read_clock && !facts.has_moved_clock;
    let has_eventually = rules.properties().any(|(_, kind)| kind == Kind::Eventually);
    let (has_space_request, has_damage_request) = rules.disk_requests();
    let lacks_disk_fault = has_space_request && !facts.has_reported_space
        || has_damage_request && facts.has_loaded && !facts.has_reported_damage;
    let lacks_wrong_start = rules.limits().wrong_starts_max() > 0 && !facts.offers_wrong_start;
    let lacks_crash_in_start = facts.has_separable_start && !rules.waives(Waiver::WholeSteps);
    let gaps = [
        (KINDS_ARE_CHECKED, Kind::Always, has_eventually, None),
        (PROLOGUE_ENDS, Kind::Always, facts.has_cut_prologue, None),
        (STARTS_FIT, Kind::Always, facts.has_bounded_start, Some(Waiver::BoundedStart)),
        (STARTS_ARE_WHOLE, Kind::Always, lacks_crash_in_start, Some(Waiver::WholeStarts)),
        (RECEIVERS_EXIST, Kind::Always, facts.has_unknown_receiver, Some(Waiver::UnknownReceivers)),
        (STEPS_FIT, Kind::Always, facts.is_oversized, Some(Waiver::OversizedSteps)),
        (PEERS_ARE_ALIKE, Kind::Always, facts.adapts_to_peers, Some(Waiver::OlderPeers)),
        (CLOCK_MOVES, Kind::Sometimes, is_frozen, Some(Waiver::FrozenClock)),
        (SOMETHING_HAPPENS, Kind::Sometimes, is_idle, None),
        (WRONG_STARTS_OCCUR, Kind::Sometimes, lacks_wrong_start, None),
        (DISK_FAULTS_OCCUR, Kind::Sometimes, lacks_disk_fault, Some(Waiver::DiskFaults)),
    ];
    for (name, kind, is_found, waiver) in gaps {
        if is_found && !waiver.is_some_and(|waiver| rules.waives(waiver)) {
            report.properties.push(failed(name, kind));
        }
    }
}

/// As [`add_gaps`], with those that only an exhaustive search for safety or liveness can have.
pub(crate) fn add_gaps_of_search(rules: &dyn AnyRules, report: &mut Report) {
    add_gaps(rules, report);
    if !report.complete {
        return;
    }
    // `in_flight` and `drift` only delay an action until a message has arrived or another clock has moved. A world with
    // retransmissions or clocks is infinite without them.
    let ends_fair_action =
        report.bounds_on_fair_actions().any(|bound| !matches!(bound, "in_flight" | "drift"));
    let ends_requests = report.withheld.contains_key(ENDLESS_REQUESTS);
    let gaps = [
        (REQUESTS_ARE_COUNTED, rules.lacks_request_count()),
        (REQUESTS_CAN_GO_ON, ends_requests && !rules.waives(Waiver::EndingRequests)),
        (FAIR_ACTIONS_HAPPEN, ends_fair_action && !rules.waives(Waiver::BoundedFairness)),
    ];
    let found = gaps.into_iter().filter(|(_, is_found)| *is_found);
    report.properties.extend(found.map(|(name, _)| failed(name, Kind::Always)));
}

/// Marks an `always` property as failed if its premise was not met in any of the `reports`, because it then
/// holds only vacuously. `elsewhere` has the claims of the worlds that were not explored, which might meet it.
pub(crate) fn fail_unmet_premises(reports: &mut [&mut Report], elsewhere: &[(&'static str, Kind)]) {
    // Ignore reports with a violation. Their search stopped early, and a world that is meant to fail runs the
    // protocol outside its assumptions, so a premise met there proves nothing.
    let all =
        reports.iter().filter(|report| report.violation.is_none()).flat_map(|report| &report.properties);
    let met: Vec<_> = all.filter(|it| it.premise_met == Some(true)).map(|it| it.name).collect();
    for report in reports.iter_mut().filter(|report| report.violation.is_none()) {
        for property in report.properties.iter_mut().filter(|it| it.is_vacuous()) {
            property.holds &=
                met.contains(&property.name) || elsewhere.contains(&(property.name, Kind::Always));
        }
    }
}

/// Applies `fail_unmet_premises` to a world that is checked on its own, so that no other world can meet its
/// premises.
pub(crate) fn judged_alone(mut report: Report, waives_premises: bool) -> Report {
    if report.complete && !waives_premises {
        fail_unmet_premises(&mut [&mut report], &[]);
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
        other => return remedy_for_omission(other),
    })
}

/// The second half of [`remedy`].
fn remedy_for_omission(gap: &str) -> Option<&'static str> {
    Some(match gap {
        REPEATABLE => {
            "read the time from `cx.now()`, make random choices with `cx.choose`, and iterate over a `BTreeSet` or a `BTreeMap` \
             instead of a `HashSet` or a `HashMap`"
        }
        MESSAGES_DECODE => {
            "nodes exchange postcard, which supports neither `skip_serializing_if`, `flatten` nor untagged enums. If your event \
             loop has its own encoding, return `Waiver::Encoding` from `Spec::waivers`"
        }
        NETWORK_IS_BOUNDED => {
            "each retransmission adds a copy of its message, so the world is infinite: set `Limits::in_flight`"
        }
        PEERS_ARE_ALIKE => {
            "a world calls `for_peer` with all capabilities. Check the older forms through a wrapper around your machine that \
             sends them, and return `Waiver::OlderPeers` from `Spec::waivers`"
        }
        DISK_FAULTS_OCCUR => {
            "offer the results of `Machine::space_request` and `Machine::damage_request` in `Spec::requests`, or return \
             `Waiver::DiskFaults` from `Spec::waivers`"
        }
        WRONG_STARTS_OCCUR => {
            "describe the wrong disk in `Spec::wrong_start`, and allow it in `Spec::survives_wrong_start`, or unset \
             `Limits::wrong_starts`"
        }
        STARTS_FIT => "raise that bound, or return `Waiver::BoundedStart` from `Spec::waivers`",
        STARTS_ARE_WHOLE => {
            "the first `Start` step of a node has several outputs, and a world begins after them. Let `Start` send a message to \
             its own node, and emit them in that step. If no property depends on their leaving together, return \
             `Waiver::FirstStart` from `Spec::waivers`, or `Waiver::WholeStarts` to keep later starts whole too"
        }
        PROLOGUE_ENDS => {
            "return one of the offered actions from `Spec::prologue`, and `None` after at most 256"
        }
        REQUESTS_ARE_COUNTED => {
            "`Spec::requests` reads `spent().requests`, which stays 0 in a search without a limit: set `Limits::requests`"
        }
        REQUESTS_CAN_GO_ON => {
            "lift the limit or the bound that ends the requests, or exclude `Action::Request` in the claim's `allowed_forever`. To accept that starvation \
             goes unnoticed, return `Waiver::EndingRequests` from `Spec::waivers`"
        }
        FAIR_ACTIONS_HAPPEN => {
            "lift that bound, for example by letting its counter wrap around in this world. If the claim does not depend on \
             it, return `Waiver::BoundedFairness` from `Spec::waivers`"
        }
        _ => return None,
    })
}
