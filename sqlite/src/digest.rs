//! The digest, with which nodes detect that their databases have diverged. It is a running hash over whether
//! each command succeeded, and over the rows that it changed, as they are at the end of the command.
//!
//! Nodes that run different releases compare their digests, and a node that differs from a majority stops
//! answering. So the way the digest is computed may change only with the cluster's level:
//!
//! | level | rows | file |
//! |---|---|---|
//! | below `ALL_ROWS_LEVEL` | up to 64 rows of tables that have rowids, and none after a migration | `sample.rs` |
//! | from `ALL_ROWS_LEVEL` on | all | `all_rows.rs` |

mod all_rows;
mod conflicts;
mod failures;
mod keys;
mod sample;
mod scratch;
mod table;
mod text;
mod triggers;

use rusqlite::Connection;
use rusqlite::types::ValueRef;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use self::all_rows::AllRows;
use self::sample::Sample;
use crate::migration::last_number;

pub(crate) const ALL_ROWS_LEVEL: u32 = 3;

pub(crate) struct Digest {
    hash: Hash,
    /// Whether a migration has run. Commands are hashed only from then on, because before that some nodes may
    /// still run a `Predecessor`, which computes no digest.
    has_begun: bool,
    covers_all_rows: bool,
    sample: Sample,
    all_rows: AllRows,
}

impl Digest {
    pub(crate) fn load(connection: &Connection, has_predecessor: bool) -> rusqlite::Result<Self> {
        let stored: i64 = connection.query_row("SELECT digest FROM quorate_state", [], |row| row.get(0))?;
        let mut digest = Self {
            hash: Hash(stored.cast_unsigned()),
            has_begun: false,
            covers_all_rows: false,
            sample: Sample::default(),
            all_rows: AllRows::install(connection, has_predecessor)?,
        };
        digest.read_schema(connection)?;
        Ok(digest)
    }

    pub(crate) const fn value(&self) -> u64 {
        self.hash.0
    }

    pub(crate) const fn covers_all_rows(&self) -> bool {
        self.covers_all_rows
    }

    /// The observer that a command must tell about its statements and its migrations. There is none
    /// below `ALL_ROWS_LEVEL`.
    pub(crate) fn all_rows(&self) -> Option<&AllRows> {
        self.covers_all_rows.then_some(&self.all_rows)
    }

    /// The function that SQLite's update hook must call with the table and the rowid of each changed row.
    pub(crate) fn observer(&self) -> impl Fn(&str, i64) + Send + use<> {
        let sample = self.sample.clone();
        let all_rows = self.all_rows.clone();
        move |table, rowid| {
            sample.note(table, rowid);
            all_rows.note_rowid(table, rowid);
        }
    }

    pub(crate) fn set_covers_all_rows(
        &mut self,
        connection: &Connection,
        value: bool,
    ) -> rusqlite::Result<()> {
        self.covers_all_rows = value;
        self.read_schema(connection)
    }

    /// Forgets the rows that were noted so far. They may include our own writes, such as the stamp, which must
    /// not be hashed, because nodes split the log into batches differently.
    pub(crate) fn begin_command(&self) {
        self.sample.clear();
        self.all_rows.clear();
    }

    pub(crate) fn end_command(
        &mut self,
        connection: &Connection,
        has_succeeded: bool,
        has_migrated: bool,
    ) -> rusqlite::Result<()> {
        // This comes first, because the noted keys refer to the list of tables that `read_schema` replaces.
        let sum = self.all_rows().filter(|_| has_succeeded).map(|rows| rows.sum(connection)).transpose()?;
        if has_migrated {
            self.read_schema(connection)?;
        }
        if !self.has_begun {
            return Ok(());
        }
        self.hash.add(&[has_succeeded.into()]);
        match sum {
            Some(sum) => self.hash.add(&sum.to_le_bytes()),
            None if has_succeeded => self.sample.add_to(&mut self.hash, connection)?,
            None => {}
        }
        Ok(())
    }

    /// Lets the observer of the active level watch the current tables, and the other one none.
    fn read_schema(&mut self, connection: &Connection) -> rusqlite::Result<()> {
        self.has_begun = last_number(connection)? > 0;
        self.sample.watch(if self.covers_all_rows { Vec::new() } else { table_names(connection)? });
        self.all_rows.unwatch(connection)?;
        if self.covers_all_rows && self.has_begun {
            self.all_rows.watch(connection)?;
        }
        Ok(())
    }
}

/// The names of the ordinary tables, sorted for binary search. Selecting `type = 'table'` leaves out the
/// internal (`shadow`) tables of FTS5 and R-tree, whose format may differ between versions of SQLite.
fn table_names(connection: &Connection) -> rusqlite::Result<Vec<String>> {
    let query = "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = 'table' ORDER BY name";
    connection.prepare(query)?.query_map([], |row| row.get(0))?.collect()
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

#[derive(Clone, Copy)]
struct Hash(u64);

impl Hash {
    fn add(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    fn add_row(&mut self, row: &rusqlite::Row<'_>) -> rusqlite::Result<()> {
        for column in 0..row.as_ref().column_count() {
            self.add_value(row.get_ref(column)?);
        }
        Ok(())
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
