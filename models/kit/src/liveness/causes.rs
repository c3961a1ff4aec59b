//! Explains why an action that looks due never happens in the cycle of a lasso.
//!
//! Fairness demands only actions that the bounds of the world permit, and no timer that is set anew. A reader of the trace sees
//! neither rule, and would look for a bug that the protocol may not have.

use std::collections::{BTreeMap, BTreeSet};

use super::Fairness;
use crate::erased::{AnyClaim, AnyRules, AnyTrace, AnyWorld};
use crate::world::Withheld;

/// One line for each action that a bound withholds in the cycle, and for each timer that the cycle sets anew before it expires.
/// The cycle begins after `turn` actions of `trace`.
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
                 If it expires all the same, name it in `Liveness::expires_despite_resets`"
            ));
        }
    }
    lines
}

/// How a cycle treats the fairness classes of the actions that it may repeat.
#[derive(Default)]
struct Classes {
    /// Each with one of its actions, readable.
    possible: BTreeMap<u64, String>,
    taken: BTreeSet<u64>,
    /// The timers that the cycle sets anew.
    reset: BTreeSet<u64>,
    /// Each with one of its actions, readable, and the bound that withholds it.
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
            // A delivery can be possible while its duplication is withheld.
            if claim.allows_forever(&it.action) && steps.iter().all(|step| step.class != it.class) {
                self.withheld
                    .entry(it.class)
                    .or_insert_with(|| (rules.action_text(world, &it.action), it.bound));
            }
        }
    }
}
