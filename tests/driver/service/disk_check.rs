//! `check_disk_state`, with a database that has state outside of its files, or that shares them with its copies.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::thread;

use quorate::driver::service::{Batch, DiskStateMachine, Fallible};
use quorate::testing::check_disk_state;

#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    DigestInMemory,
    ResponseInMemory,
    HardLink,
}

/// Its file has only the stamp. The number of commands is in memory.
struct Flawed {
    flaw: Flaw,
    file: PathBuf,
    commands: u64,
}

impl DiskStateMachine for Flawed {
    type Command = ();
    type Response = Option<u64>;
    type Reader = PathBuf;
    type Options = Flaw;

    fn open(directory: &Path, flaw: &Flaw) -> Fallible<(Self, PathBuf, Option<Vec<u8>>)> {
        let file = directory.join("stamp");
        let stamp = fs::read(&file).ok();
        Ok((Self { flaw: *flaw, file: file.clone(), commands: 0 }, file, stamp))
    }

    fn apply(&mut self, batch: Batch<()>) -> Fallible<Vec<Option<u64>>> {
        // A kill cannot tear one short write, and a stamp never shrinks.
        File::options().write(true).create(true).truncate(false).open(&self.file)?.write_all(&batch.stamp)?;
        let respond = |_| {
            self.commands += 1;
            (self.flaw == Flaw::ResponseInMemory).then_some(self.commands)
        };
        Ok(batch.commands.iter().map(respond).collect())
    }

    fn sync(&mut self) -> Fallible {
        Ok(())
    }

    /// The check finds the other flaws before it makes a copy.
    fn checkpoint(file: &PathBuf, directory: &Path) -> Fallible {
        // So each earlier link has changed, however slow the batches are.
        let stamp = fs::read(file)?;
        while fs::read(file)? == stamp {
            thread::yield_now();
        }
        Ok(fs::hard_link(file, directory.join("stamp"))?)
    }

    fn digest(&mut self) -> Fallible<Option<u64>> {
        Ok((self.flaw == Flaw::DigestInMemory).then_some(self.commands))
    }
}

fn check(flaw: Flaw) {
    check_disk_state::<Flawed>(flaw, &[(), ()], |_| Ok(String::new()));
}

#[test]
#[should_panic(expected = "another digest after a restart")]
fn a_digest_in_memory_is_found() {
    check(Flaw::DigestInMemory);
}

#[test]
#[should_panic(expected = "other responses after a restart")]
fn a_response_from_memory_is_found() {
    check(Flaw::ResponseInMemory);
}

#[test]
#[should_panic(expected = "a copy has changed after `checkpoint` has returned")]
fn a_copy_of_hard_links_is_found() {
    check(Flaw::HardLink);
}
