//! `check_disk_state` finds a copy of SQLite that opens, and differs from its original.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, thread};

use quorate::driver::service::{Batch, DiskStateMachine, Fallible};
use quorate::testing::check_disk_state;
use rusqlite::Connection;

const SCHEMA: &str = "
    PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA wal_autocheckpoint = 0;
    CREATE TABLE IF NOT EXISTS state AS SELECT NULL AS stamp, 0 AS hash;
    CREATE TABLE IF NOT EXISTS item (value)";

#[derive(Clone, Copy)]
enum Mistake {
    CopiesFiles,
    /// This statement runs in the copy.
    Alters(&'static str),
}

/// A command is SQL, and its response is whether it has succeeded.
struct Careless(Connection);

impl DiskStateMachine for Careless {
    type Command = String;
    type Response = bool;
    type Reader = (PathBuf, Mistake);
    type Options = Mistake;

    fn open(directory: &Path, mistake: &Mistake) -> Fallible<(Self, Self::Reader, Option<Vec<u8>>)> {
        let database = Connection::open(directory.join("db"))?;
        database.execute_batch(SCHEMA)?;
        let stamp = database.query_row("SELECT stamp FROM state", [], |row| row.get(0))?;
        Ok((Self(database), (directory.to_owned(), *mistake), stamp))
    }

    fn apply(&mut self, batch: Batch<String>) -> Fallible<Vec<bool>> {
        // So the data stay small while a copy waits.
        thread::sleep(Duration::from_millis(1));
        let transaction = self.0.transaction()?;
        transaction.execute("UPDATE state SET stamp = ?", [batch.stamp])?;
        let responses =
            batch.commands.iter().map(|(_, sql)| transaction.execute_batch(sql).is_ok()).collect();
        transaction.commit()?;
        Ok(responses)
    }

    fn sync(&mut self) -> Fallible {
        Ok(self.0.execute_batch("PRAGMA wal_checkpoint(TRUNCATE)")?)
    }

    fn checkpoint((original, mistake): &Self::Reader, directory: &Path) -> Fallible {
        match mistake {
            Mistake::CopiesFiles => {
                let wal = original.join("db-wal");
                let wal_bytes = wal.metadata()?.len();
                fs::copy(original.join("db"), directory.join("db"))?;
                // The copy of a larger file would last until a sync has emptied the WAL. So each run meets the race.
                let began = Instant::now();
                while wal.metadata()?.len() >= wal_bytes && began.elapsed() < Duration::from_millis(200) {
                    thread::yield_now();
                }
                fs::copy(wal, directory.join("db-wal"))?;
            }
            Mistake::Alters(statement) => {
                Connection::open(original.join("db"))?
                    .execute("VACUUM INTO ?", [directory.join("db").to_str()])?;
                Connection::open(directory.join("db"))?.execute_batch(statement)?;
            }
        }
        Ok(())
    }

    fn digest(&mut self) -> Fallible<Option<u64>> {
        Ok(Some(self.0.query_row("SELECT hash FROM state", [], |row| row.get::<_, u32>(0))?.into()))
    }
}

fn check(mistake: Mistake, command: &str) {
    check_disk_state::<Careless>(mistake, &[command.to_owned()], |(directory, _)| {
        let all = "SELECT concat(group_concat(value, char(10) ORDER BY rowid)) FROM item";
        Ok(Connection::open(directory.join("db"))?.query_row(all, [], |row| row.get(0))?)
    });
}

#[test]
#[should_panic(expected = "a copy")]
fn a_copy_of_the_file_and_its_wal_is_found() {
    check(Mistake::CopiesFiles, "INSERT INTO item VALUES (1)");
}

#[test]
#[should_panic(expected = "the responses differ")]
fn a_copy_without_an_index_is_found() {
    check(Mistake::Alters("DROP INDEX once"), "CREATE UNIQUE INDEX once ON item (value)");
}

#[test]
#[should_panic(expected = "another digest in a copy")]
fn a_copy_without_its_running_hash_is_found() {
    check(Mistake::Alters("UPDATE state SET hash = 0"), "UPDATE state SET hash = hash + 1");
}

#[test]
#[should_panic(expected = "After further commands in a copy, the stamp names")]
fn a_copy_with_other_rowids_is_found() {
    let renumber = "UPDATE item SET rowid = rowid + 1000000";
    check(Mistake::Alters(renumber), "INSERT INTO item SELECT coalesce(max(rowid), 0) FROM item");
}
