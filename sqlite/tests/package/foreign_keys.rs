//! A migration skips the check of a table's foreign keys only where that check would pass.

use std::path::Path;

use example_support::Random;
use quorate::driver::service::{Batch, DiskStateMachine};
use quorate::raft::Index;
use quorate_sqlite::rusqlite::Connection;
use quorate_sqlite::{Predecessor, Refusal, Sql, SqlStateMachine, Sqlite};

use crate::fixture::{Command, Fixture, Interpreter, Response, apply, careless};
use crate::random::seeds;

const SCHEMA: &str = "
    CREATE TABLE Author (id INTEGER PRIMARY KEY, name TEXT);
    CREATE UNIQUE INDEX by_name ON author (name);
    CREATE TABLE Book (author REFERENCES AUTHOR ON DELETE CASCADE, editor VARCHAR(9) REFERENCES author (name));
    CREATE TABLE other (v);
    CREATE TRIGGER purge AFTER INSERT ON other WHEN new.v = 'purge' BEGIN DELETE FROM author; END;
    CREATE VIRTUAL TABLE search USING fts5 (editor);
    CREATE TRIGGER unlist AFTER DELETE ON book BEGIN DELETE FROM search WHERE rowid = old.rowid; END;
    INSERT INTO author VALUES (1, 'ada');
    INSERT INTO book VALUES (1, 'ada')";
const HARMLESS: &str = "CREATE TABLE unrelated (v)";

/// Adds an orphan behind the package's back. A migration is then refused if and only if it checks `book`.
fn plant_orphan(file: &Path) {
    let insert = "PRAGMA foreign_keys = OFF; INSERT INTO book VALUES (9, NULL)";
    Connection::open(file).unwrap().execute_batch(insert).unwrap();
}

#[test]
fn a_migration_does_not_check_tables_that_it_cannot_affect() {
    let mut fixture = Fixture::new(SCHEMA);
    plant_orphan(&fixture.directory.path().join("sqlite.db"));
    assert!(fixture.migrate(2, "UPDATE book SET editor = NULL").is_err());
    let texts = [
        HARMLESS,
        "CREATE TABLE review (author REFERENCES author); INSERT INTO review VALUES (1)",
        "ALTER TABLE book ADD year DEFAULT 0; ALTER TABLE author ADD born",
        "CREATE INDEX by_year ON book (year); CREATE UNIQUE INDEX by_birth ON author (born, name)",
        "CREATE VIEW titles AS SELECT * FROM book; DROP VIEW titles",
        "CREATE TRIGGER noop AFTER INSERT ON book BEGIN SELECT 1; END; DROP TRIGGER noop",
        "ALTER TABLE unrelated ADD w; UPDATE unrelated SET w = (SELECT count(*) FROM book)",
        "DROP TABLE review",
    ];
    for (number, text) in (2..).zip(texts) {
        assert_eq!(fixture.migrate(number, text), Ok(String::new()), "{text}");
    }
}

#[test]
fn every_way_for_a_migration_to_break_a_key_is_refused() {
    let mut fixture = Fixture::new(SCHEMA);
    for (text, reason) in [
        ("INSERT INTO book VALUES (9, NULL)", "a row of Book"),
        ("UPDATE BOOK SET author = 9", "a row of Book"),
        ("UPDATE author SET id = 2", "a row of Book"),
        ("REPLACE INTO author VALUES (2, 'ada')", "a row of Book"),
        ("DELETE FROM author", "a row of Book"),
        ("INSERT INTO other VALUES ('purge')", "a row of Book"),
        ("DROP TABLE author", "that table is missing"),
        ("DROP INDEX by_name", "foreign key mismatch"),
        ("CREATE VIEW Pragma_foreign_key_check AS SELECT 1", "is not a function"),
        ("CREATE TABLE new (v REFERENCES other (v))", "foreign key mismatch"),
        ("CREATE TABLE new (v REFERENCES author); INSERT INTO new VALUES (9)", "a row of new"),
        ("ALTER TABLE book ADD seller REFERENCES author DEFAULT 9", "a row of Book"),
        (
            "ALTER TABLE book DROP author; ALTER TABLE book ADD author REFERENCES author DEFAULT 9",
            "a row of Book",
        ),
        ("DROP TRIGGER purge; ALTER TABLE author RENAME TO old; DELETE FROM old", "a row of Book"),
    ] {
        let response = fixture.migrate(2, text);
        assert!(response.as_ref().is_err_and(|it| it.to_string().contains(reason)), "{text}: {response:?}");
    }
}

/// Whether `migration` checks `book`, if the database has `addition` as well as `SCHEMA`.
fn checks_book(addition: &str, migration: &str) -> bool {
    let mut fixture = Fixture::new(&format!("{SCHEMA}; {addition}"));
    plant_orphan(&fixture.directory.path().join("sqlite.db"));
    let response = fixture.migrate(2, migration);
    response.inspect_err(|it| assert!(it.to_string().contains("a row of Book"), "{it}")).is_err()
}

#[test]
fn an_action_that_is_not_known_to_be_harmless_checks_every_table() {
    assert!(checks_book("", "CREATE VIRTUAL TABLE box USING rtree (id, low, high)"));
    assert!(checks_book("", "CREATE TABLE pragma_mine (v)"));
}

#[test]
fn a_new_index_that_repeats_a_column_checks_the_children() {
    let mut fixture = Fixture::new(
        "CREATE TABLE p (a INT, b INT, UNIQUE (a, b)); INSERT INTO p VALUES (1, 2);
         CREATE TABLE c (a INT, b INT, FOREIGN KEY (a, b) REFERENCES p (a, b));
         INSERT INTO c VALUES (9, NULL)",
    );
    let response = fixture.migrate(2, "CREATE UNIQUE INDEX i ON p (a, a)");
    assert!(response.unwrap_err().to_string().contains("a row of c"));
}

#[test]
fn renaming_a_table_that_hides_a_built_in_one_checks_every_table() {
    // The built-in `json_each` has ten columns, so the first rename looks like the addition of a column.
    let columns = "(a, b, c, d, e, f, g, h, i)";
    assert!(checks_book(&format!("CREATE TABLE json_each {columns}"), "ALTER TABLE json_each RENAME TO t"));
    assert!(checks_book(&format!("CREATE TABLE t {columns}"), "ALTER TABLE t RENAME TO json_each"));
}

#[test]
fn a_virtual_table_that_hides_the_check_is_not_trusted() {
    let mut fixture = Fixture::new(&format!("{SCHEMA}; CREATE VIRTUAL TABLE t USING fts5 (parent)"));
    fixture.migrate(2, "ALTER TABLE t RENAME TO pragma_foreign_key_check").unwrap();
    // The check now searches that table for the name of the table to check.
    fixture.apply(careless(&["INSERT INTO pragma_foreign_key_check VALUES ('book')"])).unwrap();
    assert!(fixture.migrate(3, HARMLESS).unwrap_err().to_string().contains("a row of Book"));
}

#[test]
fn only_the_tables_that_a_trigger_writes_can_form_a_cycle() {
    for (body, is_cycle) in [
        ("INSERT INTO search VALUES (old.author)", false),
        ("INSERT INTO search SELECT name FROM author", false),
        ("UPDATE search SET editor = 'author' FROM author", false),
        ("INSERT OR IGNORE INTO Author VALUES (2, 'bob')", true),
        ("SELECT 1; REPLACE INTO [author] VALUES (2, 'bob')", true),
        ("UPDATE /* all */ 'author' SET name = NULL", true),
        ("UPDATE OR REPLACE `author` SET name = NULL", true),
        ("DELETE FROM\"author\"", true),
        ("INSERT INTO other VALUES ('purge')", true),
    ] {
        let trigger = format!("CREATE TRIGGER t AFTER DELETE ON book BEGIN {body}; END");
        assert_eq!(checks_book(&trigger, HARMLESS), is_cycle, "{body}");
    }
}

#[test]
fn only_the_internal_tables_of_a_virtual_table_are_distrusted_as_parents() {
    let history = "CREATE TABLE search_history (id INTEGER PRIMARY KEY)";
    assert!(!checks_book(&format!("{history}; CREATE TABLE c (k INT REFERENCES search_history)"), HARMLESS));
    assert!(checks_book("CREATE TABLE c (k INT REFERENCES search_docsize)", HARMLESS));
    let rtree = "CREATE VIRTUAL TABLE my_box USING rtree (id, low, high)";
    assert!(checks_book(&format!("{rtree}; CREATE TABLE c (k INT REFERENCES my_box_rowid)"), HARMLESS));
}

/// Schemas in which SQLite lets the given statements leave an orphan in `c`, although foreign keys are on.
const LEAKS: &[(&str, &[&str])] = &[
    (
        "CREATE TABLE p (k TEXT, PRIMARY KEY (k COLLATE NOCASE)); CREATE TABLE c (k TEXT REFERENCES p)",
        &["INSERT INTO p VALUES ('a')", "INSERT INTO c VALUES ('A')", "DELETE FROM p"],
    ),
    (
        "CREATE TABLE p (k INT UNIQUE); CREATE TABLE c (k INT REFERENCES p (k));
         CREATE TRIGGER t BEFORE UPDATE ON p BEGIN UPDATE p SET k = 2; INSERT INTO c VALUES (2); END",
        &["INSERT INTO p VALUES (1)", "UPDATE p SET k = 3"],
    ),
    (
        "CREATE TABLE p (k INTEGER PRIMARY KEY, c REFERENCES c ON DELETE CASCADE);
         CREATE TABLE c (id INTEGER PRIMARY KEY, k REFERENCES p ON DELETE SET NULL, u UNIQUE)",
        &[
            "INSERT INTO c VALUES (1, NULL, 'a')",
            "INSERT INTO p VALUES (1, 1)",
            "INSERT INTO c VALUES (2, 1, 'b')",
            "UPDATE OR REPLACE c SET u = 'a' WHERE id = 2",
        ],
    ),
    (
        "CREATE TABLE c (id INTEGER PRIMARY KEY, up REFERENCES c ON DELETE SET NULL, u UNIQUE)",
        &["INSERT INTO c VALUES (1, 1, 'a'), (2, 1, 'b')", "UPDATE OR REPLACE c SET u = 'a' WHERE id = 2"],
    ),
];

#[test]
fn an_orphan_that_a_command_has_left_refuses_any_migration() {
    for (schema, statements) in LEAKS {
        let mut fixture = Fixture::new(schema);
        fixture.apply(careless(statements)).unwrap();
        let response = fixture.migrate(2, HARMLESS);
        assert!(response.is_err_and(|it| it.to_string().contains("a row of c")), "{schema}");
    }
}

/// These schemas count as safe, which is true only of recent versions of SQLite.
#[test]
fn triggers_beside_actions_leave_no_orphan() {
    for (schema, statement) in [
        (
            "CREATE TABLE c (k REFERENCES p ON DELETE SET NULL); CREATE TABLE job (k);
             CREATE TRIGGER t AFTER INSERT ON job BEGIN DELETE FROM p; INSERT INTO c VALUES (new.k); END",
            "INSERT INTO job VALUES (1)",
        ),
        (
            "CREATE TABLE c (k REFERENCES p ON DELETE CASCADE); INSERT INTO c VALUES (1);
             CREATE TRIGGER t BEFORE DELETE ON c BEGIN SELECT RAISE(IGNORE); END",
            "DELETE FROM p",
        ),
    ] {
        let parent = "CREATE TABLE p (k INTEGER PRIMARY KEY); INSERT INTO p VALUES (1)";
        let mut fixture = Fixture::new(&format!("{parent}; {schema}"));
        assert_eq!(fixture.apply(careless(&[statement])).as_deref(), Ok("[None]"));
        assert_eq!(fixture.read("PRAGMA foreign_key_check"), "", "{schema}");
    }
}

#[test]
fn a_schema_that_cannot_be_inspected_refuses_no_migration() {
    // SQLite cuts the last byte off this type name. `fts4aux` is also the name of a built-in virtual table.
    let mut fixture =
        Fixture::new(&format!("{SCHEMA}; CREATE TABLE odd (v [a] é, author REFERENCES author)"));
    fixture.migrate(2, "CREATE TABLE fts4aux (v)").unwrap();
    fixture.migrate(3, "ALTER TABLE fts4aux RENAME TO renamed").unwrap();
}

struct Successor;

impl SqlStateMachine for Successor {
    type Command = Command;
    type Response = String;

    const PREDECESSOR: Option<Predecessor> = Some(Predecessor::new("old.db", ""));

    fn execute(sql: &mut Sql<'_>, command: Command) -> Result<String, Refusal> {
        Interpreter::execute(sql, command)
    }
}

fn migrate<S: SqlStateMachine<Command = Command, Response = String>>(
    state: &mut Sqlite<S>,
    number: u32,
    text: &str,
) -> Response {
    let batch = Batch::new(vec![(Index(1), Command::Migrate(number, text.into()))], vec![1], 0);
    state.apply(batch).unwrap().remove(0)
}

#[test]
fn the_first_migration_checks_every_table() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("sqlite.db");
    Connection::open(&file).unwrap().execute_batch(SCHEMA).unwrap();
    plant_orphan(&file);
    let (mut state, ..) = Sqlite::<Interpreter>::open(directory.path(), &()).unwrap();
    assert!(migrate(&mut state, 1, HARMLESS).unwrap_err().to_string().contains("a row of Book"));
}

#[test]
fn a_database_with_a_predecessor_is_always_checked() {
    let directory = tempfile::tempdir().unwrap();
    let (mut state, ..) = Sqlite::<Successor>::open(directory.path(), &()).unwrap();
    migrate(&mut state, 1, SCHEMA).unwrap();
    plant_orphan(&directory.path().join("old.db"));
    assert!(migrate(&mut state, 2, HARMLESS).unwrap_err().to_string().contains("a row of Book"));
}

/// Builds three tables with random types, keys, actions and triggers.
fn random_schema(random: &mut Random) -> String {
    const TYPES: &[&str] = &["INTEGER", "INTEGER", "INT", "TEXT", "", "REAL", "TEXT COLLATE NOCASE"];
    const ACTIONS: &[&str] = &["NO ACTION", "RESTRICT", "CASCADE", "CASCADE", "SET NULL", "SET DEFAULT"];
    let usual = random.pick(TYPES);
    let mut schema = String::new();
    for table in 0..3 {
        let [id, link] = [(); 2].map(|()| if random.below(8) == 0 { random.pick(TYPES) } else { usual });
        let parent = random.below(3);
        let key = random.pick(&[
            "(link) REFERENCES t@",
            "(link) REFERENCES t@ (u)",
            "(link, u) REFERENCES t@ (id, u)",
        ]);
        let key = key.replace('@', &parent.to_string());
        // Most cycles of `ON DELETE` actions are left out, because they switch the skipping off.
        let on_delete =
            if parent < table || random.below(8) == 0 { random.pick(ACTIONS) } else { "NO ACTION" };
        let on_update = random.pick(ACTIONS);
        let options = random.pick(&["", "", "WITHOUT ROWID"]);
        schema += &format!(
            "CREATE TABLE t{table} (id {id} PRIMARY KEY, u {usual} UNIQUE, link {link} DEFAULT 1, UNIQUE (id, u),
             FOREIGN KEY {key} ON DELETE {on_delete} ON UPDATE {on_update}) {options};"
        );
    }
    for trigger in 0..random.below(3) {
        let time = random.pick(&["BEFORE", "AFTER", "AFTER"]);
        let event = random.pick(&["INSERT", "UPDATE", "DELETE"]);
        let table = random.below(3);
        let body = match random.below(6) {
            0 => "SELECT RAISE(IGNORE)".to_owned(),
            1 => "SELECT RAISE(FAIL, 'no')".to_owned(),
            _ => random_write(random),
        };
        schema += &format!("CREATE TRIGGER g{trigger} {time} {event} ON t{table} BEGIN {body}; END;");
    }
    schema
}

fn random_write(random: &mut Random) -> String {
    const WRITES: &[&str] = &[
        "INSERT ! INTO @ VALUES (?, ?, NULL)",
        "INSERT ! INTO @ VALUES (?, ?, ?)",
        "INSERT ! INTO @ VALUES (?, ?, ?), (?, ?, ?)",
        "INSERT INTO @ VALUES (?, ?, ?) ON CONFLICT DO UPDATE SET id = ?, link = ?",
        "UPDATE ! @ SET link = ? WHERE id = ?",
        "UPDATE ! @ SET id = ? WHERE u = ?",
        "UPDATE ! @ SET u = ? WHERE id > ?",
        "UPDATE ! @ SET id = u, u = id",
        "DELETE FROM @ WHERE id = ?",
        "DELETE FROM @ WHERE u > ?",
    ];
    let pattern = random.pick(WRITES);
    let fill = |sign| match sign {
        '!' => random.pick(&["", "OR REPLACE", "OR REPLACE", "OR IGNORE", "OR FAIL"]).to_owned(),
        '@' => format!("t{}", random.below(3)),
        '?' => random.pick(&["1", "1", "2", "2", "3", "3", "'1'", "'02'", "3.0", "'a'", "'A'"]).to_owned(),
        other => other.to_string(),
    };
    pattern.chars().map(fill).collect()
}

/// The reference is SQLite's own check of the whole database.
#[test]
fn after_random_commands_a_migration_has_the_outcome_of_a_full_check() {
    for seed in seeds() {
        let mut random = Random::new(seed);
        for _ in 0..10 {
            let schema = random_schema(&mut random);
            let mut fixture = Fixture::new(&schema);
            for number in 2..12 {
                let commands: Vec<_> = (0..15).map(|_| careless(&[&random_write(&mut random)])).collect();
                apply(&mut fixture.state, &commands).unwrap();
                let is_clean = fixture.read("PRAGMA foreign_key_check").is_empty();
                assert_eq!(
                    fixture.migrate(number, "").is_ok(),
                    is_clean,
                    "seed {seed}: {schema} {commands:#?}"
                );
                if !is_clean {
                    break;
                }
            }
        }
    }
}
