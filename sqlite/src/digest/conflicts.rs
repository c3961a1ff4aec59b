//! Finds the rows that `REPLACE` is about to remove.
//!
//! SQLite reports such a row neither to the update hook nor to a `DELETE` trigger, unless triggers are recursive,
//! which would change what the application's triggers do. So before a row is inserted or updated, we look its new
//! values up in each unique index of its table. If we find a row that then stays, the digest merely covers one
//! more row, which is the same one on every node.
//!
//! Two values of the new row are not final yet in such a trigger. A rowid that SQLite is about to assign reads as
//! -1, and a null in a `NOT NULL` column has not been replaced by its default. If an index computes something from
//! such a value, we cannot look the row up. That is a *blind spot*, in which the digest covers the whole table.

use std::collections::BTreeSet;

use rusqlite::{Connection, OptionalExtension};

use super::quoted;
use super::table::Column;
use crate::Refusal;
use crate::foreign_keys::pragma_rows;
use crate::guards::tokens;

/// How a trigger finds the rows that conflict with its row `new`.
#[derive(Default)]
pub(super) struct Conflicts {
    /// For each unique index, the `FROM` and `WHERE` clauses that select the conflicting row.
    pub(super) lookups: Vec<String>,
    /// The conditions under which the lookups can miss a row, so that the digest must read the whole table.
    pub(super) blind_spots: BTreeSet<String>,
}

impl Conflicts {
    pub(super) fn read(
        connection: &Connection,
        table: &str,
        columns: &[Column],
        has_rowid: bool,
    ) -> rusqlite::Result<Self> {
        let names = pragma_rows(connection, "index_list", table, |row| {
            // A row that conflicts on the table's own key has the key of the new row, which we note anyway.
            let is_own_key = !has_rowid && row.get::<_, String>("origin")? == "pk";
            (row.get("unique")? && !is_own_key).then(|| row.get::<_, String>("name")).transpose()
        })?;
        let definition = definition(connection, "table", table)?;
        let has_rowid_alias = has_rowid && columns.iter().filter(|it| it.is_in_primary_key).count() == 1;
        let mut conflicts = Self::default();
        for name in names.into_iter().flatten() {
            let index = UniqueIndex::read(connection, &name)?;
            let inputs = index.inputs(columns, &definition);
            let mut with_default = Vec::new();
            for column in columns {
                let new = format!("new.{}", quoted(&column.name));
                let is_input = mentions(&inputs, &column.name);
                if is_input && has_rowid_alias && column.is_in_primary_key {
                    conflicts.blind_spots.insert(format!("{new} = -1"));
                }
                let Some(default) = &column.replacement_for_null else { continue };
                let is_term = index.terms.iter().any(|term| term.column.as_ref() == Some(&column.name));
                // A default may be an unquoted word, which is a string only in the definition of a column.
                if is_term && !is_input && compiles(connection, &format!("SELECT {default}"))? {
                    with_default.push((&column.name, format!("coalesce({new}, {default})")));
                } else if is_term || is_input {
                    conflicts.blind_spots.insert(format!("{new} IS NULL"));
                }
            }
            let new_value = |column: &str| match with_default.iter().find(|(name, _)| *name == column) {
                Some((_, value)) => value.clone(),
                None => format!("new.{}", quoted(column)),
            };
            // A trigger that does not compile would refuse every write to its table. That can happen at one of
            // SQLite's limits, such as the depth of an expression, so try the lookup first.
            if compiles(connection, &format!("SELECT 1 {}", index.lookup(table, columns, |_| "NULL".into())))?
            {
                conflicts.lookups.push(index.lookup(table, columns, new_value));
            } else {
                conflicts.blind_spots.insert("1".into());
            }
        }
        Ok(conflicts)
    }
}

fn compiles(connection: &Connection, sql: &str) -> rusqlite::Result<bool> {
    match connection.prepare(sql) {
        Ok(_) => Ok(true),
        Err(error) if Refusal::of_error(&error).is_some() => Ok(false),
        Err(error) => Err(error),
    }
}

/// The statement that has created a table or an index. It is empty for the index of a `UNIQUE` constraint.
fn definition(connection: &Connection, kind: &str, name: &str) -> rusqlite::Result<String> {
    let query = "SELECT sql FROM sqlite_schema WHERE type = ? AND name = ? AND sql NOT NULL";
    Ok(connection.query_row(query, [kind, name], |row| row.get(0)).optional()?.unwrap_or_default())
}

/// Whether one of the `expressions` may refer to `column`.
fn mentions(expressions: &[&str], column: &str) -> bool {
    const QUOTES: [char; 5] = ['"', '\'', '`', '[', ']'];
    // A name that contains a quote can consist of several tokens.
    let first_part = column.split(QUOTES).find(|part| !part.is_empty()).unwrap_or_default();
    let mut parts = expressions.iter().flat_map(|sql| tokens(sql)).flat_map(|token| token.split(QUOTES));
    parts.any(|part| part.eq_ignore_ascii_case(first_part))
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
        // No pragma shows expressions or the condition.
        let sql = definition(connection, "index", name)?;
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

    /// The expressions that a lookup evaluates for the new row. If the index uses a generated column, those of all
    /// generated columns count, because they can refer to each other. `table` is the definition of the table.
    fn inputs<'a>(&'a self, columns: &[Column], table: &'a str) -> Vec<&'a str> {
        let mut inputs: Vec<&str> =
            self.terms.iter().filter(|term| term.column.is_none()).map(|term| &*term.sql).collect();
        inputs.extend(self.filter());
        let is_used = |column: &Column| {
            mentions(&inputs, &column.name)
                || self.terms.iter().any(|term| term.column.as_ref() == Some(&column.name))
        };
        if columns.iter().any(|column| column.is_generated && is_used(column)) {
            let keywords = tokens(table).filter(|token| token.eq_ignore_ascii_case("AS"));
            inputs.extend(keywords.flat_map(|it| split_definition(&table[offset(table, it)..]).0));
        }
        inputs
    }

    /// The condition, if the lookup must test it for the new row too. An expression may fail for a row that the
    /// condition excludes, such as one with malformed JSON.
    fn filter(&self) -> Option<&str> {
        self.condition.as_deref().filter(|_| self.terms.iter().any(|term| term.column.is_none()))
    }

    /// The terms of an index name the columns of their table. To compute them for the new row, we select them from
    /// a subquery that has the same names, and in which `value_of` gives the SQL for each column.
    fn lookup(&self, table: &str, columns: &[Column], value_of: impl Fn(&str) -> String) -> String {
        let table = quoted(table);
        let new_column = |column: &Column| format!("{} AS {}", value_of(&column.name), quoted(&column.name));
        let new_row = columns.iter().map(new_column).collect::<Vec<_>>().join(", ");
        let mut new_terms = Vec::new();
        let mut matches = Vec::new();
        for (number, Term { sql, collation, .. }) in self.terms.iter().enumerate() {
            new_terms.push(format!("{sql} AS quorate_{number}"));
            matches.push(format!("({sql}) COLLATE {} = quorate_{number}", quoted(collation)));
        }
        // SQLite uses a partial index only for a query that repeats its condition.
        matches.extend(self.condition.iter().map(|condition| format!("({condition})")));
        // The `LIMIT` keeps SQLite from merging the subquery into the join, where it may evaluate the terms before
        // the filter.
        let filter = self.filter().unwrap_or("1");
        format!(
            "FROM (SELECT {} FROM (SELECT {new_row}) AS {table} WHERE {filter} LIMIT 1) \
             CROSS JOIN main.{table} WHERE {}",
            new_terms.join(", "),
            matches.join(" AND "),
        )
    }
}

/// Splits `CREATE INDEX name ON table (terms) WHERE condition` into the terms, without their sort order, and the
/// condition. None of them ends with a comment. Given `AS (expression)`, the only term is that expression.
fn split_definition(sql: &str) -> (Vec<&str>, Option<&str>) {
    let text = |part: &[&str]| {
        Some(&sql[offset(sql, part.first()?)..part.last().map(|it| offset(sql, it) + it.len())?])
    };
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

/// Where `token`, which is a slice of `sql`, begins in it.
fn offset(sql: &str, token: &str) -> usize {
    token.as_ptr().addr() - sql.as_ptr().addr()
}
