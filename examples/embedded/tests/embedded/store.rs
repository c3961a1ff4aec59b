//! The store, against `check_store` and with files that it must not trust.

use std::fs;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;

use embedded::disk::Storage;
use embedded::store::{Store, StoreError};
use quorate::driver;
use quorate::durable::{DurableState, Record, RecoverError};
use quorate::id::{CellId, LogId};
use quorate::testing::check_store;
use tempfile::TempDir;

const LOG: LogId = LogId(0);

/// A store in a temporary directory. It implements `driver::Store`, because `check_store` takes that trait.
struct Checked {
    store: Store,
    directory: TempDir,
}

impl Checked {
    fn create() -> Self {
        let directory = TempDir::new().unwrap();
        Self { store: Store::create(&file_in(&directory)).unwrap(), directory }
    }

    fn reopen(self) -> Self {
        drop(self.store);
        Self { store: Store::open(&file_in(&self.directory)).unwrap(), directory: self.directory }
    }
}

fn file_in(directory: &TempDir) -> PathBuf {
    directory.path().join("store.redb")
}

impl DurableState<String, String> for Checked {
    fn cell(&self, cell: CellId) -> Result<Option<String>, RecoverError> {
        DurableState::<String, String>::cell(&self.store, cell)
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, String) -> bool,
    ) -> Result<(), RecoverError> {
        DurableState::<String, String>::entries(&self.store, log, from, visit)
    }
}

impl driver::Store<String, String> for Checked {
    fn write(&mut self, records: &[Record<String, String>]) -> Result<(), driver::StoreError> {
        self.store
            .write(records)
            .map_err(|error| driver::StoreError::Io { doing: "writing", cause: Arc::new(error) })
    }

    fn load(
        &self,
        log: LogId,
        range: RangeInclusive<u64>,
        max_bytes: usize,
        entries: &mut Vec<String>,
    ) -> Result<(), driver::StoreError> {
        Storage::<String, String>::load(&self.store, log, range, max_bytes, entries)
            .map_err(|error| driver::StoreError::Io { doing: "loading", cause: Arc::new(error) })
    }
}

#[test]
fn the_store_passes_check_store() {
    check_store(Checked::create, Checked::reopen);
}

#[test]
fn a_store_that_is_in_use_emptied_or_missing_does_not_open() {
    let Checked { store, directory } = Checked::create();
    let file = file_in(&directory);
    assert!(Store::open(&file).is_err());
    drop(store);
    assert!(Store::create(&file).is_err());
    fs::write(&file, []).unwrap();
    assert!(Store::open(&file).is_err());
    fs::remove_file(&file).unwrap();
    assert!(Store::open(&file).is_err());
    assert!(!file.exists());
}

#[test]
fn a_store_that_is_in_use_is_not_reported_as_lost() {
    let open = Checked::create();
    let message = Store::open(&file_in(&open.directory)).unwrap_err().to_string();
    assert!(message.contains("in use"), "{message}");
    assert!(!message.contains("replace"), "{message}");
}

#[test]
fn a_load_returns_the_entries_before_a_corrupt_one() {
    let Checked { mut store, directory } = Checked::create();
    let entries = ["first", "to be corrupted", "third"].map(String::from).into_iter().collect();
    store.write(&[Record::<(), String>::Append { log: LOG, index: 1, entries }]).unwrap();
    drop(store);

    let file = file_in(&directory);
    let mut bytes = fs::read(&file).unwrap();
    let text = b"to be corrupted";
    let position = bytes.windows(text.len()).position(|window| window == text).unwrap();
    bytes[position] ^= 1;
    fs::write(&file, bytes).unwrap();

    let mut loaded = Vec::new();
    let result =
        Storage::<(), String>::load(&Store::open(&file).unwrap(), LOG, 1..=3, usize::MAX, &mut loaded);
    assert!(matches!(result, Err(StoreError::CorruptEntry { log: LOG, index: 2 })), "{result:?}");
    assert_eq!(loaded, ["first"]);
}
