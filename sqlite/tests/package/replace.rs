//! The digest covers the rows that `REPLACE` removes, without changing the outcome of a statement.

use quorate_sqlite::rusqlite::Connection;

use crate::digest::{digest_after, fill, reveals};
use crate::fixture::{Command, Fixture, careless, query, rows};

/// With any trigger in the schema, the digest finds the removed rows by another method.
const TRIGGER: &str = "CREATE TABLE log (v); CREATE TRIGGER logged AFTER INSERT ON log BEGIN SELECT 1; END";

/// In one database, the row that conflicts has been corrupted so that it does not, and stays.
#[test]
fn a_row_that_replace_removes_counts() {
    let index = |definition: &str| format!("CREATE UNIQUE INDEX \"i(\" ON new {definition}");
    let cases = [
        ("v UNIQUE", String::new(), "'a'"),
        ("v TEXT UNIQUE", "UPDATE new SET v = 7 WHERE k = 1".into(), "7"),
        ("v NOT NULL DEFAULT 'a' UNIQUE", String::new(), "NULL"),
        ("v, upper AS (upper(v)) UNIQUE", String::new(), "'A'"),
        ("v UNIQUE, letter AS (v || 'k'), up REFERENCES new (k)", String::new(), "'a'"),
        ("v UNIQUE CHECK (CAST(v AS TEXT) != k)", String::new(), "'a'"),
        ("v, w DEFAULT 0", index("(w DESC, v COLLATE NOCASE)"), "'A'"),
        ("v, \"true\" DEFAULT 0", index("(v, \"true\")"), "'a'"),
        ("v", index("(v) WHERE new.v != ')' -- a comment"), "'a'"),
        ("v NOT NULL DEFAULT a UNIQUE", String::new(), "NULL"),
        ("v NOT NULL DEFAULT 'A'", index("(lower(\"V\"))"), "NULL"),
        ("v NOT NULL DEFAULT 'A', upper AS (upper(v)) STORED UNIQUE", String::new(), "NULL"),
        ("v", index("(substr(v, 1, 1) /* , */ DESC, length(v) > 0)"), "'ab'"),
        ("v", index("(lower(v) COLLATE RTRIM) WHERE k > 0"), "'A '"),
        (
            "v",
            format!("CREATE TABLE child (k REFERENCES new ON DELETE CASCADE); {}", index("(lower(v))")),
            "'A'",
        ),
        ("v, active BOOLEAN DEFAULT 1", index("(lower(v)) WHERE active = '1'"), "'A'"),
        ("v, desc DEFAULT ''", index("(lower(v) || desc, v || desc desc)"), "'a'"),
        ("v", index("(v || CAST(x'ff' AS TEXT))"), "'a'"),
        ("v, n NOT NULL DEFAULT 0", index("(lower(v)) WHERE n IS NOT NULL"), "'A'"),
        ("v, label AS ('user-' || k)", index("(lower(v))"), "'A'"),
    ];
    let with_trigger =
        cases.clone().map(|(columns, more, value)| (columns, format!("{more}\n; {TRIGGER}"), value));
    for (columns, more, value) in cases.into_iter().chain(with_trigger) {
        for kind in ["", "WITHOUT ROWID"] {
            let schema = format!(
                "CREATE TABLE new (k INTEGER PRIMARY KEY, {columns}) {kind};
                 INSERT INTO new (k, v) VALUES (1, 'a'), (2, 'b'); {more}"
            );
            for text in [
                format!("REPLACE INTO new (k, v) VALUES (3, {value})"),
                format!("update or replace new SET v = {value} WHERE k = 2"),
            ] {
                let corruption = "UPDATE new SET v = 'x' WHERE k = 1";
                assert!(reveals(&schema, corruption, &query(&text)), "{schema}: {text}");
                assert!(!reveals(&schema, "", &query(&text)), "{schema}: {text}");
            }
        }
    }
}

/// The new row gets the rowid 4, and then conflicts with row 1.
#[test]
fn a_row_that_conflicts_by_an_automatic_rowid_counts() {
    for (columns, index) in [
        ("", "(k % 3, v)"),
        (", slot AS (k % 3)", "(slot, v)"),
        (", next AS ([K] + 1), slot AS (next % 3)", "(slot || v)"),
        ("", "(lower(v)) WHERE k > 0"),
    ] {
        let schema = format!(
            "CREATE TABLE t (k INTEGER PRIMARY KEY, v {columns}); CREATE UNIQUE INDEX i ON t {index};
             INSERT INTO t (k, v) VALUES (1, 'a'), (3, 'b')"
        );
        let replace = query("REPLACE INTO t (v) VALUES ('a')");
        for schema in [format!("{schema}; {TRIGGER}"), schema] {
            assert!(reveals(&schema, "UPDATE t SET v = 'x' WHERE k = 1", &replace), "{schema}");
            assert!(!reveals(&schema, "", &replace), "{schema}");
        }
    }
}

/// SQLite computes `[{}]` from the result of `json`, and `["{}"]` from the same text without that origin.
#[test]
fn a_row_that_conflicts_in_generated_json_counts() {
    for (rules, term) in [("", "list"), ("NOT NULL DEFAULT 1", "list"), ("", "lower(list)")] {
        let schema = format!(
            "CREATE TABLE t (k INTEGER PRIMARY KEY, v {rules}, list AS (json_array(v)) STORED);
             CREATE UNIQUE INDEX i ON t ({term}); INSERT INTO t (v) VALUES (json('{{}}')); {TRIGGER}"
        );
        let replace = query("REPLACE INTO t (k, v) VALUES (2, json('{}'))");
        assert!(reveals(&schema, "UPDATE t SET v = 'x'", &replace), "{schema}");
    }
}

/// Stops a statement between the removal of row 1 and the insertion of the row that replaces it.
const FAILING_CASCADE: &str = "CREATE TABLE child (k REFERENCES t ON DELETE CASCADE);
    CREATE TRIGGER stop AFTER DELETE ON child BEGIN SELECT RAISE(FAIL, 'no'); END;
    INSERT INTO t (k) VALUES (1); INSERT INTO child VALUES (1)";

#[test]
fn a_row_that_a_default_key_removes_counts_if_its_cascade_fails() {
    let schema =
        format!("CREATE TABLE t (k NOT NULL DEFAULT 1 PRIMARY KEY) WITHOUT ROWID; {FAILING_CASCADE}");
    let [implicit, explicit] = ["REPLACE INTO t VALUES (NULL)", "DELETE FROM t"]
        .map(|text| digest_after(&schema, careless(&[text])));
    assert_eq!(implicit, explicit);
}

#[test]
fn a_table_that_generates_from_its_rowid_counts_if_a_cascade_fails() {
    let schema = format!("CREATE TABLE t (k INTEGER PRIMARY KEY, next AS (k + 1)); {FAILING_CASCADE}");
    assert!(reveals(&schema, "INSERT INTO t VALUES (2)", &careless(&["REPLACE INTO t VALUES (1)"])));
}

#[test]
fn a_parameter_with_a_quote_does_not_hide_replace() {
    let schema = "CREATE TABLE t (k INTEGER PRIMARY KEY, v UNIQUE); INSERT INTO t VALUES (1, 'a')";
    let replace =
        Command::Bound("WITH c AS (SELECT $a(')) REPLACE INTO t VALUES (2, 'a') RETURNING k".into(), 0);
    assert!(reveals(schema, "UPDATE t SET v = 'x'", &replace));
}

/// A corrupt row that the command does not change shows whether the whole table was read.
#[test]
fn an_ordinary_replace_does_not_read_the_whole_table() {
    for (columns, index, value) in [
        ("v", "(k, v)", "'a'"),
        ("v, kind", "(lower(v)) WHERE kind IS NULL", "'a'"),
        ("v, upper AS (upper(v))", "(upper)", "'a'"),
        (
            "v, json_data DEFAULT '{}', name AS (coalesce(json_extract(json_data, '$.name'), v))",
            "(lower(name))",
            "'a'",
        ),
        ("v NOT NULL DEFAULT 'a'", "(v)", "NULL"),
        ("v NOT NULL DEFAULT a", "(lower(v))", "'a'"),
        ("v, folded AS (lower(v)), label AS ('user-' || k)", "(folded)", "'a'"),
        ("v, desc DEFAULT ''", "(v || 'k' || desc)", "'a'"),
    ] {
        let schema = format!(
            "CREATE TABLE t (k INTEGER PRIMARY KEY, {columns}); CREATE UNIQUE INDEX i ON t {index};
             INSERT INTO t (k, v) VALUES (1, 'a'), (2, 'b')"
        );
        let replace = query(&format!("REPLACE INTO t (v) VALUES ({value})"));
        let corruption = "UPDATE t SET v = 'x' WHERE k = 2";
        assert!(!reveals(&schema, corruption, &replace), "{schema}");
        let schema = format!("{schema}; {TRIGGER}");
        assert_eq!(reveals(&schema, corruption, &replace), columns.contains("label"), "{schema}");
    }
}

#[test]
fn a_statement_that_cannot_replace_does_not_read_the_whole_table() {
    let schema = "CREATE TABLE t (k INTEGER PRIMARY KEY, v UNIQUE, label AS ('user-' || k), can_replace DEFAULT 'replace');
        CREATE TABLE latest (name UNIQUE ON CONFLICT REPLACE, v); INSERT INTO t (k, v) VALUES (1, 'a'), (2, 'b');
        CREATE TRIGGER remember AFTER INSERT ON t BEGIN REPLACE INTO latest VALUES ('t', new.v); END;
        CREATE TRIGGER touch AFTER UPDATE ON t BEGIN UPDATE t SET can_replace = 0 WHERE k = new.k; END";
    for text in [
        "INSERT INTO t (v, can_replace) VALUES (0 OR replace('c', 'c', '1'), 'replace')",
        "INSERT INTO t (v) VALUES ('a') ON CONFLICT DO UPDATE SET v = 'c'",
        "UPDATE OR REPLACE t SET v = 'c' WHERE k = 1",
    ] {
        assert!(!reveals(schema, "UPDATE t SET v = 'x' WHERE k = 2", &query(text)), "{text}");
    }
}

/// The policy of a statement overrides those in the triggers that it fires.
#[test]
fn a_row_that_a_nested_trigger_replaces_counts() {
    for write in [
        "INSERT INTO 't' VALUES (3, 'a')",
        "UPDATE [T] SET v = 'a' WHERE k = 2",
        "UPDATE OR IGNORE t SET v = 'a' WHERE k = 2",
    ] {
        let schema = format!(
            "CREATE TABLE t (k INTEGER PRIMARY KEY, v UNIQUE); INSERT INTO t VALUES (1, 'a'), (2, 'b');
             CREATE TABLE first (v); CREATE TRIGGER one AFTER INSERT ON first BEGIN REPLACE INTO second VALUES (0); END;
             CREATE TABLE second (v); CREATE TRIGGER two AFTER INSERT ON second BEGIN {write}; END"
        );
        assert!(
            reveals(&schema, "UPDATE t SET v = 'x' WHERE k = 1", &query("INSERT INTO first VALUES (0)")),
            "{write}"
        );
    }
}

#[test]
fn a_row_that_the_schema_replaces_counts_as_deleted() {
    for schema in [
        "CREATE TABLE t (k PRIMARY KEY, v UNIQUE ON CONFLICT REPLACE)",
        "CREATE TABLE t (k PRIMARY KEY, v UNIQUE);
         CREATE TRIGGER evict BEFORE INSERT ON t BEGIN REPLACE INTO t VALUES (new.k, new.v); SELECT RAISE(IGNORE); END",
    ] {
        let schema = format!("{schema}; {}", fill(3));
        let insert = "INSERT INTO t VALUES (4, 1)";
        let [implicit, explicit] = [&[insert][..], &["DELETE FROM t WHERE v = 1", insert]]
            .map(|texts| digest_after(&schema, careless(texts)));
        assert_eq!(implicit, explicit, "{schema}");
    }
}

#[test]
fn looking_for_replaced_rows_changes_no_outcome() {
    let mut fixture = Fixture::new(
        "CREATE TABLE checked (v CHECK (json_valid(v)));
         CREATE UNIQUE INDEX one ON checked (v ->> 'id');
         CREATE TABLE partial (v, w NOT NULL DEFAULT word UNIQUE);
         CREATE UNIQUE INDEX two ON partial (v ->> 'id') WHERE json_valid(v);
         CREATE TRIGGER keep BEFORE DELETE ON partial BEGIN SELECT RAISE(ABORT, 'deleted'); END",
    );
    fixture.run("INSERT OR IGNORE INTO checked VALUES ('{')").unwrap();
    fixture.run(r#"REPLACE INTO partial VALUES ('{"id": 1}', 1), ('{', 2), ('{"id": 1}', 3)"#).unwrap();
    assert_eq!(fixture.read("SELECT w FROM partial ORDER BY w"), "2\n3");
}

/// As [`assert_same_rows`], and also with a trigger in the schema.
#[track_caller]
fn assert_same_rows_with_a_trigger_too(schema: &str, text: &str) {
    assert_same_rows(schema, text);
    assert_same_rows(&format!("{schema}; {TRIGGER}"), text);
}

/// Asserts that `text`, which plain SQLite accepts, leaves the same rows in `t` as it does there.
#[track_caller]
fn assert_same_rows(schema: &str, text: &str) {
    let plain = Connection::open_in_memory().unwrap();
    plain.execute_batch(&format!("{schema}; {text}")).unwrap();
    let mut fixture = Fixture::new(schema);
    assert_eq!(fixture.run(text), Ok(String::new()));
    let all = "SELECT * FROM t ORDER BY k";
    assert_eq!(fixture.read(all), rows(&plain, all).unwrap().join("\n"));
}

const COMMENTED_DEFAULT: &str = "CREATE TABLE t (k INTEGER PRIMARY KEY, v NOT NULL UNIQUE DEFAULT (
    60 * 60 -- one hour
))";

#[test]
fn a_default_may_end_with_a_comment() {
    assert_same_rows_with_a_trigger_too(COMMENTED_DEFAULT, "INSERT INTO t (k) VALUES (1)");
}

#[test]
fn a_commented_default_stops_no_node_when_the_level_rises() {
    let mut fixture = Fixture::empty();
    fixture.apply_at(2, Command::Migrate(1, format!("{COMMENTED_DEFAULT}; {TRIGGER}"))).unwrap();
    fixture.apply_at(3, query("SELECT 1")).unwrap();
}

#[test]
fn a_row_that_a_condition_excludes_by_affinity_is_not_evaluated() {
    assert_same_rows_with_a_trigger_too(
        "CREATE TABLE t (k INTEGER PRIMARY KEY, v, format TEXT);
         CREATE UNIQUE INDEX i ON t (v ->> 'x') WHERE format != 0",
        "REPLACE INTO t VALUES (1, 'plain', 0)",
    );
}

const CHECKED_JSON: &str = "CREATE TABLE t (k INTEGER PRIMARY KEY, v CHECK (json_valid(v)));
    CREATE UNIQUE INDEX i ON t (v ->> 'x')";

#[test]
fn a_command_can_handle_a_check_that_replace_violates() {
    let command = careless(&["REPLACE INTO t VALUES (1, '{')", "REPLACE INTO t VALUES (1, '{}')"]);
    assert_eq!(Fixture::new(CHECKED_JSON).apply(command), Ok("[None, Some(1)]".into()));
}

#[test]
fn replace_in_another_table_does_not_make_or_ignore_fail() {
    let schema = format!("{CHECKED_JSON}; CREATE TABLE other (name UNIQUE ON CONFLICT REPLACE)");
    assert_same_rows_with_a_trigger_too(&schema, "INSERT OR IGNORE INTO t VALUES (1, '{'), (2, '{}')");
}

#[test]
fn an_index_is_not_evaluated_for_a_null_that_a_default_replaces() {
    assert_same_rows_with_a_trigger_too(
        "CREATE TABLE t (k INTEGER PRIMARY KEY, v NOT NULL DEFAULT 'a');
         CREATE UNIQUE INDEX i ON t (json_object(v, 1))",
        "REPLACE INTO t VALUES (1, NULL)",
    );
}

#[test]
fn a_generated_column_is_not_evaluated_for_an_unassigned_rowid() {
    for key in ["k", "[K]", "\"k\""] {
        let color = format!(r#"color AS ('["red","green"]' ->> ('$[' || ({key} % 2) || ']'))"#);
        for columns in [
            format!("k INTEGER PRIMARY KEY, v UNIQUE, {color}"),
            format!("{color} STORED, v, k INTEGER PRIMARY KEY"),
        ] {
            assert_same_rows_with_a_trigger_too(
                &format!("CREATE TABLE t ({columns})"),
                "INSERT INTO t (v) VALUES ('a')",
            );
        }
    }
}

#[test]
fn a_generated_column_is_not_evaluated_without_a_column_that_an_update_keeps() {
    assert_same_rows_with_a_trigger_too(
        "CREATE TABLE t (k INTEGER PRIMARY KEY, v UNIQUE, text, tidy AS (json(coalesce(text, '{'))));
         INSERT INTO t VALUES (1, 1, '{}')",
        "UPDATE t SET v = 3",
    );
}

#[test]
fn the_clock_in_a_row_outside_of_an_index_is_no_violation() {
    assert_same_rows_with_a_trigger_too(
        "CREATE TABLE t (k INTEGER PRIMARY KEY, v); CREATE UNIQUE INDEX i ON t (date(v)) WHERE v != 'now'",
        "REPLACE INTO t VALUES (1, 'now')",
    );
}

#[test]
fn the_name_of_a_rowid_that_generates_a_column_may_contain_a_quote() {
    assert_same_rows_with_a_trigger_too(
        r#"CREATE TABLE t ("a""b" INTEGER PRIMARY KEY, v UNIQUE, k AS ('[1,2]' ->> ('$[' || ("a""b" % 2) || ']')))"#,
        "INSERT INTO t (v) VALUES ('a')",
    );
}

/// The count of changes is zero, because only a trigger of the view has written.
#[test]
fn a_row_that_fail_keeps_counts_if_its_rowid_generates_a_column() {
    let schema = "CREATE TABLE t (k INTEGER PRIMARY KEY, v, next AS (k + 1));
        CREATE TABLE source (v); INSERT INTO source VALUES (1); CREATE VIEW entrance AS SELECT v FROM t;
        CREATE TRIGGER enter INSTEAD OF INSERT ON entrance
        BEGIN INSERT INTO t (v) SELECT v FROM source; SELECT RAISE(FAIL, 'stop'); END";
    assert!(reveals(schema, "UPDATE source SET v = 2", &careless(&["INSERT INTO entrance VALUES (0)"])));
}

#[test]
fn a_strict_table_does_not_check_the_types_of_an_ignored_row() {
    assert_same_rows(
        "CREATE TABLE t (k INTEGER PRIMARY KEY, v TEXT NOT NULL UNIQUE, n INTEGER) STRICT",
        "INSERT OR IGNORE INTO t (v, n) VALUES (NULL, 'n/a'), ('a', 1)",
    );
}

/// Plain SQLite visits the rows in the order of the index `i`, in which no two values collide.
#[test]
fn an_update_visits_its_rows_in_the_same_order_as_in_plain_sqlite() {
    assert_same_rows(
        "CREATE TABLE t (k INTEGER PRIMARY KEY, v UNIQUE, w); CREATE INDEX i ON t (w);
         INSERT INTO t VALUES (1, 1, 2), (2, 2, 1)",
        "UPDATE t INDEXED BY i SET v = v + 1 WHERE w > 0",
    );
}

/// The expression would fail for row 1, which is not in the index.
#[test]
fn an_index_is_not_evaluated_for_an_old_row_outside_of_it() {
    assert_same_rows_with_a_trigger_too(
        "CREATE TABLE t (k INTEGER PRIMARY KEY, v, size INTEGER);
         CREATE UNIQUE INDEX i ON t (v ->> 'x') WHERE length(v) = size; INSERT INTO t VALUES (1, '{', 7)",
        r#"REPLACE INTO t VALUES (2, '{"x":1}', 7)"#,
    );
}

/// The trigger would recurse without end, and `REPLACE` would run the one for `DELETE`.
#[test]
fn the_triggers_of_the_application_are_never_recursive() {
    let triggers = "
        CREATE TRIGGER count AFTER UPDATE ON t BEGIN UPDATE t SET v = v + 1; END;
        CREATE TRIGGER keep BEFORE DELETE ON t BEGIN SELECT RAISE(ABORT, 'deleted'); END";
    let writes = "REPLACE INTO t VALUES (1, 0); UPDATE t SET v = 10";
    let mut fixture = Fixture::new("CREATE TABLE t (k UNIQUE, v); INSERT INTO t VALUES (1, 0)");
    fixture.apply(Command::Migrate(2, format!("{triggers}; {writes}"))).unwrap();
    // This migration is rolled back, so the triggers stay.
    fixture.apply(Command::Migrate(3, "DROP TRIGGER count; DROP TRIGGER keep; SELEC".into())).unwrap_err();
    for mut fixture in [fixture.copied(), fixture] {
        writes.split(';').for_each(|text| _ = fixture.run(text).unwrap());
        assert_eq!(fixture.read("SELECT v FROM t"), "11");
    }
}

#[test]
fn an_action_may_return_to_the_table_in_which_a_row_is_replaced() {
    let rows = "INSERT INTO t VALUES (1, NULL, 'a'), (2, NULL, 'b')";
    for kind in ["", "WITHOUT ROWID"] {
        for (parent, more) in [
            ("T", "INSERT INTO t VALUES (3, 1, 'c')"),
            ("other", "INSERT INTO other VALUES (1, 1); INSERT INTO t VALUES (3, 1, 'c')"),
        ] {
            assert_same_rows(
                &format!(
                    "CREATE TABLE t (k INTEGER PRIMARY KEY, up REFERENCES {parent} ON DELETE SET NULL, v UNIQUE) {kind};
                     CREATE TABLE other (k INTEGER PRIMARY KEY, up REFERENCES t ON DELETE CASCADE); {rows}; {more}"
                ),
                "UPDATE OR REPLACE t SET v = 'a' WHERE k = 2",
            );
        }
    }
}
