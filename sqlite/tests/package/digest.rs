//! The digest from level 3 on: it notices every changed row, and suspects no node whose data are right.

use quorate_sqlite::rusqlite::Connection;

use crate::fixture::{Command, Fixture, careless, query, with_numbers};

/// Tables `t` with the columns `k` and `v`.
const TABLES: &[&str] = &[
    "CREATE TABLE t (k INTEGER PRIMARY KEY, v)",
    "CREATE TABLE t (k UNIQUE, v, broken AS (json(iif(v = 'never', '{', 1))))",
    "CREATE TABLE t (k UNIQUE, v, _rowid_, rowid)",
    "CREATE TABLE t (k UNIQUE, v, _rowid_, rowid, oid)",
    "CREATE TABLE t (k PRIMARY KEY, v) WITHOUT ROWID",
    "CREATE TABLE t (v, k REAL, \"a\"\"b\" DEFAULT x'00', PRIMARY KEY (\"a\"\"b\", k DESC)) WITHOUT ROWID",
    "CREATE TABLE t (k TEXT, v, PRIMARY KEY (k COLLATE NOCASE)) WITHOUT ROWID",
];

pub(crate) fn fill(count: u32) -> String {
    format!("{} INSERT INTO t (k, v) SELECT n, n FROM number", with_numbers(count))
}

pub(crate) fn digest_after(schema: &str, command: Command) -> u64 {
    let mut fixture = Fixture::new(schema);
    fixture.apply(command).unwrap();
    fixture.digest()
}

/// Whether `command` reveals that the `corruption` has happened to one of two databases.
pub(crate) fn reveals(schema: &str, corruption: &str, command: &Command) -> bool {
    let mut healthy = Fixture::new(schema);
    let mut corrupt = healthy.copied();
    Connection::open(corrupt.directory.path().join("sqlite.db")).unwrap().execute_batch(corruption).unwrap();
    assert_eq!(healthy.digest(), corrupt.digest());
    healthy.apply(command.clone()).expect(schema);
    corrupt.apply(command.clone()).unwrap();
    healthy.digest() != corrupt.digest()
}

#[test]
fn the_last_of_many_changed_rows_counts() {
    for table in TABLES {
        let schema = format!("{table}; {}", fill(100));
        let with_last = |value: u32| {
            let digest = |text: String| digest_after(&schema, query(&text));
            [
                digest(format!("UPDATE t SET v = iif(k = 99, {value}, 0)")),
                digest(format!("UPDATE t SET k = k + 1000 * iif(k = 99, {value}, 1)")),
                digest(format!("DELETE FROM t WHERE k + 0 != 98 + {value}")),
                digest(format!("INSERT INTO t (k, v) SELECT k + 100, iif(k = 99, {value}, 0) FROM t")),
            ]
        };
        assert!(with_last(1).iter().zip(with_last(2)).all(|(one, other)| *one != other), "{table}");
    }
}

#[test]
fn a_corrupt_row_shows_when_a_command_changes_it() {
    for table in TABLES {
        let schema = format!("{table}; {}", fill(100));
        let corruption = "UPDATE t SET v = 1024 WHERE k = 99";
        assert!(reveals(&schema, corruption, &query("UPDATE t SET v = v + 1")), "{table}");
    }
}

#[test]
fn rows_of_triggers_cascades_and_or_fail_count() {
    let schema = "
        CREATE TABLE parent (id PRIMARY KEY CHECK (id < 4)) WITHOUT ROWID;
        CREATE TABLE t (k PRIMARY KEY REFERENCES parent ON UPDATE CASCADE, v CHECK (k < 2 OR v = 0)) WITHOUT ROWID;
        CREATE TRIGGER count AFTER INSERT ON parent BEGIN UPDATE t SET v = v + 1 WHERE k = 1; END;
        CREATE TRIGGER skip AFTER UPDATE ON t BEGIN SELECT RAISE(IGNORE); END;
        INSERT INTO parent VALUES (1), (2);
        INSERT INTO t VALUES (1, 0), (2, 0)";
    for text in [
        "INSERT INTO parent VALUES (3)",
        "UPDATE parent SET id = 0 WHERE id = 1",
        "UPDATE OR FAIL t SET v = v + 1",
    ] {
        assert!(reveals(schema, "UPDATE t SET v = 7 WHERE k = 1", &careless(&[text])), "{text}");
    }
}

/// Each statement fails before it has changed a row itself, so SQLite counts no changes for it.
#[test]
fn rows_that_a_trigger_writes_before_fail_count() {
    let cases = [
        ("", "BEFORE INSERT ON source", "", "INSERT OR FAIL INTO source VALUES (-1)"),
        ("", "BEFORE UPDATE ON source", "", "update or fail source SET n = -1"),
        ("ON CONFLICT FAIL", "BEFORE INSERT ON source", "", "INSERT INTO source VALUES (1)"),
        ("", "BEFORE DELETE ON source", "SELECT RAISE(FAIL, 'no');", "DELETE FROM source"),
        ("", "INSTEAD OF INSERT ON shown", "SELECT RAISE(FAIL, 'no');", "INSERT INTO shown VALUES (2)"),
        ("", "INSTEAD OF DELETE ON shown", "INSERT OR FAIL INTO source VALUES (1);", "DELETE FROM shown"),
    ];
    for table in TABLES {
        for (policy, event, rest, text) in cases {
            for write in [
                "UPDATE t SET v = v + 1",
                "DELETE FROM t WHERE v = 2",
                "INSERT INTO t (k, v) SELECT 9, max(v) FROM t",
            ] {
                let schema = format!(
                    "{table}; {}; CREATE TABLE source (n UNIQUE {policy} CHECK (n > 0)); INSERT INTO source VALUES (1);
                     CREATE VIEW shown AS SELECT n FROM source; CREATE TRIGGER early {event} BEGIN {write}; {rest} END",
                    fill(2)
                );
                assert!(
                    reveals(&schema, "UPDATE t SET v = 7 WHERE k = 2", &careless(&[text])),
                    "{schema}: {text}"
                );
            }
        }
    }
}

/// The child's trigger fails after the parent has changed, and before any `AFTER` trigger of the parent.
#[test]
fn a_parent_counts_if_its_cascade_ends_with_fail() {
    for kind in ["", "WITHOUT ROWID"] {
        let schema = format!(
            "CREATE TABLE parent (id INTEGER PRIMARY KEY, v) {kind};
             CREATE TABLE child (id REFERENCES PARENT ON UPDATE CASCADE ON DELETE CASCADE);
             CREATE TRIGGER one AFTER UPDATE ON child BEGIN SELECT RAISE(FAIL, 'no'); END;
             CREATE TRIGGER two AFTER DELETE ON child BEGIN SELECT RAISE(FAIL, 'no'); END;
             INSERT INTO parent VALUES (1, 0), (2, 0)"
        );
        for text in [
            "UPDATE parent SET id = 9 WHERE id = #",
            "DELETE FROM parent WHERE id = #",
            "REPLACE INTO parent VALUES (#, 0)",
        ] {
            // The child's row is the same in the end, so only the parent's rows can make a difference.
            let [one, other] = ["1", "2"].map(|id| {
                let mut fixture = Fixture::new(&schema);
                let texts = [format!("INSERT INTO child VALUES ({id})"), text.replace('#', id)];
                assert_eq!(fixture.apply(Command::Careless(texts.into())).unwrap(), "[Some(1), None]");
                assert_eq!(fixture.read(&format!("SELECT count(*) FROM parent WHERE id = {id}")), "0");
                fixture.digest()
            });
            assert_ne!(one, other, "{kind}: {text}");
        }
    }
}

#[test]
fn an_aborted_statement_does_not_count_beside_fail() {
    for table in TABLES {
        let schema = format!(
            "{table}; {}; CREATE TRIGGER judge AFTER UPDATE ON t BEGIN
                 SELECT RAISE(FAIL, 'zero') WHERE new.v = 0; SELECT RAISE(ABORT, 'negative') WHERE new.v = -3;
             END",
            fill(5)
        );
        let kept = "UPDATE t SET v = 0 WHERE k = 5";
        let aborted = "UPDATE t SET v = -v";
        let expected = digest_after(&schema, careless(&[kept]));
        for texts in [[kept, aborted], [aborted, kept]] {
            assert_eq!(digest_after(&schema, careless(&texts)), expected, "{table}");
        }
    }
}

#[test]
fn the_former_rowid_of_a_row_counts() {
    for rowid in ["k", "rowid", "OID"] {
        let schema = format!("{}; INSERT INTO t VALUES (1, 0), (2, 0)", TABLES[0]);
        let moved =
            |key: u32| digest_after(&schema, query(&format!("UPDATE t SET {rowid} = 9 WHERE k = {key}")));
        assert_ne!(moved(1), moved(2), "{rowid}");
    }
}

#[test]
fn the_rows_of_a_migration_count() {
    for table in [TABLES[0], TABLES[4]] {
        let schema = format!("{table}; {}; CREATE TABLE other (k, v)", fill(100));
        let reveals = |text: &str| {
            reveals(&schema, "UPDATE t SET v = 1024 WHERE k = 99", &Command::Migrate(2, text.into()))
        };
        assert!(reveals("UPDATE t SET v = v + 1"));
        assert!(reveals("CREATE TABLE copy AS SELECT * FROM t; DROP TABLE t"));
        assert!(reveals("CREATE TABLE new AS SELECT * FROM t; DROP TABLE t; ALTER TABLE new RENAME TO t"));
        assert!(reveals("ALTER TABLE other RENAME TO old; CREATE TABLE other AS SELECT * FROM t"));
        // These must not pause the writes to read a large table.
        assert!(!reveals("ALTER TABLE t ADD w; CREATE TABLE IF NOT EXISTS t (k); DELETE FROM other"));
    }
}

#[test]
fn changes_around_a_migration_count() {
    let schema = format!("{}; {}", TABLES[4], fill(3));
    let update = query("UPDATE t SET v = v + 1");
    // The new table comes first in the list of tables.
    let migration = Command::Migrate(2, "CREATE TABLE a (k PRIMARY KEY) WITHOUT ROWID".into());
    let refused = Command::Migrate(2, "DROP TABLE t; SELEC".into());
    for steps in [vec![update.clone(), migration.clone()], vec![migration, update]] {
        assert!(reveals(&schema, "UPDATE t SET v = 7", &Command::All(steps)));
    }
    let mut fixture = Fixture::new(&schema);
    let mut other = fixture.copied();
    for (fixture, value) in [(&mut fixture, 1), (&mut other, 2)] {
        fixture.apply(refused.clone()).unwrap_err();
        fixture.run(&format!("UPDATE t SET v = {value}")).unwrap();
    }
    assert_ne!(fixture.digest(), other.digest());
}

#[test]
fn the_query_plan_does_not_count() {
    // The trigger gives the total other values in between, depending on the order of the rows.
    let rest = "
        CREATE INDEX backwards ON t (v DESC);
        CREATE TABLE total (name PRIMARY KEY, sum) WITHOUT ROWID;
        CREATE TRIGGER add_up AFTER UPDATE ON t BEGIN
            INSERT INTO total VALUES ('all', new.v) ON CONFLICT DO UPDATE SET sum = sum + new.v;
            SELECT RAISE(ABORT, 'negative') WHERE new.v = -40;
        END";
    for table in TABLES {
        let schema = format!("{table}; {}; {rest}", fill(100));
        let ascending = "(SELECT k FROM t ORDER BY v) AS source";
        let descending = "(SELECT k FROM t INDEXED BY backwards ORDER BY v DESC) AS source";
        for value in ["2 * v", "-v"] {
            let one_by_one = |key: u32| format!("UPDATE t SET v = 2 * v WHERE k = {key}");
            let mut digests = Vec::new();
            for source in [ascending, descending] {
                let text = format!(
                    "INSERT INTO t (k) SELECT k FROM {source} WHERE true ON CONFLICT DO UPDATE SET v = {value}"
                );
                digests.push(digest_after(&schema, careless(&[&text])));
            }
            // A statement that was rolled back counts as much as a query.
            let texts = if value == "-v" { Vec::new() } else { (1..=100).map(one_by_one).collect() };
            let expected = digest_after(&schema, Command::Careless(texts));
            assert_eq!(digests, [expected; 2], "{table}: {value}");
        }
    }
}

#[test]
fn a_deletion_counts_the_same_with_and_without_where() {
    for table in TABLES {
        let schema = format!("{table}; {}", fill(10));
        let [all, each] =
            ["DELETE FROM t", "DELETE FROM t WHERE v > 0"].map(|it| digest_after(&schema, query(it)));
        assert_eq!(all, each, "{table}");
        assert_ne!(all, digest_after(&schema, query("DELETE FROM t WHERE v < 0")), "{table}");
    }
}

/// 200 keys of this table fit into memory, and 400 do not.
#[test]
fn keys_count_the_same_in_memory_and_in_a_file() {
    let schema = format!(
        "CREATE TABLE t (k PRIMARY KEY, n, v CHECK (v < 9 OR n < 599)) WITHOUT ROWID;
         {} INSERT INTO t SELECT format('%04000d', n), n, 0 FROM number",
        with_numbers(600)
    );
    let digest = |texts: &[&str]| digest_after(&schema, careless(texts));
    let few = "UPDATE t SET v = 1 WHERE n <= 50";
    let last = "UPDATE t SET v = 2 WHERE n = 600";
    let expected = digest(&[few, last]);
    assert_eq!(digest(&[few, few, few, few, few, last]), expected);
    assert_eq!(digest(&[few, "UPDATE t SET v = 9", last]), expected);
    assert_ne!(digest(&["UPDATE t SET v = 1"]), digest(&["UPDATE t SET v = iif(n = 300, 2, 1)"]));
}

#[test]
fn a_very_wide_key_stops_no_node() {
    let columns = (0..1500).map(|number| format!("c{number}"));
    let key = columns.clone().collect::<Vec<_>>().join(", ");
    let columns = columns.map(|column| format!("{column} DEFAULT 0, ")).collect::<String>();
    let schema = format!("CREATE TABLE t ({columns} PRIMARY KEY ({key})) WITHOUT ROWID");
    let insert =
        |value: u32| digest_after(&schema, query(&format!("INSERT INTO t (c1499) VALUES ({value})")));
    assert_ne!(insert(1), insert(2));
}
