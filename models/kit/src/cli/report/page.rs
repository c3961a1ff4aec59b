//! The HTML report: verdicts, worlds and properties.

use maud::{DOCTYPE, Html, html};

use crate::check::{Check, Kind, PropertyReport, Report};

use super::super::VIOLATED;
use super::super::summary::{by_protocol, distinct_properties};
use super::super::table::{bounds, bytes, count, count_noun, rate, seconds, short_count};
use super::super::verdict::{PropertyStatus, Verdict, has_ended};
use super::{Results, counterexamples, coverage_grid, json_reports, plot};

const STYLE: &str = include_str!("style.css");

/// The page, as one self-contained file.
pub(super) fn page(results: &Results<'_>) -> String {
    let reports = results.reports;
    let protocols: Vec<&str> = by_protocol(reports).into_iter().map(|(protocol, _)| protocol).collect();
    let title = format!("{}: {}", protocols.join(", "), headline(reports));
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width";
                title { (title) }
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            body { main {
                h1 { (protocols.join(", ")) }
                p.lead { (badge(reports)) " " (headline(reports)) }
                nav {
                    a href="#scope" { "scope" }
                    a href="#worlds" { "worlds" }
                    a href="#properties" { "properties" }
                    a href="#coverage" { "coverage" }
                    @if !counterexamples::is_empty(results) { a href="#counterexamples" { "counterexamples" } }
                    @if results.mutants.is_some() { a href="#mutants" { "mutants" } }
                    @if results.simulation.is_some() { a href="#simulation" { "simulation" } }
                }
                (tiles(reports))
                (counterexamples::section(results))
                (scope(results))
                (worlds(results))
                (properties(reports))
                (coverage_grid::section(reports))
                @if let Some(document) = &results.mutants { (json_reports::mutants(document)) }
                @if let Some(document) = &results.simulation { (json_reports::simulation(document)) }
                footer {
                    "Everything here was measured in one run of " code { (results.command) " check --bounds " (results.bounds.name()) } "."
                }
            } }
        }
    };
    page.into_string()
}

/// The overall result in one sentence.
pub(super) fn headline(reports: &[Report]) -> String {
    let violated = reports.iter().filter(|report| Verdict::of(report).exit_status() == VIOLATED).count();
    match (violated, reports.iter().filter(|report| !has_ended(report)).count()) {
        (0, 0) => {
            format!("every property holds in {}, explored to the end", count_noun(reports.len(), "world"))
        }
        (0, open) => format!(
            "no violation so far; {open} of {} were not explored to the end",
            count_noun(reports.len(), "world")
        ),
        (violated, _) => {
            format!("a property is violated in {violated} of {}", count_noun(reports.len(), "world"))
        }
    }
}

fn badge(reports: &[Report]) -> Html {
    let violated = reports.iter().any(|report| Verdict::of(report).exit_status() == VIOLATED);
    let open = reports.iter().any(|report| Verdict::of(report) == Verdict::Incomplete);
    match (violated, open) {
        (true, _) => html! { span.badge.bad { "violated" } },
        (_, true) => html! { span.badge.warn { "incomplete" } },
        _ => html! { span.badge.good { "holds" } },
    }
}

/// Tiles with the sums over all worlds.
#[allow(clippy::cast_precision_loss, reason = "rates, shown with three digits")]
fn tiles(reports: &[Report]) -> Html {
    let sum = |part: fn(&Report) -> u64| reports.iter().map(part).sum::<u64>();
    let (unique, states) = (sum(|report| report.unique), sum(|report| report.states));
    let cpu: f64 = reports.iter().map(|report| report.cpu_seconds).sum();
    let wall: f64 = reports.iter().map(|report| report.seconds).sum();
    let speed = if cpu > 0.0 { rate(states as f64 / cpu) } else { "unknown".to_owned() };
    let largest = reports.iter().max_by_key(|report| report.memory_bytes);
    let memory = largest.map_or_else(String::new, |report| bytes(report.memory_bytes));
    let collisions: f64 = reports.iter().map(Report::expected_collisions).sum();
    let tile = |number: String, what: &str| html! { div.tile { b { (number) } span { (what) } } };
    html! {
        div.tiles {
            (tile(count(unique), "distinct states"))
            (tile(count(states), "states generated"))
            (tile(seconds(wall), "wall-clock time"))
            (tile(speed, "states per CPU second"))
            (tile(memory, "memory of the largest world"))
            (tile(format!("{collisions:.0e}"), "expected pairs of states that share a fingerprint"))
        }
    }
}

fn scope(results: &Results<'_>) -> Html {
    html! {
        h2 #scope { "Scope" }
        p.legend { "What the passing worlds of each protocol have checked, and what has limited them." }
        @for (protocol, lines) in &results.scopes {
            h3 { (protocol) }
            ul { @for line in lines { li { (line) } } }
        }
    }
}

fn worlds(results: &Results<'_>) -> Html {
    html! {
        h2 #worlds { "Worlds" }
        p.legend { "What varies in each world, its bounds, how many actions each bound withheld, and the number of states by depth." }
        div.scroll { table.worlds {
            thead { tr {
                th { "world" } th { "verdict" } th.n { "distinct" } th.n { "generated" } th.n { "depth" } th.n { "time" } th { "growth" }
            } }
            tbody { @for (check, report) in results.checks.iter().zip(results.reports) { (world(*check, report)) } }
        } }
        @for (protocol, reports) in by_protocol(results.reports) {
            h3 { (protocol) ": states by depth" }
            figure.plot { (Html::from_already_escaped(plot::growth(&reports))) }
        }
    }
}

fn world(check: &dyn Check, report: &Report) -> Html {
    let withheld = report.withheld.iter().filter(|(_, actions)| **actions > 0);
    let withheld: Vec<String> =
        withheld.map(|(bound, actions)| format!("{} by {bound}", short_count(*actions))).collect();
    html! {
        tr {
            td {
                b { (report.protocol) "/" (report.name) } " " span.dim { (report.explorer) } br;
                (check.varies()) br;
                span.chips { (bounds(&report.bounds)) @if !withheld.is_empty() { br; "withheld: " (withheld.join(", ")) } }
            }
            td { (verdict(report)) }
            td.n { (count(report.unique)) }
            td.n { (count(report.states)) }
            td.n { (report.depth) }
            td.n { (seconds(report.seconds)) }
            td { (Html::from_already_escaped(plot::sparkline(&report.by_depth))) }
        }
    }
}

fn verdict(report: &Report) -> Html {
    let verdict = Verdict::of(report);
    let class = match verdict {
        Verdict::Holds | Verdict::ExpectedViolation(..) => "badge good",
        Verdict::Incomplete => "badge warn",
        Verdict::Violated(_)
        | Verdict::NeverReached(_)
        | Verdict::Vacuous
        | Verdict::UnmetPremise(_)
        | Verdict::NotViolated(_) => "badge bad",
    };
    html! {
        span class=(class) { (verdict.json_name().replace('_', " ")) }
        @if let Some(violated) = verdict.failed_property() { br; (violated) }
    }
}

/// The table of every property in every world.
fn properties(reports: &[Report]) -> Html {
    html! {
        h2 #properties { "Properties" }
        p.legend { "\u{25cf} holds; \u{25cb} holds, but no state meets its premise; \u{2713} reached; \u{2026} holds so far, or not reached yet; \u{2717} violated." }
        @for (protocol, reports) in by_protocol(reports) {
            h3 { (protocol) }
            div.scroll { table.grid {
                thead { tr { th {} th {} @for report in &reports { th.turned { span { (report.name) } } } } }
                tbody { @for (name, kind) in distinct_properties(&reports) {
                    tr {
                        th.row { (name) } td.dim { (kind.name()) }
                        @for report in &reports { (cell(name, kind, report)) }
                    }
                } }
            } }
        }
    }
}

fn cell(name: &str, kind: Kind, report: &Report) -> Html {
    let same = |property: &&PropertyReport| (property.name, property.kind) == (name, kind);
    let Some(property) = report.properties.iter().find(same) else { return html! { td {} } };
    let (mark, class) = match (PropertyStatus::of(property, report), kind) {
        (PropertyStatus::Violated | PropertyStatus::NeverReached | PropertyStatus::UnmetPremise, _) => {
            ("\u{2717}", "bad")
        }
        (PropertyStatus::NotReachedYet | PropertyStatus::HoldsSoFar, _) => ("\u{2026}", "warn"),
        (PropertyStatus::Holds | PropertyStatus::ExpectedViolation, Kind::Sometimes) => ("\u{2713}", "good"),
        (PropertyStatus::ExpectedViolation, _) => ("\u{2717}", "good"),
        (PropertyStatus::Holds, _) if property.premise_met == Some(false) => ("\u{25cb}", "dim"),
        (PropertyStatus::Holds, _) => ("\u{25cf}", "good"),
    };
    html! { td class=(class) title={ (report.name) ": " (PropertyStatus::of(property, report).text(kind)) } { (mark) } }
}
