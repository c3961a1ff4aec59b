//! Decides which tables need a check of their foreign keys after a migration.
//!
//! The check reads the whole table. Nodes of other releases may check every table, and must reach the same
//! outcome, so we may skip a table only if its check would pass. That is so if all of these hold:
//!
//! 1. The table passed at the end of the previous migration. That is true of every table, or that migration
//!    would have been refused. It is unknown before the first migration, and with a `Predecessor`.
//! 2. No command since then has left an *orphan*, a row whose parent row is missing. See `enforcement.rs`.
//! 3. This migration has changed neither the table nor its parents, as its [`Effects`] show.

mod enforcement;

use std::collections::{BTreeMap, BTreeSet};

use rusqlite::hooks::AuthAction;
use rusqlite::{Connection, Row};

use crate::Refusal;

/// The name of a table or a column. It is in lower case, because SQLite ignores the case of ASCII letters.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Name(String);

impl Name {
    fn new(name: &str) -> Self {
        Self(name.to_ascii_lowercase())
    }

    fn from_row(row: &Row<'_>, column: &str) -> rusqlite::Result<Self> {
        Ok(Self::new(&row.get::<_, String>(column)?))
    }

    /// The check is a query of `pragma_foreign_key_check`. A table or view of that name takes its place.
    fn may_hide_pragma(&self) -> bool {
        self.0.starts_with("pragma_")
    }
}

/// The tables that are known to have no orphans when a migration begins, each with its parent tables.
#[derive(Default)]
pub(crate) struct CleanTables(BTreeMap<Name, Vec<Name>>);

impl CleanTables {
    /// Call this before the migration runs, and only if the previous one has checked all `tables`.
    pub(crate) fn read(connection: &Connection, tables: &[String]) -> rusqlite::Result<Self> {
        Ok(if_readable(Self::inspect(connection, tables))?.unwrap_or_default())
    }

    fn inspect(connection: &Connection, tables: &[String]) -> rusqlite::Result<Self> {
        let mut keys = BTreeMap::new();
        for table in tables.iter().map(|table| Name::new(table)) {
            let columns = key_columns(connection, &table)?;
            keys.insert(table, columns);
        }
        if !enforcement::is_exact(connection, &keys)? {
            return Ok(Self::default());
        }
        let parents = |columns: Vec<KeyColumn>| columns.into_iter().map(|column| column.parent).collect();
        Ok(Self(keys.into_iter().map(|(table, columns)| (table, parents(columns))).collect()))
    }

    /// Whether `table` is certain to pass the check after a migration with these `effects`.
    pub(crate) fn is_still_clean(&self, table: &str, effects: &Effects) -> bool {
        let table = Name::new(table);
        let Some(parents) = self.0.get(&table) else { return false };
        !effects.may_have_changed(&table) && !parents.iter().any(|parent| effects.may_have_changed(parent))
    }
}

/// What a migration may have changed. SQLite reports each action to the authorizer when it compiles a
/// statement, including the actions of the triggers that the statement can fire.
#[derive(Default)]
pub(crate) struct Effects {
    /// The tables that were written or dropped, gained a foreign key, or lost an index. A foreign key needs a
    /// unique index on its parent, and the check fails without one.
    changed: BTreeSet<Name>,
    /// The tables that were written, dropped or renamed, for the digest. A table that has one of these names
    /// after the migration may have other rows than before.
    written: BTreeSet<Name>,
    /// The tables that gained an index, for [`inspect_new_indices`](Self::inspect_new_indices).
    indexed: BTreeSet<Name>,
    /// Whether the migration did something whose effects we do not track, so that we must check all tables.
    /// For example, a rename also rewrites the keys of other tables.
    has_unknown_effect: bool,
    /// The table of the `ALTER TABLE` that was just compiled.
    altering: Option<Name>,
    pub(crate) has_dropped_virtual_table: bool,
}

impl Effects {
    pub(crate) fn note(&mut self, action: AuthAction<'_>) {
        match action {
            AuthAction::Insert { table_name }
            | AuthAction::Update { table_name, .. }
            | AuthAction::Delete { table_name }
            | AuthAction::DropTable { table_name } => {
                self.changed.insert(Name::new(table_name));
                self.written.insert(Name::new(table_name));
            }
            AuthAction::DropIndex { table_name, .. } => _ = self.changed.insert(Name::new(table_name)),
            AuthAction::AlterTable { table_name, .. } => self.altering = Some(Name::new(table_name)),
            AuthAction::CreateIndex { table_name, .. } => _ = self.indexed.insert(Name::new(table_name)),
            // A new table is not in `CleanTables`, and neither is a table that refers to a missing one.
            AuthAction::CreateTable { table_name: name } | AuthAction::CreateView { view_name: name }
                if !Name::new(name).may_hide_pragma() => {}
            // These change nothing that the check reads. `Reindex` is part of `CREATE INDEX`. The guards
            // refuse the application's pragmas, so `Pragma` is one of ours or SQLite's, which only read.
            AuthAction::Select
            | AuthAction::Read { .. }
            | AuthAction::Function { .. }
            | AuthAction::Recursive
            | AuthAction::Pragma { .. }
            | AuthAction::Reindex { .. }
            | AuthAction::CreateTrigger { .. }
            | AuthAction::DropTrigger { .. }
            | AuthAction::DropView { .. } => {}
            _ => self.has_unknown_effect = true,
        }
        self.has_dropped_virtual_table |= matches!(action, AuthAction::DropVtable { .. });
    }

    /// Call this after the migration. The check may now look up parents in a new index, which gives the same
    /// result as the previous index only if the new one is plain.
    pub(crate) fn inspect_new_indices(&mut self, connection: &Connection) -> rusqlite::Result<()> {
        for table in &self.indexed {
            if if_readable(enforcement::has_plain_indices(connection, table))? != Some(true) {
                self.changed.insert(table.clone());
            }
        }
        Ok(())
    }

    /// Returns the table of the statement that was just compiled, if that is an `ALTER TABLE`.
    pub(crate) fn take_altered_table(&mut self) -> Option<String> {
        self.altering.take().map(|table| table.0)
    }

    /// Records an `ALTER TABLE`. The authorizer does not say which kind it is, so we compare the shapes of
    /// the table before and after it.
    pub(crate) fn note_alteration(&mut self, table: &str, before: Option<Shape>, after: Option<Shape>) {
        let Some((before, after)) = before.zip(after) else {
            self.has_unknown_effect = true;
            self.written.insert(Name::new(table));
            return;
        };
        self.has_unknown_effect |= after.columns != before.columns + 1;
        if after.key_columns != before.key_columns {
            self.changed.insert(Name::new(table));
        }
    }

    pub(crate) fn has_written(&self, table: &str) -> bool {
        self.written.contains(&Name::new(table))
    }

    fn may_have_changed(&self, table: &Name) -> bool {
        self.has_unknown_effect || self.changed.contains(table)
    }
}

/// How many columns a table has in all, and in its foreign keys.
#[derive(Clone, Copy)]
pub(crate) struct Shape {
    columns: usize,
    key_columns: usize,
}

impl Shape {
    /// Returns `None` if `table` does not exist, as after a rename, or cannot be inspected.
    pub(crate) fn read(connection: &Connection, table: &str) -> rusqlite::Result<Option<Self>> {
        // Without such a table, the pragmas would describe a built-in virtual table, such as `json_each`.
        if !connection.table_exists(None, table)? {
            return Ok(None);
        }
        let count = |pragma| pragma_rows(connection, pragma, table, |_| Ok(())).map(|rows| rows.len());
        let columns = if_readable(count("table_xinfo"))?;
        let key_columns = if_readable(count("foreign_key_list"))?;
        Ok(columns.zip(key_columns).map(|(columns, key_columns)| Self { columns, key_columns }))
    }
}

/// One column of a foreign key.
struct KeyColumn {
    name: Name,
    /// The position of the column in its key, from 0.
    position: u32,
    parent: Name,
    /// `None` if the key refers to the parent's primary key without naming its columns.
    parent_column: Option<Name>,
    /// Whether SQLite changes or deletes the child rows when their parent row is updated, or deleted.
    acts_on_update: bool,
    acts_on_delete: bool,
}

fn key_columns(connection: &Connection, table: &Name) -> rusqlite::Result<Vec<KeyColumn>> {
    pragma_rows(connection, "foreign_key_list", &table.0, |row| {
        let acts = |event| row.get(event).map(|action: String| action != "NO ACTION" && action != "RESTRICT");
        Ok(KeyColumn {
            name: Name::from_row(row, "from")?,
            position: row.get("seq")?,
            parent: Name::from_row(row, "table")?,
            parent_column: row.get::<_, Option<String>>("to")?.as_deref().map(Name::new),
            acts_on_update: acts("on_update")?,
            acts_on_delete: acts("on_delete")?,
        })
    })
}

/// Returns `None` if reading the schema has failed because of its content, such as a type name that is not
/// UTF-8. We then check all tables. Refusing the migration would be wrong, because a node that does not read
/// the schema accepts it. An error that is local to this node is passed on, and stops the node.
fn if_readable<T>(result: rusqlite::Result<T>) -> rusqlite::Result<Option<T>> {
    match result {
        Err(error) if Refusal::of_error(&error).is_some() => Ok(None),
        result => result.map(Some),
    }
}

/// Runs `PRAGMA name(argument)`. We avoid table-valued functions such as `pragma_table_xinfo`, because the
/// guards refuse them while a migration's statements run.
pub(crate) fn pragma_rows<T>(
    connection: &Connection,
    name: &str,
    argument: &str,
    convert: impl Fn(&Row<'_>) -> rusqlite::Result<T>,
) -> rusqlite::Result<Vec<T>> {
    let mut rows = Vec::new();
    connection.pragma(None, name, argument, |row| convert(row).map(|value| rows.push(value)))?;
    Ok(rows)
}
