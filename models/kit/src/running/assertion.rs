//! Turns the report of a check into the failure of a test.

use std::fmt::Write as _;
use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::basics::Level;
use crate::draw::Drawing;
use crate::engine::{Check, Progress, RunOptions};
use crate::gaps::{judged_alone, remedy};
use crate::panics::take_property_panic;
use crate::replay::Replayer;
use crate::report::{Report, Verdict, Violation};
use crate::scope_summary::{ScopeSummary, unjudged_text};
use crate::spec::Waiver;

const NO_STEP: &str = "VACUOUS: no step leads out of the initial state. Offer a request or set a timer, and raise the limits that are 0";

/// In a failure message, we omit the middle of any line longer than this. Such a line usually contains a huge
/// value.
const LINE_CHARACTERS_MAX: usize = 20_000;
const END_CHARACTERS: usize = 1000;

impl Report {
    /// Fails a test unless the report [holds](Self::holds). Otherwise prints the summary of its scope, unless the call that
    /// returned the report has done so.
    ///
    /// # Panics
    /// With the verdict. For a violation, also with its trace in words and the state at its end. Also if the search has
    /// skipped a claim without [`Waiver::SkippedClaims`], or has not met a premise without [`Waiver::UnmetPremises`].
    #[track_caller]
    pub fn assert_holds(&self) {
        assert_holds(self, None);
        if let Some(unjudged) = unjudged_claims(self) {
            panic!("{unjudged}");
        }
        self.print_summary();
    }
}

impl dyn Check + '_ {
    /// Runs this check at its quick bounds, and fails a test unless its report [holds](Report::holds).
    ///
    /// # Panics
    /// As [`Report::assert_holds`], and if the search stops at a limit of `options`. The message names the world.
    #[track_caller]
    pub fn assert_holds(&self, options: &RunOptions) -> Report {
        let report = Progress::printed(|progress| self.run(Level::Quick, options, progress));
        let mut report = judged_alone(report, self.waives(Waiver::UnmetPremises));
        self.assert_report_holds(&report, options);
        report.coverage.remarks.is_printed = true;
        report
    }

    /// Fails a test unless `report` holds. It must come from a run of this check at its quick bounds, with `options`.
    ///
    /// If the report holds, it prints the summary of its scope, unless the call that returned the report has done so.
    ///
    /// # Panics
    /// As [`Report::assert_holds`]. The message also names the world, and the drawing of a violation.
    #[track_caller]
    pub fn assert_report_holds(&self, report: &Report, options: &RunOptions) {
        let rules = self.replayer(Level::Quick, &options.limits);
        if let Some(failure) = failure(report, rules.as_deref()).or_else(|| unjudged_claims(report)) {
            panic!("in the world `{}` ({}):\n{failure}", self.name(), self.varies());
        }
        if report.coverage.remarks.is_printed {
            return;
        }
        let mut summary = ScopeSummary::of_reports([report]);
        summary.skip(self.skipped_claims(Level::Quick));
        summary.print(&format!("the world `{}` {}", self.name(), report.headline()));
    }
}

/// Panics unless the report holds as far as it was judged. With the `rules` of its world, it also draws the violation.
#[track_caller]
pub(crate) fn assert_holds(report: &Report, rules: Option<&dyn Replayer>) {
    if let Some(failure) = failure(report, rules) {
        panic!("{failure}");
    }
}

/// The panic message for a test whose only search has not judged some claims; `None` if the spec waives all of those.
fn unjudged_claims(report: &Report) -> Option<String> {
    if let Some(verdict) = report.unwaived_premise().map(Verdict::UnmetPremise) {
        return Some(format!("{}\n{}", verdict.text(), remedy(verdict).unwrap_or_default()));
    }
    let skipped = report.unwaived_skips();
    (!skipped.is_empty()).then(|| unjudged_text(skipped))
}

/// The panic message for a test, or `None` if the report holds as far as it was judged.
fn failure(report: &Report, rules: Option<&dyn Replayer>) -> Option<String> {
    if report.holds_as_far_as_judged() {
        return None;
    }
    let verdict = match Verdict::of(report) {
        Verdict::Incomplete => format!(
            "INCOMPLETE: the search stopped after {} states, at a limit, a panic or the end of memory. Make the world smaller, for \
             example by fewer crashes (`max_crashes`) or a bound on each counter, or raise its limits (`max_states`)",
            report.unique
        ),
        Verdict::Vacuous if !report.properties.is_empty() => NO_STEP.to_owned(),
        verdict => verdict.text(),
    };
    let verdict = [vec![verdict], report.caveats()].concat().join("\n");
    let remedy = remedy(Verdict::of(report));
    let verdict = verdict + &remedy.map(|remedy| format!("\n{remedy}")).unwrap_or_default();
    let Some(violation) = &report.violation else { return Some(verdict) };
    let drawing = rules.map(|rules| replayed(violation, rules));
    let cause = cause(violation.property).map(|cause| format!("\n{cause}")).unwrap_or_default();
    Some(verdict + &cause + &trace_text(violation, drawing))
}

/// A hint for the failure message: the panic message if the check of `property` panicked, or else the usual
/// cause of this violation, if we know one. The caller has just replayed the trace on this thread, so such a
/// panic is the last one recorded here.
#[cfg_attr(
    not(feature = "state-machine"),
    allow(unused_variables, reason = "only its properties have remedies")
)]
fn cause(property: &str) -> Option<String> {
    if let Some(panic) = take_property_panic() {
        return Some(format!("its check panicked: {panic}"));
    }
    #[cfg(feature = "state-machine")]
    if let Some(remedy) = crate::encoding_properties::remedy(property) {
        return Some(remedy.to_owned());
    }
    None
}

fn replayed(violation: &Violation, rules: &dyn Replayer) -> Result<Drawing, String> {
    let trace = violation.file.as_ref().ok_or("the trace could not be written")?;
    rules.drawing(trace).map_err(|error| error.to_string())
}

/// The part of a failure message that follows the verdict: the trace and its final state. Also saves the
/// `drawing` to a file, and includes its path.
pub(crate) fn trace_text(violation: &Violation, drawing: Option<Result<Drawing, String>>) -> String {
    let mut text = format!("\n{}:", if violation.shortest { "a shortest trace" } else { "a trace" });
    // Writing to a string cannot fail.
    for (number, step) in (1..).zip(&violation.steps) {
        let _ = write!(text, "\n{number:>4}. {}", shortened(step));
    }
    let state: Vec<_> = violation.state.split('\n').map(shortened).collect();
    let _ = write!(text, "\nthe state at its end:\n{}", state.join("\n"));
    let _ = match drawing.map(|drawing| save(&drawing?).map_err(|error| error.to_string())) {
        Some(Ok(file)) => write!(text, "\nits drawing: {}", file.display()),
        Some(Err(error)) => write!(text, "\nit could not be drawn: {error}"),
        None => Ok(()),
    };
    text
}

/// `line` without its middle, if it is too long to read.
pub(crate) fn shortened(line: &str) -> String {
    let characters = line.chars().count();
    if characters <= LINE_CHARACTERS_MAX {
        return line.to_owned();
    }
    let start: String = line.chars().take(END_CHARACTERS).collect();
    let end: String = line.chars().skip(characters - END_CHARACTERS).collect();
    format!("{start} [{} characters are omitted] {end}", characters - 2 * END_CHARACTERS)
}

/// Writes the drawing to a new file in the temporary directory.
fn save(drawing: &Drawing) -> std::io::Result<PathBuf> {
    static DRAWINGS: AtomicU64 = AtomicU64::new(0);
    let svg = drawing.svg();
    loop {
        let number = DRAWINGS.fetch_add(1, Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("quorate-check-{}-{number}.svg", std::process::id()));
        match File::create_new(&path) {
            // The file is left over from an earlier process with the same pid. Try the next number.
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
            created => {
                created?.write_all(svg.as_bytes())?;
                return Ok(path);
            }
        }
    }
}
