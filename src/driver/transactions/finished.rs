//! Removes the work of finished transactions from a store on disk.

use std::path::Path;

use crate::driver::event_loop::error::StartError;
use crate::driver::store::Store;
use crate::driver::store::wal_store::WalStore;
use crate::durable::Identity;
use crate::internal::commit::{Slot, discard_finished};

/// Prepares the store of a stopped node for a change of its type of work. The node runs a
/// [`Participant`](crate::commit::Participant), a TCC [`Service`](crate::commit::tcc::Service) or a
/// [`ResourceManager`](crate::commit::paxos::ResourceManager) on a [`WalStore`] of its own. A [`Setup`](super::Setup)
/// needs no such call.
///
/// Returns true if the store holds no work afterwards, so that any type can read it. Returns false, and discards nothing,
/// if an unfinished transaction has work: finish it with the program that stored it.
///
/// # Errors
/// [`StartError`]: the store cannot be opened, belongs to another kind of machine, or the disk failed.
pub fn discard_finished_work(directory: impl AsRef<Path>, identity: Identity) -> Result<bool, StartError> {
    discard_in_slots(directory.as_ref(), identity, &[Slot::MAIN])
}

/// Removes the work of finished transactions from the store in `directory`. Returns `false` and removes
/// nothing if one of the `running` participants has unfinished work.
pub(super) fn discard_in_slots(
    directory: &Path,
    identity: Identity,
    running: &[Slot],
) -> Result<bool, StartError> {
    let mut store = WalStore::open(directory, identity).map_err(StartError::Store)?;
    let Some(records) = discard_finished(&store, running)? else { return Ok(false) };
    if !records.is_empty() {
        store.write(&records).map_err(StartError::Store)?;
    }
    Ok(true)
}
