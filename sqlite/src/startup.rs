//! `migrate`, with which a node submits at startup those of the application's migrations that its database
//! lacks.

use std::thread;
use std::time::Duration;

use quorate::driver::service::{CommandGuard, DiskService, DiskStateMachine};
use quorate::raft::Refusal::TooLarge;
use quorate::replicated::{Cause, Error};

use crate::migration::has_run;
use crate::{Refusal, SqlStateMachine, Sqlite};

const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How many client sessions we use for one migration. We may need a new one, because a session can expire
/// while the migration waits for an upgrade. There is a limit because each new session may run a failing
/// migration once more.
const MAX_SESSIONS: u32 = 3;

/// Submits those of `texts` that this node's data lack, as the migrations 1, 2 and so on. Call it at each start, at every node.
///
/// `command` makes the command that calls [`Sql::migrate`](crate::Sql::migrate). Later migrations of a newer release are no error.
///
/// It blocks until the migrations have run: on tokio, use `spawn_blocking`. So a new migration waits for a majority. If its command has a
/// new [version](SqlStateMachine::version_of), it waits until all members are upgraded: serve your clients on other threads meanwhile.
///
/// # Errors
/// [`MigrationError`]. The earlier migrations have run.
pub fn migrate<S: SqlStateMachine>(
    node: &DiskService<Sqlite<S>>,
    texts: &[&str],
    command: impl Fn(u32, String) -> S::Command,
) -> Result<(), MigrationError> {
    for (number, text) in (1..).zip(texts) {
        submit(node, number, text, || command(number, (*text).to_owned()))?;
    }
    Ok(())
}

/// Submits one migration, and retries until it has run or is refused. The retries share a session, so that
/// the cluster deduplicates them. Otherwise a slow migration that fails only after our request has timed out
/// would run again and again, blocking all writes.
fn submit<S: SqlStateMachine>(
    node: &DiskService<Sqlite<S>>,
    number: u32,
    text: &str,
    command: impl Fn() -> S::Command,
) -> Result<(), MigrationError> {
    let mut guard = None;
    let mut sessions = 1;
    while !has_run_at(node, number, text) {
        let error = match attempt(node, &mut guard, command()) {
            Ok(Ok(_)) => break,
            Ok(Err(refusal)) => return Err(MigrationError::Refused(number, refusal)),
            Err(error) => error,
        };
        let (Error::NotApplied(cause) | Error::Unknown(cause)) = &error;
        match cause {
            Cause::SessionExpired | Cause::ResponseNotRetained if sessions < MAX_SESSIONS => {
                guard = None;
                sessions += 1;
            }
            // `write_once` calls this outcome unknown, because an earlier attempt with the same number might
            // have been smaller. Ours were all the same.
            Cause::Refused(TooLarge { .. }) => {
                return Err(MigrationError::Request(number, Error::NotApplied(*cause)));
            }
            _ if error.is_transient() && *cause != Cause::Stopped => thread::sleep(RETRY_PAUSE),
            _ => return Err(MigrationError::Request(number, error)),
        }
    }
    Ok(())
}

fn attempt<D: DiskStateMachine>(
    node: &DiskService<D>,
    guard: &mut Option<CommandGuard>,
    command: D::Command,
) -> Result<D::Response, Error> {
    let guard = match guard {
        Some(guard) => guard,
        None => guard.insert(node.open_session().wait()?.command()),
    };
    node.write_once(guard.number(), command).wait()
}

/// Whether this node's own database already has the migration. Checking locally lets a node restart without a
/// majority or free disk space, which a write would need. If the read fails we return false, and submit the
/// migration anyway.
fn has_run_at<S: SqlStateMachine>(node: &DiskService<Sqlite<S>>, number: u32, text: &str) -> bool {
    let Ok(pool) = node.local_reader().wait() else { return false };
    pool.connection().and_then(|connection| has_run(&connection, number, text)).unwrap_or(false)
}

/// Why [`migrate`] has ended at the migration with this number.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MigrationError {
    /// The migration has changed nothing.
    #[error("migration {0} is refused: {1}")]
    Refused(u32, Refusal),
    /// The write has failed, for example because the node has stopped or a disk is full.
    #[error("migration {0} has failed: {1}")]
    Request(u32, Error),
}
