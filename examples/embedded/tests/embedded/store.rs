//! The store, against `check_blocking_store` and with files that it must not trust.

use std::cell::RefCell;
use std::fs;
use std::path::PathBuf;

use embedded::store::{Store, StoreError};
use quorate::durable::Record;
use quorate::id::LogId;
use quorate::node::BlockingStore;
use quorate::testing::check_blocking_store;
use tempfile::TempDir;

const LOG: LogId = LogId(0);

/// A store in a temporary directory.
struct Checked {
    store: Store,
    directory: TempDir,
}

impl Checked {
    fn create() -> Self {
        let directory = TempDir::new().unwrap();
        Self { store: Store::create(&file_in(&directory)).unwrap(), directory }
    }
}

fn file_in(directory: &TempDir) -> PathBuf {
    directory.path().join("store.redb")
}

#[test]
fn the_store_passes_the_suite_for_stores() {
    // The suite reopens only the store that it has created last.
    let directories = RefCell::new(Vec::new());
    let create = || {
        let Checked { store, directory } = Checked::create();
        directories.borrow_mut().push(directory);
        store
    };
    let reopen = |store| {
        drop(store);
        Store::open(&file_in(directories.borrow().last().unwrap())).unwrap()
    };
    check_blocking_store(create, reopen);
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
    store.persist(&[Record::<(), String>::Append { log: LOG, index: 1, entries }]).unwrap();
    drop(store);

    let file = file_in(&directory);
    let mut bytes = fs::read(&file).unwrap();
    let text = b"to be corrupted";
    let position = bytes.windows(text.len()).position(|window| window == text).unwrap();
    bytes[position] ^= 1;
    fs::write(&file, bytes).unwrap();

    let mut loaded = Vec::new();
    let result =
        BlockingStore::<(), String>::fetch(&Store::open(&file).unwrap(), LOG, 1..=3, usize::MAX, &mut loaded);
    assert!(matches!(result, Err(StoreError::CorruptEntry { log: LOG, index: 2 })), "{result:?}");
    assert_eq!(loaded, ["first"]);
}
