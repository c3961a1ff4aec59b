//! Fuzz target: a whole world of orchestrated sagas, in which the fuzzer's bytes choose each next action.

use arbitrary::{Result as Drawn, Unstructured};

use super::arbitrary_plan;
use crate::saga::{AllowedRequests, SagaSpec};
use quorate_check::fuzz::{Outcome, world_from_bytes};
use quorate_check::world::Limits;

/// Runs an orchestrator, services and their applications. The first bytes select the sagas and the allowed requests;
/// every two further bytes select the next action.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    world_from_bytes(bytes, Limits::faults(16, 6, 6), arbitrary_world)
}

fn arbitrary_world(u: &mut Unstructured<'_>) -> Drawn<SagaSpec> {
    let plans = (0..u.int_in_range(1..=2)?).map(|_| arbitrary_plan(u)).collect::<Drawn<_>>()?;
    let switches: u8 = u.arbitrary()?;
    let on = |bit: u8| switches >> bit & 1 == 1;
    let menu = AllowedRequests {
        sagas: u.int_in_range(1..=3)?,
        refusals: on(0),
        refusals_after_pivot: on(1),
        failures: on(2),
        stale_answers: on(3),
        cancels: on(4),
        resolutions: u.int_in_range(0..=3)?,
        forgets: on(5),
    };
    let spec = SagaSpec { allowed_requests: menu, keeps_late_answers: on(6), ..SagaSpec::new(plans) };
    let short = on(7);
    Ok(spec
        .configured(|config| {
            if short {
                config.max_sagas = 2;
                config.set_max_log_entries(6);
            }
        })
        .with_service_config(|config| {
            if short {
                config.max_keys = 8;
                config.set_max_log_entries(16);
            }
        }))
}
