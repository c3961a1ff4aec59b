//! The command `secret`.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use ring::rand::{SecureRandom, SystemRandom};

use crate::Error;
use crate::error::cannot;
use crate::output::print;

/// Writes a new random secret for --secret-file. Only its owner can read the file.
///
/// Give all nodes of one cluster a copy. A program that has the secret can act as any of them.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
#[group(skip)]
pub struct Secret {
    /// The new file.
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
}

impl Secret {
    /// Runs the command.
    ///
    /// # Errors
    /// The file exists already, or cannot be written.
    pub fn run(&self) -> Result<(), Error> {
        let file = self.file.display();
        let mut bytes = [0; 32];
        let random = SystemRandom::new().fill(&mut bytes);
        random
            .map_err(|_| io::Error::other("the system has no random numbers"))
            .map_err(cannot(format_args!("write {file}")))?;
        write_private(&self.file, &(bytes.map(|byte| format!("{byte:02x}")).concat() + "\n"))?;
        print(format_args!(
            "wrote a new secret to {file}. Each node of the cluster needs it as --secret-file"
        ));
        Ok(())
    }
}

/// Creates a file that only its owner can read.
pub(crate) fn write_private(path: &Path, text: &str) -> Result<(), Error> {
    write(path, text).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => Error::Exists(path.to_owned()),
        _ => cannot(format_args!("write {}", path.display()))(error),
    })
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.write(true).create_new(true).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}
