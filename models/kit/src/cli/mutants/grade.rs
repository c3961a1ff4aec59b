//! The grade of a mutant, from the findings of its explorers.
//!
//! # Outcomes
//!
//! | outcome | meaning | passes |
//! | --- | --- | --- |
//! | killed | at least one explorer found a violation of a property in `expect` | if the search behaves as the file claims |
//! | survived | no expected property was violated, and the line was reached or has no mark; another violated property is named | no |
//! | not_reached | no explorer that ran reached the line | no |
//! | missed | only one explorer ran, and the file explains why it does not find the bug | yes |
//! | equivalent, inapplicable | claimed by `expected_outcome = ".."` with an `argument = ".."`; if there are edits, they are planted, and no property may be violated | yes |
//! | stale | `find` does not occur exactly once, or a named world or property does not exist | no |
//! | build_failed | the edited source does not compile | no |
//!
//! # Rules
//! - **The search finds each mutant, or `search_misses` explains why it cannot.** The simulator must then
//!   find the mutant instead. A miss without an explanation fails. So does an explanation for a mutant that
//!   the search *does* find at the default bounds; larger bounds may find more.
//! - **The simulator need not find what the search has found.** With `--explorers both` it runs anyway, and
//!   its finding is reported, but does not decide whether such a mutant passes.
//! - **`expect` names every property that may be violated first**, because a check stops at the first violation. Each mutant is
//!   checked on one thread, so the first violation is always the same. `simulator_expect` names those that only long runs show, such
//!   as a failure to heal.
//! - **Each claim must hold without a safety net.** Sometimes a general check, such as the comparison of a node with its disk, finds
//!   a bug before the property that the bug is about. Then add a second mutant that also disables the general check (`*-unchecked`).
//! - **The unmodified sources are checked first**, in the same worlds and with the same seeds (`--no-baseline` skips this). Otherwise
//!   a violation would prove nothing.
//! - A panic counts as a violation of the property `never panics`. A run without any mutant fails.

use serde::Serialize;

use super::finding::{Finding, Role, Verdict};
use super::spec::{Claim, Mutant};

/// The outcome for a mutant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    /// An expected property was violated, in at least one explorer.
    Killed,
    /// No expected property was violated, though the edited line was executed or is not marked.
    Survived,
    /// No explorer executed the edited line.
    NotReached,
    /// The only explorer that ran missed the mutant, and the mutant's file explains why. The other explorer
    /// is expected to find it.
    Missed,
    /// No property was violated, as the mutant's file argues.
    Equivalent,
    /// The file explains why this bug cannot be written for this code.
    Inapplicable,
    /// The edit no longer matches the sources, or the file names something that does not exist.
    Stale,
    /// The edited sources do not compile.
    BuildFailed,
}

/// All outcomes, in the order in which summaries list them.
pub(crate) const OUTCOMES: [Outcome; 8] = [
    Outcome::Killed,
    Outcome::Survived,
    Outcome::NotReached,
    Outcome::Missed,
    Outcome::Equivalent,
    Outcome::Inapplicable,
    Outcome::Stale,
    Outcome::BuildFailed,
];

impl Outcome {
    /// The name in messages.
    pub(crate) const fn text(self) -> &'static str {
        match self {
            Self::Killed => "killed",
            Self::Survived => "SURVIVED",
            Self::NotReached => "NOT REACHED",
            Self::Missed => "missed",
            Self::Equivalent => "equivalent",
            Self::Inapplicable => "inapplicable",
            Self::Stale => "STALE",
            Self::BuildFailed => "BUILD FAILED",
        }
    }
}

/// A mutant's grade, as written by `mutants --json`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Grade {
    /// The protocol.
    pub(crate) protocol: String,
    /// The mutant.
    pub(crate) name: String,
    /// The paper, issue or code that the mutant comes from.
    pub(crate) source: String,
    /// How the mutant breaks the protocol.
    pub(crate) why: String,
    /// The properties of which one must be violated.
    pub(crate) expect: Vec<String>,
    /// Further properties that count in the simulator.
    pub(crate) simulator_expect: Vec<String>,
    /// The outcome.
    pub(crate) outcome: Outcome,
    /// Whether the outcome and the required findings match the claims in the mutant's file.
    pub(crate) passed: bool,
    /// The explorers that violated an expected property: `dfs`, `stateright`, `lasso`, `histories` or
    /// `simulator`.
    pub(crate) found_by: Vec<String>,
    /// Whether an explorer executed the line that the mutant marks with `@reached;`. Null if it marks none,
    /// or nothing was run.
    pub(crate) reached: Option<bool>,
    /// Why the mutant is equivalent or inapplicable.
    pub(crate) argument: Option<String>,
    /// The finding of the exhaustive checks; null if they were not run.
    pub(crate) search: Option<Finding>,
    /// The finding of the simulator; null if it was not run or the protocol has none.
    pub(crate) simulator: Option<Finding>,
    /// How the findings contradict the mutant's file.
    pub(crate) detail: Option<String>,
}

impl Grade {
    /// The finding to show for this mutant: the first that found it, preferring the search. If neither did,
    /// the finding of the search, or of the simulator if only that ran.
    pub(crate) fn decisive_finding(&self) -> Option<&Finding> {
        let found = |finding: &&Finding| finding.verdict == Verdict::Found;
        let (search, simulator) = (self.search.as_ref(), self.simulator.as_ref());
        search.filter(found).or_else(|| simulator.filter(found)).or(search).or(simulator)
    }

    /// The grade of a mutant that could not be run.
    pub(crate) fn without_findings(mutant: &Mutant, outcome: Outcome, detail: Option<String>) -> Self {
        let spec = &mutant.spec;
        Self {
            protocol: mutant.protocol.clone(),
            name: spec.name.clone(),
            source: spec.source.clone(),
            why: spec.why.trim().to_owned(),
            expect: spec.expect.clone(),
            simulator_expect: spec.simulator_expect.clone(),
            outcome,
            passed: matches!(outcome, Outcome::Equivalent | Outcome::Inapplicable),
            found_by: Vec::new(),
            reached: None,
            argument: spec.argument.clone(),
            search: None,
            simulator: None,
            detail,
        }
    }

    /// The grade of a mutant that was applied and run.
    pub(crate) fn of(mutant: &Mutant, search: Option<Finding>, simulator: Option<Finding>) -> Self {
        let mut grade = Self::without_findings(mutant, Outcome::Survived, None);
        let findings: Vec<(Role, &Finding)> = [(Role::Search, &search), (Role::Simulator, &simulator)]
            .into_iter()
            .filter_map(|(role, finding)| Some((role, finding.as_ref()?)))
            .collect();
        let found = findings.iter().filter(|(_, finding)| finding.is_found());
        grade.found_by = found.map(|(_, finding)| finding.explorer.clone()).collect();
        let reached = findings.iter().filter_map(|(_, finding)| finding.reached);
        grade.reached = reached.reduce(|one, other| one || other);
        let complaints: Vec<String> = match mutant.spec.expected_outcome {
            Claim::Killed => {
                grade.outcome = outcome_of(&findings, !grade.found_by.is_empty());
                let search_found = search.as_ref().is_some_and(Finding::is_found);
                let required = findings.iter().filter(|(role, _)| *role == Role::Search || !search_found);
                required.filter_map(|(role, finding)| finding.mismatch(mutant, *role)).collect()
            }
            Claim::Equivalent => grade.set_argued_outcome(Outcome::Equivalent, &findings),
            Claim::Inapplicable => grade.set_argued_outcome(Outcome::Inapplicable, &findings),
        };
        grade.passed = complaints.is_empty() && !findings.is_empty();
        grade.detail = (!complaints.is_empty()).then(|| complaints.join("; "));
        (grade.search, grade.simulator) = (search, simulator);
        grade
    }

    /// Grades a mutant whose file claims that it violates nothing, because it is equivalent or inapplicable.
    /// Returns a message for each finding that contradicts that claim.
    fn set_argued_outcome(&mut self, argued: Outcome, findings: &[(Role, &Finding)]) -> Vec<String> {
        let failed = findings.iter().filter(|(_, finding)| finding.verdict == Verdict::Failed);
        let failed: Vec<String> =
            failed.map(|(_, finding)| finding.detail.clone().unwrap_or_default()).collect();
        let violated: Vec<&Finding> = findings
            .iter()
            .map(|(_, finding)| *finding)
            .filter(|finding| finding.property.is_some())
            .collect();
        if violated.is_empty() {
            self.outcome = if failed.is_empty() { argued } else { Outcome::Survived };
            return failed;
        }
        self.outcome = Outcome::Killed;
        self.found_by = violated.iter().map(|finding| finding.explorer.clone()).collect();
        let said = |finding: &&Finding| {
            let property = finding.property.as_deref().unwrap_or_default();
            format!("claimed to violate nothing, but violated ({}): {property}", finding.explorer)
        };
        violated.iter().map(said).chain(failed).collect()
    }
}

/// The outcome of an ordinary mutant, which some explorer should detect. `found` says whether one did.
fn outcome_of(findings: &[(Role, &Finding)], found: bool) -> Outcome {
    let all = |verdict| findings.iter().all(|(_, finding)| finding.verdict == verdict);
    let argued = |(_, finding): &(Role, &Finding)| {
        finding.argument.is_some() && finding.property.is_none() && finding.verdict != Verdict::Failed
    };
    match found {
        true => Outcome::Killed,
        false if findings.iter().all(argued) => Outcome::Missed,
        false if all(Verdict::NotReached) => Outcome::NotReached,
        false => Outcome::Survived,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXPECTED: Option<&str> = Some("even");
    const OTHER: Option<&str> = Some("small");
    const NOTHING: Option<&str> = None;

    /// A mutant that must violate `even`. `more` is further lines for its file.
    fn mutant(more: &str) -> Mutant {
        let text = format!("name = 'm'\nsource = 'Folklore'\nwhy = 'Odd.'\nexpect = ['even']\n{more}");
        Mutant { protocol: "fake".to_owned(), spec: toml::from_str(&text).unwrap() }
    }

    /// The finding of an explorer that has `violated` this property, with the default options.
    fn finding(mutant: &Mutant, role: Role, violated: Option<&str>) -> Finding {
        let spec = &mutant.spec;
        let mut finding = match role {
            Role::Search => Finding::missed("search", spec.search_misses.as_ref(), true),
            Role::Simulator => Finding::missed("simulator", spec.simulator_misses.as_ref(), false),
        };
        finding.property = violated.map(str::to_owned);
        finding.set_verdict(&role.expected(spec));
        finding
    }

    #[test]
    fn the_simulator_matters_only_if_the_search_misses() {
        let argued = "search_misses = 'No seven.'";
        for (more, search, simulator, outcome, passed) in [
            ("", EXPECTED, NOTHING, Outcome::Killed, true),
            ("", EXPECTED, OTHER, Outcome::Killed, true),
            ("simulator_misses = 'Chance.'", EXPECTED, EXPECTED, Outcome::Killed, true),
            ("simulator_misses = 'Chance.'", NOTHING, NOTHING, Outcome::Survived, false),
            ("", NOTHING, EXPECTED, Outcome::Killed, false),
            (argued, NOTHING, EXPECTED, Outcome::Killed, true),
            (argued, NOTHING, NOTHING, Outcome::Survived, false),
            (argued, NOTHING, OTHER, Outcome::Survived, false),
            (argued, EXPECTED, EXPECTED, Outcome::Killed, false),
        ] {
            let mutant = mutant(more);
            let search = finding(&mutant, Role::Search, search);
            let simulator = finding(&mutant, Role::Simulator, simulator);
            let grade = Grade::of(&mutant, Some(search), Some(simulator));
            assert_eq!((grade.outcome, grade.passed), (outcome, passed), "{more}: {grade:?}");
        }
    }

    #[test]
    fn without_the_search_a_miss_needs_a_reason() {
        for (more, violated, outcome, passed) in [
            ("", NOTHING, Outcome::Survived, false),
            ("simulator_misses = 'Chance.'", NOTHING, Outcome::Missed, true),
            ("simulator_expect = ['small']", OTHER, Outcome::Killed, true),
        ] {
            let mutant = mutant(more);
            let grade = Grade::of(&mutant, None, Some(finding(&mutant, Role::Simulator, violated)));
            assert_eq!((grade.outcome, grade.passed), (outcome, passed), "{more}: {grade:?}");
        }
    }
}
