//! Makes a node restore the snapshot that a release has stored.
//!
//! The stores of `service`, `shards`, `keyspace` and `events` have snapshots, but they also have the entries
//! that those snapshots cover, because `trailing_entries` was larger than their logs. A node that has its
//! whole log replays it and does not restore its snapshot. So the tests of these archives run twice: on the
//! stores as they are, and on stores whose logs begin after the snapshot.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use quorate::driver::service::{DamagedPart, Inspection};
use quorate::driver::{Store, WalStore};
use quorate::durable::{DurableState, Identity, Record, replay};
use quorate::raft::{Cell, Entry, Index, LOG, SNAPSHOT};
use quorate::replicated::Operation;

use crate::fixture::{Fixture, NODES};

/// Runs `test` on two copies of `archive`. The nodes of the first replay their logs, and those of the second
/// must restore their snapshots. `write` is as for [`Fixture::unpack`].
pub(crate) fn replay_and_restore(archive: &str, write: fn(&Fixture), test: impl Fn(&Fixture)) {
    let (exclusive, fixture) = Fixture::unpack(archive, write);
    println!("replaying the logs of {archive}");
    test(&fixture);
    drop(exclusive);

    let (_exclusive, fixture) = Fixture::unpack(archive, write);
    println!("restoring the snapshots of {archive}");
    for store in NODES.map(|node| fixture.store(node)).iter().filter(|store| store.exists()) {
        let Inspection { identity, replicas, .. } = Inspection::of(store).unwrap();
        assert!(replicas.iter().all(|replica| replica.snapshot > Index(0)));
        if replicas[0].group.is_some() { corrupt_first_entries(store) } else { compact(store, identity) }
    }
    test(&fixture);
}

/// Writes the records with which Raft would have compacted the log if `trailing_entries` had been 0.
fn compact(directory: &Path, identity: Identity) {
    let mut store = WalStore::<Cell, Entry<Operation>>::open(directory, identity).unwrap();
    let Some(Cell::Snapshot { snapshot, chunks, members, .. }) = store.cell(SNAPSHOT).unwrap() else {
        panic!("the store has no snapshot");
    };
    let value = Cell::Snapshot { snapshot, chunks, log_start: snapshot.last, members };
    let upto = snapshot.last.index.0;
    store.write(&[Record::Put { cell: SNAPSHOT, value }, Record::Discard { log: LOG, upto }]).unwrap();
    replay(&store, LOG, |index, _| {
        assert!(index > upto, "the log still has entry {index}");
        Ok(())
    })
    .unwrap();
}

/// No public type writes to the store of a host, so we cannot compact its logs. We corrupt the first entry of
/// each group instead. Raft's recovery then drops all entries that the snapshot covers (see
/// `raft/snapshot/recovery.rs`).
fn corrupt_first_entries(directory: &Path) {
    // The prefix of a record has its length, its kind, its log, and its group: see `wal_store/frame.rs`.
    const PREFIX_BYTES: usize = 10;
    const ENTRY: u8 = 3;

    let files = BTreeSet::from_iter(fs::read_dir(directory).unwrap().map(|file| file.unwrap().path()));
    let mut groups = BTreeSet::new();
    for file in files.iter().filter(|file| file.extension().is_some_and(|it| it == "log" || it == "snap")) {
        let mut bytes = fs::read(file).unwrap();
        let mut offset = 0;
        while let Some(&[a, b, c, d, kind, log, group @ ..]) = bytes[offset..].first_chunk::<PREFIX_BYTES>() {
            offset += PREFIX_BYTES;
            if (kind, log) == (ENTRY, LOG.0) && groups.insert(group) {
                bytes[offset] ^= 1;
            }
            offset += u32::from_le_bytes([a, b, c, d]) as usize;
        }
        fs::write(file, bytes).unwrap();
    }

    // No group can replay its log from the start, and nothing else is corrupt.
    let Inspection { replicas, flaws, .. } = Inspection::of(directory).unwrap();
    assert_eq!(
        Vec::from_iter(flaws.iter().map(|flaw| (flaw.group, flaw.part))),
        Vec::from_iter(replicas.iter().map(|replica| (replica.group, DamagedPart::CoveredEntries)))
    );
}
