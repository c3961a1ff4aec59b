//! The option `--engine`, and the comparison of the built-in search with stateright.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::check::{Check, Kind, Reductions, Report, RunOptions, Violation};
use crate::report::failed;

use super::table::{count, count_noun};
use super::verdict::Verdict;
use super::{Bounds, CheckArgs, Screen, summary};

/// The pseudo-property that we report as violated when the two engines disagree.
pub(super) const ENGINES_AGREE: &str = "both engines agree";

/// The search that explores a world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Engine {
    /// The built-in search alone.
    Builtin,
    /// Stateright alone, in every safety world. The other worlds keep their own searches.
    Stateright,
    /// Both, in every safety world. They must agree on the verdict and the number of states.
    Both,
}

impl Engine {
    /// The option's value on the command line.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Builtin => "builtin",
            Self::Stateright => "stateright",
            Self::Both => "both",
        }
    }
}

/// Returns the stateright version of each of `checks`, or `None` for one that keeps its own search because it is no
/// safety world.
///
/// # Errors
/// There is such a check, and either the user has selected worlds by name or there is no safety world.
pub(super) fn on_stateright(
    checks: &[&dyn Check],
    args: &CheckArgs,
    screen: &mut Screen<'_>,
) -> Result<Vec<Option<Box<dyn Check>>>, String> {
    let versions: Vec<_> = checks.iter().map(|check| check.on_stateright()).collect();
    let others: Vec<_> = checks.iter().zip(&versions).filter(|(_, version)| version.is_none()).collect();
    if let Some((other, _)) = others.first() {
        if others.len() == checks.len() || !args.worlds.is_empty() {
            let (protocol, name) = (other.protocol(), other.name());
            return Err(format!(
                "{protocol}/{name} is not a safety world, so stateright cannot explore it: omit --engine"
            ));
        }
        let others = count_noun(others.len(), "other world");
        screen.print(format_args!(
            "Stateright explores only safety worlds. The built-in searches explore {others}."
        ));
    }
    Ok(versions)
}

/// The results of running both engines in one world, with the same reductions.
#[derive(Debug, Serialize)]
pub(super) struct CrossCheck {
    builtin: Report,
    pub(super) stateright: Report,
    /// Whether the engines agree. `None` if one of the runs was stopped early.
    agree: Option<bool>,
}

impl CrossCheck {
    /// If `args` ask for a cross-check, explores the world of `report` again with both engines and compares
    /// the results. A disagreement is recorded in `report` as a violation of `ENGINES_AGREE`.
    pub(super) fn run(
        check: &dyn Check,
        args: &CheckArgs,
        report: &mut Report,
        run: &mut dyn FnMut(&dyn Check, &RunOptions) -> Report,
    ) -> Option<Self> {
        // Without `--engine`, cross-check only worlds that are marked for it, and only at their unmodified
        // quick bounds. It costs two more searches, and other bounds could make the world much larger.
        let by_default = check.is_cross_checked()
            && matches!(args.bounds, Bounds::Quick)
            && args.limit_overrides.is_empty()
            && args.limits.max_states.is_none();
        if !args.engine.map_or(by_default, |engine| engine == Engine::Both) || !is_decided(report) {
            return None;
        }
        let other = check.on_stateright()?;
        let reductions = Reductions { layers: false, ..Reductions::ALL };
        let options = RunOptions { reductions, ..args.limits.options(&args.limit_overrides) };
        let (builtin, stateright) = (run(check, &options), run(&*other, &options));
        let agree =
            (is_decided(&builtin) && is_decided(&stateright)).then(|| agree(report, &builtin, &stateright));
        report.seconds += builtin.seconds + stateright.seconds;
        report.complete &= agree == Some(true);
        // Report the disagreement as the violation, unless a real property is violated. That trace is more
        // useful, and the table shows the disagreement anyway.
        if agree == Some(false) && !matches!(Verdict::of(report), Verdict::Violated(_)) {
            let (ours, theirs) = (summary::row(&builtin), summary::row(&stateright));
            let state = format!("built-in search without layers, {ours}\nstateright, {theirs}");
            let name = ENGINES_AGREE;
            report.properties.push(failed(name, Kind::Always));
            report.violation =
                Some(Violation { property: name, steps: Vec::new(), shortest: false, state, file: None });
        }
        Some(Self { builtin, stateright, agree })
    }

    /// The table's "stateright" cell for `worlds`: the number of states on which both engines agree, or a
    /// word that says why there is no such number.
    pub(super) fn cell(all: &[Self], worlds: &[&Report]) -> String {
        let id = |report: &Report| (report.protocol, report.name);
        let these = || all.iter().filter(|it| worlds.iter().any(|world| id(world) == id(&it.stateright)));
        match these().map(|it| it.agree).min_by_key(|agree| (*agree != Some(false), *agree)) {
            None => "-".to_owned(),
            Some(Some(false)) => "DISAGREES".to_owned(),
            Some(None) => "incomplete".to_owned(),
            Some(Some(true)) if these().all(|it| it.stateright.violation.is_some()) => "violated".to_owned(),
            Some(Some(true)) => count(these().map(|it| it.stateright.unique).sum()),
        }
    }
}

/// Whether a run has a definite result: it explored every state, or found a violation.
pub(super) const fn is_decided(report: &Report) -> bool {
    report.complete || report.violation.is_some()
}

/// Whether the runs agree. `layered` is the normal run, and the other two ran without layers (see
/// `explore/search.rs`). All three must have the same verdict. Layers skip states, so we compare the state
/// counts only between the other two.
fn agree(layered: &Report, builtin: &Report, stateright: &Report) -> bool {
    // A run stops at its first violation, and which one that is depends on the search order. So if there is
    // one, we compare only the fact that there is one, not the properties or the counts.
    let verdict = |report: &Report| -> Option<Vec<bool>> {
        report.violation.is_none().then(|| report.properties.iter().map(|it| it.holds).collect())
    };
    let counts = |report: &Report| report.violation.is_none().then_some((report.unique, report.states));
    // The guard of symmetry compares properties only in some states, which depend on the search order. So one
    // run may drop the reduction and the other keep it.
    let is_reduced_alike =
        builtin.coverage.remarks.is_up_to_symmetry == stateright.coverage.remarks.is_up_to_symmetry;
    verdict(layered) == verdict(stateright)
        && verdict(builtin) == verdict(stateright)
        && (!is_reduced_alike || counts(builtin) == counts(stateright))
}
