//! Finds the rows that `REPLACE` removes.
//!
//! SQLite never reports such a row to the update hook, and to a `DELETE` trigger only if triggers are recursive. So we
//! make them recursive where the application cannot notice that, and then learn of every such row.
//!
//! Otherwise we look the new values of a row up in each unique index, before the row is inserted or updated. If we
//! find a row that then stays, the digest merely covers one more row, which is the same one on every node. Where no
//! lookup is possible, `triggers.rs` notes the whole table.

use std::collections::BTreeSet;

use rusqlite::{Connection, OptionalExtension};

use super::quoted;
use super::scratch::Scratch;
use super::table::Table;
use super::text::{condition_of, generating_tokens, may_embed_json, may_use, terms_of, without_direction};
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

/// A unique index.
pub(super) struct Index {
    terms: Vec<Term>,
    /// The condition of a partial index.
    condition: Option<String>,
}

struct Term {
    /// `None` for an expression.
    column: Option<String>,
    sql: String,
    collation: String,
}

impl Index {
    /// The unique indices of `table`, except that of its own key. A row that conflicts there has the key of the new
    /// row, which we note anyway.
    pub(super) fn all_of(connection: &Connection, table: &Table) -> rusqlite::Result<Vec<Self>> {
        let names = pragma_rows(connection, "index_list", table.name(), |row| {
            let is_own_key = !table.has_rowid() && row.get::<_, String>("origin")? == "pk";
            (row.get("unique")? && !is_own_key).then(|| row.get("name")).transpose()
        })?;
        names.into_iter().flatten().map(|name: String| Self::read(connection, table, &name)).collect()
    }

    fn read(connection: &Connection, table: &Table, name: &str) -> rusqlite::Result<Self> {
        // The index of a constraint has no SQL, and neither an expression nor a condition.
        let query = "SELECT sql FROM sqlite_schema WHERE type = 'index' AND name = ? AND sql NOT NULL";
        let sql: String =
            connection.query_row(query, [name], |row| row.get(0)).optional()?.unwrap_or_default();
        let texts = terms_of(&sql);
        let keys = pragma_rows(connection, "index_xinfo", name, |row| {
            let key: (Option<String>, String) = (row.get("name")?, row.get("coll")?);
            Ok(row.get::<_, bool>("key")?.then_some(key))
        })?;
        let mut terms = Vec::new();
        for (at, (column, collation)) in keys.into_iter().flatten().enumerate() {
            let sql = match &column {
                Some(column) => quoted(column),
                None => expression(connection, table, texts.get(at).copied().unwrap_or_default())?,
            };
            terms.push(Term { column, sql, collation });
        }
        Ok(Self { terms, condition: condition_of(&sql).map(str::to_owned) })
    }

    /// Whether an expression of the index may use `column`.
    pub(super) fn may_compute_from(&self, column: &str) -> bool {
        self.terms.iter().any(|term| term.column.is_none() && may_use(tokens(&term.sql), column))
    }

    /// The `FROM` and `WHERE` clauses that select the row with which the new one conflicts, if we can look it up.
    pub(super) fn lookup(
        &self,
        connection: &Connection,
        table: &Table,
        scratch: &Scratch,
    ) -> rusqlite::Result<Option<String>> {
        let values = self.terms.iter().map(|term| term.new_value(table, scratch));
        let Some(values) = values.collect::<rusqlite::Result<Option<Vec<_>>>>()? else { return Ok(None) };
        let table = quoted(table.name());
        // SQLite uses a partial index only for a query that repeats its condition. It comes first, because an
        // expression may fail for a row outside of the index.
        let mut matches = Vec::from_iter(self.condition.iter().map(|condition| format!("({condition})")));
        let mut row = Vec::new();
        for (at, (Term { sql, collation, .. }, value)) in self.terms.iter().zip(values).enumerate() {
            matches.push(format!("{sql} COLLATE {} = quorate_{at}", quoted(collation)));
            row.push(format!("{value} AS quorate_{at}"));
        }
        // The new values are in a subquery, because the table itself may be called `new`.
        let clauses = format!(
            "FROM (SELECT {} LIMIT 1) CROSS JOIN main.{table} WHERE {}",
            row.join(", "),
            matches.join(" AND ")
        );
        // A trigger that does not compile would refuse every write to its table. That can happen at one of
        // SQLite's limits, such as the depth of an expression, so try the lookup first.
        let is_valid =
            compiles(connection, &format!("SELECT (SELECT 1 {clauses}) FROM main.{table} AS new"))?;
        Ok(is_valid.then_some(clauses))
    }
}

impl Term {
    /// The SQL with which a `BEFORE` trigger computes this term for the row that `REPLACE` is about to store.
    fn new_value(&self, table: &Table, scratch: &Scratch) -> rusqlite::Result<Option<String>> {
        let uses_generated = table.generated_columns().any(|column| may_use(tokens(&self.sql), column));
        match &self.column {
            // In a trigger, a generated column does not yet reflect the defaults that replace nulls.
            Some(column) if !(uses_generated && table.may_replace_a_null()) => {
                table.new_value(column, scratch)
            }
            // The scratch database gets plain texts, so it would quote those that came from a JSON function.
            _ if uses_generated && may_embed_json(generating_tokens(table.sql())) => Ok(None),
            _ => scratch.call(table, &self.sql),
        }
    }
}

/// The expression in a `term` of an index on `table`. It may end with a comment.
fn expression(connection: &Connection, table: &Table, term: &str) -> rusqlite::Result<String> {
    let whole = format!("({term}\n)");
    let Some(short) = without_direction(term).map(|it| format!("({it}\n)")) else { return Ok(whole) };
    let is_direction = compiles(connection, &format!("SELECT {short} FROM main.{}", quoted(table.name())))?;
    Ok(if is_direction { short } else { whole })
}

fn compiles(connection: &Connection, sql: &str) -> rusqlite::Result<bool> {
    match connection.prepare(sql) {
        Ok(_) => Ok(true),
        Err(error) if Refusal::of_error(&error).is_some() => Ok(false),
        Err(error) => Err(error),
    }
}
