//! The archive on real disks: new members, backups and recovery. The state machine has an argument.

use std::fs;
use std::time::Duration;

use quorate::driver::service::{BackupError, BackupInfo, Setup};
use quorate::driver::{MemoryStore, Store, WalStore};
use quorate::durable::{DurableState, Record};
use quorate::raft::{Cell, Entry};
use quorate::replicated::{ARCHIVE, Cause, Error, Operation};

use super::{Host, NEW, Node, OLD, PAGE_KEY, Shelf, TAIL_KEY, put, read, stop};
use crate::loopback::eventually;

const PINNED: &[u8] = include_bytes!("../../../data/golden/backup-2.bin");
const LABEL: u8 = 7;

fn labelled(host: &Host) -> Setup {
    let mut setup = host.setup(&[]);
    // Each repeated request for a large page costs both nodes a mebibyte of work, and so delays the first reply further.
    setup.config.retry_interval = Duration::from_secs(2);
    setup.with_state(Shelf { label: LABEL, revision: 99, ..Shelf::default() })
}

/// A node with a tail of 5 bytes, and pages with these lengths.
fn filled(lengths: &[usize]) -> (Host, Node) {
    let host = Host::new(OLD, 1);
    let mut setup = labelled(&host);
    setup.config.raft.max_command_bytes = 2 << 20;
    let node = host.create(setup);
    put(&node, TAIL_KEY, 5);
    lengths.iter().for_each(|length| _ = put(&node, PAGE_KEY, *length));
    (host, node)
}

fn assert_pages(node: &Node, lengths: &[usize]) {
    assert_eq!(read(node).label, LABEL);
    for (page, length) in (0..).zip(lengths) {
        assert!(*node.read_page(page).wait().unwrap() == *"x".repeat(*length).as_bytes(), "page {page}");
    }
    let next = lengths.len() as u64;
    assert_eq!(node.read_page(next).wait(), Err(Error::NotApplied(Cause::NoSuchPage(next))));
}

#[test]
fn a_backup_has_the_pages_and_a_new_member_fetches_them() {
    let mut lengths = [&[0, 1_100_000][..], &[3000; 20], &[1]].concat();
    let (host, old) = filled(&lengths);
    let file = host.path("backup");
    let info = old.backup(&file, |_, _| _ = put(&old, PAGE_KEY, 2)).unwrap();
    assert_eq!(BackupInfo::verify(fs::File::open(&file).unwrap()).unwrap(), info);
    let [founder, other] = [1, 2].map(|id| Host::new(NEW, id));
    drop(labelled(&founder).restore::<Shelf>(&file, founder.data(), |_, _| {}).unwrap());
    let first = founder.start(labelled(&founder));
    put(&first, TAIL_KEY, 6);
    (0..4).for_each(|_| _ = put(&first, PAGE_KEY, 3001));
    lengths.extend([5, 3001, 3001, 3001, 3001]);
    let second = other.join_with(labelled(&other), &first, &other.address());
    assert_pages(&second, &lengths);
    stop(&second);
    let second = other.start(labelled(&other).joining());
    assert_pages(&second, &lengths);
    assert_pages(&first, &lengths);
}

#[test]
fn a_recovery_copies_only_the_pages_of_its_state() {
    let (host, old) = filled(&[5000]);
    eventually("a snapshot", || old.health().status.snapshots_saved > 0);
    put(&old, PAGE_KEY, 2);
    stop(&old);
    // The disk is ahead of its log, as after a fetch.
    let mut store =
        WalStore::<Cell, Entry<Operation>>::open(&host.data(), host.setup(&[]).options.identity).unwrap();
    let (last, page) = store.last_entry(ARCHIVE).unwrap().unwrap();
    store.write(&[1, 2, 3].map(|ahead| Record::append(ARCHIVE, last + ahead, page.clone()))).unwrap();
    drop(store);
    let founder = Host::new(NEW, 1);
    drop(labelled(&founder).recover::<Shelf>(host.data(), founder.data(), |_, _| {}).unwrap());
    let node = founder.start(labelled(&founder));
    put(&node, PAGE_KEY, 9);
    assert_pages(&node, &[5000, 2, 5, 9]);
}

#[test]
fn old_pages_pin_no_segment_and_are_checked_when_read() {
    let (host, node) = filled(&[]);
    // No snapshot would follow this small entry, if it were the last one.
    eventually("the version is active", || read(&node).version == 1);
    (0..16).for_each(|_| _ = put(&node, PAGE_KEY, 900_000));
    eventually("the log is compacted", || node.health().status.snapshot == node.applied());
    // The status is ahead of the disk, and a stop waits only for requests. This reply follows all earlier records.
    put(&node, 0, 1);
    stop(&node);
    let mut files: Vec<_> = fs::read_dir(host.data()).unwrap().map(|entry| entry.unwrap().path()).collect();
    let length = |path: &std::path::PathBuf| fs::metadata(path).unwrap().len();
    files.sort_by_key(length);
    let archive = files.pop().unwrap();
    let (archived, others) = (length(&archive), files.iter().map(length).sum::<u64>());
    assert!(archived > 14_000_000 && others < 10_000_000, "{archived} bytes, and {others} in {files:?}");
    let mut bytes = fs::read(&archive).unwrap();
    bytes[1000] ^= 1;
    fs::write(&archive, bytes).unwrap();
    let node = host.start(labelled(&host));
    read(&node);
    assert_eq!(node.read_page(1).wait().unwrap().len(), 900_000);
    assert_eq!(node.read_page(0).wait(), Err(Error::NotApplied(Cause::DamagedPage(0))));
    let health = node.health();
    assert!(health.damage[0].to_string().contains(archive.to_str().unwrap()), "{health}");
    stop(&node);
}

#[test]
fn the_format_with_pages_is_pinned_and_damage_is_refused() {
    let (host, mut store) = (Host::new(NEW, 1), MemoryStore::new());
    let setup = labelled(&host);
    drop(setup.restore_with::<Shelf>(PINNED, &mut store, |_, _| {}).unwrap());
    assert_pages(&labelled(&host).start_with(store.reopen()).unwrap(), &[2, 0, 3, 5]);
    for at in 0..PINNED.len() {
        let mut damaged = PINNED.to_vec();
        damaged[at] ^= 1;
        assert!(
            setup.restore_with::<Shelf>(&damaged[..], &mut MemoryStore::new(), |_, _| {}).is_err(),
            "{at}"
        );
        fs::write(host.path("cut"), &PINNED[..at]).unwrap();
        let result = setup.restore::<Shelf>(host.path("cut"), host.data(), |_, _| {});
        assert!(matches!(result, Err(BackupError::Truncated)) && !host.data().exists(), "{at}");
    }
}

#[test]
#[ignore = "writes 1 GiB twice; runs nightly"]
fn a_gibibyte_of_pages_starts_and_transfers() {
    const PAGES: u64 = 1 << 15;
    let (host, other) = (Host::new(OLD, 1), Host::new(OLD, 2));
    let setup = |host: &Host| {
        let mut setup = host.setup(&[]);
        setup.config.compact_after_bytes = 16 << 20;
        setup
    };
    let node = host.create(setup(&host));
    for _ in 0..PAGES / 64 {
        let replies = [(); 64].map(|()| node.write((PAGE_KEY, Some("x".repeat(1 << 15)))));
        replies.into_iter().for_each(|reply| _ = reply.wait().unwrap());
    }
    stop(&node);
    let node = host.start(setup(&host));
    assert_eq!(read(&node).revision, PAGES);
    let second = other.join_with(setup(&other), &node, &other.address());
    second.applied_after(quorate::raft::Index(PAGES)).wait().unwrap();
    assert_eq!(second.read_page(PAGES / 2).wait().unwrap().len(), 1 << 15);
}
