//! Fuzzes a world: the bytes choose the initial state, and each next action.

use std::any::type_name;

use arbitrary::{Result as Drawn, Unstructured};

use super::Outcome;
use super::trace_file::failure_text;
use super::vacuity::{check_active, check_wrong_starts, gap_of_steps};
use crate::spec::Spec;
use crate::walk::{Walk, choices_of, print_findings, walk_with_late_faults};
use crate::world::{Limits, Rules, Withheld, World};

/// Runs a world with one action for every two bytes, and evaluates every safety property after each action.
///
/// It prints each of these once per process: the claims that it checks, the other claims as not judged, and each bound that
/// withholds an action. The spec's own bounds apply here as in a search.
///
/// Each input runs from the first of the [initial worlds](Rules::initial_worlds). If there are others, it runs a second time: the
/// first two bytes then choose one of them, and the rest the actions. If nodes make choices at their first start, only the chosen
/// world is built.
///
/// A failing call shrinks its trace and writes two files. Under proptest, set `max_shrink_iters` to 0, or each of its attempts
/// to shrink the bytes does that again.
///
/// # Errors
/// - A violated property, with a short trace. The text names a trace file and a drawing, which this function writes into the
///   temporary directory (`TMPDIR`). The commands `replay`, `minimise` and `draw` accept the file for a world with the same spec,
///   whatever the limits of that world.
/// - A gap that a single step shows, unless the spec has its [`Waiver`](crate::spec::Waiver): the step sends more messages than may
///   be in flight, sends one to an unknown node, reads a clock that cannot move, or is not deterministic. One input cannot show
///   that a premise is never met.
/// - A world in which nothing can happen, whatever the input. That takes a search of at most 1,024 states, so it can miss a world
///   whose ticks are unlimited. Likewise, a budget of wrong starts that none of those states can spend.
///
/// # Panics
/// If the protocol has no initial world.
pub fn world<S: Spec>(rules: &Rules<S>, bytes: &[u8]) -> Outcome {
    let mut withheld = Withheld::new();
    let steps = checked_walks(rules, bytes, &mut withheld)?;
    if steps == 0 || !rules.step_facts().has_progress {
        check_active(rules)?;
    }
    check_wrong_starts(rules)?;
    print_findings(rules, "fuzz::world", type_name::<S>(), steps, &withheld);
    Ok(steps)
}

/// Like [`world()`], but the first bytes determine the protocol's parameters.
///
/// # Errors
/// As [`world()`], but parameters under which nothing can happen are no error: other inputs draw other parameters. To replay a
/// trace file, the command line needs a world with the parameters that were drawn.
///
/// # Panics
/// As [`world()`].
pub fn world_from_bytes<S: Spec>(
    bytes: &[u8],
    limits: Limits,
    draw: impl FnOnce(&mut Unstructured<'_>) -> Drawn<S>,
) -> Outcome {
    let mut u = Unstructured::new(bytes);
    let Ok(spec) = draw(&mut u) else { return Ok(0) };
    let rules = Rules::new(spec, limits).without_symmetry();
    let mut withheld = Withheld::new();
    let steps = checked_walks(&rules, u.take_rest(), &mut withheld)?;
    print_findings(&rules, "fuzz::world_from_bytes", type_name::<S>(), steps, &withheld);
    Ok(steps)
}

/// Runs one fuzzer input. Fails if it violates a property, or if one of its steps reveals a gap (see
/// `gaps.rs`).
fn checked_walks<S: Spec>(rules: &Rules<S>, bytes: &[u8], withheld: &mut Withheld) -> Outcome {
    let steps = steps_without_violation(rules, bytes, withheld)?;
    if gap_of_steps(rules).is_none() {
        return Ok(steps);
    }
    // `rules` also remembers the steps of earlier inputs, so the gap may come from one of those. Run this
    // input again under fresh rules, so that its outcome depends only on its own bytes.
    let unused = rules.with_empty_caches();
    let steps = steps_without_violation(&unused, bytes, withheld)?;
    gap_of_steps(&unused).map_or(Ok(steps), Err)
}

fn steps_without_violation<S: Spec>(rules: &Rules<S>, bytes: &[u8], withheld: &mut Withheld) -> Outcome {
    let mut steps = 0;
    for walk in walks(rules, bytes, withheld) {
        if let Some(property) = walk.violated {
            return Err(failure_text(rules, &walk, property));
        }
        steps += walk.steps() as u64;
    }
    Ok(steps)
}

/// The walks for one input: one from the first initial world, and, if there are others, a second from the one
/// that the first two bytes select. The first walk does not depend on the number of initial worlds, so a
/// corpus stays useful when a spec gains more.
fn walks<S: Spec>(rules: &Rules<S>, bytes: &[u8], withheld: &mut Withheld) -> Vec<Walk<S>> {
    let mut walk = |(origin, world), bytes: &[u8]| {
        let calm_choices = 0;
        walk_with_late_faults(rules, origin, world, choices_of(bytes), calm_choices, withheld, |_, _, _| {})
    };
    let (number, rest) =
        bytes.split_first_chunk().map(|(pair, rest)| (u16::from_le_bytes(*pair), rest)).unzip();
    let (first, second) = starts(rules, number);
    let mut walks = vec![walk((0, first), bytes)];
    walks.extend(second.zip(rest).map(|(start, rest)| walk(start, rest)));
    walks
}

/// The first initial world, and the other one that `number` selects, with its origin.
fn starts<S: Spec>(rules: &Rules<S>, number: Option<u16>) -> (World<S>, Option<(usize, World<S>)>) {
    // The choices of all nodes multiply, so listing the initial worlds would take far longer than the walks.
    if rules.chooses_at_first_start() {
        let first = rules.first_start_of_walks().expect("a node that chooses belongs to an initial world");
        return (first, number.and_then(|number| rules.picked_start(number)));
    }
    let mut others = rules.starts_of_walks();
    let (_, first) = others.remove(0);
    let index = number.and_then(|number| usize::from(number).checked_rem(others.len()));
    (first, index.map(|index| others.swap_remove(index)))
}
