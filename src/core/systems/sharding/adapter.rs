//! The decisions of one node of a sharded service: routing, failure detection, and which replicas it runs.
//!
//! The driver does the waiting, the networking and the storage. It asks the types of this module what to do,
//! and so do the model checks. Nothing here reads a clock: the current time is passed in.
//!
//! Terms used throughout this module:
//!
//! - The *map* is the Raft group that stores the layout. Its leader runs the `Steward`.
//! - A node is *silent* once it has missed several heartbeats to that leader. After the repair delay it is
//!   marked *down*, unless it is draining or in maintenance. It is *written off* if an operator has removed
//!   it while it was dead.
//! - A group is *lost* if so many members are written off that the rest are no majority. Its remaining
//!   replicas are its *survivors*, and a *rescue* moves its shards to a new group.
//! - A call, change or layout is *basic* if every release can decode it.
//! - The *verdict* of a request is the final result that its caller gets.
#![allow(missing_docs, clippy::must_use_candidate, reason = "only the driver and the models use these items")]

// | file | concern |
// |---|---|
// | `operation.rs`, `attempts.rs` | a client's request, its attempts, and its verdict |
// | `windows.rs` | the limits on the requests to each group, and the detection of lost attempts |
// | `contacts.rs`, `map_attempts.rs` | which node to ask; the attempts of a call to the map |
// | `follower.rs` | registration, heartbeats, and the refusal of a node that does not fit |
// | `keeper.rs`, `saved.rs` | the groups, peers and saved layout of the node |
// | `leader.rs` | the leader of a data group: the pace of its moves, and reports of sizes |
// | `steward.rs`, `voters.rs` | the leader of the map: dead nodes, stuck moves, and the voters of the map |
// | `briefing.rs` | what one leader of the map passes on to the next |
// | `checkup.rs`, `diagnosis.rs` | half-dead nodes: what each node observes, and what the leader of the map infers |
// | `readiness.rs` | the answer to probes |
// | `backup.rs`, `backup_attempts.rs`, `backup_file.rs` | which snapshots form a backup, whom it asks for them, and its bytes |
// | `rescue.rs`, `salvage.rs` | the shards of lost groups; the newest source of each key |
// | `salvage/holders.rs` | who must answer before a rescue |
// | `operator.rs`, `hindrance.rs` | the requests of operators, and the progress of rebalancing |
// | `calls.rs`, `error.rs`, `timing.rs` | the messages between nodes, the errors, and the settings |

mod attempts;
mod backup;
mod backup_attempts;
mod backup_file;
mod briefing;
mod calls;
mod checkup;
mod contacts;
mod diagnosis;
mod error;
mod follower;
mod hindrance;
mod keeper;
mod leader;
mod map_attempts;
mod operation;
mod operator;
mod readiness;
mod rescue;
mod salvage;
mod saved;
mod steward;
#[cfg(test)]
mod tests;
mod timing;
mod voters;
mod windows;

pub use attempts::{PAUSE_MAX, Reach, RouteAttempts, RouteStep, Setback};
pub use backup::{BackupCall, Captures, Cut, Spool};
pub use backup_attempts::{BackupAttempts, BackupFailure};
pub use backup_file::{BACKUP_MAGIC, BackupHeader, Block, Blocks, ShardBackup};
pub use briefing::{Briefing, BriefingCopy};
pub use calls::{Answer, Call, Failure, GroupCall, MapCall, News, Note, Outcome, Paused};
pub use checkup::{Checkup, NodeReport};
pub use contacts::{Contacts, Turns};
pub use error::{Error, Moved, Objection};
pub use follower::{Follower, Profile, Reaction, may_call};
pub use hindrance::Hindrance;
pub use keeper::{Chore, Keeper};
pub use leader::{MoveQueue, MoveRun, OfferWatch, Pace, Reporter, group_limits};
pub use map_attempts::{MapAttempts, MapStep};
pub use operation::{Operation, Read, Submission, Write};
pub use operator::{Progress, Request, operated};
pub use readiness::{condition_after_start, node_condition};
pub use rescue::{
    Rescue, RescueStep, Rescued, add_rescued, admits_backup, awaits_restore, is_of_one_shard, is_own_backup,
    record_predecessor,
};
pub use salvage::{Claims, Remedy, SILENT_MEMBER, members_left};
pub use saved::Saved;
pub use steward::{Agenda, PlanBasis, Steward};
pub use timing::{Timing, validate_timing};
pub use windows::{AttemptKey, RouteWindows};
