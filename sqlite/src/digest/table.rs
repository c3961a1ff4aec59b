//! How the digest learns of a change in one table, and how it reads the changed row.

use rusqlite::types::ValueRef;
use rusqlite::{Connection, params_from_iter};

use super::failures::{Failures, MAY_FAIL_FUNCTION, raise_witness};
use super::{Hash, conflicts, quoted};
use crate::foreign_keys::pragma_rows;
use crate::guards::tokens;

/// Our triggers call this function with the index of their table, and then the key of a changed row.
pub(super) const NOTE_FUNCTION: &str = "quorate_note";
/// Tells our triggers whether the running statement can remove rows by `REPLACE`.
pub(super) const MAY_REPLACE_FUNCTION: &str = "quorate_may_replace";
/// A column may have any of these names, and then hides the rowid.
const ROWID_NAMES: [&str; 3] = ["_rowid_", "rowid", "oid"];
/// SQLite limits the arguments of a function, and the depth of an expression. This is far below both limits.
const MAX_KEY_COLUMNS: usize = 100;
/// The value of `hidden` in `PRAGMA table_xinfo` for a generated column that is not stored.
const VIRTUAL_COLUMN: u32 = 2;

pub(super) struct Table {
    name: String,
    has_rowid: bool,
    columns: Vec<Column>,
    /// The quoted columns that identify a row. It is empty if we cannot look a row up, because columns hide the
    /// rowid or the primary key is too wide. We then read the whole table whenever it changes.
    key: Vec<String>,
    select_all: String,
    select_by_key: String,
}

struct Column {
    name: String,
    /// The SQL of the default of a `NOT NULL` column, which `REPLACE` stores instead of a null.
    replacement_for_null: Option<String>,
    is_in_primary_key: bool,
    is_integer: bool,
    is_virtual: bool,
}

impl Table {
    pub(super) fn read(connection: &Connection, name: String) -> rusqlite::Result<Self> {
        let columns = pragma_rows(connection, "table_xinfo", &name, |row| {
            let default: Option<String> = if row.get("notnull")? { row.get("dflt_value")? } else { None };
            // The text may end with a comment. It may also be an unquoted word, which is a string only in the
            // definition of a column, and which we therefore cannot use.
            let mut default = default.map(|text| format!("({text}\n)"));
            if let Some(sql) = &default
                && !conflicts::compiles(connection, &format!("SELECT {sql}"))?
            {
                default = None;
            }
            Ok(Column {
                name: row.get("name")?,
                replacement_for_null: default,
                is_in_primary_key: row.get("pk")?,
                // The name of a type may be invalid UTF-8.
                is_integer: row.get_ref("type")?.as_bytes()?.eq_ignore_ascii_case(b"INTEGER"),
                is_virtual: row.get::<_, u32>("hidden")? == VIRTUAL_COLUMN,
            })
        })?;
        // Given a table, this pragma describes the primary key of a `WITHOUT ROWID` table, and nothing for others.
        let primary_key = pragma_rows(connection, "index_xinfo", &name, |row| {
            row.get::<_, bool>("key")?.then(|| Ok((row.get("name")?, row.get("coll")?))).transpose()
        })?;
        let mut key: Vec<(String, String)> = primary_key.into_iter().flatten().collect();
        let has_rowid = key.is_empty();
        if has_rowid {
            let is_free = |alias: &&str| !columns.iter().any(|it| it.name.eq_ignore_ascii_case(alias));
            key.extend(
                ROWID_NAMES.into_iter().find(is_free).map(|alias| (alias.to_owned(), "BINARY".to_owned())),
            );
        } else if key.len() > MAX_KEY_COLUMNS {
            key.clear();
        }

        // Virtual columns follow from the others, and computing one can fail.
        let stored = columns.iter().filter(|column| !column.is_virtual);
        let stored: Vec<_> = stored.map(|it| format!("quorate_row.{}", quoted(&it.name))).collect();
        let select_all = format!("SELECT {} FROM main.{} AS quorate_row", stored.join(", "), quoted(&name));
        // The key may have another collation than its column, and only the key's lets SQLite use the index.
        let condition = |(column, collation): &(String, String)| {
            format!("quorate_row.{} = ? COLLATE {}", quoted(column), quoted(collation))
        };
        let conditions: Vec<_> = key.iter().map(condition).collect();
        let select_by_key = format!("{select_all} WHERE {}", conditions.join(" AND "));
        let key = key.iter().map(|(column, _)| quoted(column)).collect();
        Ok(Self { name, has_rowid, columns, key, select_all, select_by_key })
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) const fn has_usable_key(&self) -> bool {
        !self.key.is_empty()
    }

    /// Lets the table report, under the number `index`, the changes that the update hook misses. SQLite runs
    /// temporary triggers before the application's, so a `RAISE(IGNORE)` in those cannot skip ours.
    pub(super) fn create_triggers(
        &self,
        connection: &Connection,
        index: usize,
        failures: &Failures,
        is_recursive: bool,
    ) -> rusqlite::Result<()> {
        let table = quoted(&self.name);
        let note = |prefix: &str| {
            let key: String = self.key.iter().map(|column| format!(", {prefix}{column}")).collect();
            format!("SELECT {NOTE_FUNCTION}({index}{key})")
        };
        let create = |name: &str, event: &str, condition: &str, body: &[String]| {
            connection.execute_batch(&format!(
                "CREATE TEMP TRIGGER quorate_{index}_{name} {event} ON main.{table} {condition} BEGIN {}; END",
                body.join("; ")
            ))
        };
        if !self.has_rowid {
            create("inserted", "AFTER INSERT", "", &[note("new.")])?;
            create("updated", "AFTER UPDATE", "", &[note("old."), note("new.")])?;
            create("deleted", "AFTER DELETE", "", &[note("old.")])?;
        }
        let allows_before_insert = !self.may_compute_from_rowid(connection)?;
        if failures.has_triggers {
            let condition = format!("WHEN {MAY_FAIL_FUNCTION}()");
            for (event, rows) in
                [("INSERT", &["new."][..]), ("UPDATE", &["old.", "new."]), ("DELETE", &["old."])]
            {
                let mut body = vec![raise_witness()];
                if failures.may_interrupt(&self.name) {
                    body.extend(rows.iter().copied().map(note));
                }
                // An `AFTER INSERT` trigger still raises the witness in time. Whatever the statement has written before
                // this row has raised it already.
                let when = if event == "INSERT" && !allows_before_insert { "AFTER" } else { "BEFORE" };
                create(&format!("witness_{event}"), &format!("{when} {event}"), &condition, &body)?;
            }
        }
        if !self.has_usable_key() {
            return Ok(());
        }
        if self.has_rowid {
            // If an update changes a rowid, the hook reports only the new one.
            let primary_key =
                self.columns.iter().filter(|it| it.is_in_primary_key).map(|it| it.name.as_str());
            let names: Vec<_> = primary_key.take(1).chain(ROWID_NAMES).map(quoted).collect();
            create("moved", &format!("AFTER UPDATE OF {}", names.join(", ")), "", &[note("old.")])?;
        }
        let indices = conflicts::unique_indices(connection, &self.name, self.has_rowid)?;
        let condition = format!("WHEN {MAY_REPLACE_FUNCTION}()");
        if is_recursive {
            // `REPLACE` now runs the triggers for `DELETE`. A table without rowids has one already.
            if self.has_rowid && !indices.is_empty() {
                create("deleted", "AFTER DELETE", &condition, &[note("old.")])?;
            }
            return Ok(());
        }
        let mut body = Vec::new();
        for index in indices {
            let lookup = conflicts::lookup(connection, &self.name, &index, |column| self.new_value(column))?;
            // The key is unqualified, because for a table called `new`, `new.rowid` would mean the trigger's row.
            body.extend(lookup.map(|lookup| format!("{} {lookup}", note(""))));
        }
        if !body.is_empty() {
            if allows_before_insert {
                create("inserting", "BEFORE INSERT", &condition, &body)?;
            }
            create("updating", "BEFORE UPDATE", &condition, &body)?;
        }
        Ok(())
    }

    /// Whether a generated column may use the column that holds the rowid. For a `BEFORE INSERT` trigger, SQLite
    /// computes such a column while an automatic rowid is still -1. That can fail, and with it a valid insert.
    fn may_compute_from_rowid(&self, connection: &Connection) -> rusqlite::Result<bool> {
        let alias = self.columns.iter().find(|it| self.has_rowid && it.is_in_primary_key && it.is_integer);
        let Some(alias) = alias else { return Ok(false) };
        let query = "SELECT sql FROM sqlite_schema WHERE type = 'table' AND name = ?";
        let sql: String = connection.query_row(query, [&self.name], |row| row.get(0))?;
        // `tokens` splits a name at a quote that it contains, so we look only for the part before that quote.
        let name = alias.name.split(['"', '`']).next().unwrap_or_default();
        Ok(generating_tokens(&sql).any(|token| {
            let unquoted =
                token.strip_prefix(['"', '`', '[']).and_then(|it| it.strip_suffix(['"', '`', ']']));
            unquoted.unwrap_or(token).split(['"', '`']).next().is_some_and(|it| it.eq_ignore_ascii_case(name))
        }))
    }

    /// The SQL with which a `BEFORE` trigger reads the value that `REPLACE` is about to store in `column`.
    fn new_value(&self, column: &str) -> String {
        let value = format!("new.{}", quoted(column));
        let column = self.columns.iter().find(|it| it.name == column);
        match column.and_then(|it| it.replacement_for_null.as_ref()) {
            Some(default) => format!("coalesce({value}, {default})"),
            None => value,
        }
    }

    /// The hash of the row with this `key`, or of its absence.
    pub(super) fn hash_row(&self, connection: &Connection, key: &[ValueRef<'_>]) -> rusqlite::Result<u64> {
        let mut hash = self.seed();
        if !self.has_usable_key() {
            hash.add(&self.hash_all_rows(connection)?.to_le_bytes());
            return Ok(hash.0);
        }
        key.iter().for_each(|value| hash.add_value(*value));
        let mut query = connection.prepare_cached(&self.select_by_key)?;
        let mut rows = query.query(params_from_iter(key))?;
        if let Some(row) = rows.next()? {
            hash.add_row(row)?;
        }
        Ok(hash.0)
    }

    /// The sum of the hashes of all rows, so that SQLite may return them in any order.
    pub(super) fn hash_all_rows(&self, connection: &Connection) -> rusqlite::Result<u64> {
        let seed = self.seed();
        let mut sum = 0_u64;
        let mut query = connection.prepare(&self.select_all)?;
        let mut rows = query.query([])?;
        while let Some(row) = rows.next()? {
            let mut hash = seed;
            hash.add_row(row)?;
            sum = sum.wrapping_add(hash.0);
        }
        Ok(sum)
    }

    fn seed(&self) -> Hash {
        let mut hash = Hash(0);
        hash.add(self.name.as_bytes());
        hash
    }
}

/// The tokens of the expressions `AS (..)` in a `CREATE TABLE` statement.
fn generating_tokens(sql: &str) -> impl Iterator<Item = &str> {
    let mut depth = 0_usize;
    let mut follows_as = false;
    tokens(sql).filter(move |token| {
        match *token {
            "(" if follows_as || depth > 0 => depth += 1,
            ")" => depth = depth.saturating_sub(1),
            _ => {}
        }
        follows_as = token.eq_ignore_ascii_case("AS");
        depth > 0
    })
}
