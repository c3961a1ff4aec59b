//! Changes of the schema.

use quorate::testing::check_disk_state;
use quorate_sqlite::RefusalKind;

use crate::fixture::{COUNTER, Command, Fixture, State, apply, dump, query};

pub(crate) const SCHEMA: &str = "
    CREATE TABLE author (id INTEGER PRIMARY KEY, name);
    CREATE TABLE book (author REFERENCES author ON DELETE CASCADE);
    INSERT INTO author VALUES (1, 'ada');
    INSERT INTO book VALUES (1), (1)";
pub(crate) const REBUILD: &str = "
    CREATE TABLE rebuilt (id INTEGER PRIMARY KEY, name TEXT NOT NULL);
    INSERT INTO rebuilt SELECT id, name FROM author;
    DROP TABLE author;
    ALTER TABLE rebuilt RENAME TO author";

#[test]
fn a_rebuilt_table_retains_the_rows_that_refer_to_it() {
    let mut fixture = Fixture::new(SCHEMA);
    fixture.migrate(2, REBUILD).unwrap();
    assert_eq!(fixture.read("SELECT count(*) FROM book"), "2");
    fixture.run("DELETE FROM author").unwrap();
    assert_eq!(fixture.read("SELECT count(*) FROM book"), "0");
}

#[test]
fn a_failed_migration_leaves_no_trace() {
    let mut fixture = Fixture::new(SCHEMA);
    let before = dump(&fixture.pool).unwrap();
    for (text, reason) in [
        ("DELETE FROM author", "a row of book"),
        ("DROP TABLE book; SELEC", "syntax"),
        ("ALTER TABLE author RENAME TO old; DROP TABLE old", "only the new table"),
    ] {
        assert!(fixture.migrate(2, text).unwrap_err().to_string().contains(reason));
        assert_eq!(dump(&fixture.pool).unwrap(), before);
        assert_eq!(fixture.run("INSERT INTO book VALUES (9)").unwrap_err().kind(), RefusalKind::Constraint);
    }
}

#[test]
fn a_refusal_names_the_statement_of_the_migration() {
    let mut fixture = Fixture::new(SCHEMA);
    let before = "-- Two statements; then the wrong one.
        CREATE TABLE a (v);;
        CREATE TRIGGER b AFTER INSERT ON a BEGIN SELECT 1; SELECT ';'; END;";
    for (wrong, kind) in [
        ("CREATE TABLE c (v,)", RefusalKind::Statement),
        ("INSERT INTO author VALUES (1, 'bob')", RefusalKind::Constraint),
        ("SELECT random()", RefusalKind::Forbidden),
        ("INSERT INTO author VALUES (9223372036854775807, 'bob')", RefusalKind::Forbidden),
    ] {
        let refusal = fixture.migrate(2, &format!("{before} {wrong}; SELECT 1")).unwrap_err();
        assert!(refusal.to_string().starts_with("statement 3: "), "{refusal}");
        assert_eq!(refusal.kind(), kind, "{refusal}");
    }
}

#[test]
fn migrations_run_once_and_in_order() {
    let mut fixture = Fixture::new(SCHEMA);
    fixture.migrate(1, &SCHEMA.replace('\n', "\r\n")).unwrap();
    assert_eq!(fixture.read("SELECT count(*) FROM book"), "2");
    for (number, remedy) in [(0, "submit migration 2"), (1, "restore that text"), (3, "submit migration 2")] {
        assert!(fixture.migrate(number, REBUILD).unwrap_err().to_string().contains(remedy));
    }
}

#[test]
fn kills_and_copies_during_migrations_lose_nothing() {
    let commands = [
        Command::Migrate(1, format!("{COUNTER}; {SCHEMA}")),
        Command::MigrateNext(REBUILD.into()),
        query("INSERT INTO author (name) VALUES ('bob') RETURNING id"),
        query("INSERT INTO book SELECT max(id) FROM author"),
        query("INSERT INTO book VALUES (-1)"),
    ];
    check_disk_state::<State>((), &commands, dump);
}

/// SQLite takes `page_content` for an internal table of `page`, and makes it read-only.
const SEARCH: &str = "
    CREATE TABLE page_content (body);
    CREATE VIRTUAL TABLE page USING fts5 (body, content = page_content);
    CREATE VIRTUAL TABLE notes USING fts5 (body)";
const INSERT_PAGE: &str = "INSERT INTO page_content VALUES ('a')";

#[test]
fn a_restart_changes_nothing_after_an_fts5_table_is_dropped() {
    let note = query("INSERT INTO notes VALUES ('a')");
    let commands = [note.clone(), Command::Migrate(2, "DROP TABLE page".into()), query(INSERT_PAGE), note];
    let mut steady = Fixture::new(SEARCH);
    assert!(apply(&mut steady.state, &commands).unwrap().iter().all(Result::is_ok));
    let mut restarted = Fixture::new(SEARCH);
    for command in commands {
        restarted.apply(command).unwrap();
        restarted = restarted.restarted();
    }
    assert_eq!(dump(&steady.pool).unwrap(), dump(&restarted.pool).unwrap());
    assert_eq!(steady.digest(), restarted.digest());
}

#[test]
fn the_command_that_drops_an_fts5_table_still_finds_its_content_read_only() {
    let mut fixture = Fixture::new(SEARCH);
    let refusal = fixture.migrate(2, &format!("DROP TABLE page; {INSERT_PAGE}")).unwrap_err();
    assert!(refusal.to_string().contains("may not be modified"), "{refusal}");
    fixture.apply(Command::Regret(Command::Migrate(2, "DROP TABLE page".into()).into())).unwrap_err();
    assert_eq!(fixture.run("SELECT count(*) FROM page").as_deref(), Ok("0"));
    assert!(fixture.run(INSERT_PAGE).is_err());
}
