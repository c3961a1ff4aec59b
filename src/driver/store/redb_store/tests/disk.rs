//! An in-memory disk that tests can copy and damage, and that records every write.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use redb::StorageBackend;

use super::*;
use crate::driver::store::redb_store::last_batch;
use crate::driver::store::redb_store::opening::Opening;

/// A change that the database made to its file.
#[derive(Clone, Debug)]
pub(super) enum Change {
    Write {
        offset: usize,
        data: Vec<u8>,
    },
    Resize {
        len: usize,
    },
    /// An fsync, with the content that the `last-batch` file had at that moment.
    Sync {
        last_batch: Vec<u8>,
    },
}

impl Change {
    pub(super) fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Write { offset, data } => bytes[*offset..][..data.len()].copy_from_slice(data),
            Self::Resize { len } => bytes.resize(*len, 0),
            Self::Sync { .. } => {}
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Memory {
    /// The directory of the `last-batch` file.
    directory: PathBuf,
    bytes: Arc<Mutex<Vec<u8>>>,
    changes: Arc<Mutex<Vec<Change>>>,
}

impl Memory {
    pub(super) fn new(bytes: Vec<u8>, directory: &Path) -> Self {
        Self { bytes: Arc::new(Mutex::new(bytes)), directory: directory.to_owned(), ..Self::default() }
    }

    /// A copy of the database in `directory`.
    pub(super) fn copy(directory: &Path) -> Self {
        Self::new(fs::read(directory.join(FILE)).unwrap(), directory)
    }

    /// Opens the store of this database.
    pub(super) fn open(&self) -> Result<Disk, StoreError> {
        self.open_as()
    }

    pub(super) fn open_as<V, E>(&self) -> Result<RedbStore<V, E>, StoreError> {
        Opening::new(&self.directory, IDENTITY)?.open(self.clone())
    }

    pub(super) fn bytes(&self) -> Vec<u8> {
        self.bytes.lock().unwrap().clone()
    }

    /// The changes since the last call.
    pub(super) fn take_changes(&self) -> Vec<Change> {
        std::mem::take(&mut self.changes.lock().unwrap())
    }

    fn change(&self, change: Change) {
        change.apply(&mut self.bytes.lock().unwrap());
        self.changes.lock().unwrap().push(change);
    }
}

impl StorageBackend for Memory {
    fn len(&self) -> Result<u64, redb::BackendError> {
        Ok(self.bytes.lock().unwrap().len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
        let bytes = self.bytes.lock().unwrap();
        let start = usize::try_from(offset).unwrap_or(usize::MAX);
        let part = bytes.get(start..).and_then(|bytes| bytes.get(..out.len()));
        out.copy_from_slice(part.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), redb::BackendError> {
        self.change(Change::Resize { len: usize::try_from(len).unwrap() });
        Ok(())
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        self.change(Change::Sync { last_batch: fs::read(self.directory.join(last_batch::FILE))? });
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), redb::BackendError> {
        self.change(Change::Write { offset: usize::try_from(offset).unwrap(), data: data.to_vec() });
        Ok(())
    }
}
