//! Fuzz targets for orchestrated and choreographed sagas. They feed arbitrary inputs to a single machine (a
//! *subject* of [`quorate_check::fuzz`]), let the fuzzer's bytes choose the actions of a whole world, or
//! decode arbitrary messages, records and traces.

// | file | concern |
// |---|---|
// | `orchestrator.rs` | one orchestrator among services that may answer anything |
// | `service.rs` | one service among orchestrators that may send anything |
// | `world.rs` | a whole world, driven by bytes |
// | `choreography.rs` | one participant among others that may send anything, and the decoders of choreography |

pub mod choreography;
mod orchestrator;
mod service;
mod world;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::saga::Kind::{self, Compensatable, Pivot, Retriable};
use quorate::saga::Outcome as Answered;

use super::Plan;
use quorate_check::fuzz::pick;
use quorate_check::fuzz_targets;

pub use orchestrator::OneOrchestrator;
pub use service::OneService;
pub use world::world;

/// Inputs of any size.
pub type Bytes = Vec<u8>;
type Orchestrator = quorate::saga::Orchestrator<Bytes>;
type Service = quorate::saga::Service<Bytes>;

/// The step graphs of the sagas.
const SHAPES: [&[(Kind, &[u8])]; 6] = [
    &[(Compensatable, &[]), (Compensatable, &[0]), (Compensatable, &[0]), (Pivot, &[1, 2])],
    &[(Compensatable, &[]), (Pivot, &[0]), (Retriable, &[1])],
    &[(Compensatable, &[]), (Compensatable, &[])],
    &[(Compensatable, &[]), (Compensatable, &[0]), (Compensatable, &[1])],
    &[(Pivot, &[]), (Retriable, &[0]), (Retriable, &[0])],
    &[(Compensatable, &[])],
];

fuzz_targets!("saga": OneOrchestrator, OneService; step, recovery, state, data, world);

/// A plan of a few steps, at the orchestrator's own node or at up to two services.
fn arbitrary_plan(u: &mut Unstructured<'_>) -> Drawn<Plan> {
    let mut plan = Plan::of(u.choose(&SHAPES)?);
    let switches: u8 = u.arbitrary()?;
    let services = u64::from(switches >> 1 & 3);
    plan = if switches & 1 == 1 { plan.with_probes() } else { plan };
    plan = if services > 0 { plan.at_services(services.min(2)) } else { plan };
    plan = if switches >> 3 & 1 == 1 { plan.with_deadline() } else { plan };
    Ok(plan.with_attempts(u.int_in_range(1..=2)?, u.int_in_range(1..=2)?))
}

/// An arbitrary outcome, mostly a plausible one.
fn any_outcome(u: &mut Unstructured<'_>, epoch: u64) -> Drawn<Answered> {
    Ok(match u.int_in_range(0..=15)? {
        0 => Answered::Superseded { epoch: quorate::saga::Epoch(pick::near(u, epoch)?) },
        1 => Answered::Unseen,
        2..=4 => Answered::RetryLater,
        5..=7 => Answered::Refused,
        8..=10 => Answered::Undone,
        _ => Answered::Done,
    })
}
