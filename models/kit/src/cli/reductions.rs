//! The `reductions` command: explores worlds with and without state-space reductions, and compares the results.

use crate::check::{Check, Reductions, Report, RunOptions};

use super::engines::is_decided;
use super::table::{Column, Row, count, seconds, table};
use super::verdict::Verdict;
use super::watch::run_watched;
use super::{HOLDS, ReductionsArgs, Registry, Screen, UNDECIDED, VIOLATED, select};

/// The sets of reductions that we compare: all of them, all but one, only symmetry, and none.
const VARIANTS: [(&str, Reductions); 8] = [
    ("all", Reductions::ALL),
    ("no symmetry", Reductions { symmetry: false, ..Reductions::ALL }),
    ("all messages kept", Reductions { messages_without_effect: false, ..Reductions::ALL }),
    ("early losses", Reductions { late_losses: false, ..Reductions::ALL }),
    ("separate flushes", Reductions { atomic_flushes: false, ..Reductions::ALL }),
    ("no layers", Reductions { layers: false, ..Reductions::ALL }),
    ("symmetry only", Reductions { symmetry: true, ..Reductions::NONE }),
    ("none", Reductions::NONE),
];

/// Runs `reductions`. Returns the exit status, or the reason why it could not run.
pub(super) fn reductions(
    registry: &Registry,
    args: &ReductionsArgs,
    screen: &mut Screen<'_>,
) -> Result<u8, String> {
    let protocols = select::protocols(registry, &args.protocols)?;
    let mut checks = select::checks(&protocols, &args.worlds, args.bounds)?;
    checks.retain(|check| check.supports_reductions());
    if checks.is_empty() {
        return Err("no world here is explored with reductions".to_owned());
    }
    let options = args.limits.options(&args.limit_overrides);
    let (mut rows, mut worst) = (Vec::new(), HOLDS);
    for check in checks {
        let reports = VARIANTS.map(|(name, reductions)| {
            let title = format!("{}/{}, {name}", check.protocol(), check.name());
            let options = RunOptions { reductions, ..options };
            let report = run_watched(check, args.bounds, &options, &title, screen, &mut |_, _| Ok(UNDECIDED));
            screen.print(format_args!(
                "{}/{}, {name}: {}{} states, {}",
                check.protocol(),
                check.name(),
                at_least(&report),
                count(report.unique),
                seconds(report.seconds)
            ));
            report
        });
        let compared = Comparison { check, reports };
        worst = worst.max(compared.status());
        rows.push(compared.row());
    }
    let columns = [Column::Text("world"), Column::Text("verdict")]
        .into_iter()
        .chain(VARIANTS.map(|(name, _)| Column::Number(name)))
        .chain([Column::Number("saved beyond symmetry"), Column::Number("saved")]);
    screen.print(format_args!("\n{}", table(screen.width, &columns.collect::<Vec<_>>(), &rows)));
    Ok(worst)
}

/// The runs of one world.
struct Comparison<'a> {
    check: &'a dyn Check,
    reports: [Report; VARIANTS.len()],
}

impl Comparison<'_> {
    /// Whether all runs that finished or found a violation have the same result. If not, a reduction is
    /// unsound.
    fn agree(&self) -> bool {
        let mut ended = self.reports.iter().filter(|report| is_decided(report)).map(outcome);
        let first = ended.next();
        ended.all(|other| Some(other) == first)
    }

    fn status(&self) -> u8 {
        match (self.agree(), self.reports.first().is_some_and(is_decided)) {
            (false, _) => VIOLATED,
            (true, false) => UNDECIDED,
            (true, true) => HOLDS,
        }
    }

    fn row(&self) -> Row {
        let [all, .., names, none] = &self.reports;
        let verdict = if self.agree() { Verdict::of(all).text() } else { "THEY DIFFER".to_owned() };
        let sizes = self.reports.iter().map(|report| format!("{}{}", at_least(report), count(report.unique)));
        let mut cells = vec![format!("{}/{}", self.check.protocol(), self.check.name()), verdict];
        cells.extend(sizes);
        for whole in [names, none] {
            cells.push(format!("{}{:.1} x", at_least(whole), ratio(whole.unique, all.unique)));
        }
        Row { cells, notes: Vec::new() }
    }
}

/// The part of a result that no reduction may change: the violated property, or which properties hold.
fn outcome(report: &Report) -> (Option<&'static str>, Vec<(&'static str, bool)>) {
    let violated = report.violation.as_ref().map(|violation| violation.property);
    let held = report.properties.iter().map(|property| (property.name, property.holds));
    // A run stops at its first violation, and which `sometimes` properties it has reached by then depends on
    // the search order. So in that case we compare only the violated property.
    (violated, if violated.is_some() { Vec::new() } else { held.collect() })
}

const fn at_least(report: &Report) -> &'static str {
    if report.complete { "" } else { ">" }
}

#[allow(clippy::cast_precision_loss, reason = "a ratio to one digit")]
fn ratio(one: u64, other: u64) -> f64 {
    one as f64 / other.max(1) as f64
}
