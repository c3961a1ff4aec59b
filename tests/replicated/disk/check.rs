//! `check_disk_state`, with a database that has state outside of its files.

use std::fs;
use std::path::{Path, PathBuf};

use quorate::driver::service::{Batch, DiskStateMachine, Fallible};
use quorate::testing::check_disk_state;

/// Its file has only the stamp. The number of commands is in memory, and is its digest.
struct Forgetful {
    directory: PathBuf,
    commands: usize,
}

impl DiskStateMachine for Forgetful {
    type Command = u8;
    type Response = u8;
    type Reader = PathBuf;
    type Options = ();

    fn open(directory: &Path, (): &()) -> Fallible<(Self, PathBuf, Option<Vec<u8>>)> {
        let file = directory.join("stamp");
        let stamp = fs::read(&file).ok();
        Ok((Self { directory: directory.to_owned(), commands: 0 }, file, stamp))
    }

    fn apply(&mut self, batch: Batch<u8>) -> Fallible<Vec<u8>> {
        fs::write(self.directory.join("next"), batch.stamp)?;
        fs::rename(self.directory.join("next"), self.directory.join("stamp"))?;
        self.commands += batch.commands.len();
        Ok(batch.commands.iter().map(|(_, command)| *command).collect())
    }

    fn sync(&mut self) -> Fallible {
        Ok(())
    }

    fn checkpoint(file: &PathBuf, directory: &Path) -> Fallible {
        Ok(fs::write(directory.join("stamp"), fs::read(file)?)?)
    }

    fn digest(&mut self) -> Fallible<Option<u64>> {
        Ok(Some(self.commands as u64))
    }
}

#[test]
#[should_panic(expected = "another digest after a restart")]
fn a_digest_in_memory_is_found() {
    check_disk_state::<Forgetful>((), &[1, 2], |_| Ok(String::new()));
}
