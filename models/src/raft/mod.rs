//! Model checking of Raft: its safety and liveness properties, and the worlds (bounded clusters) in which
//! they are checked.
//!
//! Some terms recur in these files:
//! - An *observed* property checks one event at one node. An *always* property checks each state of the whole
//!   cluster. A *sometimes* property must hold in at least one state.
//! - A property's *premise* is the situation in which it makes a claim. The checker tracks whether that
//!   situation is reached, so that a property cannot pass vacuously without anyone noticing.
//! - A *trial* feeds extra inputs to a copy of a node, to see how it would react (see `trial.rs`).
//! - A *prologue* is a fixed sequence of actions that leads to the state in which the search begins.
//! - Most worlds have quick, standard and deep *bounds*, which explore more and more states.

// | file | concern |
// |---|---|
// | `spec.rs` | Raft in a world: configuration, bounds, initial states |
// | `late_replies.rs` | the replies that a search removes, because they have no effect |
// | `application.rs` | an application that is replicated with Raft, and its own properties |
// | `check.rs` | a user's configuration, in a test |
// | `history.rs` | ghost state: the past events that properties need |
// | `properties.rs` | the safety properties |
// | `recovery.rs` | a recovered node has the vote and the entries that it promised |
// | `answers.rs` | the answers to proposals are true |
// | `fates.rs` | each accepted proposal is settled once, with its true fate |
// | `availability.rs` | properties that keep a working leader in office, and nodes in the cluster |
// | `coverage.rs` | the situations to cover, and the premise of each property |
// | `snapshots.rs` | the application saves and restores snapshots |
// | `members.rs` | nodes that join, and an operator who changes the members |
// | `reads.rs`, `read_worlds.rs` | reads, leases and leadership transfers: properties and worlds |
// | `member_properties.rs` | snapshots, notices and quorums agree with the members in the log |
// | `read_quorums.rs` | the quorum behind each read, and the promises behind each lease |
// | `reconfigured.rs` | a promise outlasts a restart with a shorter lease |
// | `outages.rs` | states from which no leader would be elected, or no learner promoted |
// | `lagging.rs` | a follower that needs a snapshot holds up neither compaction nor commits |
// | `foreign.rs` | messages of another cluster with the same ids |
// | `trial.rs` | inputs that a property tries on a copy of a node |
// | `pair_worlds.rs`, `features.rs` | two features at once: small worlds, and what simulations report |
// | `triples.rs` | three features at once: the states that simulations aim at, and must reach |
// | `mistakes.rs` | operator errors when a node is started |
// | `liveness.rs` | liveness: what eventually happens once faults have ended |
// | `render.rs` | short forms of messages and records, for traces |
// | `worlds.rs` | all worlds, and the bounds of each |
// | `induction.rs` | the world that begins at every small set of disks |
// | `successors.rs` | worlds that begin after several leaders |
// | `walks.rs` | larger worlds, for random walks |
// | `simulation.rs` | long runs with injected faults, reproducible from a seed |
// | `fuzz.rs` | fuzzing: a node with arbitrary inputs, and the decoders of its messages and records |

pub mod answers;
mod application;
pub mod availability;
#[cfg(feature = "raft")]
mod check;
mod coverage;
pub mod fates;
mod features;
mod foreign;
#[cfg(feature = "raft")]
pub mod fuzz;
mod history;
mod induction;
mod lagging;
mod late_replies;
pub mod liveness;
mod member_properties;
mod members;
mod mistakes;
mod outages;
mod pair_worlds;
pub mod properties;
mod read_quorums;
mod read_worlds;
pub mod reads;
mod reconfigured;
mod recovery;
mod render;
mod simulation;
mod snapshots;
mod spec;
mod successors;
mod trial;
mod triples;
mod walks;
pub(crate) mod worlds;

pub use application::{Application, NoApplication};
#[cfg(feature = "raft")]
pub use check::ConfigCheck;
pub use history::{CommittedEntry, History, NodeSet};
#[cfg(any(all(feature = "commit", feature = "raft"), feature = "replicated"))]
pub(crate) use late_replies::{is_stale_reply, lose_spare_vote};
pub use read_worlds::Call;
pub use spec::{Expect, RaftSpec};
pub use walks::{Swarm, changing_cluster, cluster};
pub use worlds::protocol;

/// The command type when there is no application: a byte that only serves to distinguish commands.
pub type Command = u8;
/// The machine under check, as it is shipped.
pub type Raft = RaftOf<NoApplication>;
/// The same machine, replicating the commands of an application.
pub type RaftOf<A> = quorate::raft::Raft<<A as Application>::Command>;
/// The ghost state for the properties of Raft and of an application.
pub type HistoryOf<A> = History<<A as Application>::Command, <A as Application>::Replica>;
