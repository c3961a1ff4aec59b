//! Writes stores of format 2, which the library only reads. The archives of `tests/data/compat` pin that format.
#![allow(dead_code, reason = "each test binary uses a part")]

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Seek, SeekFrom, Write};
use std::path::Path;

use quorate::durable::{Identity, Record};
use quorate::wire;
use redb::{Database, TableDefinition, WriteTransaction};
use serde::Serialize;

const META: TableDefinition<'_, &str, u64> = TableDefinition::new("meta");
const CELLS: TableDefinition<'_, u8, &[u8]> = TableDefinition::new("cells");
const ENTRIES: TableDefinition<'_, (u8, u64), &[u8]> = TableDefinition::new("entries");
const LOGS: TableDefinition<'_, u8, (u64, u64)> = TableDefinition::new("logs");
const SLOT_BYTES: u64 = 4096;

/// An open store, as a running node of an old release had it.
pub(crate) struct OldStore {
    database: Database,
    identity: Identity,
    last_batch: File,
    batch: u64,
    /// The first index and the length of each log.
    logs: BTreeMap<u8, (u64, u64)>,
}

impl OldStore {
    /// Creates a store with `records` as its first batch. Drop the result to close the store.
    pub(crate) fn create<V: Serialize, E: Serialize>(
        directory: &Path,
        identity: Identity,
        records: &[Record<V, E>],
    ) -> Self {
        fs::create_dir_all(directory).unwrap();
        let database = Database::create(directory.join("quorate.redb")).unwrap();
        let last_batch = File::create_new(directory.join("last-batch")).unwrap();
        last_batch.set_len(2 * SLOT_BYTES).unwrap();
        let mut store = Self { database, identity, last_batch, batch: 0, logs: BTreeMap::new() };
        store.write(records);
        store
    }

    /// Commits `records` as the next batch. They must fit the logs: nothing checks that.
    pub(crate) fn write<V: Serialize, E: Serialize>(&mut self, records: &[Record<V, E>]) {
        let write = self.database.begin_write().unwrap();
        records.iter().for_each(|record| self.apply(&write, record));
        for (log, bounds) in &self.logs {
            write.open_table(LOGS).unwrap().insert(log, bounds).unwrap();
        }
        self.batch += 1;
        let Identity { cluster, node } = self.identity;
        for (name, value) in [("format", 2), ("cluster", cluster.0), ("node", node.0), ("batch", self.batch)]
        {
            write.open_table(META).unwrap().insert(name, value).unwrap();
        }
        write.commit().unwrap();

        let slot = self.batch % 2;
        self.last_batch.seek(SeekFrom::Start(slot * SLOT_BYTES)).unwrap();
        self.last_batch.write_all(&encode(&self.batch.to_le_bytes(), &[b"b", &slot.to_le_bytes()])).unwrap();
        self.last_batch.sync_all().unwrap();
    }

    fn apply<V: Serialize, E: Serialize>(&mut self, write: &WriteTransaction, record: &Record<V, E>) {
        let mut cells = write.open_table(CELLS).unwrap();
        let mut entries = write.open_table(ENTRIES).unwrap();
        match record {
            Record::Put { cell, value } => {
                cells.insert(cell.0, encode(value, &[&[b'c', cell.0]]).as_slice()).unwrap();
            }
            Record::Remove { cell } => {
                cells.remove(cell.0).unwrap();
            }
            Record::Append { log, .. } => {
                for (index, entry) in record.appended() {
                    let bytes = encode(entry, &[&[b'e', log.0], &index.to_le_bytes()]);
                    entries.insert((log.0, index), bytes.as_slice()).unwrap();
                    self.logs.entry(log.0).or_insert((index, 0)).1 += 1;
                }
            }
            Record::Truncate { log, from } => {
                entries.retain_in((log.0, *from)..=(log.0, u64::MAX), |_, _| false).unwrap();
                if let Some((first, length)) = self.logs.get_mut(&log.0) {
                    *length = from.saturating_sub(*first).min(*length);
                }
            }
            Record::Discard { log, upto } => {
                entries.retain_in((log.0, 0)..=(log.0, *upto), |_, _| false).unwrap();
                if let Some((first, length)) = self.logs.get_mut(&log.0) {
                    let discarded = (upto + 1).saturating_sub(*first);
                    *first += discarded;
                    *length = length.saturating_sub(discarded);
                }
            }
        }
    }
}

/// Encodes `value` with a checksum that also covers the parts of its `key`.
fn encode(value: &impl Serialize, key: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    wire::encode_with_checksum(value, &key.concat(), usize::MAX, &mut bytes).unwrap();
    bytes
}
