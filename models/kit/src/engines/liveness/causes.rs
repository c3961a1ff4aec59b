//! Explains why an action that the reader would expect never happens in the cycle of a lasso (a
//! counterexample to liveness, see `liveness.rs`).
//!
//! Fairness does not force an action that the world's bounds withhold, nor a timer that keeps being reset.
//! The trace shows neither rule, so without a hint the reader would look for a bug that the protocol may not
//! have.

use std::collections::{BTreeMap, BTreeSet};

use super::Fairness;
use crate::erased::{AnyClaim, AnyRules, AnyTrace, AnyWorld};
use crate::world::Withheld;

/// Returns a hint for each action that a bound withholds in the cycle, and for each timer that the cycle
/// resets before it can expire. The cycle begins after `turn` actions of `trace`.
pub(super) fn omitted_actions(
    rules: &dyn AnyRules,
    claim: &dyn AnyClaim,
    trace: &AnyTrace,
    turn: usize,
) -> Vec<String> {
    let cycle = rules.cycle(trace, turn, claim).unwrap_or_default();
    let mut classes = Classes::default();
    for (at, world) in cycle.iter().enumerate() {
        classes.add_world(rules, claim, world, cycle.get(at + 1));
    }
    let Classes { possible, taken, reset, withheld } = classes;
    let mut lines = Vec::new();
    for (class, (action, bound)) in withheld {
        if !taken.contains(&class) && !reset.contains(&class) {
            lines.push(format!(
                "`{action}` never happens in the cycle, where the bound `{bound}` withholds it. \
                 Relax that bound to learn whether the protocol is wrong"
            ));
        }
    }
    for (class, action) in possible {
        if !taken.contains(&class) && reset.contains(&class) {
            lines.push(format!(
                "`{action}` never happens in the cycle, which sets that timer anew. \
                 If it expires all the same, name it in `Spec::expires_despite_resets`"
            ));
        }
    }
    lines
}

/// What happens in a cycle to each fairness class (see `fairness_class`), considering only the actions that
/// the claim allows to repeat forever.
#[derive(Default)]
struct Classes {
    /// The classes that are subject to fairness and possible somewhere in the cycle, each with a description
    /// of one of its actions.
    possible: BTreeMap<u64, String>,
    taken: BTreeSet<u64>,
    /// The classes of the timers that the cycle resets.
    reset: BTreeSet<u64>,
    /// The classes that a bound withholds, each with a description of one of its actions and the name of the
    /// bound.
    withheld: BTreeMap<u64, (String, &'static str)>,
}

impl Classes {
    fn add_world(
        &mut self,
        rules: &dyn AnyRules,
        claim: &dyn AnyClaim,
        world: &AnyWorld,
        next: Option<&AnyWorld>,
    ) {
        let mut steps = rules.steps(world, &mut Withheld::new(), &mut Withheld::new());
        steps.retain(|step| claim.allows_forever(&step.action));
        for step in &steps {
            if step.fairness != Fairness::Unfair {
                self.possible.entry(step.class).or_insert_with(|| rules.action_text(world, &step.action));
            }
            if next == Some(&step.next) {
                self.taken.insert(step.class);
                self.reset.extend(step.resets.iter().map(|(class, _)| class));
            }
        }
        for it in rules.withheld_steps(world) {
            // Don't report a class that also has a possible action. For example, `Deliver` and `Duplicate` of
            // a message share a class, and the bound may withhold only the `Duplicate`.
            if claim.allows_forever(&it.action) && steps.iter().all(|step| step.class != it.class) {
                self.withheld
                    .entry(it.class)
                    .or_insert_with(|| (rules.action_text(world, &it.action), it.bound));
            }
        }
    }
}
