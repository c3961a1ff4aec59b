//! Errors inside a command, and the digest.

use std::fs;

use quorate::driver::service::DiskStateMachine;
use quorate_sqlite::RefusalKind;

use crate::fixture::{Command, Fixture, State, apply, careless, query, with_numbers};

const SCHEMA: &str = "CREATE TABLE t (v UNIQUE)";
const INSERT: &str = "INSERT INTO t VALUES (1)";

#[test]
fn a_command_continues_only_after_a_constraint() {
    let mut fixture = Fixture::new(SCHEMA);
    let ignored = fixture.apply(careless(&[INSERT, "SELECT json('{')"]));
    assert_eq!(ignored.unwrap_err().kind(), RefusalKind::Statement);
    let regretted = fixture.apply(Command::Regret(query(INSERT).into()));
    assert_eq!(regretted.unwrap_err().kind(), RefusalKind::Application);
    assert_eq!(fixture.read("SELECT v FROM t"), "");

    let counts = fixture.apply(careless(&[INSERT, "SELECT 1", INSERT, "UPDATE t SET v = 2"]));
    assert_eq!(counts.as_deref(), Ok("[Some(1), Some(0), None, Some(1)]"));
    assert_eq!(fixture.read("SELECT v FROM t"), "2");
}

#[test]
fn a_command_cannot_ignore_a_damaged_file() {
    const PAGE_BYTES: usize = 4096;
    let mut fixture = Fixture::new("CREATE TABLE t (v)");
    fixture.state.sync().unwrap();
    let page: usize =
        fixture.read("SELECT rootpage - 1 FROM sqlite_schema WHERE name = 't'").parse().unwrap();
    let file = fixture.directory.path().join("sqlite.db");
    let mut bytes = fs::read(&file).unwrap();
    bytes[page * PAGE_BYTES..][..PAGE_BYTES].fill(0xff);
    fs::write(file, bytes).unwrap();

    let failure = apply(&mut fixture.restarted().state, &[careless(&[INSERT])]).unwrap_err();
    assert!(failure.to_string().contains("malformed"), "{failure}");
}

#[test]
fn the_database_of_another_implementation_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("bank.db"), "").unwrap();
    assert!(State::open(directory.path(), &()).unwrap_err().to_string().contains("PREDECESSOR"));
}

#[test]
fn each_difference_changes_the_digest_for_good() {
    let mut digests = Vec::new();
    for value in ["1", "2", "1.0", "'1'", "x'31'", "NULL", "missing"] {
        let mut fixture = Fixture::new(SCHEMA);
        let _ = fixture.run(&format!("INSERT INTO t VALUES ({value})"));
        fixture.run("DELETE FROM t").unwrap();
        assert!(!digests.contains(&fixture.digest()), "{value}");
        digests.push(fixture.digest());
    }
}

/// Nodes of different releases compare this number.
#[test]
fn the_definition_of_the_digest_is_frozen() {
    let mut fixture = Fixture::empty();
    let mut apply = |command| fixture.apply_at(2, command);
    apply(Command::Migrate(1, "CREATE TABLE t (a, b, c, d, e)".into())).unwrap();
    let numbers = with_numbers(100);
    apply(query(&format!("{numbers} INSERT INTO t SELECT n, 0.5, 'text', x'00', NULL FROM number"))).unwrap();
    apply(query("DELETE FROM t WHERE a = 7")).unwrap();
    apply(query("DELETE FROM missing")).unwrap_err();
    assert_eq!(fixture.digest(), 37_909_363_248_844_379);
}

#[test]
fn the_quota_learns_which_commands_are_deletions() {
    assert!(State::may_grow(&query(INSERT)));
    assert!(!State::may_grow(&query("DELETE FROM t")));
}
