//! Finds the rows that a failed statement leaves behind.
//!
//! SQLite rolls a failed statement back, except under the conflict policy `FAIL`, and does not say which of the
//! two it has done. The digest must know, because the rows that a rolled-back statement had reached depend on the
//! query plan. A count of changes above zero proves that rows were kept, but that count omits the writes of
//! triggers. So for each row of a statement that may `FAIL`, a trigger of ours raises the *witness*: the
//! counter `syncs` in `quorate_state`, whose value means nothing otherwise. A rollback restores the witness
//! along with the rows.
//!
//! `FAIL` can also stop a statement between the change of a row and our `AFTER` trigger, because the actions of
//! foreign keys run in between, and a trigger of the child table may `RAISE(FAIL)`. So a parent table then notes
//! its keys before the change too. If that could fail an insert (see `Table::may_generate_from_rowid`), we read the
//! whole table after a statement that may have stopped in the middle of a `REPLACE`.
//!
//! Both cases need a trigger of the application, so a schema without any pays nothing for them.

use rusqlite::Connection;

use super::text::may_fail;
use crate::foreign_keys::pragma_rows;

/// Tells our triggers whether the running statement can end with `FAIL`.
pub(super) const MAY_FAIL_FUNCTION: &str = "quorate_may_fail";
/// Our triggers call this function with the witness, and store its result.
pub(super) const RAISE_FUNCTION: &str = "quorate_raise";

/// What the schema lets a statement do under `FAIL`.
#[derive(Default)]
pub(super) struct Failures {
    /// Whether the application has any trigger.
    pub(super) has_triggers: bool,
    /// Whether a constraint or a trigger may choose `FAIL`, so that any statement can end with it.
    pub(super) schema_may_fail: bool,
    /// The tables that a foreign key refers to. Empty unless a trigger may `RAISE(FAIL)`.
    parents: Vec<String>,
}

impl Failures {
    pub(super) fn read(connection: &Connection) -> rusqlite::Result<Self> {
        let mut failures = Self::default();
        let mut may_raise = false;
        // A view can contain `RAISE` too, for the triggers that select from it.
        let mut query = connection.prepare("SELECT type, sql FROM sqlite_schema WHERE type != 'index'")?;
        for object in query.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))? {
            let (kind, sql): (String, String) = object?;
            let chooses_fail = may_fail(&sql);
            failures.has_triggers |= kind == "trigger";
            failures.schema_may_fail |= chooses_fail;
            may_raise |= chooses_fail && kind != "table";
        }
        if may_raise {
            let query = "SELECT name FROM sqlite_schema WHERE type = 'table'";
            for table in connection.prepare(query)?.query_map([], |row| row.get::<_, String>(0))? {
                let parents = pragma_rows(connection, "foreign_key_list", &table?, |row| row.get("table"))?;
                failures.parents.extend(parents);
            }
        }
        Ok(failures)
    }

    /// Whether a statement can stop after it has changed a row of `table`, but before our `AFTER` trigger.
    pub(super) fn may_interrupt(&self, table: &str) -> bool {
        self.parents.iter().any(|parent| parent.eq_ignore_ascii_case(table))
    }
}

/// The statement with which a trigger raises the witness.
pub(super) fn raise_witness() -> String {
    format!("UPDATE quorate_state SET syncs = {RAISE_FUNCTION}(syncs)")
}

pub(super) fn read_witness(connection: &Connection) -> rusqlite::Result<i64> {
    connection.prepare_cached("SELECT syncs FROM quorate_state")?.query_row([], |row| row.get(0))
}
