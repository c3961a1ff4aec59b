//! The section on coverage: a grid of phases and inputs.

use maud::{Html, html};

use crate::check::Report;
use crate::coverage::Coverage;

use super::super::coverage::{coverage_summary, merged_coverage};
use super::super::summary::by_protocol;
use super::super::table::{count, short_count};

/// The section on coverage.
pub(super) fn section(reports: &[Report]) -> Html {
    html! {
        h2 #coverage { "Coverage" }
        p.legend {
            "How often each kind of input occurred in each phase, summed over all worlds, and which phase followed. Hatched: declared impossible. Marked: possible, but never occurred."
        }
        @for (protocol, reports) in by_protocol(reports) {
            @let coverage = merged_coverage(&reports);
            @if coverage.has_vocabulary() {
                h3 { (protocol) }
                p { (coverage_summary(&coverage)) "." }
                (grid(&coverage))
                (lists(&coverage))
            }
        }
    }
}

fn grid(coverage: &Coverage) -> Html {
    let (phases, inputs) = (coverage.vocabulary.phases.concat(), coverage.vocabulary.inputs.concat());
    let times = inputs.iter().flat_map(|input| phases.iter().map(|phase| coverage.input_count(phase, input)));
    let most = times.max().unwrap_or(0);
    html! {
        div.scroll { table.grid {
            thead { tr { th {} @for phase in &phases { th { (phase) } } } }
            tbody { @for input in &inputs {
                tr { th.row { (input) } @for phase in &phases { (cell(coverage, phase, input, most)) } }
            } }
        } }
    }
}

/// The grid cell that shows how often `input` occurred in `phase`. Its shade is logarithmic, relative to the
/// largest count `most`.
#[allow(clippy::cast_precision_loss, reason = "a shade")]
fn cell(coverage: &Coverage, phase: &str, input: &str, most: u64) -> Html {
    let times = coverage.input_count(phase, input);
    if times > 0 {
        let shade =
            ((times as f64).ln_1p() / (most as f64).ln_1p().max(1.0)).clamp(0.0, 1.0).mul_add(0.5, 0.05);
        let led: Vec<String> = coverage
            .phase_transitions
            .iter()
            .filter(|(meeting, _)| meeting.phase == phase && meeting.input == input)
            .map(|(meeting, times)| format!("to {}: {}", meeting.to, count(*times)))
            .collect();
        return html! { td style={ "background:rgba(var(--heat)," (format!("{shade:.2}")) ")" } title=(led.join("\n")) { (short_count(times)) } };
    }
    match coverage.vocabulary.impossibility_reason(phase, input) {
        Some(why) => html! { td.no title=(why) {} },
        None => html! { td.never title="never occurred" { "never" } },
    }
}

fn lists(coverage: &Coverage) -> Html {
    let words = &coverage.vocabulary;
    html! {
        details {
            summary { "Transitions, and outcomes reported to applications" }
            table {
                thead { tr { th { "from" } th { "to" } th.n { "times" } } }
                tbody { @for (from, to) in words.transitions {
                    @let times = coverage.transition_count(from, to);
                    tr { td { (from) } td { (to) } @if times > 0 { td.n { (count(times)) } } @else { td.n.never { "never" } } }
                } }
            }
            table {
                thead { tr { th { "outcome" } th.n { "times" } th {} } }
                tbody { @for outcome in words.outcomes.concat() {
                    @let times = coverage.outcomes.get(outcome).copied().unwrap_or(0);
                    @let why = words.impossible_outcome_reason(outcome);
                    tr {
                        td { (outcome) }
                        @if times > 0 { td.n { (count(times)) } } @else if why.is_some() { td.n {} } @else { td.n.never { "never" } }
                        td.dim { @if let Some(why) = why { (why) } }
                    }
                } }
            }
        }
        @for surprise in coverage.vocabulary_errors() { p { span.badge.bad { "unexpected" } " " (surprise) } }
    }
}
