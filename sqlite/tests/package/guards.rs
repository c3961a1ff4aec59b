//! SQL that could split or stop the nodes refuses one command. Similar SQL that is harmless runs.

use quorate_sqlite::RefusalKind;
use quorate_sqlite::rusqlite::Connection;

use crate::fixture::{Command, Fixture, apply, dump, query, rows};

const SCHEMA: &str = "CREATE TABLE t (v); INSERT INTO t VALUES ('now'); CREATE TABLE neighbour (v)";

/// The other commands of its batch must take effect.
#[track_caller]
fn expect_refusal(fixture: &mut Fixture, command: &Command, remedy: &str) {
    let before = dump(&fixture.pool).unwrap();
    let batch = [
        query("INSERT INTO neighbour VALUES (1)"),
        command.clone(),
        query("DELETE FROM neighbour RETURNING v"),
    ];
    let responses = apply(&mut fixture.state, &batch).unwrap();
    let is_refused = responses[1]
        .as_ref()
        .is_err_and(|it| it.kind() == RefusalKind::Forbidden && it.to_string().contains(remedy));
    assert!(is_refused, "{command:?}: {:?}", responses[1]);
    assert_eq!(responses[2].as_deref(), Ok("1"));
    assert_eq!(dump(&fixture.pool).unwrap(), before);
}

#[test]
fn dangerous_statements_are_refused_with_their_remedy() {
    let mut fixture = Fixture::new(SCHEMA);
    for (text, remedy) in [
        ("COMMIT", "one transaction"),
        ("end", "one transaction"),
        ("ROLLBACK", "one transaction"),
        ("RELEASE command", "one transaction"),
        ("INSERT INTO t VALUES (1); COMMIT", "one transaction"),
        ("INSERT INTO t VALUES (1); END", "one transaction"),
        ("insert or /* */ rollback into t values (1)", "ABORT"),
        ("\u{feff}-- a comment\nPRAGMA recursive_triggers = ON", "remove it"),
        ("EXPLAIN SELECT 1", "reader()"),
        ("ANALYZE", "INDEXED BY"),
        ("VACUUM", "shrinks"),
        ("ATTACH ':memory:' AS other", "one database"),
        ("DELETE FROM 'Quorate_state'", "another name"),
        ("DELETE FROM t\0 WHERE 0", "parameter"),
        ("SELECT count(*) FROM DBSTAT", "reader()"),
        ("SELECT * FROM pragma_data_version", "reader()"),
        ("SELECT sqlite_version()", "reader()"),
        ("INSERT INTO t VALUES (RANDOM())", "into the command"),
        ("INSERT INTO t VALUES (CURRENT_TIMESTAMP)", "into the command"),
        ("INSERT INTO t VALUES (last_insert_rowid())", "RETURNING"),
        ("SELECT last_insert_rowid()", "For a virtual table"),
        ("UPDATE t SET v = date(v)", "into the command"),
        ("SELECT unixepoch()", "into the command"),
        ("SELECT unixepoch('subsec')", "into the command"),
        ("SELECT strftime('%s')", "into the command"),
        ("SELECT timediff('now', '2020-01-01')", "into the command"),
        ("SELECT datetime(0, 'unixepoch', 'localtime')", "into the command"),
        ("SELECT time('12:00', 'utc')", "into the command"),
        ("INSERT INTO t (rowid) VALUES (9223372036854775807), (NULL)", "at most"),
    ] {
        expect_refusal(&mut fixture, &query(text), remedy);
        expect_refusal(&mut fixture, &Command::Migrate(2, text.into()), remedy);
    }
    expect_refusal(&mut fixture, &query("DROP TABLE t"), "Sql::migrate");
    expect_refusal(&mut fixture, &query("DELETE FROM t; SELECT 1"), "one call for each");
}

#[test]
fn dangerous_schemas_are_refused_with_their_remedy() {
    let mut fixture = Fixture::new(SCHEMA);
    for (text, remedy) in [
        ("CREATE TABLE u (created DEFAULT CURRENT_TIMESTAMP)", "into the command"),
        ("CREATE TABLE u (created DEFAULT (CURRENT_TIMESTAMP))", "into the command"),
        ("CREATE TABLE u (created DEFAULT (datetime('now')))", "into the command"),
        ("CREATE TABLE u (id DEFAULT (hex(RANDOMBLOB(8))))", "into the command"),
        ("ALTER TABLE t ADD COLUMN w CHECK (random() > 0)", "into the command"),
        ("CREATE TRIGGER no BEFORE INSERT ON t BEGIN SELECT RAISE(ROLLBACK, 'no'); END", "ABORT"),
        (
            "CREATE TRIGGER touch AFTER UPDATE ON t BEGIN UPDATE t SET v = CURRENT_TIMESTAMP; END",
            "into the command",
        ),
        ("CREATE TABLE u (v UNIQUE ON CONFLICT ROLLBACK)", "ABORT"),
        ("CREATE TABLE u (v REFERENCES t DEFERRABLE INITIALLY DEFERRED)", "parent row first"),
        ("CREATE TEMP TABLE u (v)", "ordinary"),
        ("CREATE TABLE temp.u (v)", "ordinary"),
        ("CREATE TEMP TRIGGER u AFTER INSERT ON t BEGIN SELECT 1; END", "ordinary"),
        ("CREATE TRIGGER temp.u AFTER INSERT ON t BEGIN SELECT 1; END", "ordinary"),
        ("CREATE VIRTUAL TABLE u USING dbstat", "fts5"),
    ] {
        expect_refusal(&mut fixture, &Command::Migrate(2, text.into()), remedy);
    }
}

#[test]
fn harmless_sql_has_the_results_of_plain_sqlite() {
    let schema = "
        CREATE TABLE job (deferred, rollback, pragma, day DEFAULT (date('2020-01-31', '+1 month')), note DEFAULT \"(none)\");
        CREATE INDEX by_month ON job (strftime('%Y-%m', day));
        ALTER TABLE job ADD COLUMN due AS (julianday(day) + 30) CHECK (due > 0);
        CREATE VIRTUAL TABLE area USING rtree (id, low, high);
        CREATE VIRTUAL TABLE search USING FTS5 (text)";
    let mut fixture = Fixture::new(schema).restarted();
    let plain = Connection::open_in_memory().unwrap();
    plain.execute_batch(schema).unwrap();
    for text in [
        "INSERT INTO job (deferred, rollback) VALUES (1, 'it''s; COMMIT') RETURNING *; -- ; ROLLBACK",
        "SELECT pragma AS [; BEGIN], 'é' AS ü FROM job WHERE deferred OR rollback",
        "SELECT unixepoch(day), unixepoch(day, 'subsec'), julianday('2020-01-01 12:00'), timediff(day, '2001-02-03') FROM job",
        "SELECT datetime(1700000000, 'unixepoch'), date(NULL), time('never'), strftime('%Y', 2460000.5)",
        "SELECT key, value FROM json_each('{\"a\": 1}')",
        "INSERT INTO area VALUES (1, 2, 3)",
        "INSERT INTO search VALUES ('green tea')",
        "SELECT text, id FROM search('tea'), area WHERE low < 5",
    ] {
        assert_eq!(fixture.run(text), Ok(rows(&plain, text).unwrap().join("\n")), "{text}");
    }
}

#[test]
fn a_row_that_its_search_index_lacks_stops_no_node() {
    let mut fixture = Fixture::new(
        "CREATE TABLE note (text); INSERT INTO note VALUES ('early');
         CREATE VIRTUAL TABLE search USING fts5 (text, content = note);
         CREATE TRIGGER unlist AFTER DELETE ON note BEGIN
             INSERT INTO search (search, rowid, text) VALUES ('delete', old.rowid, old.text);
         END",
    );
    assert!(fixture.run("DELETE FROM note").unwrap_err().to_string().contains("'rebuild'"));
    fixture.run("INSERT INTO search (search) VALUES ('rebuild')").unwrap();
    assert_eq!(fixture.run("DELETE FROM note RETURNING text").as_deref(), Ok("early"));
}

#[test]
fn a_write_to_an_rtree_during_its_read_stops_no_node() {
    let mut fixture = Fixture::new(
        "CREATE TABLE place (id); INSERT INTO place VALUES (1);
         CREATE VIRTUAL TABLE area USING rtree (id, low, high); INSERT INTO area VALUES (1, 2, 3);
         CREATE TRIGGER unlist AFTER DELETE ON place BEGIN DELETE FROM area WHERE id = old.id; END",
    );
    let refusal =
        fixture.run("DELETE FROM place WHERE id = (SELECT id FROM area WHERE low > 1)").unwrap_err();
    assert!(refusal.to_string().contains("earlier statement"), "{refusal}");
    assert_eq!(fixture.run("DELETE FROM place RETURNING id").as_deref(), Ok("1"));
}

#[test]
fn an_ignored_row_cannot_exhaust_the_ids() {
    let mut fixture = Fixture::new(SCHEMA);
    fixture.migrate(2, "CREATE TABLE u (id INTEGER PRIMARY KEY AUTOINCREMENT, v NOT NULL)").unwrap();
    let ignored = query("INSERT OR IGNORE INTO u VALUES (9223372036854775807, NULL)");
    expect_refusal(&mut fixture, &ignored, "at most");
    assert_eq!(fixture.run("INSERT INTO u (v) VALUES (0) RETURNING id").as_deref(), Ok("1"));
}

#[test]
fn a_trigger_that_could_never_run_refuses_its_migration() {
    let mut fixture = Fixture::new(&format!("{SCHEMA}; CREATE TABLE changes (v)"));
    let trigger = |value| {
        let body = format!("INSERT INTO changes (v) VALUES ({value})");
        Command::Migrate(2, format!("CREATE TRIGGER audit AFTER DELETE ON t BEGIN {body}; END"))
    };
    for value in
        ["DATETIME('now')", "strftime(trim('%s'), 'now')", "unixepoch()", "random()", "randomblob(8)"]
    {
        expect_refusal(&mut fixture, &trigger(value), "into the command");
    }
    fixture.apply(trigger("coalesce(date(nullif(old.v, 'now')), 'now')")).unwrap();
    fixture.run("DELETE FROM t").unwrap();
    assert_eq!(fixture.read("SELECT v FROM changes"), "now");
}

#[test]
fn a_parameter_may_have_the_name_of_a_clock() {
    let mut fixture = Fixture::new("CREATE TABLE t AS SELECT 1 AS [current_date]");
    let sum = Command::Bound("SELECT t.current_date + :current_time FROM t".into(), 2);
    assert_eq!(fixture.apply(sum).as_deref(), Ok("3"));
}

const COUNTED: &str =
    "CREATE TABLE u (id INTEGER PRIMARY KEY AUTOINCREMENT, v UNIQUE); INSERT INTO u VALUES (1, 0)";

#[test]
fn an_id_past_the_maximum_is_refused() {
    let mut fixture = Fixture::new(&format!("{SCHEMA}; {COUNTED}"));
    expect_refusal(
        &mut fixture,
        &query("INSERT INTO u VALUES (9223372036854775807, 1), (NULL, 2)"),
        "at most",
    );
    let migration = "INSERT INTO u VALUES (9223372036854775807, 1); INSERT INTO u (v) VALUES (2)";
    expect_refusal(&mut fixture, &Command::Migrate(2, migration.into()), "at most");
}

#[test]
fn any_other_full_disk_stops_the_node() {
    // The guard does not see the skipped row, so nothing tells this error from a disk that is really full.
    let statement = query("INSERT OR IGNORE INTO u VALUES (9223372036854775807, 0), (NULL, 2)");
    let error = apply(&mut Fixture::new(COUNTED).state, &[statement]).unwrap_err();
    assert!(error.to_string().contains("disk is full"), "{error}");
}
