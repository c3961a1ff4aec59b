//! One database, whose commands are SQL.

use quorate::driver::service::{Batch, DiskStateMachine, Fallible};
use quorate::raft::Index;
use quorate_sqlite::rusqlite::types::Value;
use quorate_sqlite::rusqlite::{self, Connection, Row};
use quorate_sqlite::{Pool, Refusal, Sql, SqlStateMachine, Sqlite};
use tempfile::TempDir;

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub(crate) enum Command {
    Migrate(u32, String),
    /// Responds with the rows of the statement.
    Query(String),
    /// Responds with the count of each statement, and ignores errors.
    Careless(Vec<String>),
    /// Executes a command, and then refuses.
    Regret(Box<Command>),
    /// The next migration. They are counted in the table `migrated`.
    MigrateNext(String),
    /// A query with one parameter.
    Bound(String, i64),
    /// Executes several commands as one.
    All(Vec<Command>),
}

pub(crate) const COUNTER: &str = "CREATE TABLE migrated AS SELECT 1 AS last";

pub(crate) type Response = Result<String, Refusal>;
pub(crate) type State = Sqlite<Interpreter>;

pub(crate) struct Interpreter;

impl SqlStateMachine for Interpreter {
    type Command = Command;
    type Response = String;

    fn execute(sql: &mut Sql<'_>, command: Command) -> Response {
        match command {
            Command::Migrate(number, text) => sql.migrate(number, &text).map(|()| String::new()),
            Command::Query(text) => Ok(sql.rows(&text, [], show)?.join("\n")),
            Command::Bound(text, value) => sql.row(&text, [value], show),
            Command::Careless(texts) => {
                let counts: Vec<_> = texts.iter().map(|text| sql.execute(text, []).ok()).collect();
                Ok(format!("{counts:?}"))
            }
            Command::All(commands) => {
                commands.into_iter().map(|command| Self::execute(sql, command)).collect()
            }
            Command::Regret(command) => Self::execute(sql, *command).and(Err(Refusal::new("regretted"))),
            Command::MigrateNext(text) => {
                let number =
                    sql.row("UPDATE migrated SET last = last + 1 RETURNING last", [], |row| row.get(0))?;
                Self::execute(sql, Command::Migrate(number, text))
            }
        }
    }

    fn may_grow(command: &Command) -> bool {
        !matches!(command, Command::Query(text) if text.starts_with("DELETE"))
    }
}

pub(crate) struct Fixture {
    pub(crate) state: State,
    pub(crate) pool: Pool,
    pub(crate) directory: TempDir,
}

impl Fixture {
    /// `schema` is migration 1.
    #[track_caller]
    pub(crate) fn new(schema: &str) -> Self {
        let mut fixture = Self::empty();
        fixture.migrate(1, schema).unwrap();
        fixture
    }

    pub(crate) fn empty() -> Self {
        Self::open(tempfile::tempdir().unwrap())
    }

    fn open(directory: TempDir) -> Self {
        let (state, pool, _) = State::open(directory.path(), &()).unwrap();
        Self { state, pool, directory }
    }

    pub(crate) fn restarted(self) -> Self {
        drop(self.state);
        drop(self.pool);
        Self::open(self.directory)
    }

    pub(crate) fn copied(&self) -> Self {
        let directory = tempfile::tempdir().unwrap();
        State::checkpoint(&self.pool, directory.path()).unwrap();
        Self::open(directory)
    }

    pub(crate) fn apply(&mut self, command: Command) -> Response {
        apply(&mut self.state, &[command]).unwrap().remove(0)
    }

    pub(crate) fn apply_at(&mut self, level: u32, command: Command) -> Response {
        apply_at(&mut self.state, level, &[command]).unwrap().remove(0)
    }

    pub(crate) fn migrate(&mut self, number: u32, text: &str) -> Response {
        self.apply(Command::Migrate(number, text.into()))
    }

    pub(crate) fn run(&mut self, text: &str) -> Response {
        self.apply(query(text))
    }

    pub(crate) fn read(&self, text: &str) -> String {
        rows(&self.pool.connection().unwrap(), text).unwrap().join("\n")
    }

    pub(crate) fn digest(&mut self) -> u64 {
        self.state.digest().unwrap().unwrap()
    }
}

pub(crate) fn query(text: &str) -> Command {
    Command::Query(text.into())
}

pub(crate) fn careless(texts: &[&str]) -> Command {
    Command::Careless(texts.iter().map(|text| (*text).to_owned()).collect())
}

pub(crate) fn apply(state: &mut State, commands: &[Command]) -> Fallible<Vec<Response>> {
    state.apply(batch(commands))
}

pub(crate) fn apply_at(state: &mut State, level: u32, commands: &[Command]) -> Fallible<Vec<Response>> {
    let mut batch = batch(commands);
    batch.level = level;
    state.apply(batch)
}

fn batch(commands: &[Command]) -> Batch<Command> {
    Batch::new((1..).map(Index).zip(commands.iter().cloned()).collect(), vec![1], 0)
}

/// A table `number` with the values 1 to `count` in its column `n`, for the statement that follows.
pub(crate) fn with_numbers(count: u32) -> String {
    format!("WITH RECURSIVE number (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM number WHERE n < {count})")
}

/// The schema and all tables but that of the stamp, with their rowids. It includes the internal tables of FTS5.
pub(crate) fn dump(pool: &Pool) -> Fallible<String> {
    let connection = pool.connection()?;
    let mut lines = rows(&connection, "SELECT name, sql FROM sqlite_schema")?;
    let queries = "SELECT format('SELECT %s * FROM %s', iif(wr, '', 'rowid,'), name) FROM pragma_table_list
        WHERE type IN ('table', 'shadow') AND name NOT LIKE 'sqlite%schema' AND name != 'quorate_state' ORDER BY name";
    for query in rows(&connection, queries)? {
        lines.extend(rows(&connection, &query)?);
    }
    Ok(lines.join("\n"))
}

pub(crate) fn rows(connection: &Connection, query: &str) -> rusqlite::Result<Vec<String>> {
    connection.prepare(query)?.query_map([], show)?.collect()
}

fn show(row: &Row<'_>) -> rusqlite::Result<String> {
    let text = |value| match value {
        Value::Integer(number) => number.to_string(),
        Value::Text(text) => text,
        other => format!("{other:?}"),
    };
    let values = (0..row.as_ref().column_count()).map(|column| row.get(column).map(text));
    Ok(values.collect::<Result<Vec<_>, _>>()?.join(" "))
}
