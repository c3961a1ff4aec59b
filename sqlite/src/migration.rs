//! Schema migrations. A migration's SQL text is part of a command in the log, so every node makes the same
//! change at the same entry.

use std::mem::take;

use rusqlite::config::DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY;
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::{Batch, Connection, OptionalExtension};

use crate::foreign_keys::{CleanTables, Effects, Shape};
use crate::guards::{Guards, Scope, check_trigger};
use crate::{Refusal, RefusalKind, Sql};

impl Sql<'_> {
    /// Executes the statements of migration `number`, unless it has run before. Numbers begin at 1.
    ///
    /// Take both arguments from the command, so that a node of an earlier release executes the same text.
    /// [`migrate`](crate::migrate) submits such commands.
    ///
    /// Foreign keys are off meanwhile, and are checked at the end. So you can create a table, fill it, drop
    /// the old one and rename the new one, and the rows of other tables stay. For the same reason, a deletion
    /// does not cascade here.
    ///
    /// A dropped table loses its indices, its triggers and its `AUTOINCREMENT` counter in `sqlite_sequence`, so restore those. The renaming
    /// fails while a view or another table's trigger names the dropped table: drop those first, and create them again.
    ///
    /// # Cost
    /// The digest reads all rows of each table that the migration creates, writes or renames.
    ///
    /// Checking a table's foreign keys reads all of its rows. A table is skipped if the migration changes
    /// neither it nor a table that it refers to. A new index, or a new column without a key, does not count
    /// as a change.
    ///
    /// All tables are checked in the first migration, with a [`Predecessor`](crate::Predecessor), after any
    /// `ALTER TABLE` other than `ADD COLUMN`, and after a virtual table is created or dropped. They are also
    /// all checked if the schema has one of the following, because we then cannot rule out that SQLite has
    /// let an ordinary command violate a foreign key:
    ///
    /// - A key whose column has another type affinity than the parent column. An untyped column may refer to
    ///   an `INTEGER PRIMARY KEY`, though.
    /// - A key on a `REAL`, `ANY` or generated column, or a parent key with a collation.
    /// - An `ON DELETE` action or a `BEFORE` trigger whose writes can lead back to the table where it
    ///   began. Examples are a table that refers to itself with `ON DELETE CASCADE` or `SET NULL`, and a
    ///   child table with such an action and a trigger that updates a counter in its parent.
    ///
    /// # Errors
    /// As [`execute`](Self::execute). Also if an earlier number is missing, or if this one has run with another text. Each error
    /// refuses the whole command, and leaves the number free. If a statement fails, the refusal has its number in `text`, from 1.
    pub fn migrate(&mut self, number: u32, text: &str) -> Result<(), Refusal> {
        self.migrate_once(number, text).map_err(|refusal| self.end(refusal))
    }

    fn migrate_once(&mut self, number: u32, text: &str) -> Result<(), Refusal> {
        let Self { connection, guards, all_rows, .. } = *self;
        let misfit =
            |problem: &str| Refusal::of_kind(RefusalKind::Migration, format!("migration {number} {problem}"));
        if self.judged(|| has_run(connection, number, text))? {
            return Ok(());
        }
        let next = self.judged(|| last_number(connection))?.saturating_add(1);
        if (1..next).contains(&number) {
            return Err(misfit("has run with another text: restore that text, and add a new migration"));
        }
        if number != next {
            return Err(misfit(&format!("is out of order: submit migration {next} first")));
        }

        let old_tables = self.judged(|| tables(connection))?;
        let clean = if number == 1 || self.has_predecessor {
            CleanTables::default()
        } else {
            self.judged(|| CleanTables::read(connection, &old_tables))?
        };

        self.has_migrated = true;
        if let Some(all_rows) = all_rows {
            self.judged(|| all_rows.begin_migration(connection))?;
        }
        let mut failed_statement = None;
        let executed = self.guarded(Scope::Migration, text, || {
            // Turn off foreign keys through the C API, because `PRAGMA foreign_keys` has no effect inside a
            // transaction.
            connection.set_db_config(SQLITE_DBCONFIG_ENABLE_FKEY, false)?;
            let executed = execute_all(connection, guards, text, &mut failed_statement);
            connection.set_db_config(SQLITE_DBCONFIG_ENABLE_FKEY, true)?;
            executed
        });
        // Take the effects even after an error, or they would count for the next migration.
        let mut effects = guards.with_effects(take);
        executed.map_err(|refusal| self.name_statement(refusal, failed_statement))?;
        self.has_dropped_virtual_table |= effects.has_dropped_virtual_table;
        connection.flush_prepared_statement_cache();
        self.judged(|| effects.inspect_new_indices(connection))?;
        for table in self.judged(|| tables(connection))? {
            if !clean.is_still_clean(&table, &effects) {
                self.check_foreign_keys(&table)?;
            }
            self.judged(|| evaluate_defaults(connection, &table))?;
        }
        for trigger in self.judged(|| triggers(connection))? {
            check_trigger(&trigger)?;
        }
        if let Some(all_rows) = all_rows {
            let is_new = |table: &str| old_tables.binary_search_by(|old| old.as_str().cmp(table)).is_err();
            self.judged(|| {
                all_rows.end_migration(connection, |table| is_new(table) || effects.has_written(table))
            })?;
        }
        self.judged(|| connection.execute("INSERT INTO quorate_migration VALUES (?, ?)", (number, text)))
            .map(drop)
    }

    fn check_foreign_keys(&mut self, table: &str) -> Result<(), Refusal> {
        let connection = self.connection;
        let query = "SELECT min(parent) FROM pragma_foreign_key_check(?)";
        let parent: Option<String> =
            self.judged(|| connection.query_row(query, [table], |row| row.get(0)))?;
        let Some(parent) = parent else { return Ok(()) };
        let remedy = if self.judged(|| connection.table_exists(None, parent.as_str()))? {
            "update or delete it in the migration"
        } else {
            "that table is missing. Keys follow a renamed table, so to rebuild one, rename only the new table"
        };
        let message = format!("a row of {table} lacks its FOREIGN KEY in {parent}: {remedy}");
        Err(Refusal::of_kind(RefusalKind::Constraint, message))
    }
}

/// The number of the latest migration that has run, or 0 if none has.
pub(crate) fn last_number(connection: &Connection) -> rusqlite::Result<u32> {
    connection.query_row("SELECT coalesce(max(number), 0) FROM quorate_migration", [], |row| row.get(0))
}

pub(crate) fn has_run(connection: &Connection, number: u32, text: &str) -> rusqlite::Result<bool> {
    let query = "SELECT text FROM quorate_migration WHERE number = ?";
    let stored: Option<String> = connection.query_row(query, [number], |row| row.get(0)).optional()?;
    // Compare line by line, ignoring line endings. A checkout on Windows may have converted those in a
    // migration that is included from a file.
    Ok(stored.is_some_and(|stored| stored.lines().eq(text.lines())))
}

/// Executes the statements of `text`. If one of them fails or violates a rule, `current` keeps its number,
/// from 1.
fn execute_all(
    connection: &Connection,
    guards: &Guards,
    text: &str,
    current: &mut Option<usize>,
) -> rusqlite::Result<()> {
    let mut statements = Batch::new(connection, text);
    for number in 1.. {
        *current = Some(number);
        let Some(mut statement) = statements.next()? else { break };
        let altered = guards.with_effects(Effects::take_altered_table);
        let before = altered.as_ref().map(|table| Shape::read(connection, table)).transpose()?;
        let mut rows = statement.query([])?;
        while rows.next()?.is_some() {}
        if let Some((table, before)) = altered.zip(before) {
            let after = Shape::read(connection, &table)?;
            guards.with_effects(|effects| effects.note_alteration(&table, before, after));
        }
        // The migration will be refused, so stop here. After a rowid that is too high, a later statement
        // could make SQLite report a full disk and roll back the transaction, which would stop every node.
        if guards.has_violation() {
            return Ok(());
        }
    }
    *current = None;
    Ok(())
}

/// The names of all ordinary tables. They are sorted, so that if several violate a rule, every node reports
/// the same one.
fn tables(connection: &Connection) -> rusqlite::Result<Vec<String>> {
    let query = "SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage > 0 ORDER BY name";
    connection.prepare(query)?.query_map([], |row| row.get(0))?.collect()
}

fn triggers(connection: &Connection) -> rusqlite::Result<Vec<String>> {
    let query = "SELECT sql FROM sqlite_schema WHERE type = 'trigger' ORDER BY name";
    connection.prepare(query)?.query_map([], |row| row.get(0))?.collect()
}

/// Evaluates each column default of `table` that calls a function, so that the guards refuse the migration if
/// it is something like `(datetime('now'))`. Otherwise the migration would succeed, and later inserts would
/// be refused.
fn evaluate_defaults(connection: &Connection, table: &str) -> rusqlite::Result<()> {
    let mut defaults =
        connection.prepare("SELECT dflt_value FROM pragma_table_info(?) WHERE dflt_value LIKE '%(%'")?;
    for default in defaults.query_map([table], |row| row.get::<_, String>(0))? {
        connection.query_row(&format!("SELECT {}", default?), [], |_| Ok(()))?;
    }
    Ok(())
}
