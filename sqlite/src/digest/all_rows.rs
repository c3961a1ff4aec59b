//! Finds every row that a command changes, for the digest from `ALL_ROWS_LEVEL` on.
//!
//! While the command runs, we note only the key of each changed row. At its end, we read each of these rows
//! once, and add up their hashes. The sum therefore depends neither on the order in which a query plan visits
//! the rows, nor on the values that a row had in between.
//!
//! SQLite's update hook reports rowids. It is not called for `WITHOUT ROWID` tables, so those get temporary
//! triggers, which report the primary key. Other triggers report the former rowid of a row whose rowid changes,
//! and the rows that `REPLACE` removes (`triggers.rs`). The pre-update hook would report all of these, but
//! `rusqlite` offers it only through bindgen, so every user would need libclang to build this package.
//!
//! `failures.rs` covers the statements that fail, but keep some of their changes.

use std::sync::{Arc, Mutex};

use rusqlite::Connection;
use rusqlite::functions::FunctionFlags;
use rusqlite::types::{Null, ValueRef};

use super::failures::{MAY_FAIL_FUNCTION, RAISE_FUNCTION, read_witness};
use super::keys::Keys;
use super::scratch::Scratch;
use super::table::Table;
use super::text::{may_fail, may_replace};
use super::triggers::{MAY_REPLACE_FUNCTION, NOTE_FUNCTION, Schema};
use super::{quoted, table_names};
use crate::lock;

/// The state that the writer shares with its update hook and with the functions that our triggers call. A
/// query calls none of them, so we may hold the lock while we read rows.
#[derive(Clone)]
pub(crate) struct AllRows {
    changes: Arc<Mutex<Changes>>,
    scratch: Scratch,
    has_predecessor: bool,
}

#[derive(Default)]
struct Changes {
    /// The tables that we watch, sorted by name. A key names its table by the index in this list.
    tables: Vec<Table>,
    keys: Keys,
    /// The sum over the rows of this command that we have already read.
    sum: u64,
    schema: Schema,
    statement_may_replace: bool,
    statement_may_fail: bool,
    /// The witness (see `failures.rs`) from before the running statement, if that statement has raised it.
    former_witness: Option<i64>,
}

impl AllRows {
    pub(super) fn install(connection: &Connection, has_predecessor: bool) -> rusqlite::Result<Self> {
        const ANY_COUNT: i32 = -1;
        let changes = Arc::<Mutex<Changes>>::default();
        let shared = Arc::clone(&changes);
        let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
        connection.create_scalar_function(NOTE_FUNCTION, ANY_COUNT, flags, move |arguments| {
            let table = arguments.get::<u32>(0)? as usize;
            lock(&shared).keys.push(table, (1..arguments.len()).map(|index| arguments.get_raw(index)));
            Ok(Null)
        })?;
        let shared = Arc::clone(&changes);
        connection.create_scalar_function(MAY_REPLACE_FUNCTION, 0, flags, move |_| {
            Ok(lock(&shared).statement_may_replace)
        })?;
        let shared = Arc::clone(&changes);
        connection.create_scalar_function(MAY_FAIL_FUNCTION, 0, flags, move |_| {
            Ok(lock(&shared).statement_may_fail)
        })?;
        let shared = Arc::clone(&changes);
        connection.create_scalar_function(RAISE_FUNCTION, 1, flags, move |arguments| {
            let former = *lock(&shared).former_witness.get_or_insert(arguments.get(0)?);
            Ok(former.wrapping_add(1))
        })?;
        Ok(Self { changes, scratch: Scratch::install(connection, flags)?, has_predecessor })
    }

    /// Begins to watch the current tables. Call `unwatch` first.
    pub(super) fn watch(&self, connection: &Connection) -> rusqlite::Result<()> {
        // The stamp of a `Predecessor` depends on how the node splits the log into batches.
        let is_internal = |name: &str| {
            name.starts_with("sqlite_")
                || name.starts_with("quorate_")
                || (self.has_predecessor && name.eq_ignore_ascii_case("stamp"))
        };
        let names = table_names(connection)?;
        let schema = Schema::read(connection, &names)?;
        connection.pragma_update(None, "recursive_triggers", schema.is_recursive)?;
        let mut tables = Vec::new();
        for name in names.into_iter().filter(|name| !is_internal(name)) {
            let table = Table::read(connection, name)?;
            schema.create_triggers(connection, &table, tables.len(), &self.scratch)?;
            tables.push(table);
        }
        let mut changes = lock(&self.changes);
        changes.tables = tables;
        changes.schema = schema;
        Ok(())
    }

    pub(super) fn unwatch(&self, connection: &Connection) -> rusqlite::Result<()> {
        lock(&self.changes).tables.clear();
        self.scratch.clear();
        // A migration may create a trigger and fire it, which must not recurse.
        connection.pragma_update(None, "recursive_triggers", false)?;
        // Ask SQLite which triggers exist, because rolling back a migration restores those that we dropped.
        // The guards let the application create none.
        let query = "SELECT name FROM sqlite_temp_schema WHERE type = 'trigger'";
        let triggers: Vec<String> =
            connection.prepare(query)?.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
        for trigger in triggers {
            connection.execute_batch(&format!("DROP TRIGGER temp.{}", quoted(&trigger)))?;
        }
        Ok(())
    }

    pub(super) fn clear(&self) {
        let mut changes = lock(&self.changes);
        changes.keys = Keys::default();
        changes.sum = 0;
    }

    pub(super) fn note_rowid(&self, table: &str, rowid: i64) {
        let mut changes = lock(&self.changes);
        let Ok(table) = changes.tables.binary_search_by(|it| it.name().cmp(table)) else { return };
        let key = changes.tables[table].has_usable_key().then_some(ValueRef::Integer(rowid));
        changes.keys.push(table, key);
    }

    /// Returns how many changes we have noted, for [`end_failed_statement`](Self::end_failed_statement).
    pub(crate) fn begin_statement(&self, sql: &str) -> usize {
        let mut changes = lock(&self.changes);
        changes.statement_may_replace = may_replace(sql);
        changes.statement_may_fail = changes.schema.failures.schema_may_fail || may_fail(sql);
        changes.former_witness = None;
        changes.keys.len()
    }

    /// Forgets the changes since `position` if SQLite has rolled the statement back (see `failures.rs`).
    pub(crate) fn end_failed_statement(
        &self,
        connection: &Connection,
        position: usize,
    ) -> rusqlite::Result<()> {
        let mut changes = lock(&self.changes);
        let is_rolled_back = match changes.former_witness {
            Some(former) => read_witness(connection)? == former,
            None => connection.changes() == 0,
        };
        if is_rolled_back {
            changes.keys.truncate(position);
            return Ok(());
        }
        let Changes { tables, keys, schema, statement_may_replace, .. } = &mut *changes;
        for (index, table) in tables.iter().enumerate() {
            if schema.may_fail_unnoticed(table, *statement_may_replace) {
                keys.push(index, []);
            }
        }
        Ok(())
    }

    /// Reads the rows that have changed so far, because the migration may rename or drop their tables. We watch
    /// nothing during the migration, where our triggers would get in the way of `ALTER TABLE`.
    pub(crate) fn begin_migration(&self, connection: &Connection) -> rusqlite::Result<()> {
        self.sum(connection)?;
        self.unwatch(connection)
    }

    /// Reads all rows of the tables that the migration may have filled or changed, and watches the new schema.
    pub(crate) fn end_migration(
        &self,
        connection: &Connection,
        is_written: impl Fn(&str) -> bool,
    ) -> rusqlite::Result<()> {
        self.watch(connection)?;
        let Changes { tables, sum, .. } = &mut *lock(&self.changes);
        for table in tables.iter().filter(|table| is_written(table.name())) {
            *sum = sum.wrapping_add(table.hash_all_rows(connection)?);
        }
        Ok(())
    }

    /// Reads the rows whose keys we have noted, and returns the sum of the command so far.
    pub(super) fn sum(&self, connection: &Connection) -> rusqlite::Result<u64> {
        let Changes { tables, keys, sum, .. } = &mut *lock(&self.changes);
        std::mem::take(keys).for_each_distinct(|table, key| {
            *sum = sum.wrapping_add(tables[table].hash_row(connection, key)?);
            Ok(())
        })?;
        Ok(*sum)
    }
}
