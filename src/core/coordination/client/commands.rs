//! What a node checks and chooses before it sends a command.

use crate::coordination::keyspace::{Command, KeyspaceError, LeaseId, Txn, TxnOp};

/// Encoding recurses into nested transactions, so their depth is limited before it.
const MAX_DEPTH: u32 = 128;
/// Random lease ids are between this one and its double, where those of the keyspace begin.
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

/// Whether the node must choose the id of a new lease. Below level 2 the keyspace chooses the same ids in every cluster, so a
/// client of an earlier cluster could renew the lease.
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
