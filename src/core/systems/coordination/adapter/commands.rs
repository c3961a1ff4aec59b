//! Prepares a command before the node sends it: limits the nesting of transactions, and picks a lease id if
//! the keyspace cannot.

use crate::coordination::keyspace::{Command, KeyspaceError, LeaseId, Txn, TxnOp};

/// The maximum nesting of transactions. Encoding is recursive, so we check this first to avoid a stack
/// overflow.
const MAX_DEPTH: u32 = 128;
/// The node picks random lease ids from this value up to twice this value, where the ids chosen by the
/// keyspace begin.
const FIRST_RANDOM_LEASE: u64 = 1 << 55;

/// Refuses a transaction whose encoding could overflow the stack.
pub fn check_depth(txn: &Txn) -> Result<(), KeyspaceError> {
    check_levels(txn, MAX_DEPTH)
}

fn check_levels(txn: &Txn, left: u32) -> Result<(), KeyspaceError> {
    let left = left.checked_sub(1).ok_or(KeyspaceError::TooManyOps { max: MAX_DEPTH })?;
    txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
        TxnOp::Txn(nested) => check_levels(nested, left),
        _ => Ok(()),
    })
}

/// Whether the node must choose the id of a new lease itself. Until the cluster reaches level 2 (see
/// `versions.rs`), the keyspace issues the same sequence of ids in every cluster. A client left over from an
/// earlier cluster could then renew somebody else's lease.
#[must_use]
pub fn needs_lease_id(command: &Command, level: impl FnOnce() -> u32) -> bool {
    matches!(command, Command::Grant { id: None | Some(LeaseId(0)), .. }) && level() < 2
}

/// Gives a grant an id from `random`, if it [needs one](needs_lease_id).
#[must_use]
pub fn with_lease_id(command: Command, level: u32, random: u64) -> Command {
    match command {
        Command::Grant { ttl, .. } if needs_lease_id(&command, || level) => {
            let id = LeaseId(FIRST_RANDOM_LEASE + random % FIRST_RANDOM_LEASE);
            Command::Grant { id: Some(id), ttl }
        }
        command => command,
    }
}
