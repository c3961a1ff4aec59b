//! The replicated state: a map from keys to values, in a redb file of its own.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate::driver::service::{Batch, DiskStateMachine};
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};

use crate::Fallible;

const FILE: &str = "map.redb";
const VALUES: TableDefinition<'_, &str, &str> = TableDefinition::new("values");
/// The only row names the last log entry in `VALUES`.
const STAMP: TableDefinition<'_, (), &[u8]> = TableDefinition::new("stamp");

/// The map. The replica decides when to fsync it, and when to copy it for a follower.
#[derive(Debug)]
pub struct Map {
    database: Arc<Database>,
    file: PathBuf,
    /// The unused part of the file at the last fsync. redb reuses it, but does not return it to the file system.
    free_bytes: u64,
}

/// A change of the map. Changes are stored in the log, so add new variants only at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Sets the value of a key.
    Put {
        /// The key.
        key: String,
        /// Its new value.
        value: String,
    },
    /// Removes a key, if it exists.
    Delete {
        /// The key.
        key: String,
    },
}

/// Reads the value of `key`.
pub fn get(database: &Database, key: &str) -> Fallible<Option<String>> {
    Ok(database.begin_read()?.open_table(VALUES)?.get(key)?.map(|value| value.value().to_owned()))
}

impl DiskStateMachine for Map {
    type Command = Change;
    type Response = ();
    type Reader = Arc<Database>;
    type Options = ();

    fn open(directory: &Path, (): &()) -> Fallible<(Self, Arc<Database>, Option<Vec<u8>>)> {
        let file = directory.join(FILE);
        let database = Arc::new(Database::create(&file)?);
        // A write transaction creates the tables, so that reads find them.
        let transaction = begin_without_fsync(&database)?;
        transaction.open_table(VALUES)?;
        let stamp = transaction.open_table(STAMP)?.get(())?.map(|stamp| stamp.value().to_vec());
        transaction.commit()?;
        Ok((Self { database: Arc::clone(&database), file, free_bytes: 0 }, database, stamp))
    }

    fn apply(&mut self, batch: Batch<Change>) -> Fallible<Vec<()>> {
        let transaction = begin_without_fsync(&self.database)?;
        transaction.open_table(STAMP)?.insert((), batch.stamp.as_slice())?;
        let mut values = transaction.open_table(VALUES)?;
        for (_, change) in &batch.commands {
            match change {
                Change::Put { key, value } => values.insert(key.as_str(), value.as_str())?,
                Change::Delete { key } => values.remove(key.as_str())?,
            };
        }
        drop(values);
        transaction.commit()?;
        Ok(vec![(); batch.commands.len()])
    }

    fn sync(&mut self) -> Fallible {
        // A durable commit makes all earlier ones durable too.
        let mut transaction = self.database.begin_write()?;
        transaction.set_two_phase_commit(true);
        transaction.commit()?;
        let statistics = self.database.begin_write()?.stats()?;
        let used_bytes = statistics.allocated_pages() * statistics.page_size() as u64;
        self.free_bytes = self.file.metadata()?.len().saturating_sub(used_bytes);
        Ok(())
    }

    fn checkpoint(database: &Arc<Database>, directory: &Path) -> Fallible {
        let source = database.begin_read()?;
        let mut copy = Database::create(directory.join(FILE))?;
        let transaction = copy.begin_write()?;
        if let Some(stamp) = source.open_table(STAMP)?.get(())? {
            transaction.open_table(STAMP)?.insert((), stamp.value())?;
        }
        let mut values = transaction.open_table(VALUES)?;
        for row in source.open_table(VALUES)?.iter()? {
            let (key, value) = row?;
            values.insert(key.value(), value.value())?;
        }
        drop(values);
        transaction.commit()?;
        // The file has grown in large steps, and all of it would be sent.
        copy.compact(redb::CompactionMode::Balanced)?;
        Ok(())
    }

    /// A replica whose disk is nearly full still accepts deletions, so that a client can free space.
    fn may_grow(change: &Change) -> bool {
        matches!(change, Change::Put { .. })
    }

    fn reusable_bytes(&self) -> Fallible<u64> {
        Ok(self.free_bytes)
    }
}

/// A transaction that a crash may undo. The log still has its commands until the next `sync`.
fn begin_without_fsync(database: &Database) -> Fallible<WriteTransaction> {
    let mut transaction = database.begin_write()?;
    transaction.set_durability(Durability::None)?;
    Ok(transaction)
}
