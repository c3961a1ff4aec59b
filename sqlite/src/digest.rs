//! A running hash of the outcome of each command, and of a sample of the rows that it has changed.
//!
//! Nodes of different releases compare it, so its definition must never change.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::{Arc, Mutex};

use rusqlite::Connection;
use rusqlite::types::ValueRef;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::migration::last_number;
use crate::{Refusal, lock};

const SAMPLED_ROWS: usize = 64;

pub(crate) struct Digest {
    hash: Hash,
    /// The hash begins with the first migration. Before that, some nodes may run a predecessor.
    has_begun: bool,
    /// The query for one row of each table of the sample.
    queries: Vec<String>,
    sample: Sample,
}

impl Digest {
    pub(crate) fn load(connection: &Connection) -> rusqlite::Result<Self> {
        let stored: i64 = connection.query_row("SELECT digest FROM quorate_state", [], |row| row.get(0))?;
        let hash = Hash(stored.cast_unsigned());
        let mut digest = Self { hash, has_begun: false, queries: Vec::new(), sample: Sample::default() };
        digest.read_schema(connection)?;
        Ok(digest)
    }

    pub(crate) const fn value(&self) -> u64 {
        self.hash.0
    }

    pub(crate) fn sample(&self) -> Sample {
        self.sample.clone()
    }

    /// Forgets the writes of this package, such as the stamp. They depend on the bounds of batches.
    pub(crate) fn begin_command(&self) {
        lock(&self.sample.0).rows.clear();
    }

    /// Also empties the sample, whose tables may be gone.
    pub(crate) fn read_schema(&mut self, connection: &Connection) -> rusqlite::Result<()> {
        // The internal tables of FTS5 have the type `shadow`. Their format may differ between versions of SQLite.
        let query =
            "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = 'table' ORDER BY name";
        let tables: Vec<String> =
            connection.prepare(query)?.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
        let query_of = |table: &String| {
            format!("SELECT * FROM \"{}\" AS quorate_row WHERE _rowid_ = ?", table.replace('"', "\"\""))
        };
        self.queries = tables.iter().map(query_of).collect();
        self.has_begun = last_number(connection)? > 0;
        *lock(&self.sample.0) = Changes { tables, rows: BTreeSet::new() };
        Ok(())
    }

    pub(crate) fn add_command(
        &mut self,
        connection: &Connection,
        has_succeeded: bool,
    ) -> rusqlite::Result<()> {
        if !self.has_begun {
            return Ok(());
        }
        self.hash.add(&[has_succeeded.into()]);
        if !has_succeeded {
            return Ok(());
        }
        let rows = take(&mut lock(&self.sample.0).rows);
        for (table, rowid) in rows {
            // A generated column may fail for a row. It then fails at every node, and must stop none.
            if let Err(error) = self.add_row(connection, table, rowid)
                && Refusal::of_error(&error).is_none()
            {
                return Err(error);
            }
        }
        Ok(())
    }

    fn add_row(&mut self, connection: &Connection, table: usize, rowid: i64) -> rusqlite::Result<()> {
        self.hash.add(&rowid.to_le_bytes());
        let mut query = connection.prepare_cached(&self.queries[table])?;
        let mut rows = query.query([rowid])?;
        let Some(row) = rows.next()? else { return Ok(()) };
        for column in 0..row.as_ref().column_count() {
            self.hash.add_value(row.get_ref(column)?);
        }
        Ok(())
    }
}

struct Hash(u64);

impl Hash {
    fn add(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    fn add_value(&mut self, value: ValueRef<'_>) {
        let mut add = |kind: u8, bytes: &[u8]| {
            self.add(&[kind]);
            self.add(bytes);
        };
        match value {
            ValueRef::Null => add(b'n', &[]),
            ValueRef::Integer(number) => add(b'i', &number.to_le_bytes()),
            ValueRef::Real(number) => add(b'r', &number.to_le_bytes()),
            ValueRef::Text(bytes) => add(b't', bytes),
            ValueRef::Blob(bytes) => add(b'b', bytes),
        }
    }
}

/// The lowest changed rows of the current command. So the sample does not depend on the order of a query plan.
#[derive(Clone, Default)]
pub(crate) struct Sample(Arc<Mutex<Changes>>);

#[derive(Default)]
struct Changes {
    /// Sorted.
    tables: Vec<String>,
    /// The position in `tables`, and the rowid.
    rows: BTreeSet<(usize, i64)>,
}

impl Sample {
    pub(crate) fn note(&self, table: &str, rowid: i64) {
        let mut changes = lock(&self.0);
        let Ok(table) = changes.tables.binary_search_by(|name| name.as_str().cmp(table)) else { return };
        changes.rows.insert((table, rowid));
        if changes.rows.len() > SAMPLED_ROWS {
            changes.rows.pop_last();
        }
    }
}
