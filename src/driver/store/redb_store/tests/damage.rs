//! Fault injection: flips single bits of a store. It must open with all acknowledged batches, or be refused.

use super::*;
use crate::driver::store::redb_store::last_batch;

/// The length of the database's header and its two commit slots.
const HEADER_BYTES: usize = 320;

/// A log that the random records do not use.
const LOG: LogId = LogId(2);

/// The files of a store, and the acknowledged state.
struct Copied {
    database: Vec<u8>,
    last_batch: Vec<u8>,
    image: Image<u32, u32>,
}

/// A store after some batches; the last one appends `entries` entries to [`LOG`]. `killed` chooses between the files
/// of a killed process and those of a cleanly closed store.
fn copied(killed: bool, entries: u64) -> Copied {
    let directory = tempfile::tempdir().unwrap();
    let mut store = create(directory.path());
    let mut entropy = Rng::seeded(3);
    let mut image = Image::default();
    for _ in 0..40 {
        let records: Vec<_> = (0..5).map(|_| record_that_fits(&mut image, &mut entropy)).collect();
        store.write(&records);
    }
    let append = |index| Record::append(LOG, index, 7);
    let records: Vec<_> = (1..=entries).map(append).collect();
    store.write(&records);
    records.into_iter().for_each(|record| image.apply(record).unwrap());
    let copy = || Copied {
        database: fs::read(directory.path().join(FILE)).unwrap(),
        last_batch: fs::read(directory.path().join(last_batch::FILE)).unwrap(),
        image: image.clone(),
    };
    if killed {
        return copy();
    }
    drop(store);
    copy()
}

/// Flips each of `bits` in the database, one at a time. Returns how often the store was refused, by kind of error.
fn flip(copied: &Copied, bits: impl Iterator<Item = usize>) -> BTreeMap<&'static str, usize> {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join(last_batch::FILE), &copied.last_batch).unwrap();
    let mut refused = BTreeMap::new();
    for bit in bits {
        let mut damaged = copied.database.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        let disk = Memory::new(damaged, directory.path());
        let kind = match disk.open() {
            Ok(store) => {
                assert_same(&store, &copied.image);
                let mut entries = 0;
                store
                    .entries(LOG, 0, &mut |_, _| {
                        entries += 1;
                        true
                    })
                    .unwrap();
                assert_eq!(entries, copied.image.log(LOG).count());
                continue;
            }
            Err(StoreError::NotAStore { .. }) => "not a store",
            Err(StoreError::Damaged { found, .. }) => {
                // Panics are caught, but the database should detect the damage before it uses the data.
                assert!(!found.contains("panicked"), "bit {bit}: {found}");
                "damaged"
            }
            Err(StoreError::LostBatch { .. }) => "lost batch",
            Err(error) => panic!("bit {bit}: {error}"),
        };
        // The file is unchanged, so the next attempt is refused as well.
        assert!(disk.take_changes().is_empty(), "bit {bit} changed the file: {kind}");
        *refused.entry(kind).or_default() += 1;
    }
    refused
}

#[test]
fn a_flipped_bit_in_the_header_of_a_killed_node_loses_no_batch() {
    let refused = flip(&copied(true, 1), 0..HEADER_BYTES * 8);
    // A flip in the newest commit slot makes redb fall back to the previous commit. We must detect that as a
    // lost batch.
    assert!(refused["lost batch"] > 900, "{refused:?}");
}

#[test]
fn a_flipped_bit_in_the_header_of_a_closed_store_loses_no_batch() {
    let refused = flip(&copied(false, 1), 0..HEADER_BYTES * 8);
    // Closing the store cleanly made two more commits with the same batches, so falling back from one to the
    // other loses nothing.
    assert!(!refused.contains_key("lost batch"), "{refused:?}");
}

/// Picks `count` random bit positions in the pages of `database` that are not all zeros.
fn sample(database: &[u8], count: usize) -> impl Iterator<Item = usize> {
    let pages = database.chunks(4096).enumerate().filter(|(_, page)| page.iter().any(|byte| *byte != 0));
    let pages: Vec<_> = pages.map(|(page, _)| page).collect();
    let mut entropy = Rng::seeded(5);
    let mut below = move |bound: usize| entropy.next_u32() as usize % bound;
    std::iter::repeat_with(move || pages[below(pages.len())] * 4096 * 8 + below(4096 * 8)).take(count)
}

#[test]
fn a_flipped_bit_anywhere_loses_no_batch() {
    for killed in [true, false] {
        let copied = copied(killed, 1000);
        let refused = flip(&copied, sample(&copied.database, 700));
        assert!(refused.values().sum::<usize>() > 20, "killed: {killed}, {refused:?}");
    }
}

#[test]
#[ignore = "takes minutes; the tests above are a sample of it"]
fn a_hundred_thousand_flipped_bits_lose_no_batch() {
    for killed in [true, false] {
        let copied = copied(killed, 1000);
        let refused = flip(&copied, sample(&copied.database, 50_000));
        println!("killed: {killed}, refused: {refused:?}");
    }
}
