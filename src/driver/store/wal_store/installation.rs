//! Creation of a store, and migration from a database of format 1 or 2. Both are atomic.
//!
//! | step | after a crash |
//! |---|---|
//! | 1. Write the store, with its head under a temporary name | the files are discarded and written again |
//! | 2. Migration only: commit the format 3 to the database | no release opens the database again; opening continues at 3 |
//! | 3. Replace the database by [`NOTICE`] | opening continues at 4 |
//! | 4. Rename the head | the store is live |
//!
//! Step 2 is for a process of an older release that has already opened the database file but not yet locked
//! it. Replacing the file would not stop that process, but the unknown format number does.
//!
//! We accept writes only after step 4, and from then on never discard the store. So a database next to a live
//! store must be an old copy that someone put back, and we refuse to open the directory.

use std::collections::BTreeMap;
use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::catalog::Catalog;
use super::head::{self, Head};
use super::index::{FileId, Index};
use super::reading::repeated;
use super::volume::{Access, Volume};
use super::writing::{Checkpoint, NEXT_SEGMENT};
use super::{Format, Sizes, Wal, failed};
use crate::driver::runtime::directory::{DATABASE, LAST_BATCH, SYSTEM_NAMES, UNFINISHED_DATABASE};
use crate::driver::store::StoreError;
use crate::durable::{Identity, Record};

const NOTICE: &[u8] =
    b"This store has format 3: see quorate.wal. This file stops older releases. Do not remove it.\n";
const HOST_NOTICE: &[u8] =
    b"This store has format 4: see quorate.wal. This file stops older releases. Do not remove it.\n";
const NEXT_NOTICE: &str = "notice.new";
const DATABASE_MAGIC: &[u8] = b"redb";
pub(super) const DOING: &str = "creating the files of the store";

/// Whether the directory holds a write-ahead log whose installation has completed step 3 (see the module
/// header).
pub(super) fn is_installed(volume: &dyn Volume) -> Result<bool, StoreError> {
    let names = volume.list().map_err(failed("opening the store"))?;
    // Data files without a head under either name are left from a live store that has lost its head. Count
    // that as installed, so that it is reported as incomplete and no migration overwrites it.
    let is_orphaned =
        !names.contains_key(head::UNFINISHED) && names.keys().any(|name| FileId::parse(name).is_some());
    Ok(names.contains_key(head::NAME)
        || is_orphaned
        || database_begins_with(volume, &names, NOTICE)?
        || database_begins_with(volume, &names, HOST_NOTICE)?)
}

/// Fails unless `is_installed`. Without the feature `redb` we cannot migrate an older store, so we only work
/// out which error describes the directory.
#[cfg(not(feature = "redb"))]
pub(super) fn require_installed(volume: &dyn Volume) -> Result<(), StoreError> {
    if is_installed(volume)? {
        return Ok(());
    }
    let names = volume.list().map_err(failed("opening the store"))?;
    let path = volume.path().join(DATABASE);
    Err(match names.get(DATABASE) {
        None => StoreError::Missing { path },
        Some(0) => StoreError::Emptied { path },
        Some(_) if database_begins_with(volume, &names, DATABASE_MAGIC)? => StoreError::NeedsRedb { path },
        Some(_) => StoreError::NotAStore { path },
    })
}

/// Returns the name of the head file, which is still the temporary one if a crash interrupted the
/// installation. The caller must know that step 2 is done, or is not needed. Fails if an old database lies
/// next to a live store.
pub(super) fn find_head(volume: &dyn Volume) -> Result<&'static str, StoreError> {
    let names = volume.list().map_err(failed("opening the store"))?;
    if !names.contains_key(head::NAME) {
        let incomplete = || StoreError::Incomplete { path: volume.path().join(head::NAME) };
        return names.contains_key(head::UNFINISHED).then_some(head::UNFINISHED).ok_or_else(incomplete);
    }
    if database_begins_with(volume, &names, DATABASE_MAGIC)? {
        return Err(StoreError::Superseded { path: volume.path().join(DATABASE) });
    }
    Ok(head::NAME)
}

fn database_begins_with(
    volume: &dyn Volume,
    names: &BTreeMap<String, u64>,
    start: &[u8],
) -> Result<bool, StoreError> {
    if names.get(DATABASE).is_none_or(|length| *length < start.len() as u64) {
        return Ok(false);
    }
    let mut found = vec![0; start.len()];
    repeated(volume, || {
        let read = volume.open(DATABASE, Access::Read).and_then(|mut file| file.read(0, &mut found));
        read.map_err(failed("opening the store"))
    })?;
    Ok(found == start)
}

pub(super) fn create<V: Serialize + DeserializeOwned, E: Serialize + DeserializeOwned>(
    volume: Box<dyn Volume>,
    sizes: Sizes,
    identity: Identity,
    records: &[Record<V, E>],
) -> Result<(), StoreError> {
    create_with(volume, sizes, identity, Format::Plain, |wal| wal.write(records, true))
}

pub(super) fn create_with(
    volume: Box<dyn Volume>,
    sizes: Sizes,
    identity: Identity,
    format: Format,
    write_first: impl FnOnce(&mut Wal) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    refuse_existing(&*volume)?;
    let file = head::lock(&*volume, head::UNFINISHED, Access::Create)?;
    // Check again under the lock, because another creation may have finished since the first check.
    refuse_existing(&*volume)?;
    let head = Head::create(file, identity, format).map_err(failed(DOING))?;
    let index = if format == Format::Plain { Catalog::plain(Index::default()) } else { Catalog::default() };
    let mut wal = begin(volume, head, sizes, index)?;
    write_first(&mut wal)?;
    wal.head.sync().and_then(|()| publish(&*wal.volume, wal.head.format)).map_err(failed(DOING))
}

/// Refuses a directory that is not empty, except for the files of an interrupted creation.
fn refuse_existing(volume: &dyn Volume) -> Result<(), StoreError> {
    let names = volume.list().map_err(failed(DOING))?;
    let is_interrupted = names.contains_key(head::UNFINISHED);
    // An older release may have crashed while creating a redb database here. That never was a live store, so
    // we allow its two files. They are deleted when the new store is first opened.
    let is_database_interrupted = names.contains_key(UNFINISHED_DATABASE);
    let is_allowed = |name: &str| match name {
        UNFINISHED_DATABASE | head::UNFINISHED => true,
        LAST_BATCH => is_database_interrupted,
        _ => SYSTEM_NAMES.contains(&name) || (is_interrupted && is_data(name)),
    };
    match names.keys().rfind(|name| !is_allowed(name)) {
        Some(name) => Err(StoreError::Exists { path: volume.path().join(name) }),
        None => Ok(()),
    }
}

fn is_data(name: &str) -> bool {
    FileId::parse(name).is_some() || [NEXT_SEGMENT, NEXT_NOTICE].contains(&name)
}

/// Deletes the data files and temporary files in the directory, but not the head.
pub(super) fn discard(volume: &dyn Volume) -> io::Result<()> {
    volume.list()?.keys().filter(|name| is_data(name)).try_for_each(|name| volume.remove(name))?;
    volume.sync()
}

/// Deletes all files of a live store. If we crash midway, the remaining files cannot be opened as a store.
pub(super) fn delete(volume: &dyn Volume) -> io::Result<()> {
    discard(volume)?;
    volume.remove(DATABASE)?;
    volume.remove(head::NAME)?;
    volume.sync()
}

/// Writes the first segment of a new store. `index` must not refer to any values yet.
pub(super) fn begin(
    volume: Box<dyn Volume>,
    head: Head,
    sizes: Sizes,
    index: Catalog,
) -> Result<Wal, StoreError> {
    let id = FileId { number: 1, is_segment: true };
    let checkpoint = Checkpoint::new(&head, id, 1, index.clone(), core::iter::empty())?;
    // `discard` also fsyncs the directory, which makes the head's temporary name durable before any data file
    // exists. Otherwise a crash could leave data files without a head, which looks like a damaged live store.
    discard(&*volume).map_err(failed(DOING))?;
    let written = checkpoint.write(&*volume, sizes.reserve_bytes).inspect_err(|_| drop(discard(&*volume)));
    let (segment, length) = written.map_err(failed(DOING))?;
    volume.rename(NEXT_SEGMENT, &id.name()).and_then(|()| volume.sync()).map_err(failed(DOING))?;
    let mut wal = Wal::new(volume, head, sizes, index, segment, [(id, length)].into());
    wal.mirror(&checkpoint.frame);
    Ok(wal)
}

pub(super) fn write_notice(volume: &dyn Volume, format: Format) -> io::Result<()> {
    let mut file = volume.open(NEXT_NOTICE, Access::Create)?;
    file.write(0, if format == Format::Plain { NOTICE } else { HOST_NOTICE })?;
    file.sync()
}

/// Makes the store live: replaces the old database with a notice, then gives the head its final name (steps 3
/// and 4 in the module header). It is safe to run this again after a crash in between.
pub(super) fn publish(volume: &dyn Volume, format: Format) -> io::Result<()> {
    write_notice(volume, format)?;
    volume.rename(NEXT_NOTICE, DATABASE)?;
    volume.sync()?;
    volume.rename(head::UNFINISHED, head::NAME)?;
    volume.sync()
}
