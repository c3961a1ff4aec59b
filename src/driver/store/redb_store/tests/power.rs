//! Simulates power cuts: any part of the unsynced writes reaches the disk. The store must open with every
//! acknowledged batch.

use super::disk::Change;
use super::*;
use crate::driver::store::redb_store::last_batch;

/// The size of a disk's atomic write, in bytes.
const SECTOR: usize = 512;

/// Writes a `last-batch` file as a power cut could leave it. Its writes are not fsynced, so each slot may
/// come from any of the earlier versions in `written`, or be torn between two of them.
fn leave_last_batch(written: &[Vec<u8>], directory: &Path, entropy: &mut Rng) {
    let mut any = |bound: usize| entropy.next_u32() as usize % bound;
    let mut left = written[0].clone();
    for (slot, bytes) in left.chunks_mut(4096).enumerate() {
        let mut aged = || &written[written.len() - 1 - any(written.len().min(4))][slot * 4096..];
        let (front, back) = (aged(), aged());
        let torn = any(16);
        bytes.copy_from_slice(&back[..4096]);
        bytes[..torn].copy_from_slice(&front[..torn]);
    }
    fs::write(directory.join(last_batch::FILE), left).unwrap();
}

/// Applies to `bytes` what a power cut leaves of `changes`: each sector is old or new, and some writes are torn.
fn cut(bytes: &mut Vec<u8>, changes: &[Change], entropy: &mut Rng) {
    let likely = entropy.next_u32() % 5;
    let mut reached = || entropy.next_u32() % 4 < likely;
    for change in changes {
        let Change::Write { offset, data } = change else {
            if reached() {
                change.apply(bytes);
            }
            continue;
        };
        let mut start = 0;
        while start < data.len() {
            let end = data.len().min(start + SECTOR - (offset + start) % SECTOR);
            let torn = if reached() { end } else { start };
            // A write beyond the end of the file is lost together with the change of its length.
            if offset + end <= bytes.len() {
                bytes[offset + start..offset + torn].copy_from_slice(&data[start..torn]);
            }
            start = end;
        }
    }
}

/// Cuts the power several times before each sync among `changes`, and once after the last. The store must open each
/// time. `check` receives the store, and whether all changes were complete. `last_batches` has all states of the
/// `last-batch` file before the changes; the later ones are added.
pub(super) fn cut_everywhere<V, E>(
    mut durable: Vec<u8>,
    changes: &[Change],
    last_batches: &mut Vec<Vec<u8>>,
    entropy: &mut Rng,
    mut check: impl FnMut(RedbStore<V, E>, bool),
) {
    let directory = tempfile::tempdir().unwrap();
    for pending in changes.split_inclusive(|change| matches!(change, Change::Sync { .. })) {
        let sync = pending.last().and_then(|change| match change {
            Change::Sync { last_batch } => Some(last_batch.clone()),
            _ => None,
        });
        last_batches.extend(sync);
        for _ in 0..5 {
            let mut bytes = durable.clone();
            cut(&mut bytes, pending, entropy);
            leave_last_batch(last_batches, directory.path(), entropy);
            let store = Memory::new(bytes, directory.path()).open_as();
            check(store.expect("a power cut is no damage"), false);
        }
        pending.iter().for_each(|change| change.apply(&mut durable));
    }
    leave_last_batch(last_batches, directory.path(), entropy);
    check(Memory::new(durable, directory.path()).open_as().expect("nothing is missing"), true);
}

#[test]
fn a_power_cut_while_a_killed_store_is_repaired_loses_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let mut old = create(directory.path());
    let mut entropy = Rng::seeded(1);
    let mut image = Image::default();
    for _ in 0..3 {
        let records: Vec<_> = (0..160).map(|_| record_that_fits(&mut image, &mut entropy)).collect();
        old.write(&records);
        // The old store is still open, so this is the file of a killed process.
        let disk = Memory::copy(directory.path());
        let durable = disk.bytes();
        drop(disk.open().unwrap());
        let same = |store: Disk, _| assert_same(&store, &image);
        cut_everywhere(durable, &disk.take_changes(), &mut Vec::new(), &mut entropy, same);
    }
}
