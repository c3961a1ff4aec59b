//! Nodes of different releases compare their digests, and one that differs from a majority stops answering. So
//! the numbers in this file must never change.

use crate::fixture::{Command, Fixture, careless, query, with_numbers};

const SCHEMA: &str = r#"
    CREATE TABLE owner (id INTEGER PRIMARY KEY, name TEXT UNIQUE, score REAL CHECK (score < 900), photo);
    CREATE TABLE note (id INTEGER PRIMARY KEY AUTOINCREMENT, owner REFERENCES owner ON DELETE CASCADE, text);
    CREATE TABLE setting (owner, name COLLATE NOCASE, value, PRIMARY KEY (name, owner)) WITHOUT ROWID;
    CREATE TABLE "odd ""name" (a, twice AS (a * 2), text AS (a || '!') STORED);
    CREATE TABLE audit (what);
    CREATE VIRTUAL TABLE search USING fts5 (text);
    CREATE VIRTUAL TABLE area USING rtree (id, low, high);
    CREATE TRIGGER log AFTER DELETE ON note BEGIN INSERT INTO audit VALUES (old.text); END;
    INSERT INTO audit VALUES ('first')"#;

/// The digest after each command, as commit `02338dec` (release 0.1.4) computed it.
const SAMPLED: &[u64] = &[
    325735058849909791,
    18294575602186159496,
    11416301462310550036,
    1649582727259720948,
    290504603938413917,
    16730589041055850837,
    5631157032846183430,
    14009110665573344301,
    7502374648484136759,
    4486153991574035520,
    3144409239735205932,
    2837535286501048036,
    5649756263732806747,
    9528397315993211387,
    10826780829911535684,
    7968699661806243776,
    1701696826260625806,
    4393808414739168693,
    12175639231730693646,
    1241634319617388075,
    7253273480503238891,
    4047053792646589843,
    8339665506893091516,
    9882029688241018190,
    908133765128930591,
    10441080439414963337,
];

fn commands() -> Vec<Command> {
    let numbers = with_numbers(200);
    vec![
        query("INSERT INTO owner VALUES (-5, 'ada', 0.5, x'00ff'), (0, '', NULL, 'ü')"),
        query(&format!("{numbers} INSERT INTO owner SELECT n, 'n' || n, n, zeroblob(n) FROM number")),
        query("INSERT INTO note (owner, text) SELECT id, name FROM owner WHERE id % 2 = 0"),
        query("UPDATE owner SET score = score + 1 WHERE name > 'n15'"),
        query("UPDATE owner SET id = 1000 WHERE id = 1"),
        query("REPLACE INTO owner (id, name) VALUES (2000, 'n3')"),
        query("INSERT INTO owner (name) VALUES ('ada') ON CONFLICT DO UPDATE SET score = -1e300"),
        query("DELETE FROM owner WHERE id BETWEEN 10 AND 20"),
        query("SELECT count(*) FROM owner"),
        query("DELETE FROM missing"),
        Command::Regret(query("DELETE FROM note").into()),
        careless(&["UPDATE owner SET score = score * 20", "INSERT INTO audit VALUES (1)"]),
        careless(&["UPDATE OR FAIL owner SET score = score * 20"]),
        query("INSERT INTO setting VALUES (1, 'a', 1), (1.5, 'B', NULL), (x'01', '', 'c')"),
        query("UPDATE setting SET name = 'z' WHERE name = 'b'"),
        query("DELETE FROM setting"),
        query(r#"INSERT INTO "odd ""name" VALUES (21)"#),
        query("INSERT INTO search VALUES ('green tea')"),
        query("INSERT INTO area VALUES (1, 2, 3)"),
        query("UPDATE sqlite_sequence SET seq = 500"),
        query("DELETE FROM audit"),
        Command::Migrate(2, "ALTER TABLE owner ADD rank DEFAULT 7; UPDATE note SET text = 'x'".into()),
        query("UPDATE owner SET photo = NULL WHERE id < 5"),
        Command::Migrate(3, "DROP TABLE note; SELEC".into()),
        Command::Migrate(3, "CREATE TABLE b AS SELECT * FROM note; ALTER TABLE audit RENAME TO a".into()),
        careless(&["INSERT INTO a VALUES (1)", "DELETE FROM a WHERE what = 1", "UPDATE b SET text = id"]),
    ]
}

/// The digest after each command, at the level that `level` returns for the command's position.
fn digests(level: impl Fn(usize) -> u32) -> Vec<u64> {
    let mut fixture = Fixture::empty();
    fixture.apply_at(level(0), Command::Migrate(1, SCHEMA.into())).unwrap();
    let digest_after = |(position, command)| {
        let _ = fixture.apply_at(level(position), command);
        fixture.digest()
    };
    commands().into_iter().enumerate().map(digest_after).collect()
}

#[test]
fn below_level_3_the_digest_is_that_of_0_1_4() {
    for level in 0..3 {
        assert_eq!(digests(|_| level), SAMPLED, "level {level}");
    }
}

#[test]
fn the_digest_of_level_3_is_frozen() {
    assert_eq!(digests(|_| 3).last(), Some(&9_165_386_848_050_642_853));
}

/// A node that has run at another level before must agree with one that has just started.
#[test]
fn a_change_of_level_leaves_nothing_behind() {
    let mut steady = Fixture::new(SCHEMA);
    let refill = query("INSERT INTO audit VALUES (1), (2)");
    for command in commands() {
        for level in [2, 3, 0] {
            let mut started = steady.copied();
            for command in [&refill, &command] {
                assert_eq!(steady.apply_at(level, command.clone()), started.apply_at(level, command.clone()));
                assert_eq!(steady.digest(), started.digest(), "level {level}: {command:?}");
            }
        }
    }
}
