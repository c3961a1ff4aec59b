//! Finds the rows that `REPLACE` removes.
//!
//! SQLite never reports such a row to the update hook, and to a `DELETE` trigger only if triggers are recursive. So we
//! make them recursive where the application cannot notice that, and then learn of every such row.
//!
//! Otherwise we look the new values of a row up in each unique index, before the row is inserted or updated. If we
//! find a row that then stays, the digest merely covers one more row, which is the same one on every node. We skip an
//! index on an expression. The new row has not passed its constraints yet, so the expression could fail, and with it a
//! valid statement. For the same reason some tables get no lookup before an insert (see `Table::may_compute_from_rowid`).

use std::collections::BTreeSet;

use rusqlite::{Connection, OptionalExtension};

use super::quoted;
use crate::Refusal;
use crate::foreign_keys::pragma_rows;
use crate::guards::tokens;

/// Whether triggers can be recursive without a change in the outcome of any statement. The application must have no
/// trigger, and the actions of foreign keys must form no cycle. While `UPDATE OR REPLACE` runs a `DELETE` trigger, SQLite
/// locks the table, and an action that returned to it would fail.
pub(super) fn allows_recursion(
    connection: &Connection,
    tables: &[String],
    has_triggers: bool,
) -> rusqlite::Result<bool> {
    let mut actions = Vec::new();
    for child in tables {
        let parents = pragma_rows(connection, "foreign_key_list", child, |row| {
            let rules: [String; 2] = [row.get("on_delete")?, row.get("on_update")?];
            let writes = rules.iter().any(|rule| rule != "NO ACTION" && rule != "RESTRICT");
            writes.then(|| row.get::<_, String>("table")).transpose()
        })?;
        let child = child.to_ascii_lowercase();
        actions
            .extend(parents.into_iter().flatten().map(|parent| (parent.to_ascii_lowercase(), child.clone())));
    }
    // An action that no other one can cause is in no cycle. Drop those, until none is left or all are caused.
    loop {
        let children: BTreeSet<_> = actions.iter().map(|(_, child)| child.clone()).collect();
        if actions.extract_if(.., |(parent, _)| !children.contains(parent)).count() == 0 {
            return Ok(actions.is_empty() && !has_triggers);
        }
    }
}

/// The unique indices of `table`, except that of its own key. A row that conflicts there has the key of the new
/// row, which we note anyway.
pub(super) fn unique_indices(
    connection: &Connection,
    table: &str,
    has_rowid: bool,
) -> rusqlite::Result<Vec<String>> {
    let names = pragma_rows(connection, "index_list", table, |row| {
        let is_own_key = !has_rowid && row.get::<_, String>("origin")? == "pk";
        (row.get("unique")? && !is_own_key).then(|| row.get("name")).transpose()
    })?;
    Ok(names.into_iter().flatten().collect())
}

/// The `FROM` and `WHERE` clauses that select the row that conflicts in `index`, if we can look it up. `new_value`
/// gives the SQL for a column of the new row.
pub(super) fn lookup(
    connection: &Connection,
    table: &str,
    index: &str,
    new_value: impl Fn(&str) -> String,
) -> rusqlite::Result<Option<String>> {
    let terms = pragma_rows(connection, "index_xinfo", index, |row| {
        let term: (Option<String>, String) = (row.get("name")?, row.get("coll")?);
        Ok(row.get::<_, bool>("key")?.then_some(term))
    })?;
    let mut columns = Vec::new();
    let mut matches = Vec::new();
    for (number, (column, collation)) in terms.into_iter().flatten().enumerate() {
        let Some(column) = column else { return Ok(None) };
        matches.push(format!("{} COLLATE {} = quorate_{number}", quoted(&column), quoted(&collation)));
        columns.push(column);
    }
    // SQLite uses a partial index only for a query that repeats its condition, which no pragma shows.
    let query = "SELECT sql FROM sqlite_schema WHERE type = 'index' AND name = ? AND sql NOT NULL";
    let sql: Option<String> = connection.query_row(query, [index], |row| row.get(0)).optional()?;
    matches.extend(sql.as_deref().and_then(condition_of).map(|condition| format!("({condition})")));

    // The new values are in a subquery, because the table itself may be called `new`.
    let clauses = |value_of: &dyn Fn(&str) -> String| {
        let values = columns.iter().enumerate();
        let values: Vec<_> =
            values.map(|(number, it)| format!("{} AS quorate_{number}", value_of(it))).collect();
        format!(
            "FROM (SELECT {} LIMIT 1) CROSS JOIN main.{} WHERE {}",
            values.join(", "),
            quoted(table),
            matches.join(" AND "),
        )
    };
    // A trigger that does not compile would refuse every write to its table. That can happen at one of
    // SQLite's limits, such as the depth of an expression, so try the lookup first.
    let is_valid = compiles(connection, &format!("SELECT 1 {}", clauses(&|_| "NULL".into())))?;
    Ok(is_valid.then(|| clauses(&new_value)))
}

pub(super) fn compiles(connection: &Connection, sql: &str) -> rusqlite::Result<bool> {
    match connection.prepare(sql) {
        Ok(_) => Ok(true),
        Err(error) if Refusal::of_error(&error).is_some() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Whether `sql` may choose `REPLACE` for a conflict. It is harmless that other uses of the word count too.
pub(super) fn may_replace(sql: &str) -> bool {
    tokens(sql).any(|token| token.eq_ignore_ascii_case("REPLACE"))
}

/// The condition of `CREATE INDEX .. WHERE condition`, without a comment at its end.
fn condition_of(sql: &str) -> Option<&str> {
    let offset = |token: &str| token.as_ptr().addr() - sql.as_ptr().addr();
    let keyword = tokens(sql).find(|token| token.eq_ignore_ascii_case("WHERE"))?;
    let last = tokens(sql).last()?;
    sql.get(offset(keyword) + keyword.len()..offset(last) + last.len())
}
