//! Guards against SQL functions whose results differ between nodes, such as `random()`. We replace them with
//! functions that refuse the command, because the authorizer does not see calls in column defaults and
//! `CHECK` constraints.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex};

use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Null, Value};
use rusqlite::{Connection, Error, ffi, params_from_iter};

use super::{Guards, USE_THE_POOL};
use crate::{Refusal, lock};

pub(super) const PASS_THE_TIME: &str = "each node has its own clock, so put the time into the command";
const PASS_THE_VALUE: &str = "each node would draw another value, so put one into the command";
const USE_RETURNING: &str = "a restart resets it, so use RETURNING, or the result of `Sql::execute`";
/// `RETURNING rowid` gives -1 for an FTS5 table, and `NULL` for an R-tree.
const RETURN_THE_ID: &str =
    "a restart resets it, so use RETURNING. For a virtual table, choose the rowid yourself and insert it";

/// The functions that are always refused: each one's name, its number of arguments, and the advice to put in
/// the error message.
const REFUSED: [(&str, i32, &str); 13] = [
    ("current_date", 0, PASS_THE_TIME),
    ("current_time", 0, PASS_THE_TIME),
    ("current_timestamp", 0, PASS_THE_TIME),
    ("random", 0, PASS_THE_VALUE),
    ("randomblob", 1, PASS_THE_VALUE),
    ("changes", 0, USE_RETURNING),
    ("last_insert_rowid", 0, RETURN_THE_ID),
    ("total_changes", 0, USE_RETURNING),
    ("fts5_source_id", 0, USE_THE_POOL),
    ("sqlite_compileoption_get", 1, USE_THE_POOL),
    ("sqlite_compileoption_used", 1, USE_THE_POOL),
    ("sqlite_source_id", 0, USE_THE_POOL),
    ("sqlite_version", 0, USE_THE_POOL),
];

const ANY_COUNT: i32 = -1;
/// The date functions, with their numbers of arguments. They are deterministic except for arguments such as
/// `'now'` or `'localtime'`. Those may come from the data, so we have to check each call as it runs.
const DATES: [(&str, i32); 7] = [
    ("date", ANY_COUNT),
    ("datetime", ANY_COUNT),
    ("julianday", ANY_COUNT),
    ("strftime", ANY_COUNT),
    ("time", ANY_COUNT),
    ("timediff", 2),
    ("unixepoch", ANY_COUNT),
];

pub(super) fn violation_of(function: &str) -> Option<Refusal> {
    let (name, _, remedy) = REFUSED.iter().find(|(name, ..)| name.eq_ignore_ascii_case(function))?;
    Some(Refusal::forbidden(name, remedy))
}

/// The refusal for calling `function` with `'now'` or without arguments, which reads the clock. `None` if it
/// is not a date function.
pub(super) fn violation_with_clock(function: &str) -> Option<Refusal> {
    DATES.iter().any(|(name, _)| *name == function).then(|| clock_refusal(function))
}

fn clock_refusal(function: &str) -> Refusal {
    Refusal::forbidden(format_args!("{function}() of the current time or time zone"), PASS_THE_TIME)
}

pub(super) fn replace(connection: &Connection, guards: &Guards) -> rusqlite::Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
    for (name, count, remedy) in REFUSED {
        let guards = guards.clone();
        connection.create_scalar_function(name, count, flags, move |_| {
            Err::<Null, _>(refuse(&guards, Refusal::forbidden(name, remedy)))
        })?;
    }

    let flags = flags | FunctionFlags::SQLITE_DETERMINISTIC;
    let calendar = Calendar { connection: Connection::open_in_memory()?, statements: BTreeMap::new() };
    let calendar = Arc::new(Mutex::new(calendar));
    for (name, count) in DATES {
        let guards = guards.clone();
        let calendar = Arc::clone(&calendar);
        connection.create_scalar_function(name, count, flags, move |arguments| {
            lock(&calendar).evaluate(name, arguments).map_err(|error| match error {
                Error::SqliteFailure(cause, _) if cause.extended_code.get() == ffi::SQLITE_ERROR => {
                    refuse(&guards, clock_refusal(name))
                }
                // Pass on the error code without its message. If there were a message, the code would be
                // replaced by a generic one, and a local failure such as running out of memory would look
                // like a refusal.
                Error::SqliteFailure(cause, _) => Error::SqliteFailure(cause, None),
                error => error,
            })
        })?;
    }
    Ok(())
}

fn refuse(guards: &Guards, violation: Refusal) -> Error {
    guards.report(violation.clone());
    Error::UserFunctionError(violation.into())
}

/// Evaluates SQLite's original date functions, in a separate in-memory database. It calls each one from a
/// generated column, where SQLite itself rejects any use of the clock or the time zone. So we need not parse
/// the arguments.
struct Calendar {
    connection: Connection,
    /// The statement that evaluates a date function, by the function's name and number of arguments.
    statements: BTreeMap<(&'static str, usize), String>,
}

impl Calendar {
    fn evaluate(&mut self, name: &'static str, arguments: &Context<'_>) -> rusqlite::Result<Value> {
        let count = arguments.len();
        let statement = match self.statements.entry((name, count)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(create_table(&self.connection, name, count)?),
        };
        let values = (0..count).map(|at| arguments.get_raw(at));
        self.connection.prepare_cached(statement)?.query_row(params_from_iter(values), |row| row.get(0))
    }
}

/// Creates a table with `count` argument columns and a generated column that calls the function `name` on
/// them. Returns the statement that stores the arguments and returns the result.
fn create_table(connection: &Connection, name: &str, count: usize) -> rusqlite::Result<String> {
    let columns: String = (0..count).map(|at| format!(", a{at}")).collect();
    let arguments = columns.trim_start_matches(',');
    connection.execute_batch(&format!(
        "CREATE TABLE {name}{count} (id INTEGER PRIMARY KEY {columns}, result AS ({name}({arguments})))"
    ))?;
    Ok(format!("REPLACE INTO {name}{count} VALUES (0 {}) RETURNING result", ", ?".repeat(count)))
}
