//! Computes a term of a unique index for a row that SQLite is about to write.
//!
//! A `BEFORE` trigger cannot do that itself. The row has not passed its constraints yet, so the expression could fail,
//! and with it a valid statement. Nor has `REPLACE` stored defaults instead of nulls yet. So the trigger calls a
//! function that writes the row to an empty copy of its table, in a database in memory, and reads the term there. If
//! that fails, the row cannot enter the index, and the result is null, which conflicts with nothing.

use std::sync::{Arc, Mutex};

use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Assign, Value, ValueRef};
use rusqlite::{Connection, Error, ToSql, params_from_iter};

use super::quoted;
use super::table::Table;
use crate::guards::Guards;
use crate::{Refusal, lock};

/// Our triggers call this function with the number of a term, and then the columns of the new row.
const TERM_FUNCTION: &str = "quorate_term";

#[derive(Clone)]
pub(super) struct Scratch(Arc<Mutex<Option<Copies>>>);

struct Copies {
    connection: Connection,
    terms: Vec<Statements>,
}

struct Statements {
    empty: String,
    write: String,
    read: String,
}

impl Scratch {
    pub(super) fn install(connection: &Connection, flags: FunctionFlags) -> rusqlite::Result<Self> {
        const ANY_COUNT: i32 = -1;
        let copies = Arc::<Mutex<Option<Copies>>>::default();
        let shared = Arc::clone(&copies);
        connection.create_scalar_function(TERM_FUNCTION, ANY_COUNT, flags, move |arguments| {
            let term = lock(&shared).as_ref().map(|copies| copies.compute(arguments)).transpose();
            term.or_else(|error| match error {
                _ if Refusal::of_error(&error).is_some() => Ok(None),
                // With a message, SQLite would replace the code, and a failure of this node would look like a refusal.
                Error::SqliteFailure(cause, _) => Err(Error::SqliteFailure(cause, None)),
                error => Err(error),
            })
        })?;
        Ok(Self(copies))
    }

    pub(super) fn clear(&self) {
        *lock(&self.0) = None;
    }

    /// The SQL with which a trigger of `table` computes `term` for its new row. `None` if the table cannot be copied:
    /// one that a `Predecessor` has created may use a function or a collation that we lack.
    pub(super) fn call(&self, table: &Table, term: &str) -> rusqlite::Result<Option<String>> {
        let mut copies = lock(&self.0);
        let copies = match &mut *copies {
            Some(copies) => copies,
            none => none.insert(Copies::open()?),
        };
        if !copies.connection.table_exists(None, table.name())? {
            match copies.connection.execute_batch(table.sql()) {
                Err(error) if Refusal::of_error(&error).is_some() => return Ok(None),
                result => result?,
            }
        }
        let name = quoted(table.name());
        let columns = table.written_columns();
        let parameters = vec!["?"; columns.len()].join(", ");
        let call = format!("{TERM_FUNCTION}({}, new.{})", copies.terms.len(), columns.join(", new."));
        copies.terms.push(Statements {
            empty: format!("DELETE FROM {name}"),
            write: format!("REPLACE INTO {name} ({}) VALUES ({parameters})", columns.join(", ")),
            read: format!("SELECT {term} FROM {name}"),
        });
        copies.connection.set_prepared_statement_cache_capacity(3 * copies.terms.len());
        Ok(Some(call))
    }
}

impl Copies {
    fn open() -> rusqlite::Result<Self> {
        let mut connection = Connection::open_in_memory()?;
        // Guards of its own refuse the clock here too, but a violation does not count against the command.
        Guards::install(&mut connection)?;
        connection.execute_batch("PRAGMA foreign_keys = OFF; PRAGMA ignore_check_constraints = ON")?;
        Ok(Self { connection, terms: Vec::new() })
    }

    fn compute(&self, arguments: &Context<'_>) -> rusqlite::Result<Term> {
        let Statements { empty, write, read } = &self.terms[arguments.get::<u32>(0)? as usize];
        let row = (1..arguments.len()).map(|at| arguments.get_raw(at));
        self.connection.prepare_cached(empty)?.execute([])?;
        self.connection.prepare_cached(write)?.execute(params_from_iter(row))?;
        self.connection.prepare_cached(read)?.query_row([], |row| match row.get_ref(0)? {
            ValueRef::Text(bytes) => Ok(Term::Text(bytes.to_vec())),
            _ => row.get(0).map(Term::Other),
        })
    }
}

/// A text in SQLite may be invalid UTF-8, which a [`Value`] cannot hold.
enum Term {
    Text(Vec<u8>),
    Other(Value),
}

impl ToSql for Term {
    fn to_sql(&self, result: Assign<'_>) -> rusqlite::Result<()> {
        match self {
            Self::Text(bytes) => ValueRef::Text(bytes).to_sql(result),
            Self::Other(value) => value.to_sql(result),
        }
    }
}
