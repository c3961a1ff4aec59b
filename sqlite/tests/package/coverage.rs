//! Random schemas and statements leave the same rows as in plain SQLite, and the digest covers each row that differs
//! afterwards. `QUORATE_SEEDS=0..100` selects the seeds.

use std::collections::BTreeMap;

use example_support::Random;
use quorate_sqlite::rusqlite::Connection;
use quorate_sqlite::rusqlite::types::ValueRef;
use xxhash_rust::xxh3::xxh3_64_with_seed as mix;

use crate::fixture::{Fixture, careless, rows};
use crate::random::seeds;

const SCHEMAS_PER_SEED: usize = 10;
const STATEMENTS_PER_SCHEMA: usize = 60;

const SCHEMA: &str = "
    CREATE TABLE t (k INTEGER PRIMARY KEY, v {type} {rule}, w {type} {rule}, n DEFAULT 0, up {cycle}, g {type} AS {generated}) {kind};
    CREATE TABLE child (k INTEGER PRIMARY KEY, up REFERENCES t {actions});
    CREATE TABLE log (k INTEGER PRIMARY KEY, v);
    CREATE VIRTUAL TABLE search USING fts5 (body);
    CREATE UNIQUE INDEX i ON t {index};
    CREATE UNIQUE INDEX j ON t {index};";

/// The choices for each `{name}`. A choice may contain further names.
const CHOICES: &[(&str, &[&str])] = &[
    (
        "{statement}",
        &[
            "INSERT {or} INTO t (k, v, w, up) VALUES ({key}, {value}, {value}, {up})",
            "INSERT {or} INTO t (k, v, w) VALUES ({key}, {value}, {value}), ({key}, {value}, {value})",
            "INSERT {or} INTO t (k, v, w) VALUES ({key}, {value}, {value}) ON CONFLICT (k) DO UPDATE SET v = excluded.w",
            "UPDATE {or} t SET v = {value} WHERE k = {key}",
            "UPDATE {or} t SET w = {value} WHERE k > {key}",
            "UPDATE {or} t SET k = {key}, v = {value} WHERE k = {key}",
            "REPLACE INTO child VALUES ({key} % 2 + 1, {up})",
            "DELETE FROM t WHERE k = {key}",
        ],
    ),
    ("{or}", &["", "OR REPLACE", "OR REPLACE", "OR REPLACE", "OR IGNORE", "OR FAIL"]),
    ("{up}", &["(SELECT k FROM t WHERE k = {key})"]),
    ("{key}", &["1", "2", "3", "4", "5", "6"]),
    (
        "{value}",
        &[
            "'a'",
            "'A'",
            "'a '",
            "'b'",
            "1",
            "'1'",
            "1.0",
            "2",
            "NULL",
            "NULL",
            "json('{\"x\":1}')",
            "'{\"x\":1}'",
            "x'61'",
        ],
    ),
    ("{type}", &["", "TEXT", "INTEGER", "REAL", "NUMERIC", "TEXT COLLATE NOCASE", "COLLATE RTRIM"]),
    (
        "{rule}",
        &[
            "",
            "",
            "UNIQUE",
            "UNIQUE ON CONFLICT REPLACE",
            "NOT NULL DEFAULT 'a'",
            "NOT NULL ON CONFLICT REPLACE DEFAULT 1 UNIQUE",
            "UNIQUE ON CONFLICT IGNORE",
        ],
    ),
    ("{cycle}", &["", "", "REFERENCES t {actions}"]),
    ("{actions}", &["ON DELETE CASCADE ON UPDATE CASCADE", "ON DELETE SET NULL ON UPDATE SET NULL"]),
    (
        "{generated}",
        &["(lower(v))", "(v || w) STORED", "(w)", "(coalesce(v, w)) STORED", "(typeof(v))", "(k || w)"],
    ),
    ("{kind}", &["", "WITHOUT ROWID"]),
    (
        "{index}",
        &[
            "(v, w)",
            "(lower(v))",
            "(g)",
            "(g, w)",
            "(v COLLATE NOCASE) WHERE w NOT NULL",
            "(v ->> 'x') WHERE json_valid(v)",
            "(coalesce(up, 0), w)",
            "(w || '')",
            "(typeof(w), v)",
            "(upper(g))",
            "(w) WHERE v = 1",
            "(k, v)",
            "(v = 'a', w)",
            "(json_quote(v || ''))",
        ],
    ),
    (
        "{trigger}",
        &[
            "AFTER UPDATE ON t BEGIN UPDATE t SET n = n + 1 WHERE k = new.k",
            "AFTER INSERT ON t BEGIN UPDATE t SET w = lower(new.v) WHERE k = new.k",
            "AFTER DELETE ON t BEGIN INSERT INTO log (v) VALUES (old.v)",
            "BEFORE INSERT ON t BEGIN SELECT RAISE(IGNORE) WHERE new.v = 2",
            "AFTER INSERT ON t BEGIN SELECT RAISE(FAIL, 'no') WHERE new.v = 'b'",
            "AFTER DELETE ON child BEGIN UPDATE t SET n = n + 1 WHERE k = 1",
            "AFTER INSERT ON child BEGIN UPDATE OR REPLACE t SET v = 'a' WHERE k = new.up",
            "AFTER INSERT ON t BEGIN INSERT INTO search (body) VALUES (new.v)",
        ],
    ),
];

type Key = (&'static str, i64);
/// No row has this key.
const WHOLE_TABLE: i64 = 0;

#[test]
fn the_digest_covers_every_row_that_random_statements_change() {
    for seed in seeds() {
        let mut random = Random::new(seed);
        (0..SCHEMAS_PER_SEED).for_each(|number| compare(&mut random, number % 3));
    }
}

fn compare(random: &mut Random, triggers: usize) {
    let triggers: String =
        (0..triggers).map(|at| format!("CREATE TRIGGER t{at} {{trigger}}; END;")).collect();
    let schema = filled(random, &format!("{SCHEMA} {triggers}"));
    let plain = Connection::open_in_memory().unwrap();
    plain.execute_batch(&format!("PRAGMA foreign_keys = ON; {schema}")).unwrap();
    let mut one = Fixture::new(&schema);
    let mut other = one.copied();
    let mut story = schema;
    for step in 0..STATEMENTS_PER_SCHEMA {
        let text = filled(random, "{statement}");
        story += &format!("\n{text};");
        let (before, digest) = (hashes(&plain), one.digest());
        let count = plain.execute(&text, []).ok();
        let after = hashes(&plain);
        if step % 20 == 9 {
            other = other.restarted();
        }
        for replica in [&mut one, &mut other] {
            assert_eq!(replica.apply(careless(&[&text])), Ok(format!("[{count:?}]")), "{story}");
        }
        assert_eq!(hashes(&one.pool.connection().unwrap()), after, "{story}");
        let actual = one.digest();
        assert_eq!(actual, other.digest(), "{story}");
        let gives_actual = |sum: u64| mix(&sum.to_le_bytes(), mix(&[1], digest)) == actual;
        assert!(allowed_sums(&before, &after).into_iter().any(gives_actual), "a row is missing: {story}");
    }
}

fn filled(random: &mut Random, pattern: &str) -> String {
    let mut text = pattern.to_owned();
    while let Some((name, choices)) = CHOICES.iter().find(|(name, _)| text.contains(name)) {
        text = text.replacen(name, random.pick(choices), 1);
    }
    text
}

/// The sum of the hashes of all changed rows, plus each subset of the other rows. The whole of `t` may stand in for its rows.
fn allowed_sums(before: &BTreeMap<Key, u64>, after: &BTreeMap<Key, u64>) -> Vec<u64> {
    let hash = |key: &Key| after.get(key).copied().unwrap_or_else(|| absent(*key));
    let logged = after.keys().copied().filter(|key| key.0 == "log" && !before.contains_key(key));
    let keys: Vec<_> = (1..=6).map(|k| ("t", k)).chain([("child", 1), ("child", 2)]).chain(logged).collect();
    let sums_with = |whole: Option<u64>| {
        let is_needed = |key: &&Key| before.get(key) != after.get(key) && (key.0 != "t" || whole.is_none());
        let (needed, optional): (Vec<_>, Vec<_>) = keys.iter().partition(is_needed);
        let mut sums = vec![needed.into_iter().map(hash).chain(whole).fold(0, u64::wrapping_add)];
        for hash in optional.into_iter().map(hash) {
            sums.extend(sums.clone().into_iter().map(|sum| sum.wrapping_add(hash)));
        }
        sums
    };
    [sums_with(None), sums_with(Some(after[&("t", WHOLE_TABLE)]))].concat()
}

fn add(hash: u64, value: ValueRef<'_>) -> u64 {
    let (kind, bytes) = match value {
        ValueRef::Null => (b'n', vec![]),
        ValueRef::Integer(n) => (b'i', n.to_le_bytes().into()),
        ValueRef::Real(n) => (b'r', n.to_le_bytes().into()),
        ValueRef::Text(b) => (b't', b.into()),
        ValueRef::Blob(b) => (b'b', b.into()),
    };
    mix(&bytes, mix(&[kind], hash))
}

fn absent((table, key): Key) -> u64 {
    add(mix(table.as_bytes(), 0), ValueRef::Integer(key))
}

/// The hash of each row and each table, as the digest of level 3 defines it.
fn hashes(plain: &Connection) -> BTreeMap<Key, u64> {
    let mut all = BTreeMap::new();
    for table in ["t", "child", "log"] {
        let columns =
            rows(plain, &format!("SELECT name FROM pragma_table_xinfo('{table}') WHERE hidden != 2"))
                .unwrap();
        let mut query = plain.prepare(&format!("SELECT {} FROM {table}", columns.join(","))).unwrap();
        let mut found = query.query([]).unwrap();
        let (seed, mut sum) = (mix(table.as_bytes(), 0), 0_u64);
        while let Some(row) = found.next().unwrap() {
            let hash = |start| (0..columns.len()).fold(start, |hash, at| add(hash, row.get_ref(at).unwrap()));
            let key = (table, row.get(0).unwrap());
            all.insert(key, hash(absent(key)));
            sum = sum.wrapping_add(hash(seed));
        }
        all.insert((table, WHOLE_TABLE), mix(&sum.to_le_bytes(), seed));
    }
    all
}
