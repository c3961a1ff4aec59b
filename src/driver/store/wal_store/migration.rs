//! Migration from a database of format 1 or 2. `installation.rs` lists its steps.

use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::catalog::Catalog;
use super::head::{self, Head};
use super::index::{Index, Log};
use super::installation::{DOING, begin, discard, is_installed, publish, write_notice};
use super::volume::{Access, Directory, Volume};
use super::{FORMAT, Format, Sizes, Wal, WalStore, failed};
use crate::driver::store::StoreError;
use crate::driver::store::redb_store::RedbStore;
use crate::durable::{Identity, Record};
use crate::id::CellId;

/// The bytes of entries that a migration copies in one batch.
const COPY_BYTES: usize = 1 << 20;

impl<V: Serialize + DeserializeOwned, E: Serialize + DeserializeOwned> WalStore<V, E> {
    /// Migrates a store of format 1 or 2, after `prepare` has run on it. Has no effect on a migrated directory.
    /// [`open`](Self::open) also migrates, so you need this only for a Raft node with a store of format 1. It calls
    /// `migrate_raft` or one of its variants in `prepare`.
    ///
    /// The migration copies all values, so it needs free space for them, and `V` and `E` must be their real types. After
    /// a crash at any point, it continues or begins again. Afterwards, releases without `WalStore` refuse the directory.
    ///
    /// # Errors
    /// As [`open`](Self::open), and the error of `prepare`. If the copy fails, the old store keeps its content, and
    /// you can try again.
    pub fn migrate(
        directory: &Path,
        identity: Identity,
        prepare: impl FnOnce(&mut RedbStore<V, E>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let Some(mut old) = open_database(directory, || RedbStore::open(directory, identity))? else {
            return Ok(());
        };
        prepare(&mut old)?;
        migrate(Directory::boxed(old.directory().clone()), Sizes::DEFAULT, identity, &old)
    }
}

/// Calls `open` for the database in `directory`. `None` if a write-ahead log has superseded the database.
pub(super) fn open_database<V, E>(
    directory: &Path,
    open: impl FnOnce() -> Result<RedbStore<V, E>, StoreError>,
) -> Result<Option<RedbStore<V, E>>, StoreError> {
    if is_installed(&*Directory::existing(directory)?)? {
        return Ok(None);
    }
    match open() {
        Err(StoreError::UnknownFormat { found: FORMAT }) => Ok(None),
        opened => opened.map(Some),
    }
}

/// Copies the database `old` into a new write-ahead log, and switches the directory over to it. `old` holds
/// the database's file lock, so no other migration can run concurrently.
pub(super) fn migrate<V: Serialize + DeserializeOwned, E: Serialize + DeserializeOwned>(
    volume: Box<dyn Volume>,
    sizes: Sizes,
    identity: Identity,
    old: &RedbStore<V, E>,
) -> Result<(), StoreError> {
    let head = Head::create(head::lock(&*volume, head::UNFINISHED, Access::Create)?, identity, Format::Plain);
    // Carry over each log's first index, so that even an empty log still knows the index of its next entry.
    let logs = old.first_indices().map(|(log, first)| (log, Log::empty(first))).collect();
    let mut wal = begin(
        volume,
        head.map_err(failed(DOING))?,
        sizes,
        Catalog::plain(Index { logs, ..Index::default() }),
    )?;
    // If the copy fails, delete what we wrote. The database still has the data, and a full disk needs that
    // space back.
    copy(old, &mut wal).inspect_err(|_| drop(discard(&*wal.volume)))?;
    old.supersede()?;
    publish(&*wal.volume, wal.head.format).map_err(failed(DOING))
}

fn copy<V: Serialize + DeserializeOwned, E: Serialize + DeserializeOwned>(
    old: &RedbStore<V, E>,
    wal: &mut Wal,
) -> Result<(), StoreError> {
    let mut cells = Vec::<Record<V, E>>::new();
    for cell in (0..=u8::MAX).map(CellId) {
        cells.extend(old.read_cell(cell)?.map(|value| Record::Put { cell, value }));
    }
    wal.write(&cells, true)?;
    for (log, first) in old.first_indices() {
        let mut next = Some(first);
        while let Some(index) = next {
            let entries = old.read_entries(log, index, COPY_BYTES)?;
            next = index.checked_add(entries.len() as u64).filter(|_| !entries.is_empty());
            wal.write::<V, E>(&[Record::Append { log, index, entries: entries.into() }], true)?;
        }
    }
    // Write the notice file now, while we can still back out. After the database is superseded there is no
    // way back, so the remaining steps must not need free disk space.
    wal.head.sync().and_then(|()| write_notice(&*wal.volume, Format::Plain)).map_err(failed(DOING))
}
