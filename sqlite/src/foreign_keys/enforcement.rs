//! Decides whether commands can leave orphans, although they run with foreign keys on.
//!
//! SQLite enforces foreign keys with a counter. A statement adds to it for each orphan that it creates,
//! subtracts for each that it repairs, and fails unless it ends at zero. We call the enforcement *exact* if
//! the schema permits neither of the ways in which that goes wrong:
//!
//! - SQLite compares keys in one way when it looks for a parent, and in another when it looks for children.
//!   For example, with `PRIMARY KEY (k COLLATE NOCASE)` the child `'A'` finds the parent `'a'`, but does not
//!   prevent its deletion. We also distrust keys whose values have to be converted between two types.
//! - A row changes while SQLite is in the middle of writing it, so the old values that it counts are stale.
//!
//! All keys share the counter, so a miscount for one key can hide an orphan of another. That is why we decide
//! for the whole schema, and not per table. A wrong "no" only costs time, so every doubt counts as one.

use std::collections::{BTreeMap, BTreeSet};

use rusqlite::Connection;

use super::{KeyColumn, Name, pragma_rows};
use crate::guards::tokens;

const QUOTES: [char; 3] = ['"', '\'', '`'];
/// FTS5 and R-tree name their internal tables `<virtual table>_<suffix>`. The guards refuse other modules
/// that store data.
const INTERNAL_SUFFIXES: [&str; 8] =
    ["config", "content", "data", "docsize", "idx", "node", "parent", "rowid"];

/// `keys` has every ordinary table, with the columns of its foreign keys.
pub(super) fn is_exact(
    connection: &Connection,
    keys: &BTreeMap<Name, Vec<KeyColumn>>,
) -> rusqlite::Result<bool> {
    let virtual_tables = virtual_tables(connection)?;
    if virtual_tables.iter().any(Name::may_hide_pragma) {
        return Ok(false);
    }
    // A virtual table writes its internal tables through statements of its own, which we do not see.
    let is_internal = |table: &Name| {
        table.0.rsplit_once('_').is_some_and(|(owner, suffix)| {
            INTERNAL_SUFFIXES.contains(&suffix) && virtual_tables.contains(&Name::new(owner))
        })
    };
    let mut writes = Writes::default();
    for (table, columns) in keys {
        for key in columns {
            let has_ordinary_parent = keys.contains_key(&key.parent) && !is_internal(&key.parent);
            if !has_ordinary_parent || !has_one_equality(connection, table, key)? {
                return Ok(false);
            }
            // `UPDATE OR REPLACE` deletes conflicting rows, and runs their actions, before it writes its row.
            if key.acts_on_update || key.acts_on_delete {
                writes.add(&key.parent, table.clone(), key.acts_on_delete);
            }
        }
    }
    for (table, text) in triggers(connection)? {
        let words: Vec<_> = tokens(&text).collect();
        // SQLite stores the text as `CREATE TRIGGER name AFTER ...`.
        let is_early = words.get(3) != Some(&"after");
        for target in words.windows(4).filter_map(write_target) {
            writes.add(&table, target, is_early);
        }
    }
    // `tokens` splits a name that contains a quote, so we would miss a trigger's write to such a table.
    let has_odd_name = writes.all.keys().any(|table| table.0.contains(QUOTES));
    Ok(!has_odd_name && !writes.may_change_row_in_progress())
}

/// Whether all of SQLite's comparisons between the column `key` of `table` and its parent column agree.
fn has_one_equality(connection: &Connection, table: &Name, key: &KeyColumn) -> rusqlite::Result<bool> {
    let child = columns(connection, table)?.into_iter().find(|column| column.name == key.name);
    let parent = columns(connection, &key.parent)?.into_iter().find(|column| match &key.parent_column {
        Some(name) => column.name == *name,
        None => column.primary_key_rank == key.position + 1,
    });
    let Some((child, parent)) = child.zip(parent) else { return Ok(false) };
    let (Some(child_affinity), Some(parent_affinity)) = (child.affinity, parent.affinity) else {
        return Ok(false);
    };

    let indices = unique_indices(connection, &key.parent)?;
    // A primary key has no index only if it is the rowid. Every comparison with a rowid is numeric.
    let is_rowid = parent.primary_key_rank == 1 && !indices.iter().any(|index| index.is_primary_key);
    let types_agree = child_affinity == parent_affinity || (is_rowid && child_affinity == Affinity::Blob);
    let (_, collation, ..) =
        connection.column_metadata(None, key.parent.0.as_str(), parent.name.0.as_str())?;
    let is_binary = collation.is_none_or(|name| name.as_bytes().eq_ignore_ascii_case(b"binary"));
    Ok(types_agree && is_binary && indices.iter().all(UniqueIndex::is_plain))
}

struct Column {
    name: Name,
    /// `None` for a generated column, or a type that we do not analyse.
    affinity: Option<Affinity>,
    /// The position of the column in the primary key, from 1. It is 0 for other columns.
    primary_key_rank: u32,
}

fn columns(connection: &Connection, table: &Name) -> rusqlite::Result<Vec<Column>> {
    pragma_rows(connection, "table_xinfo", &table.0, |row| {
        let is_generated = row.get::<_, u32>("hidden")? != 0;
        Ok(Column {
            name: Name::from_row(row, "name")?,
            affinity: Affinity::of(&Name::from_row(row, "type")?.0).filter(|_| !is_generated),
            primary_key_rank: row.get("pk")?,
        })
    })
}

/// How a column converts the values that are stored in it. `INTEGER` converts them as `NUMERIC` does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Affinity {
    Numeric,
    Text,
    Blob,
}

impl Affinity {
    /// Follows <https://sqlite.org/datatype3.html#determination_of_column_affinity>. Returns `None` for
    /// `REAL`, which rounds large integers, and for `ANY`, whose meaning depends on `STRICT`.
    fn of(declared_type: &str) -> Option<Self> {
        let has = |parts: &[&str]| parts.iter().any(|part| declared_type.contains(part));
        if has(&["int"]) {
            Some(Self::Numeric)
        } else if has(&["char", "clob", "text"]) {
            Some(Self::Text)
        } else if has(&["blob"]) || declared_type.is_empty() {
            Some(Self::Blob)
        } else if has(&["real", "floa", "doub", "any"]) {
            None
        } else {
            Some(Self::Numeric)
        }
    }
}

struct UniqueIndex {
    is_primary_key: bool,
    /// The number and the collation of each column. Expressions have negative numbers.
    columns: Vec<(i32, Name)>,
}

impl UniqueIndex {
    /// Whether a foreign key that uses this index compares what it declares. SQLite accepts a primary key
    /// whose collation differs from its column's, and takes an index on `(a, a)` for one on `(a, b)`.
    fn is_plain(&self) -> bool {
        let is_binary = self.columns.iter().all(|(_, collation)| collation.0 == "binary");
        let mut seen = BTreeSet::new();
        let is_distinct = self.columns.iter().all(|(number, _)| *number < 0 || seen.insert(*number));
        is_distinct && (is_binary || !self.is_primary_key)
    }
}

fn unique_indices(connection: &Connection, table: &Name) -> rusqlite::Result<Vec<UniqueIndex>> {
    let indices = pragma_rows(connection, "index_list", &table.0, |row| {
        if !row.get::<_, bool>("unique")? {
            return Ok(None);
        }
        let columns = pragma_rows(connection, "index_xinfo", &row.get::<_, String>("name")?, |column| {
            let is_key: bool = column.get("key")?;
            is_key.then(|| Ok((column.get("cid")?, Name::from_row(column, "coll")?))).transpose()
        })?;
        let is_primary_key = row.get::<_, String>("origin")? == "pk";
        Ok(Some(UniqueIndex { is_primary_key, columns: columns.into_iter().flatten().collect() }))
    })?;
    Ok(indices.into_iter().flatten().collect())
}

pub(super) fn has_plain_indices(connection: &Connection, table: &Name) -> rusqlite::Result<bool> {
    Ok(unique_indices(connection, table)?.iter().all(UniqueIndex::is_plain))
}

/// The writes that a write to each table can cause, through triggers and the actions of foreign keys.
#[derive(Default)]
struct Writes {
    all: BTreeMap<Name, BTreeSet<Name>>,
    /// The subset that can happen before the row that causes them has been written.
    early: BTreeMap<Name, BTreeSet<Name>>,
}

impl Writes {
    fn add(&mut self, cause: &Name, target: Name, is_early: bool) {
        if is_early {
            self.early.entry(cause.clone()).or_default().insert(target.clone());
        }
        self.all.entry(cause.clone()).or_default().insert(target);
    }

    /// Whether an early write can lead back to the table that caused it.
    fn may_change_row_in_progress(&self) -> bool {
        self.early.iter().any(|(cause, targets)| {
            let mut reached = BTreeSet::new();
            let mut pending: Vec<_> = targets.iter().collect();
            while let Some(table) = pending.pop() {
                if reached.insert(table) {
                    pending.extend(self.all.get(table).into_iter().flatten());
                }
            }
            reached.contains(cause)
        })
    }
}

fn virtual_tables(connection: &Connection) -> rusqlite::Result<Vec<Name>> {
    let query = "SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage = 0";
    connection.prepare(query)?.query_map([], |row| Name::from_row(row, "name"))?.collect()
}

/// The table of each trigger, and its text in lower case.
fn triggers(connection: &Connection) -> rusqlite::Result<Vec<(Name, String)>> {
    let mut query =
        connection.prepare("SELECT tbl_name, lower(sql) FROM sqlite_schema WHERE type = 'trigger'")?;
    query.query_map([], |row| Ok((Name::from_row(row, "tbl_name")?, row.get(1)?)))?.collect()
}

/// Returns the last of four `words` of a trigger, if it is the table of an `INSERT`, `REPLACE`, `UPDATE` or
/// `DELETE`. SQLite allows no schema name there. A keyword may match too, as in `DO UPDATE SET`, which at
/// worst makes us check all tables.
fn write_target(words: &[&str]) -> Option<Name> {
    match words {
        [.., "into" | "update", table] | [.., "delete", "from", table] | ["update", "or", _, table] => {
            Some(unquoted(table))
        }
        _ => None,
    }
}

fn unquoted(word: &str) -> Name {
    let is_quoted = word.starts_with(QUOTES) || word.starts_with('[');
    Name::new(word.get(1..word.len() - 1).filter(|_| is_quoted).unwrap_or(word))
}
