//! Fuzz target: a whole world of choreographed sagas, in which the fuzzer's bytes choose each next action.
//! For a single participant see [`crate::saga::fuzz`].

use arbitrary::{Result as Drawn, Unstructured};
use quorate::saga::Kind::{Compensatable, Pivot, Retriable};

use super::{AllowedRequests, ChoreographySpec, Plan, PlanStep};
use quorate_check::fuzz::{Outcome, world_from_bytes};
use quorate_check::world::Limits;

/// Runs participants, their applications and operators. The first bytes select the sagas and the allowed requests;
/// every two further bytes select the next action.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    world_from_bytes(bytes, Limits::faults(16, 6, 6), arbitrary_world)
}

fn arbitrary_world(u: &mut Unstructured<'_>) -> Drawn<ChoreographySpec> {
    let nodes = u.int_in_range(1..=3)?;
    let plans = (0..u.int_in_range(1..=2)?).map(|_| arbitrary_plan(u, nodes)).collect::<Drawn<_>>()?;
    let switches: u8 = u.arbitrary()?;
    let on = |bit: u8| switches >> bit & 1 == 1;
    let menu = AllowedRequests {
        sagas: u.int_in_range(1..=3)?,
        initiators: u.int_in_range(1..=nodes)?,
        refusals: on(0),
        failures: on(1),
        applications_survive_crashes: on(2),
        timeouts: on(3),
        cancels: on(4),
        resolutions: u.int_in_range(0..=3)?,
        forgets: on(5),
    };
    let (few, short) = (on(6), on(7));
    let spec = ChoreographySpec { allowed_requests: menu, ..ChoreographySpec::new(nodes, plans) };
    Ok(spec.configured(|config| {
        config.max_sagas = if few { 1 } else { 3 };
        if short {
            // The smallest log that the configuration allows.
            config.set_max_log_entries(config.max_sagas as u64 * nodes * 2);
        }
    }))
}

/// A random graph of up to five steps at any nodes: some before the pivot, if there is one, some after it, each with
/// random dependencies on earlier ones.
fn arbitrary_plan(u: &mut Unstructured<'_>, nodes: u64) -> Drawn<Plan> {
    let (before, pivot, beyond) = (u.int_in_range(0..=2)?, u.arbitrary::<bool>()?, u.int_in_range(0..=2)?);
    let before = if pivot { before } else { before + 1 };
    let steps = before + usize::from(pivot) * (1 + beyond);
    let attempts = (u.int_in_range(1..=2)?, u.int_in_range(1..=2)?);
    let step = |at: usize| {
        let kind = match at {
            at if at < before => Compensatable,
            at if at == before => Pivot,
            _ => Retriable,
        };
        let (least, drawn): (usize, u8) = (if at > before { before } else { 0 }, u.arbitrary()?);
        // The pivot depends on all steps before it, and all later steps depend on the pivot.
        let must = |on: usize| at == before && pivot || at > before && on == before;
        let after = (least..at).filter(|on| must(*on) || drawn >> (on % 8) & 1 == 1);
        let dependencies = after.filter_map(|on| u8::try_from(on).ok()).collect();
        let service = u.int_in_range(0..=nodes - 1)?;
        Ok(PlanStep { service, kind, dependencies, probed: u.arbitrary()?, attempts })
    };
    let steps = (0..steps).map(step).collect::<Drawn<_>>()?;
    Ok(Plan { steps, has_deadline: u.arbitrary()? })
}
