//! The coverage of a protocol, merged over its worlds, as text: which inputs, transitions and outcomes were reached,
//! and which never were.

use std::fmt::Write as _;

use crate::check::{Kind, Level, Report};
use crate::coverage::Coverage;
use crate::gaps::fail_unmet_premises;

use super::Registry;
use super::summary::by_protocol;
use super::table::wrapped;
use super::verdict::has_ended;

/// The merged coverage of these reports.
pub(super) fn merged_coverage(reports: &[&Report]) -> Coverage {
    let mut coverage = Coverage::default();
    reports.iter().for_each(|report| coverage.merge(&report.coverage));
    coverage
}

/// A summary for each protocol that declares a vocabulary. If all worlds of the protocol were fully explored, it
/// includes what was never covered.
pub(super) fn text(registry: &Registry, reports: &[Report], width: u16) -> String {
    let mut text = String::new();
    for (protocol, reports) in by_protocol(reports) {
        let coverage = merged_coverage(&reports);
        if coverage.has_vocabulary() {
            let _ = writeln!(text, "{protocol}: {}", coverage_summary(&coverage));
            let whole = is_fully_explored(registry, protocol, &reports);
            for line in coverage_gaps(&coverage).into_iter().filter(|_| whole) {
                let _ = writeln!(text, "  {}", wrapped(&line, usize::from(width).saturating_sub(2), 4));
            }
        }
    }
    text
}

/// How many phase-input pairs, transitions and outcomes are possible, and how many of them were covered.
pub(super) fn coverage_summary(coverage: &Coverage) -> String {
    let words = &coverage.vocabulary;
    let (possible, outcomes) = (words.possible_inputs().count(), words.possible_outcomes().count());
    format!(
        "{} of {possible} phase-input pairs, {} of {} transitions and {} of {outcomes} outcomes covered",
        possible.saturating_sub(coverage.uncovered_inputs().len()),
        words.transitions.len().saturating_sub(coverage.uncovered_transitions().len()),
        words.transitions.len(),
        outcomes.saturating_sub(coverage.uncovered_outcomes().len()),
    )
}

/// A line that lists the pairs of phase and input that are possible but never occurred. `None` if there are
/// none.
pub(super) fn unmet(coverage: &Coverage) -> Option<String> {
    let unmet = coverage.uncovered_inputs();
    let pairs: Vec<String> = unmet.iter().map(|(phase, input)| format!("{input} at {phase}")).collect();
    (!pairs.is_empty()).then(|| format!("never occurred: {}", pairs.join("; ")))
}

/// Lines that list what the vocabulary declares possible but was never covered, and what occurred although
/// the vocabulary does not allow it.
fn coverage_gaps(coverage: &Coverage) -> Vec<String> {
    let mut lines = Vec::from_iter(unmet(coverage));
    let mut say = |head: &str, what: Vec<String>| {
        if !what.is_empty() {
            lines.push(format!("{head}: {}", what.join("; ")));
        }
    };
    say(
        "never taken",
        coverage.uncovered_transitions().iter().map(|(from, to)| format!("from {from} to {to}")).collect(),
    );
    say("never reported", coverage.uncovered_outcomes().into_iter().map(str::to_owned).collect());
    say("UNEXPECTED", coverage.vocabulary_errors());
    lines
}

/// Marks an `always` property as failed if no world of its protocol met its premise. If some of the
/// protocol's quick worlds were not explored, we excuse the properties that those worlds have too, and the specs
/// with `Waiver::UnmetPremises`.
pub(super) fn fail_vacuous_properties(registry: &Registry, reports: &mut [Report], level: Level) {
    for protocol in &registry.protocols {
        let mut own: Vec<_> = reports.iter_mut().filter(|report| report.protocol == protocol.name).collect();
        let explored = Vec::from_iter(own.iter().map(|report| &**report));
        if is_fully_explored(registry, protocol.name, &explored) {
            fail_unmet_premises(&mut own, &[]);
        } else if explored.iter().all(|report| has_ended(report))
            && explored.iter().any(|report| report.unwaived_premise().is_some())
        {
            let elsewhere = claims_of_other_worlds(registry, protocol.name, &explored, level);
            fail_unmet_premises(&mut own, &elsewhere);
        }
    }
}

/// The claims that the worlds of the protocol `name` judge, apart from the worlds that have one of the `reports`.
pub(super) fn claims_of_other_worlds(
    registry: &Registry,
    name: &str,
    reports: &[&Report],
    level: Level,
) -> Vec<(&'static str, Kind)> {
    let worlds = registry.protocols.iter().filter(|it| it.name == name).flat_map(|it| &it.checks);
    let others = worlds.filter(|world| reports.iter().all(|report| report.name != world.name()));
    others.flat_map(|world| world.judged_claims(level)).collect()
}

/// Whether every world of the protocol that runs at `--bounds quick` was explored completely, or up to the
/// violation that it is meant to show.
fn is_fully_explored(registry: &Registry, name: &str, reports: &[&Report]) -> bool {
    let ran = |world: &str| reports.iter().any(|report| report.name == world && has_ended(report));
    let protocol = registry.protocols.iter().find(|protocol| protocol.name == name);
    protocol.is_some_and(|protocol| {
        let mut usual = protocol.checks.iter().filter(|check| check.min_level() == Level::Quick);
        usual.all(|check| ran(check.name()))
    })
}
