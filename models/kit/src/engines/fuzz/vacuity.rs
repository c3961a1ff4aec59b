//! Detects a fuzzed world that tests nothing, or less than it seems to, because its steps are withheld or
//! have no effect. `gaps.rs` defines the *gaps* that we look for.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use crate::basics::{Bounds, Kind};
use crate::erased::{AnyRules, AnyWorld};
use crate::gaps::{CLOCK_MOVES, WRONG_STARTS_OCCUR, add_gaps, remedy};
use crate::report::{PropertyReport, Report, Verdict};
use crate::world::Withheld;

/// `check_active` gives up after this many states, and then assumes that the world is fine.
const STATES_MAX: usize = 1024;

const INACTIVE: &str = "VACUOUS: no input can make a machine of this world act. Offer a request or set a timer on which a machine \
                        acts, and raise the limits and bounds that withhold its steps";

/// The message for a gap that a single step computed under `rules` has proved, such as a send to an unknown
/// node. `None` if there is no such gap.
pub(super) fn gap_of_steps(rules: &dyn AnyRules) -> Option<String> {
    // Leave out the `Sometimes` gaps. They say that something never happens, which a single fuzzer input
    // cannot show. The exception is a clock that no input could move.
    first_gap(rules, |gap| gap.kind == Kind::Always || gap.name == CLOCK_MOVES && rules.has_fixed_clocks())
}

/// Like [`gap_of_steps`], for use after many long walks. Those can also show that something never happens,
/// such as a clock that never moves.
pub(super) fn gap_of_walks(rules: &dyn AnyRules) -> Option<String> {
    first_gap(rules, |_| true)
}

fn first_gap(rules: &dyn AnyRules, counts: impl Fn(&PropertyReport) -> bool) -> Option<String> {
    let mut report = Report::empty("fuzz", Bounds::new(), Duration::ZERO);
    add_gaps(rules, &mut report);
    let gap = report.properties.iter().find(|property| counts(property))?;
    let verdict = Verdict::Violated(gap.name);
    let remedy = remedy(verdict).unwrap_or_default().to_owned();
    Some([vec![verdict.text()], rules.notes(), vec![remedy]].concat().join("\n"))
}

/// Checks that a budget of wrong starts can be spent. One input cannot show that, so we look through the first states.
///
/// # Errors
/// None of them offers a wrong start.
pub(super) fn check_wrong_starts(rules: &dyn AnyRules) -> Result<(), String> {
    if rules.limits().wrong_starts_max() == 0 || rules.step_facts().offers_wrong_start {
        return Ok(());
    }
    let rules = rules.with_empty_caches();
    let mut queue = VecDeque::from_iter(rules.initial_world(0));
    let mut seen = BTreeSet::new();
    while let Some(world) = queue.pop_front().filter(|_| seen.len() < STATES_MAX) {
        let mut successors = Vec::new();
        rules.successors(&world, &mut successors, &mut Withheld::new());
        if rules.step_facts().offers_wrong_start {
            return Ok(());
        }
        queue.extend(successors.into_iter().filter(|next| seen.insert(next.fingerprint())));
    }
    first_gap(&*rules, |gap| gap.name == WRONG_STARTS_OCCUR).map_or(Ok(()), Err)
}

/// Checks, by a small breadth-first search, that some machine in this world can make progress. Called when
/// none did for the fuzzer's input. The result depends only on the rules, so the outcome of each input stays
/// reproducible.
///
/// # Errors
/// The search visited all states, and no machine made progress in any of them.
pub(super) fn check_active(rules: &dyn AnyRules) -> Result<(), String> {
    let rules = rules.with_empty_caches();
    // Try the first initial world alone before we build all of them, because there can be thousands.
    if is_active(&*rules, Vec::from_iter(rules.initial_world(0))) {
        return Ok(());
    }
    let rules = rules.with_empty_caches();
    if is_active(&*rules, rules.initial_worlds()) {
        return Ok(());
    }
    Err(gap_of_steps(&*rules).unwrap_or_else(|| INACTIVE.to_owned()))
}

fn is_active(rules: &dyn AnyRules, starts: Vec<AnyWorld>) -> bool {
    let mut queue = VecDeque::from(starts);
    let mut seen: BTreeSet<_> = queue.iter().map(|world| world.fingerprint()).collect();
    let states_max = seen.len() + STATES_MAX;
    let mut has_moved = false;
    while let Some(world) = queue.pop_front() {
        // Give the world the benefit of the doubt if it is too large to search. Also stop at a violation,
        // which hides the states behind it. The fuzzer will report that violation itself.
        if seen.len() > states_max || rules.violated(&world).is_some() {
            return true;
        }
        let mut successors = Vec::new();
        rules.successors(&world, &mut successors, &mut Withheld::new());
        // `has_progress` alone is not enough, because it is also set by a step that the `in_flight` limit
        // then withholds. So we also require that some successor differs from its parent.
        has_moved |= successors.iter().any(|next| next.fingerprint() != world.fingerprint());
        if has_moved && rules.step_facts().has_progress {
            return true;
        }
        queue.extend(successors.into_iter().filter(|next| seen.insert(next.fingerprint())));
    }
    false
}
