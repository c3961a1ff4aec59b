//! Results as JSON.

use std::path::Path;

use serde::Serialize;

use crate::check::Report;

use super::Screen;
use super::engines::CrossCheck;
use super::verdict::Verdict;

/// The document written by `check --json`.
#[derive(Debug, Serialize)]
pub(super) struct Checks<'a> {
    /// One entry for each check.
    checks: Vec<Entry<'a>>,
    /// The worlds that both engines explored.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    cross_checks: &'a [CrossCheck],
    /// The level of bounds.
    bounds: &'static str,
    /// For mutation testing: whether the line that the mutant marks with `@reached;` was executed. Null
    /// outside of a mutant build.
    reached: Option<bool>,
}

/// A report and its verdict.
#[derive(Debug, Serialize)]
struct Entry<'a> {
    #[serde(flatten)]
    report: &'a Report,
    verdict: &'static str,
}

impl<'a> Checks<'a> {
    /// The document for `reports`.
    pub(super) fn new(
        reports: &'a [Report],
        cross_checks: &'a [CrossCheck],
        bounds: &'static str,
        reached: Option<bool>,
    ) -> Self {
        let entry = |report| Entry { report, verdict: Verdict::of(report).json_name() };
        Self { checks: reports.iter().map(entry).collect(), cross_checks, bounds, reached }
    }
}

/// Whether `file` means standard output.
fn is_stdout(file: &Path) -> bool {
    file == Path::new("-")
}

/// If the document goes to standard output, sends all other output to standard error.
pub(super) fn reserve_stdout(file: Option<&Path>, screen: &mut Screen<'_>) {
    if file.is_some_and(is_stdout) {
        screen.reserve_out_for_data();
    }
}

/// Writes `document` to `file`, or to standard output if that is `-`.
pub(super) fn write(document: &impl Serialize, file: &Path, screen: &mut Screen<'_>) -> Result<(), String> {
    let failed = |error: &dyn std::fmt::Display| format!("the JSON to {} failed: {error}", file.display());
    let mut text = serde_json::to_vec_pretty(document).map_err(|error| failed(&error))?;
    text.push(b'\n');
    if is_stdout(file) { screen.write_data(&text) } else { write_file(file, &text) }
        .map_err(|error| failed(&error))
}

/// Writes a file, and creates its folder if necessary.
pub(super) fn write_file(file: &Path, bytes: &[u8]) -> std::io::Result<()> {
    if let Some(folder) = file.parent() {
        std::fs::create_dir_all(folder)?;
    }
    std::fs::write(file, bytes)
}
