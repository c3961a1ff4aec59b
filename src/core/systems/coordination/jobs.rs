//! Scheduled jobs on the keyspace: once, at intervals or by cron, with one fenced runner at a time.
//!
//! Applications use `driver::coordination::JobRunner`, which takes the steps below.
//!
//! The key `quorate/jobs/NAME` holds a job's [`Schedule`] and its next occurrence. When that is due, a runner acquires the job's
//! lock, *claims* the occurrence, does the work, and *finishes* it. Both transactions compare the key's revision and the lock, so a
//! deposed runner finishes nothing, and a late request changes nothing.
//!
//! ```
//! use quorate::coordination::jobs::{Job, JobState, Schedule};
//! use quorate::coordination::{UnixMillis, keyspace::Keyspace};
//! use quorate::{raft::Index, replicated::StateMachine};
//! use std::time::Duration;
//!
//! let (job, mut keyspace) = (Job::new("report", Schedule::every(Duration::from_secs(60))?)?, Keyspace::default());
//! let declaration = job.declare(None, UnixMillis(0))?.unwrap();
//! keyspace.apply(Index(1), declaration.into())?;
//!
//! let entry = keyspace.get(job.key().as_bytes());
//! assert_eq!(job.poll(entry, UnixMillis(1_000))?, JobState::Waiting(UnixMillis(60_000)));
//! let JobState::Due(run) = job.poll(entry, UnixMillis(200_000))? else { panic!() };
//! assert_eq!((run.due, run.following), (UnixMillis(60_000), Some(UnixMillis(240_000))));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Rules
//! - **At least once.** An occurrence is repeated until a runner finishes it: after 1 s, 2 s, 4 s and so on, at most 5 minutes
//!   apart. Later occurrences wait for it. To give up, look at [`attempt`](Occurrence::attempt) and finish. Use the name and
//!   [`due`](Occurrence::due) as the key for idempotence, and pass the lock's fencing token to the resource.
//! - **Missed runs.** The oldest unfinished occurrence always runs. It stands for the later ones that had passed when it began,
//!   except for those within [`catch_up`](Job::catch_up).
//! - **The latest declaration sets the schedule**, also that of an old release that restarts. A run in progress still finishes.
//! - **Clocks.** An occurrence is due by the wall clock of the runner, in UTC. A clock that goes back repeats no finished occurrence.
//! - **Restored backups** repeat the occurrences that were finished after the backup.

#[cfg(feature = "cron")]
mod dialect;
mod error;
mod job;
mod schedule;

pub use error::JobError;
pub use job::{Job, JobState, Occurrence};
pub use schedule::Schedule;
