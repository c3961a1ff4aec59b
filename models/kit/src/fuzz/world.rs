//! Fuzzes a world: the bytes choose the initial state, and each next action.

use arbitrary::{Result as Drawn, Unstructured};

use super::Outcome;
use super::trace_file::failure_text;
use super::vacuity::{check_active, gap_of_steps};
use crate::skipped;
use crate::spec::Spec;
use crate::walk::{Walk, choices_of, walk_from};
use crate::world::{Limits, Rules};

/// Runs a world with one action for every two bytes, and evaluates every safety property after each action. It prints the other
/// claims of the spec once, as not judged.
///
/// Each input runs from the first of the [initial worlds](Rules::initial_worlds). If there are others, it runs a second time: the
/// first two bytes then choose one of them, and the rest the actions.
///
/// # Errors
/// - A violated property, with a short trace. The text names a trace file and a drawing, which this function writes into the
///   temporary directory (`TMPDIR`). The commands `replay`, `minimise` and `draw` accept the file for a world with the same spec,
///   whatever the limits of that world.
/// - A gap that a single step shows, unless the spec has its [`Waiver`](crate::spec::Waiver): the step sends more messages than may
///   be in flight, or sends one to an unknown node. Only an exhaustive check reports a clock that never moves, or an unmet premise.
/// - A world in which nothing can happen, whatever the input. That takes a search of at most 1,024 states, so it can miss a world
///   whose ticks are unlimited.
///
/// # Panics
/// If the protocol has no initial world, or [too many](Rules::initial_worlds).
pub fn world<S: Spec>(rules: &Rules<S>, bytes: &[u8]) -> Outcome {
    let steps = checked_walks(rules, bytes)?;
    if steps == 0 || !rules.step_facts().has_progress {
        check_active(rules)?;
    }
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
    checked_walks(&Rules::new(spec, limits).without_symmetry(), u.take_rest())
}

/// Runs one fuzzer input. Fails if it violates a property, or if one of its steps reveals a gap (see
/// `gaps.rs`).
fn checked_walks<S: Spec>(rules: &Rules<S>, bytes: &[u8]) -> Outcome {
    skipped::mention(rules, skipped::BY_WALK);
    let steps = steps_without_violation(rules, bytes)?;
    if gap_of_steps(rules).is_none() {
        return Ok(steps);
    }
    // `rules` also remembers the steps of earlier inputs, so the gap may come from one of those. Run this
    // input again under fresh rules, so that its outcome depends only on its own bytes.
    let unused = rules.with_empty_caches();
    let steps = steps_without_violation(&unused, bytes)?;
    gap_of_steps(&unused).map_or(Ok(steps), Err)
}

fn steps_without_violation<S: Spec>(rules: &Rules<S>, bytes: &[u8]) -> Outcome {
    let mut steps = 0;
    for walk in walks(rules, bytes) {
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
fn walks<S: Spec>(rules: &Rules<S>, bytes: &[u8]) -> Vec<Walk<S>> {
    let worlds = rules.starts_of_walks();
    let walk = |start: usize, bytes: &[u8]| {
        let (origin, world) = worlds[start].clone();
        walk_from(rules, origin, world, choices_of(bytes), |_, _, _| {})
    };
    let mut walks = vec![walk(0, bytes)];
    if let Some((choice, rest)) = bytes.split_first_chunk()
        && let Some(other) = usize::from(u16::from_le_bytes(*choice)).checked_rem(worlds.len() - 1)
    {
        walks.push(walk(1 + other, rest));
    }
    walks
}
