//! Migration of stores of format 1.
//!
//! Format 1 has the same tables as format 2, but no batch numbers, so such a store opens with batch number 0.
//! Only Raft's values are encoded differently. Any other store can be copied to the write-ahead log as it is.
//!
//! A Raft store is first converted in place. One transaction rewrites the values, sets the format to 2 and
//! commits batch 1, so a crash at any point leaves a whole store of either format.

use super::last_batch::LastBatch;
use super::{RedbStore, io};
use crate::driver::runtime::directory::DirectoryHandle;
use crate::driver::store::StoreError;
use crate::wire::DecodeError;

pub(super) const FORMAT: u64 = 1;
pub(super) const UNCONVERTED: &str =
    "the store has format 1: call `migrate_raft` or `migrate_on_raft` on it, inside `WalStore::migrate`";
const DOING: &str = "migrating the store from format 1";

/// Creates the file for the number of the last batch. The caller holds the lock of the database.
pub(super) fn add_last_batch(directory: &DirectoryHandle) -> Result<(), StoreError> {
    let acknowledged = match LastBatch::open(directory) {
        Ok(mut file) => file.read().map_err(|error| io(DOING, error))?,
        Err(StoreError::Incomplete { .. }) => None,
        Err(error) => return Err(error),
    };
    // A store of format 1 has no batches. If the file records one, the store was migrated earlier and someone
    // has put an old copy of the database back. Keep the file, so that opening reports the lost batches.
    if acknowledged > Some(0) {
        return Ok(());
    }
    LastBatch::create(directory).map_err(|error| io(DOING, error))
}

impl<V, E> RedbStore<V, E> {
    pub(super) const fn has_format_1(&self) -> bool {
        self.batch == 0
    }

    pub(super) fn unreadable_cell(&self, error: DecodeError) -> StoreError {
        if self.has_format_1() && error != DecodeError::Checksum {
            return StoreError::Migration { reason: UNCONVERTED.to_owned() };
        }
        StoreError::Decode(error)
    }
}

mod raft {
    use redb::{ReadableTable, WriteTransaction};
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};

    use super::super::{BATCH, CELLS, ENTRIES, FORMAT, META, cell_place, entry_place};
    use super::{DOING, LastBatch, RedbStore, StoreError, io};
    use crate::durable::{DurableState, IDENTITY, Identity, Record};
    use crate::id::{CellId, LogId, NodeId};
    use crate::on_raft::Replicated;
    use crate::raft::{Entry, EntryPayload, HARD_STATE, LOG, Member, Term};
    use crate::replicated::Data;
    use crate::wire;

    /// The maximum length of one encoded cell or entry, in bytes: the limit of the database.
    const VALUE_BYTES_MAX: usize = 3 << 30;

    #[derive(Serialize, Deserialize)]
    enum OldCell {
        Identity(Identity),
        HardState(Term, Option<NodeId>),
    }

    /// A Raft entry in format 1. The command is `None` in the no-op entry with which a leader begins its
    /// term.
    type OldEntry<C> = (Term, Option<C>);

    #[derive(Serialize, Deserialize)]
    enum OldRecord<V, E> {
        Put(CellId, V),
        Remove(CellId),
        Append(LogId, u64, E),
        Truncate(LogId, u64),
        Discard(LogId, u64),
    }

    /// An `OnRaft` command in format 1: the records that one step of the machine wrote, and their size in
    /// bytes.
    type OldChange<V, E> = (Vec<OldRecord<V, E>>, usize);

    impl<V: Serialize + DeserializeOwned, E: Serialize + DeserializeOwned> RedbStore<V, E> {
        /// Migrates the store of a [`Raft`](crate::raft::Raft) node from format 1, with its term, vote and entries. Call
        /// it inside [`WalStore::migrate`](crate::driver::WalStore::migrate). It has no effect on a newer store, and a crash
        /// undoes it entirely.
        ///
        /// Stop all nodes of the old release first: their messages differ from ours, and nodes do not detect that. Format 1 does
        /// not name the voters, so those of `member` are stored. They must be the voters that the cluster has run with.
        ///
        /// # Errors
        /// [`StoreError::Migration`] if `member` or the types do not fit the store. It then still has format 1.
        /// [`StoreError::Io`] if the disk failed.
        pub fn migrate_raft(&mut self, member: &Member) -> Result<(), StoreError> {
            self.convert(member, |_, bytes, _| Some(bytes.to_vec()))
        }

        /// As [`migrate_raft`](Self::migrate_raft), for a replica of [`OnRaft<M>`](crate::on_raft::OnRaft).
        ///
        /// # Errors
        /// As [`migrate_raft`](Self::migrate_raft).
        pub fn migrate_on_raft<M: Replicated>(&mut self, member: &Member) -> Result<(), StoreError> {
            self.migrate_raft_with(member, |(records, bytes): OldChange<M::Cell, M::Entry>| {
                let records = records.into_iter().map(|record| match record {
                    OldRecord::Put(cell, value) => Record::Put { cell, value },
                    OldRecord::Remove(cell) => Record::Remove { cell },
                    OldRecord::Append(log, index, entry) => Record::append(log, index, entry),
                    OldRecord::Truncate(log, from) => Record::Truncate { log, from },
                    OldRecord::Discard(log, upto) => Record::Discard { log, upto },
                });
                Some((records.collect::<Vec<_>>(), bytes))
            })
        }

        /// As [`migrate_raft`](Self::migrate_raft), for an application whose commands have another type now. `convert`
        /// must return the same command on every node.
        ///
        /// # Errors
        /// As [`migrate_raft`](Self::migrate_raft), and if `convert` returns `None`.
        pub fn migrate_raft_with<Old: Data, New: Serialize>(
            &mut self,
            member: &Member,
            convert: impl Fn(Old) -> Option<New>,
        ) -> Result<(), StoreError> {
            self.convert(member, |side, bytes, place| {
                let (term, command): OldEntry<Old> = side.decode(bytes, place)?;
                let payload = match command {
                    Some(command) => EntryPayload::Command(convert(command)?),
                    None => EntryPayload::Noop,
                };
                side.encode(&Entry { term, payload }, place)
            })
        }

        /// Converts Raft's cells and entries in one transaction. `convert` receives an encoded entry and its
        /// place (the key bytes that its checksum covers), and returns the new encoding.
        fn convert(
            &mut self,
            member: &Member,
            convert: impl Fn(Side, &[u8], &[u8]) -> Option<Vec<u8>>,
        ) -> Result<(), StoreError> {
            // The format number alone does not show that Raft's values were converted, because earlier
            // releases raised it with any write, including the application's own. So also check that Raft's
            // identity cell can be decoded.
            if !self.has_format_1() && self.cell(IDENTITY).is_ok() {
                return Ok(());
            }
            member.config.validate(member.me).map_err(|error| refuse(error.to_string()))?;
            let indexes = self
                .logs
                .get(&LOG)
                .and_then(|log| Some(log.first..log.first.checked_add(log.length)?))
                .unwrap_or_default();
            let write = self.begin()?;
            let side = convert_cells::<V>(&write, member)?;
            let mut entries = write.open_table(ENTRIES).map_err(|error| io(DOING, error))?;
            for index in indexes {
                let (key, place) = ((LOG.0, index), entry_place(LOG, index));
                let new = entries
                    .get(key)
                    .map_err(|error| io(DOING, error))?
                    .and_then(|old| convert(side, old.value(), &place))
                    .filter(|new| wire::decode_from_storage::<E>(new, &place).is_ok())
                    .ok_or_else(|| {
                        refuse(format!("entry {index} is unreadable: check the type of the commands"))
                    })?;
                entries.insert(key, new.as_slice()).map_err(|error| io(DOING, error))?;
            }
            drop(entries);
            self.commit(write)
        }

        /// Commits `write` as the next batch, in format 2.
        fn commit(&mut self, write: WriteTransaction) -> Result<(), StoreError> {
            let batch = self.batch.saturating_add(1);
            let mut meta = write.open_table(META).map_err(|error| io(DOING, error))?;
            for (name, value) in [(BATCH, batch), ("format", FORMAT)] {
                meta.insert(name, value).map_err(|error| io(DOING, error))?;
            }
            drop(meta);
            write.commit().map_err(|error| io(DOING, error))?;
            self.batch = batch;
            LastBatch::open(&self.directory)?.write(batch).map_err(|error| io(DOING, error))
        }
    }

    /// Rewrites Raft's cells, adding the voters and their store ids, which format 1 lacks. Every migrated
    /// store gets the same fixed id, so each node can fill in the others' ids without asking them. A node
    /// whose disk is wiped later generates a random id, so its peers still detect that and reject it.
    fn convert_cells<V: Serialize + DeserializeOwned>(
        write: &WriteTransaction,
        member: &Member,
    ) -> Result<Side, StoreError> {
        let mut cells = write.open_table(CELLS).map_err(|error| io(DOING, error))?;
        let own = Identity { cluster: member.config.cluster, node: member.me };
        let voters = &member.config.voters;
        let not_raft =
            || refuse("its cells are not those of Raft: check the directory and the types".to_owned());
        let unlisted = |node| refuse(format!("{node} was a voter, but is not configured: name all voters"));
        if !voters.contains(&member.me) {
            return Err(unlisted(member.me));
        }
        let convert = |side: Side| {
            let new = member.registered_records::<()>().into_iter().map(|record| {
                let Record::Put { cell, value } = record else { return None };
                let bytes = side.encode(&value, &cell_place(cell))?;
                wire::decode_from_storage::<V>(&bytes, &cell_place(cell)).ok().map(|_| (cell, bytes))
            });
            Some((side, new.collect::<Option<Vec<_>>>()?))
        };
        let mut old = Vec::new();
        for cell in [IDENTITY, HARD_STATE] {
            let found = cells.get(cell.0).map_err(|error| io(DOING, error))?;
            old.extend(found.map(|bytes| (bytes.value().to_vec(), cell_place(cell))));
        }
        let decode = |side: Side| old.iter().map(|(bytes, place)| side.decode(bytes, place)).collect();
        let mut sides = Side::ALL.into_iter().filter_map(|side| Option::zip(decode(side), convert(side)));
        let (old, (side, new)): (Vec<OldCell>, _) = sides.next().ok_or_else(not_raft)?;
        for cell in old {
            match cell {
                OldCell::Identity(found) if found != own => return Err(StoreError::Foreign { found }),
                OldCell::HardState(_, Some(vote)) if !voters.contains(&vote) => return Err(unlisted(vote)),
                _ => {}
            }
        }
        for (cell, bytes) in new {
            cells.insert(cell.0, bytes.as_slice()).map_err(|error| io(DOING, error))?;
        }
        Ok(side)
    }

    /// The enum tag that precedes each stored value if Raft runs as one side of an
    /// [`Either`](crate::either::Either), or `None` if it runs alone.
    #[derive(Clone, Copy)]
    struct Side(Option<u8>);

    impl Side {
        const ALL: [Self; 3] = [Self(None), Self(Some(0)), Self(Some(1))];

        fn decode<T: Serialize + DeserializeOwned>(self, bytes: &[u8], place: &[u8]) -> Option<T> {
            let Some(side) = self.0 else { return wire::decode_from_storage(bytes, place).ok() };
            let (found, value): (u8, T) = wire::decode_from_storage(bytes, place).ok()?;
            (found == side).then_some(value)
        }

        fn encode(self, value: &impl Serialize, place: &[u8]) -> Option<Vec<u8>> {
            let mut bytes = Vec::new();
            let encoded = match self.0 {
                Some(side) => wire::encode_with_checksum(&(side, value), place, VALUE_BYTES_MAX, &mut bytes),
                None => wire::encode_with_checksum(value, place, VALUE_BYTES_MAX, &mut bytes),
            };
            encoded.ok().map(|()| bytes)
        }
    }

    const fn refuse(reason: String) -> StoreError {
        StoreError::Migration { reason }
    }
}
