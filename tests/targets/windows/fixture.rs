//! A log store in a temporary directory.

use std::fs;
use std::path::PathBuf;

use quorate::driver::{Store, StoreError, WalStore};
use quorate::durable::{DurableState, Identity, Record};
use quorate::id::{ClusterId, LogId, NodeId};
use tempfile::TempDir;

pub const IDENTITY: Identity = Identity { cluster: ClusterId(1), node: NodeId(1) };
const LOG: LogId = LogId(0);

pub struct Fixture {
    pub store: WalStore<(), String>,
    /// The last acknowledged entry.
    pub last: u64,
    pub directory: TempDir,
}

impl Fixture {
    pub fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        WalStore::<(), String>::create(directory.path(), IDENTITY, &[]).unwrap();
        Self { store: WalStore::open(directory.path(), IDENTITY).unwrap(), last: 0, directory }
    }

    pub fn files(&self) -> impl Iterator<Item = PathBuf> + use<> {
        fs::read_dir(&self.directory).unwrap().map(|entry| entry.unwrap().path())
    }

    pub fn newest_segment(&self) -> PathBuf {
        self.files().filter(|path| path.extension() == Some("log".as_ref())).max().unwrap()
    }

    pub fn append(&mut self) -> Result<(), StoreError> {
        self.store.write(&[Record::append(LOG, self.last + 1, "x".repeat(500_000))])?;
        self.last += 1;
        Ok(())
    }

    /// Writes until the next segment has begun.
    pub fn fill_segment(&mut self) -> Result<(), StoreError> {
        let segment = self.newest_segment();
        while self.newest_segment() == segment {
            self.append()?;
        }
        Ok(())
    }

    pub fn discard(&mut self) {
        self.store.write(&[Record::Discard { log: LOG, upto: self.last }]).unwrap();
    }

    /// The indexes that one whole scrub reports.
    pub fn unreadable_entries(&mut self) -> Vec<u64> {
        let mut indexes = Vec::new();
        while let Some(step) = self.store.scrub().unwrap().filter(|step| !step.is_last) {
            indexes.extend(step.unreadable.map(|(_, index)| index));
        }
        indexes
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn assert_whole(self) {
        drop(self.store);
        let reopened = WalStore::<(), String>::open(self.directory.path(), IDENTITY).unwrap();
        assert_eq!(reopened.last_entry(LOG).unwrap().map(|(index, _)| index), Some(self.last));
    }
}
