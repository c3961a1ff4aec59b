mod damage;
mod disk;
#[cfg(feature = "raft")]
mod migration;
mod power;
mod starting;

use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering;

use super::*;
use crate::driver::runtime::Rng;
use crate::durable::{Identity, Image};
use crate::id::{ClusterId, NodeId};
use disk::Memory;

const IDENTITY: Identity = Identity { cluster: ClusterId(1), node: NodeId(2) };

type Disk = Tables<u32, u32>;
type Public = RedbStore<u32, u32>;

fn open(directory: &Path) -> Result<Disk, StoreError> {
    Disk::open(directory, IDENTITY)
}

fn create(directory: &Path) -> Disk {
    Public::create(directory, IDENTITY, &[]).unwrap();
    open(directory).unwrap()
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

#[test]
fn the_store_matches_the_reference_also_after_reopening() {
    let mut misfits = 0;
    for seed in 0..3 {
        let directory = tempfile::tempdir().unwrap();
        let mut entropy = Rng::seeded(seed);
        let mut image = Image::default();
        let mut store = create(directory.path());
        for _ in 0..50 {
            let (mut batch, mut next) = (Vec::new(), image.clone());
            let mut fits = true;
            for _ in 0..=entropy.next_u32() % 6 {
                let record = record(&next, &mut entropy);
                fits = fits && next.apply(record.clone()).is_ok();
                batch.push(record);
            }
            match store.write(&batch) {
                Ok(()) => {
                    assert!(fits);
                    image = next;
                }
                Err(error) => {
                    assert!(!fits && matches!(error, StoreError::Apply { .. }), "{error}");
                    misfits += 1;
                    drop(store);
                    store = open(directory.path()).unwrap();
                }
            }
            assert_same(&store, &image);
        }
    }
    assert!(misfits > 5, "{misfits}");
}

#[test]
fn a_missing_or_misplaced_entry_is_found_on_reading() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = create(directory.path());
    let log = LogId(0);
    let records: Vec<_> = (1..=5).map(|index| Record::append(log, index, 7)).collect();
    store.write(&records).unwrap();
    let tamper = |store: &Disk, change: &dyn Fn(&mut Entries<'_>)| {
        let write = store.database.begin_write().unwrap();
        change(&mut write.open_table(ENTRIES).unwrap());
        write.commit().unwrap();
    };
    tamper(&store, &|entries| {
        let fourth = entries.get((0, 4)).unwrap().unwrap().value().to_vec();
        entries.insert((0, 3), fourth.as_slice()).unwrap();
    });
    let mut loaded = Vec::new();
    let error = store.load(log, 2..=5, 1000, &mut loaded).unwrap_err();
    assert!(matches!(error, StoreError::Decode(wire::DecodeError::Checksum)), "{error}");
    tamper(&store, &|entries| drop(entries.remove((0, 3)).unwrap()));
    let gap = RecoverError::Gap { log, expected: 3, found: 4 };
    assert_eq!(store.entries(log, 1, &mut |_, _| true), Err(gap));
    tamper(&store, &|entries| drop(entries.remove((0, 5)).unwrap()));
    assert!(matches!(store.entries(log, 4, &mut |_, _| true), Err(RecoverError::Inconsistent(_))));
}

#[test]
fn a_failed_sync_is_an_error_and_no_later_write_is_tried() {
    let directory = tempfile::tempdir().unwrap();
    drop(create(directory.path()));
    let disk = Memory::copy(directory.path());
    let mut store = disk.open().unwrap();
    let put = [Record::Put { cell: CellId(0), value: 1 }];
    store.write(&put).unwrap();
    disk.fails.store(true, Ordering::SeqCst);
    assert!(matches!(store.write(&put), Err(StoreError::Io { doing: "committing", .. })));
    disk.fails.store(false, Ordering::SeqCst);
    assert!(matches!(store.write(&put), Err(StoreError::PreviousWriteFailed)));
}

#[test]
fn a_value_that_would_not_read_back_is_not_written() {
    /// A type that does not round-trip: because of the skipped variant, `Deposit` is written as variant 1,
    /// which is read back as `Withdraw`.
    #[derive(Serialize, serde::Deserialize)]
    enum Command {
        #[serde(skip)]
        _Local,
        Deposit(u32),
        Withdraw(u32),
    }
    let (cell, log, bad) = (CellId(0), LogId(0), || Some(Command::Deposit(100)));
    let directory = tempfile::tempdir().unwrap();
    drop(create(directory.path()));
    let open = || RedbStore::open(directory.path(), IDENTITY).unwrap();
    for record in [Record::Put { cell, value: bad() }, Record::append(log, 1, bad())] {
        let error = open().write(&[Record::Put { cell, value: None }, record]).unwrap_err();
        assert!(matches!(error, StoreError::Encode(wire::EncodeError::Unreadable)), "{error}");
        let store = open();
        assert!(store.cell(cell).unwrap().is_none() && store.last_entry(log).unwrap().is_none());
    }
}

#[test]
fn small_entries_before_a_large_one_share_pages() {
    let directory = tempfile::tempdir().unwrap();
    drop(create(directory.path()));
    let mut store = Tables::<(), String>::open(directory.path(), IDENTITY).unwrap();
    store.write(&[Record::append(LogId(1), 1, "x".repeat(500_000))]).unwrap();
    let records: Vec<_> = (1..=500).map(|index| Record::append(LogId(0), index, index.to_string())).collect();
    records.chunks(10).for_each(|batch| store.write(batch).unwrap());
    let pages = store.begin().unwrap().stats().unwrap().leaf_pages();
    assert!(pages < 25, "{pages} pages");
    assert_eq!(store.last_entry(LogId(0)), Ok(Some((500, "500".to_owned()))));
}
