//! The stores on real files: conformance, migration, and the pinned format of the write-ahead log.

mod broken;
#[cfg(unix)]
mod directory;
#[path = "../../support/old_store.rs"]
mod old_store;
mod recovery;
#[cfg(feature = "raft")]
mod service;
#[cfg(all(target_os = "linux", feature = "sharding"))]
mod system_calls;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use old_store::OldStore;
use quorate::driver::{MemoryStore, Store, StoreError, StoreReader, WalStore};
use quorate::durable::{DurableState, Identity, Record};
use quorate::id::{CellId, LogId, NodeId};
use quorate::testing::check_store;
use recovery::{IDENTITY, content};

type Wal = WalStore<String, String>;
type Create = fn(&Path, Identity, &[Record<String, String>]) -> Result<(), StoreError>;

/// Creates a store in format 2, and one in the current format.
const FORMATS: [Create; 2] = [
    |path, identity, records| {
        OldStore::create(path, identity, records);
        Ok(())
    },
    Wal::create,
];

fn files(directory: &Path) -> BTreeMap<std::ffi::OsString, Vec<u8>> {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    entries.map(|entry| (entry.file_name(), fs::read(entry.path()).unwrap())).collect()
}

fn put(value: &str) -> [Record<String, String>; 1] {
    [Record::Put { cell: CellId(0), value: value.to_owned() }]
}

#[test]
fn the_memory_store_conforms() {
    check_store(MemoryStore::new, |store| store.reopen());
}

#[test]
fn the_wal_store_conforms() {
    let directory = RefCell::new(tempfile::tempdir().unwrap());
    let open = || Wal::open(directory.borrow().path(), IDENTITY).unwrap();
    let create = || {
        directory.replace(tempfile::tempdir().unwrap());
        Wal::create(directory.borrow().path(), IDENTITY, &[]).unwrap();
        open()
    };
    check_store(create, |store| {
        drop(store);
        open()
    });
}

#[test]
#[should_panic(expected = "opened again: cell")]
fn the_suite_rejects_a_store_that_forgets() {
    check_store(MemoryStore::new, |_| MemoryStore::new());
}

#[test]
fn the_root_of_a_new_volume_is_a_valid_directory() {
    for create in FORMATS {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("lost+found")).unwrap();
        fs::write(directory.path().join(".DS_Store"), "the settings of the Finder").unwrap();
        assert!(matches!(Wal::open(directory.path(), IDENTITY), Err(StoreError::Missing { .. })));
        create(directory.path(), IDENTITY, &put("first")).unwrap();
        assert!(matches!(Wal::create(directory.path(), IDENTITY, &[]), Err(StoreError::Exists { .. })));
        let store = Wal::open(directory.path(), IDENTITY).unwrap();
        assert_eq!(store.cell(CellId(0)), Ok(Some("first".to_owned())));
        assert!(store.used_bytes() < Some(1 << 20) && store.free_bytes().is_some());
    }
}

#[test]
fn a_store_opens_once_and_only_for_its_node() {
    for create in FORMATS {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        create(path, IDENTITY, &[]).unwrap();
        let (before, other) = (files(path), Identity { node: NodeId(9), ..IDENTITY });
        assert!(matches!(Wal::open(path, other), Err(StoreError::Foreign { found: IDENTITY })));
        assert!(files(path) == before);
        let assert_locked = || {
            assert!(matches!(Wal::open(path, IDENTITY), Err(StoreError::Locked { .. })));
            assert!(matches!(StoreReader::<(), ()>::open(path), Err(StoreError::Locked { .. })));
        };
        Wal::migrate(path, IDENTITY, |_| {
            assert_locked();
            Ok(())
        })
        .unwrap();
        let _open = Wal::open(path, IDENTITY).unwrap();
        assert_locked();
    }
}

#[test]
fn a_reader_changes_nothing_in_either_format() {
    for create in FORMATS {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        create(path, IDENTITY, &[Record::append(LogId(1), 4, "entry".to_owned())]).unwrap();
        fs::write(path.join("next.log.new"), "what a start would delete").unwrap();
        let before = files(path);
        let reader = StoreReader::<String, String>::open(path).unwrap();
        assert_eq!(
            (reader.identity(), reader.last_entry(LogId(1))),
            (IDENTITY, Ok(Some((4, "entry".into()))))
        );
        assert!(matches!(Wal::open(path, IDENTITY), Err(StoreError::Locked { .. })));
        drop(reader);
        assert!(files(path) == before);
    }
}

#[test]
fn a_migration_retains_large_logs_and_the_index_of_an_empty_one() {
    let directory = tempfile::tempdir().unwrap();
    let (path, large) = (directory.path(), "x".repeat(400_000));
    let append = |log, index| Record::append(LogId(log), index, format!("{index}{large}"));
    let mut records: Vec<_> = (3..=14).map(|index| append(0, index)).collect();
    records.extend([append(2, u64::MAX), append(3, 1), Record::Discard { log: LogId(3), upto: 7 }]);
    OldStore::create::<String, _>(path, IDENTITY, &records);
    let before = content(&StoreReader::open(path).unwrap());
    assert_eq!(before.as_ref().map(|(_, entries)| entries.len()), Ok(13));
    assert!(WalStore::<String, u8>::open(path, IDENTITY).is_err(), "the wrong type");
    assert!(content(&Wal::open(path, IDENTITY).unwrap()) == before);
    assert!(Wal::open(path, IDENTITY).unwrap().write(&[append(3, 1)]).is_err());
    Wal::open(path, IDENTITY).unwrap().write(&[append(3, 8)]).unwrap();
}

#[test]
fn a_superseded_database_never_starts_again() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    OldStore::create(path, IDENTITY, &put("old"));
    let (old, elsewhere) = (files(path), tempfile::tempdir().unwrap());
    // A second name for the file, as a process has that opened it before the migration.
    fs::hard_link(path.join("quorate.redb"), elsewhere.path().join("quorate.redb")).unwrap();
    Wal::open(path, IDENTITY).unwrap().write(&put("new")).unwrap();
    assert!(matches!(Wal::open(elsewhere.path(), IDENTITY), Err(StoreError::Incomplete { .. })));
    assert_eq!(Wal::open(path, IDENTITY).unwrap().cell(CellId(0)), Ok(Some("new".to_owned())));

    old.iter().for_each(|(name, bytes)| fs::write(path.join(name), bytes).unwrap());
    let before = files(path);
    assert!(matches!(Wal::open(path, IDENTITY), Err(StoreError::Superseded { .. })));
    assert!(matches!(StoreReader::<(), ()>::open(path), Err(StoreError::Superseded { .. })));
    assert!(files(path) == before);
    fs::rename(path.join("quorate.wal"), path.join("aside")).unwrap();
    assert!(matches!(Wal::open(path, IDENTITY), Err(StoreError::Incomplete { .. })));
    fs::rename(path.join("aside"), path.join("quorate.wal")).unwrap();
    fs::remove_file(path.join("quorate.redb")).unwrap();
    assert_eq!(Wal::open(path, IDENTITY).unwrap().cell(CellId(0)), Ok(Some("new".to_owned())));
}

#[test]
fn discarded_entries_free_their_files() {
    let directory = tempfile::tempdir().unwrap();
    Wal::create(directory.path(), IDENTITY, &[]).unwrap();
    let mut store = Wal::open(directory.path(), IDENTITY).unwrap();
    for upto in 1..=20 {
        let append = |log| Record::append(LogId(log), upto, "x".repeat(1 << 20));
        let discard = |log| Record::Discard { log: LogId(log), upto: upto - 1 };
        store.write(&[append(0), append(1), discard(0), discard(1)]).unwrap();
    }
    drop(store);
    assert!(files(directory.path()).values().map(Vec::len).sum::<usize>() < 10 << 20);
}

#[test]
fn the_pinned_directory_of_format_3_opens_whole() {
    let directory = recovery::unpack(&recovery::pinned());
    let mut store = Wal::open(directory.path(), IDENTITY).unwrap();
    assert_eq!(content(&store).unwrap(), recovery::pinned_content());
    store.write(&[Record::append(LogId(0), 24, "next".to_owned())]).unwrap();
}

#[test]
fn the_corpus_of_the_fuzz_target_passes() {
    let corpus = files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus/wal_recovery"));
    let opened: u64 = corpus.values().map(|input| recovery::edit_and_open(input).unwrap()).sum();
    assert!(0 < opened && opened < corpus.len() as u64, "{opened} inputs open");
}
