//! The rows that the digest covers below `ALL_ROWS_LEVEL`. Nodes of release 0.1.4 choose the same ones.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use rusqlite::Connection;

use super::{Hash, quoted};
use crate::{Refusal, lock};

const SAMPLED_ROWS: usize = 64;

/// The rows that the current command has changed, limited to the `SAMPLED_ROWS` lowest by table and rowid.
/// Taking the lowest rather than the first makes the sample independent of the query plan.
#[derive(Clone, Default)]
pub(super) struct Sample(Arc<Mutex<SampledRows>>);

#[derive(Default)]
struct SampledRows {
    /// The names of the tables that the digest covers, sorted for binary search.
    tables: Vec<String>,
    /// For each table, the query that reads one of its rows by rowid.
    queries: Vec<String>,
    /// Each sampled row, as the index of its table in `tables` and its rowid.
    rows: BTreeSet<(usize, i64)>,
}

impl Sample {
    /// Replaces the list of tables. This also clears the sample, whose rows may belong to tables that no
    /// longer exist.
    pub(super) fn watch(&self, tables: Vec<String>) {
        let query_of =
            |table: &String| format!("SELECT * FROM {} AS quorate_row WHERE _rowid_ = ?", quoted(table));
        let queries = tables.iter().map(query_of).collect();
        *lock(&self.0) = SampledRows { tables, queries, rows: BTreeSet::new() };
    }

    pub(super) fn clear(&self) {
        lock(&self.0).rows.clear();
    }

    pub(super) fn note(&self, table: &str, rowid: i64) {
        let mut sample = lock(&self.0);
        let Ok(table) = sample.tables.binary_search_by(|name| name.as_str().cmp(table)) else { return };
        sample.rows.insert((table, rowid));
        if sample.rows.len() > SAMPLED_ROWS {
            sample.rows.pop_last();
        }
    }

    pub(super) fn add_to(&self, hash: &mut Hash, connection: &Connection) -> rusqlite::Result<()> {
        // A query does not call the update hook, so we may hold the lock meanwhile.
        let sample = lock(&self.0);
        for &(table, rowid) in &sample.rows {
            // Reading a row fails if one of its generated columns cannot be computed. That error is
            // deterministic, so returning it would stop every node. Skip the row, and fail only on a local
            // error such as bad I/O.
            if let Err(error) = add_row(hash, connection, &sample.queries[table], rowid)
                && Refusal::of_error(&error).is_none()
            {
                return Err(error);
            }
        }
        Ok(())
    }
}

fn add_row(hash: &mut Hash, connection: &Connection, query: &str, rowid: i64) -> rusqlite::Result<()> {
    hash.add(&rowid.to_le_bytes());
    let mut query = connection.prepare_cached(query)?;
    let mut rows = query.query([rowid])?;
    rows.next()?.map_or(Ok(()), |row| hash.add_row(row))
}
