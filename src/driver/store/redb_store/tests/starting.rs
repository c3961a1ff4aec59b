//! Opens stores, and checks which ones are refused.

use std::path::PathBuf;

use redb::Database;

use super::*;
use crate::driver::store::redb_store::last_batch;

fn refused(directory: &Path) -> StoreError {
    open(directory).map(drop).unwrap_err()
}

#[test]
fn a_foreign_file_or_an_unknown_format_is_refused_and_unchanged() {
    let directory = tempfile::tempdir().unwrap();
    drop(create(directory.path()));
    let path = directory.path().join(FILE);
    let refused = || {
        let before = fs::read(&path).unwrap();
        let error = refused(directory.path());
        assert_eq!(fs::read(&path).unwrap(), before);
        error
    };
    let database = Database::create(&path).unwrap();
    let write = database.begin_write().unwrap();
    write.open_table(META).unwrap().insert("format", FORMAT + 1).unwrap();
    write.commit().unwrap();
    drop(database);
    assert!(matches!(refused(), StoreError::UnknownFormat { found } if found == FORMAT + 1));

    fs::write(&path, "something else entirely, ".repeat(1000)).unwrap();
    assert!(matches!(refused(), StoreError::NotAStore { .. }));
    fs::remove_file(&path).unwrap();

    let database = Database::create(&path).unwrap();
    let write = database.begin_write().unwrap();
    write.open_table(TableDefinition::<u8, u8>::new("theirs")).unwrap().insert(1, 1).unwrap();
    write.commit().unwrap();
    drop(database);
    assert!(matches!(refused(), StoreError::NotAStore { .. }));
}

/// The files in a directory and their content.
fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

#[test]
fn a_store_that_lost_a_file_or_its_content_is_refused_for_good() {
    let directory = tempfile::tempdir().unwrap();
    drop(create(directory.path()));
    let (database, second) = (directory.path().join(FILE), directory.path().join(last_batch::FILE));
    let whole = fs::read(&second).unwrap();
    let refused = |expected: fn(&StoreError) -> bool| {
        let before = contents(directory.path());
        for _ in 0..2 {
            let error = refused(directory.path());
            assert!(expected(&error), "{error:?}");
            assert!(error.to_string().contains("do not create a new one for this node"), "{error}");
            assert_eq!(contents(directory.path()), before);
        }
    };
    fs::write(&second, &whole[..whole.len() - 1]).unwrap();
    refused(|error| matches!(error, StoreError::Incomplete { .. }));
    fs::remove_file(&second).unwrap();
    refused(|error| matches!(error, StoreError::Incomplete { .. }));
    // Neither slot is readable, as after a power cut.
    fs::write(&second, vec![0; whole.len()]).unwrap();
    drop(open(directory.path()).unwrap());
    let stored = fs::read(&database).unwrap();
    for length in [5, 100, 5000, stored.len() - 1] {
        fs::write(&database, &stored[..length]).unwrap();
        refused(|error| matches!(error, StoreError::Damaged { .. }));
    }
    fs::write(&database, "").unwrap();
    refused(|error| matches!(error, StoreError::Emptied { .. }));
    fs::remove_file(&database).unwrap();
    refused(|error| matches!(error, StoreError::Missing { .. }));
}

#[test]
fn an_older_database_than_was_acknowledged_is_refused_for_good() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = create(directory.path());
    let put = |value| [Record::Put { cell: CellId(0), value }];
    store.write::<u32, u32>(&put(1));
    let older = fs::read(directory.path().join(FILE)).unwrap();
    store.write(&put(2));
    drop(store);
    fs::write(directory.path().join(FILE), older).unwrap();
    let before = contents(directory.path());
    for _ in 0..2 {
        let error = refused(directory.path());
        assert!(matches!(error, StoreError::LostBatch { found: 2, acknowledged: 3, .. }), "{error}");
        assert_eq!(contents(directory.path()), before);
    }
}
