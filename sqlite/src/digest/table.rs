//! What the digest knows about one table, and how it reads a changed row.

use rusqlite::types::ValueRef;
use rusqlite::{Connection, params_from_iter};

use super::scratch::Scratch;
use super::text::{generating_tokens, may_use};
use super::{Hash, quoted};
use crate::foreign_keys::pragma_rows;

/// A column may have any of these names, and then hides the rowid.
const ROWID_NAMES: [&str; 3] = ["_rowid_", "rowid", "oid"];
/// SQLite limits the arguments of a function, and the depth of an expression. This is far below both limits.
const MAX_KEY_COLUMNS: usize = 100;
/// The value of `hidden` in `PRAGMA table_xinfo` for a generated column that is not stored. It is 0 for an ordinary one.
const VIRTUAL_COLUMN: u32 = 2;

pub(super) struct Table {
    name: String,
    /// The `CREATE TABLE` statement.
    sql: String,
    has_rowid: bool,
    columns: Vec<Column>,
    /// The columns that identify a row. It is empty if we cannot look a row up, because columns hide the
    /// rowid or the primary key is too wide. We then read the whole table whenever it changes.
    key: Vec<String>,
    select_all: String,
    select_by_key: String,
}

struct Column {
    name: String,
    /// Whether the column is `NOT NULL` and has a default, which `REPLACE` stores instead of a null.
    replaces_null: bool,
    is_in_primary_key: bool,
    is_integer: bool,
    is_generated: bool,
    is_virtual: bool,
}

impl Table {
    pub(super) fn read(connection: &Connection, name: String) -> rusqlite::Result<Self> {
        let columns = pragma_rows(connection, "table_xinfo", &name, |row| {
            let hidden: u32 = row.get("hidden")?;
            Ok(Column {
                name: row.get("name")?,
                replaces_null: row.get("notnull")? && row.get_ref("dflt_value")? != ValueRef::Null,
                is_in_primary_key: row.get("pk")?,
                // The name of a type may be invalid UTF-8.
                is_integer: row.get_ref("type")?.as_bytes()?.eq_ignore_ascii_case(b"INTEGER"),
                is_generated: hidden != 0,
                is_virtual: hidden == VIRTUAL_COLUMN,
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
        let key = key.into_iter().map(|(column, _)| column).collect();
        let query = "SELECT sql FROM sqlite_schema WHERE type = 'table' AND name = ?";
        let sql = connection.query_row(query, [&name], |row| row.get(0))?;
        Ok(Self { name, sql, has_rowid, columns, key, select_all, select_by_key })
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) const fn has_usable_key(&self) -> bool {
        !self.key.is_empty()
    }

    pub(super) fn sql(&self) -> &str {
        &self.sql
    }

    pub(super) const fn has_rowid(&self) -> bool {
        self.has_rowid
    }

    pub(super) fn key(&self) -> &[String] {
        &self.key
    }

    /// The quoted columns that are not generated.
    pub(super) fn written_columns(&self) -> Vec<String> {
        self.columns.iter().filter(|it| !it.is_generated).map(|it| quoted(&it.name)).collect()
    }

    pub(super) fn generated_columns(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().filter(|it| it.is_generated).map(|it| it.name.as_str())
    }

    pub(super) fn may_replace_a_null(&self) -> bool {
        self.columns.iter().any(|it| it.replaces_null)
    }

    /// The quoted names by which an update may change the rowid.
    pub(super) fn rowid_names(&self) -> Vec<String> {
        self.rowid_column().into_iter().chain(ROWID_NAMES).map(quoted).collect()
    }

    /// The column that may hold the rowid.
    pub(super) fn rowid_column(&self) -> Option<&str> {
        let mut key = self.columns.iter().filter(|it| it.is_in_primary_key);
        key.next()
            .filter(|it| self.has_rowid && it.is_integer && key.next().is_none())
            .map(|it| it.name.as_str())
    }

    /// Whether a generated column may use the column that holds the rowid. For a `BEFORE INSERT` trigger, SQLite
    /// computes such a column while an automatic rowid is still -1. That can fail, and with it a valid insert.
    pub(super) fn may_generate_from_rowid(&self) -> bool {
        self.rowid_column().is_some_and(|column| may_use(generating_tokens(&self.sql), column))
    }

    /// The SQL with which a `BEFORE` trigger reads the value that `REPLACE` is about to store in `column`.
    pub(super) fn new_value(&self, column: &str, scratch: &Scratch) -> rusqlite::Result<Option<String>> {
        let value = format!("new.{}", quoted(column));
        if !self.columns.iter().any(|it| it.name == column && it.replaces_null) {
            return Ok(Some(value));
        }
        Ok(scratch.call(self, &quoted(column))?.map(|default| format!("coalesce({value}, {default})")))
    }

    /// The hash of the row with this `key`, or of its absence. The empty key stands for the whole table.
    pub(super) fn hash_row(&self, connection: &Connection, key: &[ValueRef<'_>]) -> rusqlite::Result<u64> {
        let mut hash = self.seed();
        if key.is_empty() {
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
