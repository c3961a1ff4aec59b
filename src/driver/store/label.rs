//! Small files beside a store that say whose store it is.
//!
//! A *label* has a name and a text, and is the file `quorate.NAME`. It is written at one start, and compared at each
//! later start. It is no part of the store's format: earlier releases ignore files that they do not know, so a
//! label prevents no rollback. A missing label is never an error, because those releases write none. For the
//! same reason, an operator can delete a label that is no longer true.

use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::StoreError;
use super::directory::open_directory;
use super::wal_store::is_full;
use crate::driver::runtime::directory::{Access, DirectoryHandle, HEAD};
use crate::driver::runtime::log::warn;
use crate::wire;

/// The checksum of a label covers this text, so that no other file passes for a label.
const FORMAT: &[u8] = b"quorate label 1";
const UNFINISHED: &str = "label.new";

/// One label of a store, which may not have been written yet.
pub(in crate::driver) struct Label {
    directory: DirectoryHandle,
    file: String,
}

impl Label {
    /// The label `name` of the store in `directory`.
    pub(in crate::driver) fn open(directory: &Path, name: &str) -> Result<Self, StoreError> {
        Ok(Self { directory: open_directory(directory, HEAD)?, file: format!("quorate.{name}") })
    }

    /// The file, for error messages.
    pub(in crate::driver) fn path(&self) -> PathBuf {
        self.directory.path().join(&self.file)
    }

    /// The recorded text, if there is one. A corrupt label counts as missing, because the store itself is
    /// intact, and a node should not be lost for the sake of a check.
    pub(in crate::driver) fn read(&self) -> Result<Option<String>, StoreError> {
        let mut bytes = Vec::new();
        let file = self.directory.open_file(&self.file, Access::Read);
        match file.and_then(|mut file| file.read_to_end(&mut bytes)) {
            Ok(_) => Ok(wire::decode_with_checksum(&bytes, FORMAT).ok()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.failed("reading a label", &error)),
        }
    }

    /// Records `text` durably, unless the label has a text already. Returns that text if it is a different one.
    /// The caller must have the store open, so that no other process writes the label concurrently.
    ///
    /// A node must be able to start and vote on a full disk. In that case we only warn, and the next start
    /// tries again.
    pub(in crate::driver) fn record(&self, text: &str) -> Result<Option<String>, StoreError> {
        if let Some(found) = self.read()? {
            return Ok(Some(found).filter(|found| found != text));
        }
        self.write(text).map(|()| None)
    }

    /// As `record`, but atomically replaces any earlier text.
    pub(in crate::driver) fn write(&self, text: &str) -> Result<(), StoreError> {
        let mut bytes = Vec::new();
        wire::encode_with_checksum(text, FORMAT, usize::MAX, &mut bytes)?;
        match self.replace(&bytes) {
            Ok(()) => {}
            Err(error) if is_full(&error) => {
                warn(&format!("cannot write {}: {error}. The next start tries again", self.path().display()));
            }
            Err(error) => return Err(self.failed("writing a label", &error)),
        }
        Ok(())
    }

    /// Deletes the label of data that no longer exists. If that fails, only a small file stays behind.
    pub(in crate::driver) fn remove(&self) {
        let _ = self.directory.remove(&self.file);
    }

    fn replace(&self, bytes: &[u8]) -> io::Result<()> {
        let mut file = self.directory.open_file(UNFINISHED, Access::Create)?;
        file.set_len(0)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        self.directory.rename(UNFINISHED, &self.file)?;
        self.directory.sync()
    }

    fn failed(&self, doing: &'static str, error: &io::Error) -> StoreError {
        let cause = io::Error::new(error.kind(), format!("{}: {error}", self.path().display()));
        StoreError::Io { doing, cause: Arc::new(cause) }
    }
}
