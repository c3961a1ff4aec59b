//! Runs the files of SQLite's sqllogictest as commands, to show that the guards spare ordinary SQL: `sqllogictest FOLDER`.
//!
//! Plain SQLite runs each record too. A record may differ from its file only if a guard names its reason, or if plain SQLite has the same
//! result. It skips what a guard refuses, so that both have the same data.

use std::path::{Path, PathBuf};
use std::{env, fs};

use quorate::driver::service::{Batch, DiskStateMachine, Fallible};
use quorate::raft::Index;
use quorate_sqlite::rusqlite::types::Value;
use quorate_sqlite::rusqlite::{self, Connection, Row};
use quorate_sqlite::{Refusal, RefusalKind, Sql, SqlStateMachine, Sqlite};

/// Any other refusal of a valid record is a fault.
const INTENDED_REFUSALS: [&str; 1] = ["a temporary object"];

type Rows = Vec<Vec<String>>;

fn main() -> Fallible {
    let folder = env::args_os().nth(1).ok_or("usage: sqllogictest FOLDER")?;
    let mut counts = Counts::default();
    for file in test_files(folder.as_ref())? {
        run_file(&file, &mut counts)?;
    }
    let Counts { equal, explained, unexplained } = counts;
    println!(
        "{equal} records are equal, {explained} differ for a reason, and {unexplained} differ without one"
    );
    if equal == 0 || unexplained > 0 { Err("the run has failed".into()) } else { Ok(()) }
}

#[derive(Default)]
struct Counts {
    equal: usize,
    explained: usize,
    unexplained: usize,
}

fn test_files(folder: &Path) -> Fallible<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in folder.read_dir()? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(test_files(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "test") {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

fn run_file(file: &Path, counts: &mut Counts) -> Fallible {
    let directory = tempfile::tempdir()?;
    let (mut state, _, _) = Sqlite::<Runner>::open(directory.path(), &())?;
    let plain = Connection::open_in_memory()?;
    let mut next_migration = 1;
    for record in records(&fs::read_to_string(file)?) {
        let migration = record.changes_schema().then_some(next_migration);
        let command = Command { migration, text: record.sql.clone(), types: record.types().into() };
        let response = state.apply(Batch::new(vec![(Index(1), command)], vec![0], 0))?.remove(0);
        next_migration += u32::from(migration.is_some() && response.is_ok());

        let reason = match &response {
            Err(refusal) if refusal.kind() == RefusalKind::Forbidden => Some(refusal.to_string())
                .filter(|text| INTENDED_REFUSALS.iter().any(|it| text.starts_with(it))),
            _ => {
                let is_same = record.run_on(&plain).ok().as_ref() == response.as_ref().ok();
                is_same.then(|| format!("plain SQLite has the same result, {response:?}"))
            }
        };
        if record.accepts(response.clone().ok()) {
            counts.equal += 1;
        } else if let Some(reason) = reason {
            counts.explained += 1;
            println!("{}: {}\n    {reason}", file.display(), record.sql);
        } else {
            counts.unexplained += 1;
            println!("{}: {}\n    WITHOUT A REASON: {response:?}", file.display(), record.sql);
        }
    }
    Ok(())
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Command {
    migration: Option<u32>,
    text: String,
    types: String,
}

struct Runner;

impl SqlStateMachine for Runner {
    type Command = Command;
    type Response = Rows;

    fn execute(sql: &mut Sql<'_>, Command { migration, text, types }: Command) -> Result<Rows, Refusal> {
        match migration {
            Some(number) => sql.migrate(number, &text).map(|()| Vec::new()),
            None => sql.rows(&text, [], |row| show(row, &types)),
        }
    }
}

/// Each letter of `types` asks for an integer, a real number or a text.
fn show(row: &Row<'_>, types: &str) -> rusqlite::Result<Vec<String>> {
    let text = |value, letter| match (value, letter) {
        (Value::Null, _) => "NULL".to_owned(),
        (Value::Integer(number), 'R') => format!("{number}.000"),
        (Value::Integer(number), _) => number.to_string(),
        (Value::Real(number), 'I') => number.trunc().to_string(),
        (Value::Real(number), _) => format!("{number:.3}"),
        (Value::Text(text), 'I') => text.parse::<i64>().unwrap_or(0).to_string(),
        (Value::Text(text), _) if text.is_empty() => "(empty)".to_owned(),
        (Value::Text(text), _) => text,
        (Value::Blob(bytes), _) => String::from_utf8_lossy(&bytes).into_owned(),
    };
    types.chars().enumerate().map(|(column, letter)| Ok(text(row.get(column)?, letter))).collect()
}

struct Record<'a> {
    /// `statement ok`, `statement error`, or `query TYPES SORT`.
    header: Vec<&'a str>,
    sql: String,
    expected: Vec<&'a str>,
}

/// The statements and queries for the engine `sqlite`.
fn records(text: &str) -> Vec<Record<'_>> {
    let lines: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
    let mut records = Vec::new();
    for paragraph in lines.split(|line| line.trim().is_empty()) {
        let mut lines = paragraph.iter().copied();
        while let Some(line) = lines.next() {
            let header: Vec<_> = line.split_whitespace().collect();
            match header[..] {
                ["skipif", "sqlite", ..] => break,
                ["onlyif", engine, ..] if engine != "sqlite" => break,
                ["halt"] => return records,
                ["statement" | "query", _, ..] => {
                    let sql: Vec<_> = lines.by_ref().take_while(|line| *line != "----").collect();
                    records.push(Record { header, sql: sql.join("\n"), expected: lines.by_ref().collect() });
                }
                _ => {}
            }
        }
    }
    records
}

impl Record<'_> {
    fn types(&self) -> &str {
        if self.header[0] == "query" { self.header[1] } else { "" }
    }

    fn changes_schema(&self) -> bool {
        let mut verbs = self.sql.split(';').filter_map(|statement| statement.split_whitespace().next());
        verbs.any(|verb| ["CREATE", "DROP", "ALTER", "REINDEX"].contains(&verb.to_uppercase().as_str()))
    }

    fn run_on(&self, plain: &Connection) -> rusqlite::Result<Rows> {
        if self.changes_schema() {
            return plain.execute_batch(&self.sql).map(|()| Vec::new());
        }
        plain.prepare(&self.sql)?.query_map([], |row| show(row, self.types()))?.collect()
    }

    /// `rows` is `None` after an error.
    fn accepts(&self, rows: Option<Rows>) -> bool {
        if self.header[0] == "statement" {
            return rows.is_some() == (self.header[1] == "ok");
        }
        let Some(mut rows) = rows else { return false };
        if self.header.contains(&"rowsort") {
            rows.sort();
        }
        let mut values = rows.concat();
        if self.header.contains(&"valuesort") {
            values.sort();
        }
        let hash = md5::compute(values.join("\n") + "\n");
        values == self.expected || self.expected == [format!("{} values hashing to {hash:x}", values.len())]
    }
}
