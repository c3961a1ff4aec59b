//! Results as an HTML report, and as a Markdown summary for CI.
//!
//! | file | concern |
//! |---|---|
//! | `page.rs` | the page: verdicts, worlds, properties |
//! | `coverage_grid.rs` | coverage, on the page |
//! | `counterexamples.rs` | counterexamples, on the page |
//! | `json_reports.rs` | results of `mutants` and `simulate`, on the page |
//! | `plot.rs` | plots of the number of states by depth |
//! | `markdown.rs` | the Markdown summary |
//! | `style.css` | the style of the page |

mod counterexamples;
mod coverage_grid;
mod json_reports;
mod markdown;
mod page;
mod plot;

use std::path::Path;

use serde_json::Value;

use crate::check::{Check, Report};
use crate::scope_summary::Detail;
use crate::trace::load_rules;

use super::json::write_file;
use super::{Bounds, CheckArgs, Registry, summary};

/// The results to report.
pub(super) struct Results<'a> {
    /// The checks, and their reports in the same order.
    checks: &'a [&'a dyn Check],
    reports: &'a [Report],
    bounds: Bounds,
    /// Each protocol with the lines of its scope summary.
    scopes: Vec<(&'static str, Vec<String>)>,
    /// How users call the command.
    command: &'static str,
    /// The drawings of violations, each with the name of its check.
    drawings: Vec<(String, String)>,
    /// The documents written by `mutants --json` and `simulate --json`.
    mutants: Option<Value>,
    simulation: Option<Value>,
}

/// Writes the reports that `args` ask for.
pub(super) fn write(
    registry: &Registry,
    args: &CheckArgs,
    checks: &[&dyn Check],
    reports: &[Report],
) -> Result<(), String> {
    if args.html.is_none() && args.markdown.is_none() {
        return Ok(());
    }
    let scopes = summary::scopes(checks, reports, args.bounds).into_iter();
    let results = Results {
        checks,
        reports,
        bounds: args.bounds,
        scopes: scopes.map(|(protocol, scope)| (protocol, scope.lines(Detail::Full))).collect(),
        command: registry.command,
        drawings: if args.html.is_some() { drawings(registry, reports) } else { Vec::new() },
        mutants: args.mutants.as_deref().map(read).transpose()?,
        simulation: args.simulation.as_deref().map(read).transpose()?,
    };
    let kept = |what: &str, file: &Path, text: String| {
        let failed = |error| format!("the {what} to {} failed: {error}", file.display());
        write_file(file, text.as_bytes()).map_err(failed)
    };
    if let Some(file) = &args.html {
        kept("page", file, page::page(&results))?;
    }
    if let Some(file) = &args.markdown {
        kept("Markdown", file, markdown::markdown(&results))?;
    }
    Ok(())
}

/// Minimises and draws every violation that has a trace.
fn drawings(registry: &Registry, reports: &[Report]) -> Vec<(String, String)> {
    let drawn = |report: &Report| {
        let text = report.violation.as_ref()?.file.as_ref()?;
        let (_, rules) = load_rules(&registry.protocols, text).ok()?;
        let short = rules.minimise_file(text).ok()?;
        Some((format!("{}/{}", report.protocol, report.name), rules.drawing(&short.text).ok()?.svg()))
    };
    reports.iter().filter_map(drawn).collect()
}

/// Reads a JSON document that another command wrote.
fn read(file: &Path) -> Result<Value, String> {
    let failed = |error: &dyn std::fmt::Display| format!("{} could not be read: {error}", file.display());
    let text = std::fs::read_to_string(file).map_err(|error| failed(&error))?;
    serde_json::from_str(&text).map_err(|error| failed(&error))
}
