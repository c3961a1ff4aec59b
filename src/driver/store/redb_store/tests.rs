mod damage;
mod disk;
mod migration;
mod power;
mod starting;

use std::fs;
use std::path::Path;

use super::*;
use crate::driver::runtime::Rng;
use crate::driver::store::old_store::OldStore;
use crate::durable::{Identity, Image, Record};
use crate::id::{ClusterId, NodeId};
use disk::Memory;

const IDENTITY: Identity = Identity { cluster: ClusterId(1), node: NodeId(2) };

type Disk = RedbStore<u32, u32>;

fn open(directory: &Path) -> Result<Disk, StoreError> {
    Disk::open(directory, IDENTITY)
}

fn create(directory: &Path) -> OldStore {
    OldStore::create::<u32, u32>(directory, IDENTITY, &[])
}

/// Generates a random record that is usually, but not always, valid for `image`.
fn record(image: &Image<u32, u32>, entropy: &mut Rng) -> Record<u32, u32> {
    let cell = CellId(u8::try_from(entropy.next_u32() % 3).unwrap());
    let log = LogId(u8::try_from(entropy.next_u32() % 2).unwrap());
    let last = image.last_index(log).unwrap_or(40);
    let near = (last + 4).saturating_sub(u64::from(entropy.next_u32() % 12));
    match entropy.next_u32() % 12 {
        0 => Record::Put { cell, value: entropy.next_u32() },
        1 => Record::Remove { cell },
        2 => Record::Truncate { log, from: near },
        3 => Record::Discard { log, upto: near },
        4 => Record::append(log, near, entropy.next_u32()),
        _ => {
            let entries = (0..entropy.next_u32() % 3).map(|_| entropy.next_u32()).collect();
            Record::Append { log, index: last + 1, entries }
        }
    }
}

fn assert_same(store: &Disk, image: &Image<u32, u32>) {
    for cell in (0..3).map(CellId) {
        assert_eq!(store.cell(cell).unwrap(), image.get(cell).copied());
    }
    for log in (0..2).map(LogId) {
        for from in [0, 40, 45, u64::MAX] {
            let (mut here, mut there) = (Vec::new(), Vec::new());
            store
                .entries(log, from, &mut |index, entry| {
                    here.push((index, entry));
                    here.len() < 9
                })
                .unwrap();
            image
                .entries(log, from, &mut |index, entry| {
                    there.push((index, entry));
                    there.len() < 9
                })
                .unwrap();
            assert_eq!(here, there);
        }
    }
}

fn record_that_fits(image: &mut Image<u32, u32>, entropy: &mut Rng) -> Record<u32, u32> {
    loop {
        let record = record(image, entropy);
        if image.apply(record.clone()).is_ok() {
            return record;
        }
    }
}

type EntryTable<'a> = redb::Table<'a, (u8, u64), &'static [u8]>;

#[test]
fn a_missing_or_misplaced_entry_is_found_on_reading() {
    let directory = tempfile::tempdir().unwrap();
    let log = LogId(0);
    let records: Vec<_> = (1..=5).map(|index| Record::append(log, index, 7)).collect();
    OldStore::create::<u32, u32>(directory.path(), IDENTITY, &records);
    let store = open(directory.path()).unwrap();
    let tamper = |store: &Disk, change: &dyn Fn(&mut EntryTable<'_>)| {
        let write = store.database.begin_write().unwrap();
        change(&mut write.open_table(ENTRIES).unwrap());
        write.commit().unwrap();
    };
    tamper(&store, &|entries| {
        let fourth = entries.get((0, 4)).unwrap().unwrap().value().to_vec();
        entries.insert((0, 3), fourth.as_slice()).unwrap();
    });
    let error = store.read_entries(log, 2, 1000).unwrap_err();
    assert!(matches!(error, StoreError::Decode(wire::DecodeError::Checksum)), "{error}");
    tamper(&store, &|entries| drop(entries.remove((0, 3)).unwrap()));
    let gap = RecoverError::Gap { log, expected: 3, found: 4 };
    assert_eq!(store.entries(log, 1, &mut |_, _| true), Err(gap));
    tamper(&store, &|entries| drop(entries.remove((0, 5)).unwrap()));
    assert!(matches!(store.entries(log, 4, &mut |_, _| true), Err(RecoverError::Inconsistent(_))));
}
