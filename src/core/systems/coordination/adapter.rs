//! The client-side logic of a keyspace node, without I/O: lease renewals, watches, locks, jobs and ids.
//! `driver::coordination` makes the calls that these types ask for, and the models check the same code.
#![allow(
    clippy::missing_errors_doc,
    clippy::exhaustive_enums,
    reason = "only the driver and the models use this"
)]

// | file | concern |
// |---|---|
// | `commands.rs` | what a node checks and chooses before it sends a command |
// | `put_window.rs` | how many bytes of large writes may be in flight |
// | `renewals.rs` | batches of renewals, and what their results mean |
// | `watchers.rs`, `range_index.rs` | the cursors of watches, and which of them a write concerns |
// | `watchers/compaction.rs` | which watches a compaction ends |
// | `ownership.rs` | what the application learns about a lock or a registration |
// | `follower.rs` | observers and settings |
// | `runs.rs` | the steps of a job's runner |
// | `dispenser.rs`, `mark.rs` | callers that wait for ids, and the mark in a local store |

mod commands;
mod dispenser;
mod follower;
mod mark;
mod ownership;
mod put_window;
mod range_index;
mod renewals;
mod runs;
mod watchers;

use crate::replicated::{Cause, Error};

pub use commands::{check_depth, needs_lease_id, with_lease_id};
pub use dispenser::{Dispenser, granted_range};
pub use follower::{Follower, decode_setting, encode_setting};
pub use mark::WorkerMark;
pub use ownership::{Ownership, Report};
pub use put_window::PutWindow;
pub use renewals::{RenewalBatch, RenewalQueue, is_alive, keep_alive_interval, renewal_result};
pub use runs::{ClaimedRun, JobAbsence, JobClaim, JobStep, pause_of_runner};
pub use watchers::{Unread, WatchId, Watchers};

/// The error for a request that was never sent, because the node has stopped.
pub const STOPPED: Error = Error::NotApplied(Cause::Stopped);
