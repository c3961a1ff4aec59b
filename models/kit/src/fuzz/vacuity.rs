//! Finds the gaps of a fuzzed world. Its inputs would pass only because steps are withheld, or have no effect.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use crate::basics::{Bounds, Kind};
use crate::erased::AnyRules;
use crate::gaps::{add_gaps, remedy};
use crate::report::{Report, Verdict};
use crate::world::Withheld;

/// A world with more states than this passes for active, even if no machine acts in the first ones.
const STATES_MAX: usize = 1024;

const INACTIVE: &str = "VACUOUS: no input can make a machine of this world act. Offer a request or set a timer on which a machine \
                        acts, and raise the limits and bounds that withhold its steps";

/// A gap that some step under these rules has shown, with its remedy.
pub(super) fn gap_of_steps(rules: &dyn AnyRules) -> Option<String> {
    // The other gaps mean that something never happens, which one input cannot show.
    first_gap(rules, &[Kind::Always])
}

/// As [`gap_of_steps`], after many long walks. Those also show a clock that never moves.
pub(super) fn gap_of_walks(rules: &dyn AnyRules) -> Option<String> {
    first_gap(rules, &[Kind::Always, Kind::Sometimes])
}

fn first_gap(rules: &dyn AnyRules, kinds: &[Kind]) -> Option<String> {
    let mut report = Report::empty("fuzz", Bounds::new(), Duration::ZERO);
    add_gaps(rules, &mut report);
    let gap = report.properties.iter().find(|property| kinds.contains(&property.kind))?;
    let verdict = Verdict::Violated(gap.name);
    Some(format!("{}\n{}", verdict.text(), remedy(verdict).unwrap_or_default()))
}

/// Call this after an input in which no machine has acted. The answer depends only on the rules, so an input still determines its run.
///
/// # Errors
/// A search of all states finds no such step either.
pub(super) fn check_active(rules: &dyn AnyRules) -> Result<(), String> {
    let rules = rules.with_empty_caches();
    let mut queue = VecDeque::from(rules.initial_worlds());
    let mut seen: BTreeSet<_> = queue.iter().map(|world| world.fingerprint()).collect();
    let states_max = seen.len() + STATES_MAX;
    let mut has_moved = false;
    while let Some(world) = queue.pop_front() {
        // A violation ends a path early, and some input will report it.
        if seen.len() > states_max || rules.violated(&world).is_some() {
            return Ok(());
        }
        let mut successors = Vec::new();
        rules.successors(&world, &mut successors, &mut Withheld::new());
        // A step counts as progress even if `in_flight` then withholds it.
        has_moved |= successors.iter().any(|next| next.fingerprint() != world.fingerprint());
        if has_moved && rules.step_facts().has_progress {
            return Ok(());
        }
        queue.extend(successors.into_iter().filter(|next| seen.insert(next.fingerprint())));
    }
    Err(gap_of_steps(&*rules).unwrap_or_else(|| INACTIVE.to_owned()))
}
