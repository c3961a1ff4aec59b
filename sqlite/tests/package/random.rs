//! Random commands have the same effects, whatever the batches, restarts and copies. `QUORATE_SEEDS=0..100` selects the seeds.

use std::env;
use std::ops::Range;

use example_support::Random;
use quorate::driver::service::DiskStateMachine;

use crate::fixture::{COUNTER, Command, Fixture, apply_at, dump};

const COMMANDS: usize = 600;

const SCHEMA: &str = "
    CREATE TABLE owner (id INTEGER PRIMARY KEY, name UNIQUE, score CHECK (score < 40));
    CREATE TABLE note (id INTEGER PRIMARY KEY AUTOINCREMENT, owner REFERENCES owner ON DELETE CASCADE, text);
    CREATE TABLE setting (name PRIMARY KEY, value) WITHOUT ROWID;
    CREATE TABLE audit (what);
    CREATE VIRTUAL TABLE search USING fts5 (text, content = note, content_rowid = id);
    CREATE VIRTUAL TABLE area USING rtree (id, low, high);
    CREATE TRIGGER list AFTER INSERT ON note BEGIN INSERT INTO search (rowid, text) VALUES (new.id, new.text); END;
    CREATE TRIGGER unlist AFTER DELETE ON note BEGIN
        INSERT INTO search (search, rowid, text) VALUES ('delete', old.id, old.text);
    END";

/// Each `#` becomes a digit.
const STATEMENTS: &[&str] = &[
    "INSERT INTO owner (id, name, score) VALUES (#, 'n#', #) RETURNING *",
    "INSERT INTO owner (name, score) VALUES ('n#', #) ON CONFLICT DO UPDATE SET score = score + # RETURNING id",
    "REPLACE INTO owner (id, name, score) VALUES (#, 'n##', #)",
    "UPDATE OR FAIL owner SET score = score + #",
    "DELETE FROM owner WHERE id = #",
    "INSERT INTO note (owner, text) VALUES (#, 'w# w#'), (NULL, 'w#') RETURNING id",
    "INSERT INTO note (owner, text) SELECT id, 'w# ' || name FROM owner",
    "UPDATE note SET text = 'w#' WHERE id = ##",
    "DELETE FROM note WHERE id % 10 = #",
    "SELECT rowid, rank FROM search('w#') ORDER BY rank LIMIT 3",
    "INSERT INTO search (search) VALUES (iif(# < 5, 'rebuild', 'optimize'))",
    "INSERT INTO search (search, rank) VALUES ('automerge', #)",
    "INSERT INTO search (search, rank) VALUES ('rank', 'bm25(#)')",
    "INSERT INTO area VALUES (##, #, #)",
    "DELETE FROM area WHERE low > # AND high < #",
    "REPLACE INTO setting VALUES (#, date('2020-01-01', '+## days'))",
    "UPDATE setting SET name = name + # WHERE name > #",
    "DELETE FROM setting WHERE name < #",
    "DELETE FROM audit",
    "INSERT INTO audit SELECT id FROM owner WHERE score > # AND name > 'n#' LIMIT 2",
    "INSERT INTO audit SELECT json(iif(id = #, '{', id)) FROM owner",
    "INSERT INTO audit SELECT strftime('%f', iif(id = #, 'now', id)) FROM owner",
    "INSERT INTO audit VALUES (last_insert_rowid() + changes())",
    "INSERT INTO audit (rowid) VALUES (9223372036854775807), (NULL)",
    "INSERT OR ROLLBACK INTO owner (id) VALUES (#)",
    "SELECT * FROM owner LIMIT 1",
    "SELECT c# FROM owner",
    "SELECT * FROM v# LIMIT 1",
    "INSERT INTO f# VALUES ('w#')",
];

const MIGRATIONS: &[&str] = &[
    "ALTER TABLE owner ADD COLUMN c# DEFAULT # CHECK (score < 3#)",
    "ALTER TABLE owner DROP COLUMN c#",
    "ALTER TABLE owner RENAME COLUMN c# TO c#",
    "CREATE INDEX i# ON owner (score DESC)",
    "CREATE UNIQUE INDEX i# ON owner (score, name)",
    "CREATE UNIQUE INDEX i# ON owner (substr(name, 1, #) || score DESC) WHERE id > #",
    "CREATE UNIQUE INDEX i# ON owner (id % 7, lower(name))",
    "DROP INDEX i#",
    "CREATE TRIGGER t# AFTER UPDATE ON owner BEGIN INSERT INTO audit VALUES (#); END",
    "CREATE VIEW v# AS SELECT * FROM note",
    "ALTER TABLE note ADD COLUMN c#",
    "CREATE VIRTUAL TABLE f# USING fts5 (text)",
    "ALTER TABLE f# RENAME TO f#",
    "DROP TABLE f#",
    "ALTER TABLE setting ADD COLUMN c# DEFAULT #",
    "ALTER TABLE setting DROP COLUMN c#",
    "DELETE FROM owner WHERE id = #",
    "ANALYZE",
    "CREATE TABLE rebuilt (id INTEGER PRIMARY KEY, name UNIQUE, score CHECK (score < 40));
     INSERT INTO rebuilt SELECT id, name, score FROM owner; DROP TABLE owner; ALTER TABLE rebuilt RENAME TO owner",
];

#[test]
fn batches_restarts_and_copies_change_no_result() {
    seeds().for_each(compare);
}

fn compare(seed: u64) {
    let mut random = Random::new(seed);
    let schema = format!("{COUNTER}; {SCHEMA}");
    let mut steady = Fixture::new(&schema);
    let mut disturbed = Fixture::new(&schema);
    let mut outcomes = Vec::new();
    while outcomes.len() < COMMANDS {
        let batch: Vec<_> = (0..random.below(20)).map(|_| command(&mut random)).collect();
        let level = random.pick(&[2, 3, 3]);
        let responses = apply_at(&mut disturbed.state, level, &batch)
            .unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        for (command, response) in batch.into_iter().zip(responses) {
            assert_eq!(steady.apply_at(level, command.clone()), response, "seed {seed}: {command:?}");
            outcomes.push(response.is_ok());
        }
        match random.below(6) {
            0 => disturbed = disturbed.restarted(),
            1 => disturbed = disturbed.copied(),
            2 => disturbed.state.sync().unwrap(),
            _ => {}
        }
        assert_eq!(steady.digest(), disturbed.digest(), "seed {seed}");
        assert!(
            dump(&steady.pool).unwrap() == dump(&disturbed.pool).unwrap(),
            "seed {seed}: the tables differ"
        );
    }
    let successes = outcomes.iter().filter(|is_ok| **is_ok).count();
    assert!((COMMANDS / 5..COMMANDS * 4 / 5).contains(&successes), "seed {seed}: {successes} successes");
}

fn command(random: &mut Random) -> Command {
    match random.below(10) {
        0 => Command::MigrateNext(text(random, MIGRATIONS)),
        1 => Command::Regret(command(random).into()),
        2..5 => Command::Careless((0..=random.below(3)).map(|_| text(random, STATEMENTS)).collect()),
        _ => Command::Query(text(random, STATEMENTS)),
    }
}

fn text(random: &mut Random, patterns: &[&str]) -> String {
    let pattern = random.pick(patterns);
    pattern.chars().map(|sign| if sign == '#' { random.pick(b"0123456789").into() } else { sign }).collect()
}

pub(crate) fn seeds() -> Range<u64> {
    let range = env::var("QUORATE_SEEDS").unwrap_or_else(|_| "0".into());
    let number =
        |text: &str| text.parse::<u64>().expect("QUORATE_SEEDS is a number, or a range such as 0..100");
    match range.split_once("..") {
        Some((first, end)) => number(first)..number(end),
        None => number(&range)..number(&range) + 1,
    }
}
