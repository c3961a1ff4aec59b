//! Reports as text: a line for each check, traces, and the tables at the end.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::check::{Check, Kind, Report};
use crate::scope_summary::ScopeSummary;

use super::engines::ENGINES_AGREE;
use super::table::{Column, Row, bounds, bytes, count, count_noun, rate, seconds, table, wrapped};
use super::verdict::{PropertyStatus, Verdict};
use super::watch::NEVER_PANICS;
use super::{Bounds, Registry, coverage};

/// The word for how far a check got: "exhaustive" only if every state found was expanded.
const fn explored(report: &Report) -> &'static str {
    if report.complete { "exhaustive" } else { "incomplete" }
}

/// One line for a finished check.
pub(super) fn row(report: &Report) -> String {
    format!(
        "{}/{}: {} ({}, {} unique of {} states, depth {}, {})",
        report.protocol,
        report.name,
        Verdict::of(report).text(),
        explored(report),
        count(report.unique),
        count(report.states),
        report.depth,
        seconds(report.seconds),
    )
}

/// The violation of a report, if there is one: the property and the world.
pub(super) fn violation_heading(report: &Report) -> Option<String> {
    let violation = report.violation.as_ref()?;
    let verdict = match Verdict::of(report) {
        Verdict::ExpectedViolation(..) => "violated, as expected",
        _ => "VIOLATED",
    };
    Some(format!("{verdict}: {}, in {}/{}", violation.property, report.protocol, report.name))
}

/// The trace of the report's violation, if any: the numbered steps, and the state after the last one.
pub(super) fn trace_text(report: &Report, width: u16) -> Option<String> {
    let violation = report.violation.as_ref()?;
    let (steps, width) = (&violation.steps, usize::from(width));
    let mut text = match (steps.len(), violation.shortest) {
        (0, _) => String::new(),
        (length, true) => format!("  shortest trace, {}:", count_noun(length, "step")),
        (length, false) => format!("  trace, {} (a shorter one may exist):", count_noun(length, "step")),
    };
    let digits = steps.len().to_string().len();
    for (number, step) in (1..).zip(steps) {
        let indent = 4 + digits + 2;
        let _ =
            write!(text, "\n    {number:>digits$}. {}", wrapped(step, width.saturating_sub(indent), indent));
    }
    if !violation.state.is_empty() {
        text.push_str(match steps.len() {
            0 if violation.property == NEVER_PANICS => "  the message:",
            0 if violation.property == ENGINES_AGREE => "  the results:",
            0 => "  the initial state:",
            _ => "\n  the state after the last step:",
        });
        for line in violation.state.lines() {
            let _ = write!(text, "\n    {line}");
        }
    }
    Some(text)
}

/// The details that `--verbose` prints: bounds, withheld actions, properties, coverage, and sums.
pub(super) fn details(
    registry: &Registry,
    checks: &[&dyn Check],
    reports: &[Report],
    level: Bounds,
    width: u16,
) -> String {
    let mut text = format!("\n{}\n", worlds(checks, reports, width));
    let _ = writeln!(text, "\n{}", properties(reports, width));
    let _ = writeln!(text, "{}", coverage::text(registry, reports, width));
    let _ = write!(text, "{}", totals(reports, level));
    text
}

/// The table of worlds: what varies in each, its bounds, and how many actions each bound withheld.
fn worlds(checks: &[&dyn Check], reports: &[Report], width: u16) -> String {
    let columns = [
        Column::Text("world"),
        Column::Number("unique"),
        Column::Number("states"),
        Column::Number("depth"),
        Column::Number("time"),
        Column::Text("explored"),
        Column::Text("properties"),
    ];
    let row = |(check, report): (&&dyn Check, &Report)| {
        let failure = match Verdict::of(report) {
            Verdict::ExpectedViolation(property, _) => Some(format!("violated, as expected: {property}")),
            Verdict::NotViolated(property) => Some(format!("not violated, though it must be: {property}")),
            vacuous @ Verdict::UnmetPremise(_) => Some(vacuous.text()),
            other => other.failed_property().map(|property| format!("violated: {property}")),
        };
        let notes = [
            format!("varies: {}", check.varies()),
            format!("bounds: {}", bounds(&report.bounds)),
            format!("withheld: {}", withheld(report)),
        ];
        let cells = vec![
            format!("{}/{}", report.protocol, report.name),
            count(report.unique),
            count(report.states),
            count(report.depth),
            seconds(report.seconds),
            explored(report).to_owned(),
            verdict_text(report),
        ];
        Row { cells, notes: failure.into_iter().chain(notes).collect() }
    };
    let rows: Vec<Row> = checks.iter().zip(reports).map(row).collect();
    table(width, &columns, &rows)
}

/// The verdict of a check, with the number of its properties.
fn verdict_text(report: &Report) -> String {
    let number = report.properties.len();
    match Verdict::of(report) {
        Verdict::Holds if number == 1 => "the 1 holds".to_owned(),
        Verdict::Holds => format!("all {number} hold"),
        Verdict::Incomplete => format!("{number} so far"),
        Verdict::Violated(_) => format!("VIOLATED, of {number}"),
        Verdict::NeverReached(_) => format!("NOT REACHED, of {number}"),
        Verdict::Vacuous => "NONE".to_owned(),
        Verdict::UnmetPremise(_) => format!("VACUOUS, of {number}"),
        Verdict::ExpectedViolation(..) => format!("violated, as expected, of {number}"),
        Verdict::NotViolated(_) => format!("NOT VIOLATED, of {number}"),
    }
}

/// How many actions each bound withheld.
fn withheld(report: &Report) -> String {
    let by: Vec<String> = report
        .withheld
        .iter()
        .filter(|(_, actions)| **actions > 0)
        .map(|(bound, actions)| format!("{} by {bound}", count(*actions)))
        .collect();
    if by.is_empty() { "nothing".to_owned() } else { by.join(", ") }
}

/// Every property of every protocol, with its status and the number of worlds.
fn properties(reports: &[Report], width: u16) -> String {
    let mut text = String::new();
    for (protocol, reports) in by_protocol(reports) {
        let known = distinct_properties(&reports);
        let _ = writeln!(text, "{protocol}: {}", count_noun(known.len(), "property"));
        let widest = known.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0);
        for (name, kind) in known {
            let word = kind.name();
            let indent = 2 + 12 + widest + 2;
            let standings = wrapped(&status_text(name, kind, &reports), usize::from(width), indent);
            let _ = writeln!(text, "  {word:<12}{name:<widest$}  {standings}");
        }
    }
    text
}

/// The properties of these reports, in the order in which they first appear.
pub(super) fn distinct_properties(reports: &[&Report]) -> Vec<(&'static str, Kind)> {
    let mut known = Vec::new();
    for property in reports.iter().flat_map(|report| &report.properties) {
        if !known.contains(&(property.name, property.kind)) {
            known.push((property.name, property.kind));
        }
    }
    known
}

/// Describes the status of one property across `reports`, worst first. Worlds in which it holds are only
/// counted, and all others are named.
fn status_text(name: &str, kind: Kind, reports: &[&Report]) -> String {
    let mut worlds: BTreeMap<PropertyStatus, Vec<&str>> = BTreeMap::new();
    for report in reports {
        let same = |property: &&_| {
            let property: &crate::check::PropertyReport = property;
            (property.name, property.kind) == (name, kind)
        };
        if let Some(property) = report.properties.iter().find(same) {
            worlds.entry(PropertyStatus::of(property, report)).or_default().push(report.name);
        }
    }
    let said = |(standing, worlds): (PropertyStatus, Vec<&str>)| match standing {
        PropertyStatus::Holds => {
            format!(
                "{} in {}{}",
                standing.text(kind),
                count_noun(worlds.len(), "world"),
                premise_note(name, kind, reports)
            )
        }
        _ => format!("{} in {}", standing.text(kind), worlds.join(", ")),
    };
    worlds.into_iter().map(said).collect::<Vec<_>>().join("; ")
}

/// A note on how many worlds met the property's premise. Empty if all of them did.
fn premise_note(name: &str, kind: Kind, reports: &[&Report]) -> String {
    let all = reports.iter().flat_map(|report| &report.properties);
    let told = all
        .filter(|property| (property.name, property.kind) == (name, kind))
        .map(|property| property.premise_met);
    let (met, unmet) = told.fold((0, 0), |(met, unmet), one| match one {
        Some(true) => (met + 1, unmet),
        Some(false) => (met, unmet + 1),
        None => (met, unmet),
    });
    if unmet == 0 { String::new() } else { format!(" (premise met in {met})") }
}

/// The sums over all reports: speed, memory, and the expected number of fingerprint collisions.
#[allow(clippy::cast_precision_loss, reason = "rates, shown with three digits")]
fn totals(reports: &[Report], level: Bounds) -> String {
    let sum = |part: fn(&Report) -> u64| reports.iter().map(part).sum::<u64>();
    let (unique, states) = (sum(|report| report.unique), sum(|report| report.states));
    let (cpu, wall) = reports
        .iter()
        .fold((0.0, 0.0), |(cpu, wall), report| (cpu + report.cpu_seconds, wall + report.seconds));
    let complete = reports.iter().filter(|report| report.complete).count();
    let speed = if cpu > 0.0 {
        format!("{} states per CPU second ({} of CPU)", rate(states as f64 / cpu), seconds(cpu))
    } else {
        "CPU time unknown".to_owned()
    };
    // Take the bytes per state from the world in which the process grew most. Later worlds reuse memory that
    // earlier ones freed, so the growth understates what the others needed.
    let memory = reports.iter().filter(|report| report.unique > 0).max_by_key(|report| report.memory_bytes);
    let memory = match memory {
        Some(report) if report.memory_bytes > 0 => {
            let each = report.memory_bytes as f64 / report.unique as f64;
            format!("{each:.1} bytes a state ({} in {})", bytes(report.memory_bytes), report.name)
        }
        _ => "memory unknown".to_owned(),
    };
    let collisions: f64 = reports.iter().map(Report::expected_collisions).sum();
    format!(
        "{} at {} bounds, {complete} exhaustive: {} unique of {} states in {}\n{speed}; {memory}\n\
         expected pairs of states with the same fingerprint: {collisions:.1e}",
        count_noun(reports.len(), "world"),
        level.name(),
        count(unique),
        count(states),
        seconds(wall),
    )
}

/// The scope summary of each protocol. `reports[i]` belongs to `checks[i]`.
pub(super) fn scopes(
    checks: &[&dyn Check],
    reports: &[Report],
    level: Bounds,
) -> Vec<(&'static str, ScopeSummary)> {
    let mut scopes = Vec::new();
    for (protocol, own) in by_protocol(reports) {
        let mut scope = ScopeSummary::of_reports(own);
        for (check, report) in checks.iter().zip(reports) {
            if report.protocol == protocol && report.holds_as_far_as_judged() {
                scope.skip(check.skipped_claims(level.into()));
            }
        }
        scopes.push((protocol, scope));
    }
    scopes
}

/// Reports grouped by protocol, in the order in which protocols first appear.
pub(super) fn by_protocol(reports: &[Report]) -> Vec<(&'static str, Vec<&Report>)> {
    let mut groups: Vec<(&'static str, Vec<&Report>)> = Vec::new();
    for report in reports {
        match groups.iter_mut().find(|(protocol, _)| *protocol == report.protocol) {
            Some((_, group)) => group.push(report),
            None => groups.push((report.protocol, vec![report])),
        }
    }
    groups
}
