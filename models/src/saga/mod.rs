//! Model checking of orchestrated sagas: the properties of the orchestrator and of services, and the worlds
//! in which they are checked. A *world* is one small configuration, with bounds on crashes and other faults,
//! that the checker explores exhaustively.

// | file | concern |
// |---|---|
// | `spec.rs` | the model: an orchestrator and its services |
// | `application.rs` | requests of applications and operators |
// | `history.rs` | ghost state: durable events and reported outcomes of each saga |
// | `properties.rs` | the safety properties |
// | `recovery.rs` | a recovered node has what it promised |
// | `deadlines.rs` | the deadline of a saga, in an orchestrator and in a workflow |
// | `coverage.rs` | phases, inputs and outcomes that coverage counts |
// | `fuzz.rs`, `fuzz/` | fuzz targets: single machines, a whole world, decoders |
// | `liveness.rs` | the liveness properties |
// | `worlds.rs` | the portfolio of worlds and the bounds of each |
// | `canonicalize.rs` | state-space reduction by canonical logs |
// | `workflow.rs`, `workflow/` | the same for the engine of workflows |
// | `render.rs` | short text for nodes and messages |

mod application;
mod canonical_log;
mod canonicalize;
mod coverage;
mod deadlines;
#[cfg(feature = "saga")]
pub mod fuzz;
#[cfg(feature = "generated")]
pub(crate) mod generated;
mod history;
pub mod liveness;
pub mod plan;
pub mod properties;
mod recovery;
mod render;
mod request_id;
mod spec;
pub mod workflow;
pub(crate) mod worlds;
// `cargo run` compiles this folder without any feature, and so leaves choreography out.
#[cfg(feature = "saga")]
pub mod choreography;

use quorate::either::Either;
use quorate::id::NodeId;
use quorate::saga::{Orchestrator, Service};

pub use crate::saga::plan::{Plan, PlanStep};
pub use application::AllowedRequests;
pub use history::{History, SagaHistory};
pub use spec::{Expect, SagaSpec};
#[cfg(feature = "saga")]
pub use workflow::check::{PlanCheck, SagaView};
#[cfg(feature = "saga")]
pub use worlds::protocol;

/// The node of the orchestrator. The services are the nodes after it. The application carries out steps of the
/// orchestrator's own node.
pub const ORCHESTRATOR: NodeId = NodeId(0);
/// The input of sagas in the models.
pub type Input = u8;
/// An orchestrator or a service.
pub type Nodes = Either<Orchestrator<Input>, Service<Input>>;
