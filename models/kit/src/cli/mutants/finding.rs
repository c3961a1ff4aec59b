//! What one explorer (the exhaustive search or the simulator) found when it ran one mutant.

use serde::Serialize;

use super::spec::Mutant;

/// Whether an explorer found a mutant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verdict {
    /// An expected property was violated.
    Found,
    /// No expected property was violated, though the edited line was executed or is not marked.
    Missed,
    /// The edited line was never executed.
    NotReached,
    /// The run did not end, or left no results.
    Failed,
}

/// The result of one explorer: `search` and `simulator` in the JSON of a [`Grade`](super::grade::Grade).
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Finding {
    /// Whether the explorer found the mutant.
    pub(crate) verdict: Verdict,
    /// The engine that found a violation: `dfs`, `stateright`, `lasso`, `histories` or `simulator`. It is
    /// `search` if the exhaustive checks found none.
    pub(crate) explorer: String,
    /// The violated property, expected or not.
    pub(crate) property: Option<String>,
    /// Search: the world of the violation.
    pub(crate) world: Option<String>,
    /// Search: distinct states of that world, or of all worlds if nothing was violated.
    pub(crate) states: Option<u64>,
    /// Simulator: the failing seed.
    pub(crate) seed: Option<u64>,
    /// Simulator: the number of seeds up to the failing one, or of all seeds if none failed.
    pub(crate) seeds: Option<u64>,
    /// Simulator: the event of the violation.
    pub(crate) event: Option<u64>,
    /// The run time in seconds, without the build, but with shortening the trace.
    pub(crate) seconds: f64,
    /// The number of actions in the trace: for the search as reported, for the simulator after minimisation.
    pub(crate) steps: Option<usize>,
    /// Whether the line that the mutant marks with `@reached;` was executed; null if it marks none.
    pub(crate) reached: Option<bool>,
    /// The explanation in the mutant's file of why this explorer cannot find it, if there is one.
    pub(crate) argument: Option<String>,
    /// Whether it is an error to find the mutant despite `argument`. This is set only for the search at the
    /// default bounds, because `search_misses` was written for those, and larger worlds may find more.
    pub(crate) binding: bool,
    /// What went wrong, or which parts did not end.
    pub(crate) detail: Option<String>,
}

impl Finding {
    /// An initial finding with the verdict `Missed`, for the caller to fill in.
    pub(crate) fn missed(explorer: &str, argument: Option<&String>, binding: bool) -> Self {
        Self {
            verdict: Verdict::Missed,
            explorer: explorer.to_owned(),
            property: None,
            world: None,
            states: None,
            seed: None,
            seeds: None,
            event: None,
            seconds: 0.0,
            steps: None,
            reached: None,
            argument: argument.cloned(),
            binding,
            detail: None,
        }
    }

    /// Derives the verdict from `property` and `reached`. A violation counts as finding the mutant only if
    /// its property is in `expected`.
    pub(crate) fn set_verdict(&mut self, expected: &[&String]) {
        self.verdict = match &self.property {
            Some(violated) if expected.contains(&violated) => Verdict::Found,
            None if self.reached == Some(false) => Verdict::NotReached,
            Some(_) | None => Verdict::Missed,
        };
    }

    /// Marks this finding as `Failed`, because the run produced no results.
    pub(crate) fn failed(mut self, why: String) -> Self {
        (self.verdict, self.detail) = (Verdict::Failed, Some(why));
        self
    }

    /// Whether an expected property was violated.
    pub(crate) fn is_found(&self) -> bool {
        self.verdict == Verdict::Found
    }

    /// Compares this finding with what the mutant's file claims, and describes the contradiction if there is
    /// one.
    pub(crate) fn mismatch(&self, mutant: &Mutant, role: Role) -> Option<String> {
        let who = role.name();
        let detail = self.detail.as_ref().map_or_else(String::new, |detail| format!("; {detail}"));
        match (self.verdict, &self.property, &self.argument) {
            (Verdict::Found, _, Some(_)) if self.binding => {
                Some(format!("{who} finds it, contrary to its file: remove `search_misses`"))
            }
            (Verdict::Found, ..) => None,
            (Verdict::Failed, ..) => {
                Some(format!("{who} gave no results: {}", self.detail.as_deref().unwrap_or("")))
            }
            (_, Some(violated), _) => {
                let expected = role.expected(&mutant.spec);
                let expected: Vec<&str> = expected.iter().map(|name| name.as_str()).collect();
                Some(format!("{who}: violated: {violated}, expected: {}{detail}", expected.join(" or ")))
            }
            (_, None, Some(_)) => None,
            (Verdict::NotReached, None, None) => {
                Some(format!("{who} does not reach the edited line{detail}"))
            }
            (Verdict::Missed, None, None) => Some(format!("{who} found no violation{detail}")),
        }
    }
}

/// Which of the two explorers ran a mutant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The exhaustive checks.
    Search,
    /// The simulator.
    Simulator,
}

impl Role {
    /// The name in messages.
    const fn name(self) -> &'static str {
        match self {
            Self::Search => "the search",
            Self::Simulator => "the simulator",
        }
    }

    /// The properties that count as finding the mutant if this explorer violates one of them.
    pub(crate) fn expected(self, spec: &super::spec::Spec) -> Vec<&String> {
        let further: &[String] = if self == Self::Simulator { &spec.simulator_expect } else { &[] };
        spec.expect.iter().chain(further).collect()
    }
}
