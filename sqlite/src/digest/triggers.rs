//! The temporary triggers that report the changes which the update hook misses. SQLite runs them before the
//! application's triggers, so a `RAISE(IGNORE)` in those cannot skip ours.

use rusqlite::Connection;

use super::conflicts::{Index, allows_recursion};
use super::failures::{Failures, MAY_FAIL_FUNCTION, raise_witness};
use super::quoted;
use super::scratch::Scratch;
use super::table::Table;
use super::text::{may_mention, may_replace, targets};

/// Our triggers call this function with the index of their table, and then the key of a changed row. Without a key,
/// it notes the whole table.
pub(super) const NOTE_FUNCTION: &str = "quorate_note";
/// Tells our triggers whether the text of the running statement may choose `REPLACE`.
pub(super) const MAY_REPLACE_FUNCTION: &str = "quorate_may_replace";
/// The keywords that precede the table of an insert, and of an update.
const INSERTS: &[&str] = &["INTO"];
const UPDATES: &[&str] = &["UPDATE", "REPLACE", "ABORT", "FAIL", "IGNORE", "ROLLBACK"];

/// What the triggers of one table depend on in the rest of the schema.
#[derive(Default)]
pub(super) struct Schema {
    pub(super) failures: Failures,
    pub(super) is_recursive: bool,
    /// The SQL of all triggers of the application, if one of them may choose `REPLACE`. That choice also applies to
    /// the triggers that it fires.
    replacing_triggers: Vec<String>,
}

impl Schema {
    pub(super) fn read(connection: &Connection, tables: &[String]) -> rusqlite::Result<Self> {
        let failures = Failures::read(connection)?;
        let is_recursive = allows_recursion(connection, tables, failures.has_triggers)?;
        let mut query = connection.prepare("SELECT sql FROM sqlite_schema WHERE type = 'trigger'")?;
        let mut triggers: Vec<String> = query.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
        if !triggers.iter().any(|sql| may_replace(sql)) {
            triggers.clear();
        }
        Ok(Self { failures, is_recursive, replacing_triggers: triggers })
    }

    /// Whether a constraint or a trigger may choose `REPLACE` for `table`, whatever the running statement says. Of the
    /// triggers' statements, only those count that have one of the `keywords` before the table.
    fn may_replace_in(&self, table: &Table, keywords: &'static [&'static str]) -> bool {
        may_replace(table.sql())
            || self.replacing_triggers.iter().any(|sql| may_mention(targets(sql, keywords), table.name()))
    }

    /// Whether a failed statement may have removed a row of `table` before any of our triggers ran (see `failures.rs`).
    pub(super) fn may_fail_unnoticed(&self, table: &Table, statement_may_replace: bool) -> bool {
        self.failures.may_interrupt(table.name())
            && table.may_generate_from_rowid()
            && (statement_may_replace || self.may_replace_in(table, INSERTS))
    }

    /// Lets `table` report its changes under this `number`.
    pub(super) fn create_triggers(
        &self,
        connection: &Connection,
        table: &Table,
        number: usize,
        scratch: &Scratch,
    ) -> rusqlite::Result<()> {
        let triggers = Triggers { connection, schema: self, table, number, scratch };
        if !table.has_rowid() {
            triggers.create("inserted", "AFTER INSERT", "", &[triggers.note("new.")])?;
            triggers.create(
                "updated",
                "AFTER UPDATE",
                "",
                &[triggers.note("old."), triggers.note("new.")],
            )?;
            triggers.create("deleted", "AFTER DELETE", "", &[triggers.note("old.")])?;
        }
        if self.failures.has_triggers {
            triggers.create_witnesses()?;
        }
        if !table.has_usable_key() {
            return Ok(());
        }
        if table.has_rowid() {
            // If an update changes a rowid, the hook reports only the new one.
            let event = format!("AFTER UPDATE OF {}", table.rowid_names().join(", "));
            triggers.create("moved", &event, "", &[triggers.note("old.")])?;
        }
        triggers.create_for_replace()
    }
}

struct Triggers<'a> {
    connection: &'a Connection,
    schema: &'a Schema,
    table: &'a Table,
    number: usize,
    scratch: &'a Scratch,
}

impl Triggers<'_> {
    fn create(&self, name: &str, event: &str, condition: &str, body: &[String]) -> rusqlite::Result<()> {
        let mut body = body.join("; ");
        // For a `BEFORE UPDATE` trigger, SQLite computes the generated columns with nulls in place of the columns that
        // no trigger reads. That can fail, and with it a valid update, so we read them all.
        if event == "BEFORE UPDATE" && self.table.generated_columns().next().is_some() {
            body += &format!("; SELECT new.{}", self.table.written_columns().join(", new."));
        }
        self.connection.execute_batch(&format!(
            "CREATE TEMP TRIGGER quorate_{}_{name} {event} ON main.{} {condition} BEGIN {body}; END",
            self.number,
            quoted(self.table.name()),
        ))
    }

    fn note_key(&self, key: impl IntoIterator<Item = String>) -> String {
        let key: String = key.into_iter().map(|value| format!(", {value}")).collect();
        format!("SELECT {NOTE_FUNCTION}({}{key})", self.number)
    }

    fn note(&self, prefix: &str) -> String {
        self.note_key(self.table.key().iter().map(|column| format!("{prefix}{}", quoted(column))))
    }

    fn note_table(&self) -> String {
        self.note_key([])
    }

    /// Notes the key of the new row in a `BEFORE` trigger, where `REPLACE` has not yet stored defaults instead of nulls.
    fn note_coming_row(&self) -> rusqlite::Result<String> {
        let key = self.table.key().iter().map(|column| self.table.new_value(column, self.scratch));
        let key: Option<Vec<_>> = key.collect::<rusqlite::Result<_>>()?;
        Ok(key.map_or_else(|| self.note_table(), |key| self.note_key(key)))
    }

    /// Creates the triggers that show which rows a failed statement has kept (see `failures.rs`).
    fn create_witnesses(&self) -> rusqlite::Result<()> {
        let condition = format!("WHEN {MAY_FAIL_FUNCTION}()");
        let may_interrupt = self.schema.failures.may_interrupt(self.table.name());
        for event in ["INSERT", "UPDATE", "DELETE"] {
            let mut body = vec![raise_witness()];
            if may_interrupt && event != "INSERT" {
                body.push(self.note("old."));
            }
            if may_interrupt && event != "DELETE" {
                body.push(self.note_coming_row()?);
            }
            // An `AFTER INSERT` trigger still raises the witness in time. Whatever the statement has written before
            // this row has raised it already.
            let when =
                if event == "INSERT" && self.table.may_generate_from_rowid() { "AFTER" } else { "BEFORE" };
            self.create(&format!("witness_{event}"), &format!("{when} {event}"), &condition, &body)?;
        }
        Ok(())
    }

    /// Creates the triggers that note the rows which `REPLACE` removes (see `conflicts.rs`).
    fn create_for_replace(&self) -> rusqlite::Result<()> {
        let Self { connection, schema, table, scratch, .. } = *self;
        let indices = Index::all_of(connection, table)?;
        if indices.is_empty() || (schema.is_recursive && !table.has_rowid()) {
            return Ok(());
        }
        let condition = |keywords| {
            let is_always = schema.may_replace_in(table, keywords);
            if is_always { String::new() } else { format!("WHEN {MAY_REPLACE_FUNCTION}()") }
        };
        if schema.is_recursive {
            // `REPLACE` now runs the triggers for `DELETE`. A table without rowids has one already. The application
            // has no trigger, so no keyword matters.
            return self.create("deleted", "AFTER DELETE", &condition(&[]), &[self.note("old.")]);
        }
        let mut body = Vec::new();
        for index in &indices {
            // The key is unqualified, because for a table called `new`, `new.rowid` would mean the trigger's row.
            let lookup = index.lookup(connection, table, scratch)?;
            body.push(
                lookup.map_or_else(|| self.note_table(), |lookup| format!("{} {lookup}", self.note(""))),
            );
        }
        self.create("updating", "BEFORE UPDATE", &condition(UPDATES), &body)?;
        let condition = condition(INSERTS);
        if table.may_generate_from_rowid() {
            return self.create("inserting", "AFTER INSERT", &condition, &[self.note_table()]);
        }
        // Until the row is written, an automatic rowid is -1, so we cannot know what an expression will make of it.
        if let Some(rowid) =
            table.rowid_column().filter(|it| indices.iter().any(|index| index.may_compute_from(it)))
        {
            body.push(format!("{} WHERE new.{} = -1", self.note_table(), quoted(rowid)));
        }
        self.create("inserting", "BEFORE INSERT", &condition, &body)
    }
}
