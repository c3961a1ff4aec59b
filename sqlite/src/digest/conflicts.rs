//! Finds the rows that `REPLACE` is about to remove.
//!
//! SQLite reports such a row neither to the update hook nor to a `DELETE` trigger, unless triggers are recursive,
//! which would change what the application's triggers do. So before a row is inserted or updated, we look its new
//! values up in each unique index of its table. If we find a row that then stays, the digest merely covers one
//! more row, which is the same one on every node.

use rusqlite::{Connection, OptionalExtension};

use super::quoted;
use super::table::Column;
use crate::Refusal;
use crate::foreign_keys::pragma_rows;
use crate::guards::tokens;

/// For each unique index of `table`, the `FROM` and `WHERE` clauses that select the row that conflicts with a
/// trigger's row `new`.
pub(super) fn lookups(
    connection: &Connection,
    table: &str,
    columns: &[Column],
    has_rowid: bool,
) -> rusqlite::Result<Vec<String>> {
    let names = pragma_rows(connection, "index_list", table, |row| {
        // A row that conflicts on the table's own key has the key of the new row, which we note anyway.
        let is_own_key = !has_rowid && row.get::<_, String>("origin")? == "pk";
        (row.get("unique")? && !is_own_key).then(|| row.get::<_, String>("name")).transpose()
    })?;
    let mut lookups = Vec::new();
    for name in names.into_iter().flatten() {
        let index = UniqueIndex::read(connection, &name)?;
        // A trigger that does not compile would refuse every write to its table. That can happen at one of
        // SQLite's limits, such as the depth of an expression, so try the lookup first.
        match connection.prepare(&format!("SELECT 1 {}", index.lookup(table, columns, |_| "NULL".into()))) {
            Ok(_) => lookups.push(index.lookup(table, columns, |column| format!("new.{}", quoted(column)))),
            Err(error) if Refusal::of_error(&error).is_some() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(lookups)
}

/// Whether `sql` may choose `REPLACE` for a conflict. It is harmless that other uses of the word count too.
pub(super) fn may_replace(sql: &str) -> bool {
    tokens(sql).any(|token| token.eq_ignore_ascii_case("REPLACE"))
}

struct UniqueIndex {
    terms: Vec<Term>,
    /// The `WHERE` condition of a partial index.
    condition: Option<String>,
}

struct Term {
    /// `None` if the term is an expression.
    column: Option<String>,
    sql: String,
    collation: String,
}

impl UniqueIndex {
    fn read(connection: &Connection, name: &str) -> rusqlite::Result<Self> {
        // No pragma shows expressions or the condition. The index of a `UNIQUE` constraint has neither, and no SQL.
        let query = "SELECT sql FROM sqlite_schema WHERE type = 'index' AND name = ? AND sql NOT NULL";
        let sql: String =
            connection.query_row(query, [name], |row| row.get(0)).optional()?.unwrap_or_default();
        let (texts, condition) = split_definition(&sql);
        let terms = pragma_rows(connection, "index_xinfo", name, |row| {
            let column: Option<String> = row.get("name")?;
            let text = texts.get(row.get::<_, u32>("seqno")? as usize).copied().unwrap_or_default();
            let sql = column.as_deref().map_or_else(|| text.to_owned(), quoted);
            let collation = row.get("coll")?;
            Ok(row.get::<_, bool>("key")?.then_some(Term { column, sql, collation }))
        })?;
        Ok(Self { terms: terms.into_iter().flatten().collect(), condition: condition.map(str::to_owned) })
    }

    /// The terms of an index name the columns of their table. To compute them for the new row, we select them from
    /// a subquery that has the same names, and in which `value_of` gives the SQL for each column.
    fn lookup(&self, table: &str, columns: &[Column], value_of: impl Fn(&str) -> String) -> String {
        let table = quoted(table);
        let new_column = |column: &Column| {
            let mut value = value_of(&column.name);
            let is_term = self.terms.iter().any(|term| term.column.as_ref() == Some(&column.name));
            if let Some(default) = column.replacement_for_null.as_ref().filter(|_| is_term) {
                value = format!("coalesce({value}, {default})");
            }
            format!("{value} AS {}", quoted(&column.name))
        };
        let new_row = columns.iter().map(new_column).collect::<Vec<_>>().join(", ");
        let mut new_terms = Vec::new();
        let mut matches = Vec::new();
        for (number, Term { sql, collation, .. }) in self.terms.iter().enumerate() {
            new_terms.push(format!("{sql} AS quorate_{number}"));
            matches.push(format!("({sql}) COLLATE {} = quorate_{number}", quoted(collation)));
        }
        // SQLite uses a partial index only for a query that repeats its condition.
        matches.extend(self.condition.iter().map(|condition| format!("({condition})")));
        // An expression may fail for a row that the condition excludes, such as one with malformed JSON. The
        // `LIMIT` keeps SQLite from merging the subquery into the join, where it may evaluate them in any order.
        let has_expression = self.terms.iter().any(|term| term.column.is_none());
        let filter = self.condition.as_deref().filter(|_| has_expression).unwrap_or("1");
        format!(
            "FROM (SELECT {} FROM (SELECT {new_row}) AS {table} WHERE {filter} LIMIT 1) \
             CROSS JOIN main.{table} WHERE {}",
            new_terms.join(", "),
            matches.join(" AND "),
        )
    }
}

/// Splits `CREATE INDEX name ON table (terms) WHERE condition` into the terms, without their sort order, and the
/// condition. None of them ends with a comment.
fn split_definition(sql: &str) -> (Vec<&str>, Option<&str>) {
    let offset = |token: &str| token.as_ptr().addr() - sql.as_ptr().addr();
    let text =
        |part: &[&str]| Some(&sql[offset(part.first()?)..part.last().map(|it| offset(it) + it.len())?]);
    let mut rest = tokens(sql).skip_while(|token| *token != "(").skip(1);
    let mut terms = Vec::new();
    let mut term = Vec::new();
    let mut depth = 0_usize;
    for token in rest.by_ref() {
        match token {
            "," | ")" if depth == 0 => {
                term.pop_if(|last: &mut &str| ["ASC", "DESC"].iter().any(|it| last.eq_ignore_ascii_case(it)));
                terms.push(text(&std::mem::take(&mut term)).unwrap_or_default());
                if token == ")" {
                    break;
                }
                continue;
            }
            "(" => depth += 1,
            ")" => depth -= 1,
            _ => {}
        }
        term.push(token);
    }
    (terms, text(&rest.skip(1).collect::<Vec<_>>()))
}
