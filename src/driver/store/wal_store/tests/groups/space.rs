//! The costs of the store of a host: calls, space, and the size of the index.

use super::*;

const MEDIUM: Sizes = Sizes { file_bytes: 20_000, extent_bytes: 8000, reserve_bytes: 4000 };

fn with_groups(sizes: Sizes, count: u32) -> (Simulated, GroupStore) {
    let volume = create_host(sizes);
    let mut store = GroupStore::open_on(volume.boxed(), sizes, IDENTITY).unwrap();
    let steps: Vec<_> = (0..count).map(|group| Step::Create(group, vec![put(0, "identity")])).collect();
    write(&mut store, &steps).unwrap();
    (volume, store)
}

fn each(groups: core::ops::Range<u32>, records: &Batch) -> Vec<Step> {
    groups.map(|group| Step::Write(group, records.clone())).collect()
}

fn used(volume: &Simulated) -> u64 {
    volume
        .files()
        .iter()
        .filter(|(name, _)| *name != "quorate.redb")
        .map(|(_, bytes)| bytes.len() as u64)
        .sum()
}

#[test]
fn snapshots_of_a_thousand_groups_cost_one_sync() {
    let (volume, mut store) = with_groups(Sizes::DEFAULT, 1000);
    volume.state().calls.clear();
    let records = vec![append(0, 1..=1, "command"), append(1, 1..=1, "chunk"), append(255, 1..=1, "event")];
    write(&mut store, &each(0..1000, &records)).unwrap();
    let calls = volume.state().calls.clone();
    assert!(
        calls.iter().filter(|call| !call.starts_with("write")).eq(["sync 000000000001.log"]),
        "{calls:?}"
    );
}

#[test]
fn idle_groups_pin_no_files() {
    let (volume, mut store) = with_groups(MEDIUM, 51);
    for index in 1..=1000 {
        let discard = Record::Discard { log: LogId(0), upto: index - 1 };
        let mut steps = each(50..51, &vec![append(0, index..=index, &"x".repeat(1000)), discard]);
        // Spread the only writes of the idle groups over different segments, so that each would keep a
        // segment alive if its entry were not relocated.
        if index % 20 == 1 {
            let group = u32::try_from(index / 20).unwrap();
            steps.push(Step::Write(group, vec![append(1, 1..=1, &"idle".repeat(150))]));
        }
        write(&mut store, &steps).unwrap();
        assert!(store.used_bytes() < 150_000, "{} bytes after write {index}", store.used_bytes());
    }
    assert_eq!(store.used_bytes(), used(&volume));
    assert!(store.groups().all(|group| store.group_bytes(group) > 600));
}

#[test]
fn interleaved_groups_have_few_extents_and_are_read_once() {
    // The short entries fill less than half of each segment.
    for (text, last) in [("c".to_owned(), 400), ("c".repeat(80), 100)] {
        let (volume, mut store) = with_groups(MEDIUM, 40);
        for index in 1..=last {
            write(&mut store, &each(0..40, &vec![append(0, index..=index, &text)])).unwrap();
        }
        store.wal.begin_segment(MEDIUM.file_bytes).unwrap();
        let extents = store.wal.index.spans().count();
        assert!(extents < 40 * 20, "{extents} extents for {last} batches of each group");
        let volume = Simulated::of(volume.files());
        let store = GroupStore::open_on(volume.boxed(), MEDIUM, IDENTITY).unwrap();
        assert_eq!(volume.most_reads(), 1);
        let (view, mut entries) = (store.view::<(), String>(GroupId(7)).unwrap(), Vec::new());
        view.load(LogId(0), 5..=99, usize::MAX, &mut entries).unwrap();
        assert!(entries.into_iter().eq((5..=99).map(|index| format!("{text} {index}"))));
    }
}

#[test]
fn many_short_entries_end_a_segment_early() {
    let (_, mut store) = with_groups(Sizes::DEFAULT, 10);
    let first = store.wal.segment.id;
    for round in 0..20 {
        write(&mut store, &each(0..10, &vec![append(0, round * 50 + 1..=round * 50 + 50, "x")])).unwrap();
        assert_eq!(store.wal.segment.id == first, round * 500 < 8192, "after round {round}");
    }
}

#[test]
fn the_size_of_a_group_follows_each_change_of_its_log() {
    let (_, mut store) = with_groups(MEDIUM, 1);
    let (log, empty) = (LogId(0), store.group_bytes(GroupId(0)));
    let mut size_after = |record| {
        write(&mut store, &each(0..1, &vec![record])).unwrap();
        store.group_bytes(GroupId(0)) - empty
    };
    let [one, two, three] = [1, 2, 3].map(|index| size_after(append(0, index..=index, "entry")));
    assert_eq!((two, three), (2 * one, 3 * one));
    assert_eq!(size_after(Record::Truncate { log, from: 3 }), two);
    assert_eq!(size_after(Record::Discard { log, upto: 1 }), one);
}

#[test]
fn removed_groups_free_their_space() {
    let (_, mut store) = with_groups(MEDIUM, 10);
    let text = "x".repeat(300);
    (1..=200)
        .for_each(|index| write(&mut store, &each(0..10, &vec![append(0, index..=index, &text)])).unwrap());
    assert!(store.used_bytes() > 600_000);
    write(&mut store, &(1..10).map(Step::Remove).collect::<Vec<_>>()).unwrap();
    assert!((0..100).any(|_| !store.tidy().unwrap()), "relocation comes to rest");
    assert!(store.used_bytes() < 130_000, "{}", store.used_bytes());
    assert_eq!(groups(&store).0[&0].1.len(), 200);
}

#[test]
fn a_full_disk_accepts_elections_and_removals() {
    for capacity in (240_000..300_000).step_by(7000) {
        let sizes = Sizes { reserve_bytes: 16_000, ..MEDIUM };
        let (volume, mut store) = with_groups(sizes, 150);
        volume.state().capacity = Some(capacity);
        let large = |index| each(0..2, &vec![append(0, index..=index, &"x".repeat(3000))]);
        let written = (1..).take_while(|index| write(&mut store, &large(*index)).is_ok()).count();
        volume.state().capacity = Some(0);
        let open = || GroupStore::open_on(volume.boxed(), sizes, IDENTITY).unwrap();
        let mut store = open();
        for term in ["the next term", "another term"] {
            write(&mut store, &each(0..150, &vec![put(1, term)])).unwrap();
        }
        assert_eq!(groups(&open()).0[&1].1.len(), written);
        let before = store.used_bytes();
        write(&mut store, &[Step::Remove(0), Step::Remove(1)]).unwrap();
        assert!(!store.tidy().unwrap() && store.used_bytes() < before - 20_000, "{capacity}");
        assert_eq!(store.used_bytes(), used(&volume));
        assert_eq!(open().groups().count(), 148);
    }
}

/// Prints the costs on real files.
#[test]
#[ignore = "a measurement"]
fn measure_ten_thousand_groups() {
    use std::time::Instant;
    let directory = tempfile::tempdir().unwrap();
    let cells: Batch = (0..5).map(|cell| put(cell, &"c".repeat(24))).collect();
    let first: Vec<_> = (0..10_000).map(|group| Step::Create(group, cells.clone())).collect();
    GroupStore::create(directory.path(), IDENTITY, &encode(&first)).unwrap();
    let mut store = GroupStore::open(directory.path(), IDENTITY).unwrap();
    let (mut times, mut checkpoints) = (Vec::new(), Vec::new());
    for (index, start) in (1..=100).flat_map(|index| (0..10).map(move |part| (index, part * 1000))) {
        let batches = encode(&each(start..start + 1000, &vec![append(0, index..=index, &"x".repeat(100))]));
        let (started, segment) = (Instant::now(), store.wal.segment.id);
        assert!(store.write(&batches).unwrap().is_empty());
        if segment == store.wal.segment.id { &mut times } else { &mut checkpoints }.push(started.elapsed());
    }
    let (used, sum) = (store.used_bytes(), times.iter().sum::<core::time::Duration>());
    println!("{} writes of 1,000 groups: {sum:?}; with a checkpoint: {checkpoints:?}", times.len());
    println!("{used} bytes, a checkpoint of {}", store.wal.segment.checkpoint_bytes);
    drop(store);
    let started = Instant::now();
    assert_eq!(GroupStore::open(directory.path(), IDENTITY).unwrap().groups().count(), 10_000);
    println!("opened in {:?}", started.elapsed());
}
