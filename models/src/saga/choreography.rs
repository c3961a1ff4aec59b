//! Model checking of choreographed sagas: the properties of event-driven participants, and the worlds in which they are
//! checked.
//!
//! # The model
//! Each node's application carries out calls at any later time, and fulfils the duties in
//! [`Call`](quorate::saga::choreography::Call). It may refuse steps up to the pivot. A crash loses calls that the
//! application has not carried out, and answers that are not durable. So a step may have its effect without any record
//! of it. In some worlds, applications survive the crash of their participant.
//!
//! Some worlds rewrite each log to a *canonical log*, with one entry for each saga, so that the checker can
//! merge states whose logs restore the same state. That is necessary where operators may retry steps without
//! limit, because the log would grow for ever, and it pays off in worlds with much concurrency. Elsewhere the
//! logs are finite anyway, and the rewriting costs more time than it saves.

// | file | concern |
// |---|---|
// | `spec.rs` | the model: a number of participants |
// | `application.rs` | requests and answers of applications and operators |
// | `history.rs` | ghost state: effects at the applications, and the durable outcome of each step |
// | `durable_state.rs` | reads the state of a saga from a disk, independently of the machine's recovery |
// | `properties.rs` | the safety properties, and when each of them applies |
// | `observe.rs` | checks the properties after each event |
// | `coverage.rs` | phases, inputs and outcomes that coverage counts |
// | `liveness.rs` | the liveness properties |
// | `fuzz.rs` | a whole world, driven by bytes |
// | `worlds.rs` | the portfolio of worlds and the bounds of each |
// | `canonicalize.rs` | state-space reduction by canonical logs |
// | `render.rs` | short text for participants and messages |

mod application;
mod canonicalize;
mod coverage;
mod durable_state;
pub mod fuzz;
mod history;
pub mod liveness;
mod observe;
pub mod properties;
mod render;
mod spec;
mod worlds;

use quorate::id::NodeId;
use quorate::saga::{Definition, StepId, StepSet};

pub use crate::saga::plan::{Plan, PlanStep};
pub use application::AllowedRequests;
pub use history::{History, SagaHistory};
pub use spec::{ChoreographySpec, Expect};
pub use worlds::protocol;

/// The steps that `node` carries out.
fn steps_of(definition: &Definition, node: NodeId) -> StepSet {
    let mine = |step: &StepId| definition.step(*step).is_some_and(|step| step.service == node);
    definition.all_steps().iter().filter(mine).collect()
}
