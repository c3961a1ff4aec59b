//! Long random walks through a world, from seeds instead of a fuzzer's bytes.

use std::ops::Range;

use super::trace_file::failure_text;
use super::vacuity::gap_of_walks;
use crate::basics::Kind;
use crate::erased::AnyRules;
use crate::gaps::remedy;
use crate::numbers::count;
use crate::report::Verdict;
use crate::scope_summary::ScopeSummary;
use crate::simulate::{Rng, to_usize};
use crate::spec::{Claim, Spec, Waiver};
use crate::walk::walk_with_late_faults;
use crate::world::{COMMON_PROPERTIES, Limits, Rules, Withheld, World};

/// What the walks of [`assert_walks_hold`] have reached.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WalkSummary {
    /// The number of actions in all walks.
    pub actions: u64,
    /// Each `sometimes` property, with the number of walks that have met it.
    pub sometimes: Vec<(&'static str, u64)>,
}

/// Takes one random walk of up to `actions_max` actions for each of `seeds`, and checks the safety properties after each action.
///
/// `limits` can be far wider than in a search, but the spec's own bounds still apply. The summary that this function prints names
/// each bound that withheld an action.
///
/// A walk proves nothing about the states that it misses. The summary and the result say how many walks have met each
/// `sometimes`. No walk can judge a `LeadsTo`, so the summary names each as not judged.
///
/// With an odd seed, crashes and duplicates begin at a random point of the walk, so that they also meet late states.
///
/// # Panics
/// If a property is violated: with the seed, a short trace, and the files of [`fuzz::world`](super::world()). Also if no machine
/// acts. Also, unless the spec has a [`Waiver`] for that, if no walk meets a premise or a `sometimes`, or if the walks lack some
/// behaviour of the machines.
#[track_caller]
pub fn assert_walks_hold<S: Spec>(
    spec: S,
    limits: Limits,
    seeds: Range<u64>,
    actions_max: usize,
) -> WalkSummary {
    let rules = Rules::new(spec, limits).without_symmetry();
    let starts = rules.starts_of_walks();
    let goals: Vec<_> = rules.properties().iter().filter(|it| it.kind == Kind::Sometimes).collect();
    let mut summary = WalkSummary { actions: 0, sometimes: goals.iter().map(|it| (it.name, 0)).collect() };
    let mut withheld = Withheld::new();
    for seed in seeds.clone() {
        let mut rng = Rng::new(seed, "walk");
        let (origin, start) = starts[to_usize(rng.below(starts.len() as u64))].clone();
        let mut met = vec![false; goals.len()];
        let mut note = |world: &World<S>| {
            for (is_met, goal) in met.iter_mut().zip(&goals) {
                *is_met = *is_met || matches!(goal.claim, Claim::State(holds) if holds(world));
            }
        };
        note(&start);
        // A walk tends to spend its whole fault budget within its first few dozen actions. So for odd seeds
        // we hold back crashes and duplicates until a random point, to let them hit later states too.
        let calm_choices = if seed % 2 == 0 { 0 } else { to_usize(rng.below(actions_max as u64)) };
        let choices = (0..actions_max).map(|_| u16::try_from(rng.below(1 << u16::BITS)).unwrap_or(0));
        let walk = walk_with_late_faults(
            &rules,
            origin,
            start,
            choices,
            calm_choices,
            &mut withheld,
            |_, _, after| note(after),
        );
        if let Some(property) = walk.violated {
            let remedy = remedy(Verdict::Violated(property)).map(|it| format!("{it}\n")).unwrap_or_default();
            panic!(
                "VIOLATED from seed {seed}: {property}\n{remedy}{}",
                failure_text(&rules, &walk, property)
            );
        }
        summary.actions += walk.steps() as u64;
        for ((_, walks), is_met) in summary.sometimes.iter_mut().zip(met) {
            *walks += u64::from(is_met);
        }
    }
    if let Some(gap) = gap_of_walks(&rules) {
        panic!("{gap}");
    }
    assert!(
        summary.actions > 0 && rules.step_facts().has_progress,
        "VACUOUS: no machine has acted, with the seeds {seeds:?} and {actions_max} actions for each. Raise those, offer a request or \
         set a timer, and raise the limits that are 0"
    );
    if let Some(unmet) = unmet_claim(&rules, &summary) {
        panic!(
            "VACUOUS: no walk has met {unmet}. Take more or longer walks, or raise the limits. If a search meets it, return \
             `Waiver::UnmetInWalks` from `Spec::waivers`"
        );
    }
    print_summary(&rules, &summary, seeds.end - seeds.start, &withheld);
    summary
}

/// Names a `sometimes` property or a premise that no walk has met, unless the spec waives that.
fn unmet_claim(rules: &dyn AnyRules, reached: &WalkSummary) -> Option<String> {
    if rules.waives(Waiver::UnmetInWalks) {
        return None;
    }
    let goal = reached.sometimes.iter().find(|(_, walks)| *walks == 0);
    let mut own = rules.properties().enumerate().skip(COMMON_PROPERTIES.len());
    let premise = own.find(|(index, _)| rules.is_premise_met(*index) == Some(false));
    let premise = premise.filter(|_| !rules.waives(Waiver::UnmetPremises));
    let goal = goal.map(|(name, _)| format!("the `sometimes` \"{name}\""));
    goal.or(premise.map(|(_, (name, _))| format!("the premise of \"{name}\"")))
}

fn print_summary(rules: &dyn AnyRules, reached: &WalkSummary, walks: u64, withheld: &Withheld) {
    let mut summary = ScopeSummary::of_rules(rules, &[Kind::Always], withheld);
    for (name, met) in &reached.sometimes {
        let prefix = if *met == 0 { "NOT JUDGED: " } else { "" };
        let note = format!("{prefix}the `sometimes` \"{name}\" was met by {met} of {walks} walks");
        summary.qualify((name, Kind::Sometimes), note);
    }
    for (index, (name, kind)) in rules.properties().enumerate().skip(COMMON_PROPERTIES.len()) {
        if rules.is_premise_met(index) == Some(false) {
            summary.qualify((name, kind), format!("NOT JUDGED: no walk has met the premise of \"{name}\""));
        }
    }
    summary.print(&format!("holds in {} walks with {} actions in all", count(walks), count(reached.actions)));
}
