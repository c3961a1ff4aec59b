//! Model checking of the circuit breaker: its properties, and the worlds in which they are checked.
//!
//! # The world
//! There is one node, no network and no durable state. Each caller acquires a token, and then finishes it
//! with any of the four outcomes, finishes it twice, or never finishes it. A token can also become invalid
//! behind its caller's back, because its lease expires or the breaker changes state. The caller may still
//! finish it late. In every state, we also try to finish a token that the breaker never issued. The clock
//! moves forward and back in single steps, any number of times.
//!
//! The only bounds are the configuration and the number of callers. Requests and clock steps are unlimited.
//! The number of states is still finite, because we make generations, token serials and times relative.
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
//! - *Times* become ages, measured at that last reading. The breaker has processed everything that was due
//!   then, and no wait began later. So the argument of [`Breaker::canonicalize`] holds for earlier readings
//!   as well as for later ones.
//! - *The clock* becomes its distance from that reading, since a breaker reads the clock only when it is
//!   called. Once the clock is ahead by a lease plus the longest wait (or `max_age`, if that is longer),
//!   everything that can become due is due, so moving further ahead changes nothing. Once it is behind by the
//!   longer of the two, every wait restarts, so moving further back changes nothing. We therefore stop the
//!   clock at these two distances, and still cover calls at every distance.
//! - *Callers* differ only by their tokens, and are sorted.
//!
//! The canonical form must not hide the bugs of a faulty breaker. For example, if it gave all late tokens the
//! same name, we could not see a breaker confuse one token with another. So it only renames tokens, and never
//! merges them.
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
#[cfg(feature = "resilience")]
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
