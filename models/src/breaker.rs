//! Model checking of the circuit breaker: its properties, and the worlds in which they are checked.
//!
//! # The world
//! There is one node, no network and no durable state. Callers acquire a token and finish it in any of the four
//! ways, finish it a second time, or never finish it. A token can also end without its caller (its lease
//! expires, or the breaker changes its state); the caller may still finish it late. In every state, somebody
//! also tries to finish a token that the breaker never issued. The clock moves forward and back in single
//! steps, any number of times.
//!
//! The only bounds are the configuration and the number of callers. Requests and clock steps have no budget.
//! The number of worlds is still finite, because generations, serials and times are relative.
//!
//! # Why relative values lose no behaviour
//! After each action the world is brought into the form of [`Breaker::canonicalize_with_tokens`], as of the
//! clock reading in the breaker's last call:
//!
//! - *Generations* become past or present. A breaker only compares a token's generation with its own: equal,
//!   earlier or later.
//! - *Serials* are renumbered from 1, in their order, over the tokens that are outstanding or that a caller
//!   still knows. A breaker only compares serials. Ended tokens keep distinct serials, so that a faulty breaker
//!   can still confuse a late end with the end of another token. A token that no caller knows can appear in no
//!   request.
//! - *Times* become ages, as of that last reading. At that reading no wait is over and none began after it. So
//!   the argument of [`Breaker::canonicalize`] holds for earlier readings as well as for later ones.
//! - *The clock* becomes its distance from that reading. A breaker reads the clock only when it is called. Once
//!   the clock is a lease and the longest wait (or age of an outcome) ahead, everything that can be due is due, and a call still
//!   further ahead behaves the same. Once it is behind by the longer of the two, every wait begins anew, and a
//!   call still further behind behaves the same. So the clock stops at these two distances, and calls at every
//!   distance are covered.
//! - *Callers* differ only by their tokens, and are sorted.
//!
//! The canonical form must not hide the bugs of a faulty breaker. If it gave all
//! late tokens one name, it would hide the very bugs that the check looks for. So it only renames, and leaves
//! everything else as it is.
//!
//! [`Breaker::canonicalize`]: quorate::resilience::breaker::Breaker::canonicalize
//! [`Breaker::canonicalize_with_tokens`]: quorate::resilience::breaker::Breaker::canonicalize_with_tokens

// | file | concern |
// |---|---|
// | `spec.rs` | the breaker in a world: callers, clock, canonical form |
// | `history.rs` | which caller holds which token, and a simple reference model of the breaker |
// | `properties.rs` | the safety properties |
// | `coverage.rs` | the phases, inputs and outcomes that coverage counts, and the premises of the properties |
// | `liveness.rs` | the liveness properties: what happens eventually, if time passes and callers call |
// | `simulation.rs` | deterministic simulation: long runs from a seed |
// | `worlds.rs` | the list of worlds and their bounds |
// | `fuzz.rs` | fuzzing with arbitrary requests |

mod coverage;
pub mod fuzz;
mod history;
pub mod liveness;
pub mod properties;
mod simulation;
mod spec;
pub(crate) mod worlds;

pub use history::{Call, History, Phase, Sample};
pub use spec::BreakerSpec;
pub use worlds::protocol;
