//! The section on counterexamples, with drawings.

use maud::{Html, html};

use crate::check::{Report, Violation};

use super::super::table::count_noun;
use super::Results;

/// Whether nothing was violated.
pub(super) fn is_empty(results: &Results<'_>) -> bool {
    results.reports.iter().all(|report| report.violation.is_none())
}

/// The section on counterexamples; empty if there are none.
pub(super) fn section(results: &Results<'_>) -> Html {
    let violated = results.reports.iter().filter_map(|report| Some((report, report.violation.as_ref()?)));
    html! {
        @if !is_empty(results) { h2 #counterexamples { "Counterexamples" } }
        @for (report, violation) in violated { (counterexample(results, report, violation)) }
    }
}

fn counterexample(results: &Results<'_>, report: &Report, violation: &Violation) -> Html {
    let name = format!("{}/{}", report.protocol, report.name);
    let drawing = results.drawings.iter().find(|(of, _)| *of == name);
    html! {
        h3 { (violation.property) span.dim { " is violated in " (name) ", after " (count_noun(violation.steps.len(), "step")) } }
        @if let Some((_, svg)) = drawing { figure { (Html::from_already_escaped(svg.to_owned())) } }
        details {
            summary { "The steps and the final state" }
            ol.steps { @for step in &violation.steps { li { (step) } } }
            @if !violation.state.is_empty() { pre { (violation.state) } }
        }
        p.dim { "To reproduce it: " code { (results.command) " check " (report.protocol) " --world " (report.name) " --bounds " (results.bounds.name()) " --draw trace.svg" } }
    }
}
