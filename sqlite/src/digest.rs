//! The digest, with which nodes detect that their databases have diverged. It is a running hash over whether
//! each command succeeded, and over a sample of the rows that it changed.
//!
//! Nodes that run different releases compare their digests, so the way it is computed must never change.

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
    /// Whether a migration has run. Commands are hashed only from then on, because before that some nodes may
    /// still run a `Predecessor`, which computes no digest.
    has_begun: bool,
    /// For each table in `Changes::tables`, the query that reads one of its rows by rowid.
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

    /// Clears the sample before a command. It may hold our own writes, such as the stamp, which must not be
    /// hashed, because nodes split the log into batches differently.
    pub(crate) fn begin_command(&self) {
        lock(&self.sample.0).rows.clear();
    }

    /// Reloads the list of tables, at startup and after a migration. This also clears the sample, whose rows
    /// may belong to tables that no longer exist.
    pub(crate) fn read_schema(&mut self, connection: &Connection) -> rusqlite::Result<()> {
        // Selecting `type = 'table'` leaves out the internal (`shadow`) tables of FTS5, whose format may
        // differ between versions of SQLite.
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
            // Reading a row fails if one of its generated columns cannot be computed. That error is
            // deterministic, so returning it would stop every node. Skip the row, and fail only on a local
            // error such as bad I/O.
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

/// The rows that the current command has changed, limited to the `SAMPLED_ROWS` lowest by table and rowid.
/// Taking the lowest rather than the first makes the sample independent of the query plan.
#[derive(Clone, Default)]
pub(crate) struct Sample(Arc<Mutex<Changes>>);

#[derive(Default)]
struct Changes {
    /// The names of the tables that the digest covers, sorted for binary search.
    tables: Vec<String>,
    /// Each sampled row, as the index of its table in `tables` and its rowid.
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
