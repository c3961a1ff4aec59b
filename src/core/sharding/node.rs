//! The decisions of one node of a sharded service: routing, failure detection, and which replicas it runs.
//!
//! The driver waits, sends and stores. It asks the machines of this module what to do, and so do the model checks. Times are
//! arguments.
//!
//! | file | concern |
//! |---|---|
//! | `operation.rs`, `attempts.rs` | a client's request, its attempts, and its verdict |
//! | `contacts.rs`, `map_attempts.rs` | which node to ask; the attempts of a call to the map |
//! | `follower.rs` | registration, heartbeats, and the refusal of a node that does not fit |
//! | `keeper.rs`, `saved.rs` | the groups, peers and saved layout of the node |
//! | `leader.rs` | the leader of a data group: the pace of its moves, and reports of sizes |
//! | `steward.rs`, `voters.rs` | the leader of the map: dead nodes, stuck moves, and the voters of the map |
//! | `operator.rs` | the requests of operators, and the progress of rebalancing |
//! | `calls.rs`, `error.rs`, `timing.rs` | the messages between nodes, the errors, and the settings |
#![allow(missing_docs, clippy::must_use_candidate, reason = "only the driver and the models use these items")]

mod attempts;
mod calls;
mod contacts;
mod error;
mod follower;
mod keeper;
mod leader;
mod map_attempts;
mod operation;
mod operator;
mod saved;
mod steward;
#[cfg(test)]
mod tests;
mod timing;
mod voters;

pub use attempts::{PAUSE_MAX, Reach, RouteAttempts, RouteStep, Setback};
pub use calls::{Answer, Call, Failure, GroupCall, MapCall, News, Note, Outcome};
pub use contacts::{Contacts, Turns};
pub use error::{Error, Moved, Objection};
pub use follower::{Follower, Profile, Reaction, may_call};
pub use keeper::{Chore, Keeper};
pub use leader::{MoveQueue, MoveRun, Pace, Reporter, group_limits};
pub use map_attempts::{MapAttempts, MapStep};
pub use operation::{Operation, Read, Submission, Write};
pub use operator::{Progress, Request, operated};
pub use saved::Saved;
pub use steward::{Agenda, Steward};
pub use timing::{Timing, validate_timing};
