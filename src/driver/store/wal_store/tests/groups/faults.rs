//! Crashes and damage in the store of a host.

use core::ops::Range;

use super::super::super::frame::{self, HEADER_BYTES};
use super::super::super::index::Change;
use super::super::crashes::{fail_each_call, outcomes};
use super::*;
use crate::internal;

/// Returns the number of acknowledged writes.
fn write_life(volume: &Simulated, life: &[Vec<Step>]) -> usize {
    let Ok(mut store) = open_host(volume) else { return 0 };
    let acknowledged = life.iter().take_while(|steps| write(&mut store, steps).is_ok()).count();
    if acknowledged < life.len() {
        assert!(matches!(store.write(&[]), Err(StoreError::PreviousWriteFailed)));
        assert!(matches!(store.tidy(), Err(StoreError::PreviousWriteFailed)));
    }
    acknowledged
}

#[test]
fn a_crash_at_any_call_leaves_each_group_a_prefix() {
    let ((life, states), mut rng, mut seen) = (life(1, 24), Rng::seeded(1), [0; 2]);
    let whole = create_host(TINY);
    write_life(&whole, &life);
    let deleted =
        |kind| whole.state().calls.iter().any(|call| call.starts_with("remove") && call.ends_with(kind));
    assert!(deleted(".snap") && deleted(".log") && !states[life.len()].1.is_empty(), "the life is too short");
    let check = |volume: &Simulated, acknowledged: usize| {
        for volume in outcomes(volume, &mut rng) {
            let mut store = open_host(&volume).expect("a crash is no damage");
            let found = groups(&store);
            let more = states[acknowledged..].iter().take(2).position(|state| *state == found);
            let mut writes = acknowledged + more.expect("a write is lost or torn");
            seen[writes - acknowledged] += 1;
            writes += life.get(writes).map_or(0, |steps| write(&mut store, steps).map(|()| 1).unwrap());
            let cut = volume.after_power_cut(rng.next_u32() % 2, &mut rng);
            assert_eq!(groups(&open_host(&cut).unwrap()), states[writes]);
        }
    };
    fail_each_call(&create_host(TINY), |volume| write_life(volume, &life), check);
    assert!(seen[0] > 500 && seen[1] > 50, "{seen:?}");
}

#[test]
fn the_creation_of_a_host_is_atomic() {
    let ((life, states), mut rng) = (life(1, 1), Rng::seeded(3));
    let create =
        |volume: &Simulated| GroupStore::create_on(volume.boxed(), TINY, IDENTITY, &encode(&life[0]));
    fail_each_call(&Simulated::default(), create, |volume, created| {
        for volume in outcomes(volume, &mut rng) {
            let exists = volume.files().contains_key("quorate.redb");
            assert!(exists || created.is_err());
            assert_eq!(create(&volume).is_err(), exists);
            assert_eq!(groups(&open_host(&volume).unwrap()), states[1]);
        }
    });
}

#[test]
fn damage_to_a_host_is_refused_or_harmless() {
    let files = pinned();
    let store = open_host(&Simulated::of(files.clone())).unwrap();
    let (expected, segment) = (groups(&store), &store.wal.segment);
    let entries = raft_entries(&store, &files[&segment.id.name()]);
    let is_refused = |files: Files| {
        let volume = Simulated::of(files.clone());
        let opened = open_host(&volume).map(|store| assert_eq!(groups(&store), expected));
        assert!(opened.is_ok() || volume.files() == files, "a refused store is changed");
        opened.is_err()
    };
    for (name, bytes) in files.iter().filter(|(name, _)| FileId::parse(name).is_some()) {
        for at in (0..bytes.len()).step_by(3) {
            let mut damaged = files.clone();
            damaged.get_mut(name).unwrap()[at] ^= 1 << (at % 8);
            // A flipped entry may already be discarded, so the store need not reject it. If it opens in spite
            // of a flip in a live entry, `is_refused` panics, because the content differs. A flip anywhere
            // else in the frames of the newest segment must be rejected.
            let is_entry = entries.iter().any(|span| span.contains(&(at as u64)));
            let is_needed = *name == segment.id.name() && (at as u64) < segment.end && !is_entry;
            assert!(is_refused(damaged) || !is_needed, "byte {at} of {name}");
        }
        let mut damaged = files.clone();
        damaged.remove(name);
        assert!(is_refused(damaged), "{name}");
    }
}

/// The byte ranges of the entries of log 0 in `segment`, which is the content of the newest segment of
/// `store`.
fn raft_entries(store: &GroupStore, segment: &[u8]) -> Vec<Range<u64>> {
    let salt = store.wal.head.salt;
    let mut spans = Vec::new();
    let mut offset = 0;
    while let Some(body) = frame::parse(segment, offset, salt, store.wal.segment.id).and_then(|it| it.body) {
        let changes = frame::contents(body, PLAIN, frame::Kind::Changes).next().unwrap();
        for change in wire::decode::<Vec<Change>>(changes).unwrap() {
            if let Change::Append(LogId(0), extent) = change {
                spans.push(extent.span.start..extent.span.end);
            }
        }
        offset += HEADER_BYTES + body.len();
    }
    spans
}

#[test]
fn a_frame_may_be_damaged_only_in_entries_that_are_dead() {
    let volume = create_host(TINY);
    let mut store = open_host(&volume).unwrap();
    let dead = Step::Create(1, vec![append(0, 1..=3, "dead"), put(0, "vote")]);
    write(&mut store, &[dead, Step::Create(2, vec![append(0, 1..=1, "live")])]).unwrap();
    let dead = store.wal.log(GroupId(1), LogId(0)).unwrap().extents[0].span;
    write(&mut store, &[Step::Write(1, vec![Record::Discard { log: LogId(0), upto: 3 }])]).unwrap();
    assert!(dead.file == store.wal.segment.id, "the entries are in the newest segment");

    for at in 0..store.wal.segment.end {
        let mut files = volume.files();
        files.get_mut(&dead.file.name()).unwrap()[usize::try_from(at).unwrap()] ^= 1 << (at % 8);
        let found = open_host(&Simulated::of(files)).ok().map(|damaged| groups(&damaged));
        assert_eq!(found, (dead.start..dead.end).contains(&at).then(|| groups(&store)), "byte {at}");
    }
}

#[test]
fn relocation_does_not_hide_damage() {
    let volume = create_host(TINY);
    let mut store = open_host(&volume).unwrap();
    write(&mut store, &[Step::Create(1, vec![append(0, 1..=1, "precious")])]).unwrap();
    assert!(store.wal.begin_segment(0).unwrap());
    let (name, bytes) = volume.files().into_iter().find(|(name, _)| name.ends_with(".snap")).unwrap();
    let at = bytes.windows(8).position(|text| text == b"precious").unwrap();
    volume.open(&name, volume::Access::Write).unwrap().write(at as u64, b"s").unwrap();
    assert!(store.wal.begin_segment(0).unwrap(), "the other groups go on");
    assert!(matches!(open_host(&volume), Err(StoreError::Damaged { .. })));
}

/// Corrupts the index changes in each frame and then recomputes the frame's checksums, so that recovery
/// applies the bad changes to the catalog.
#[test]
fn a_wrong_catalog_causes_no_panic() {
    let (files, mut rng, mut seen) = (pinned(), Rng::seeded(5), [0; 2]);
    let store = open_host(&Simulated::of(files.clone())).unwrap();
    let (salt, id) = (store.wal.head.salt, store.wal.segment.id);
    let (original, mut offset) = (&files[&id.name()], 0);
    while let Some(frame::Frame { batch, body: Some(body), .. }) = frame::parse(original, offset, salt, id) {
        let (end, place) = (offset + HEADER_BYTES + body.len(), salt.of_frame(id, offset as u64));
        let changes = frame::contents(body, PLAIN, frame::Kind::Changes).next().unwrap();
        for at in (end - changes.len()..end).flat_map(|at| [at; 3]) {
            let mut files = files.clone();
            let bytes = files.get_mut(&id.name()).unwrap();
            bytes[at] ^= 1 << (rng.next_u32() % 8);
            let checksum = internal::wire::checksum(&[&place, &bytes[offset + HEADER_BYTES..end]]);
            let header = frame::seal(&[batch, body.len() as u64, checksum.into()], &place);
            bytes[offset + HEADER_BYTES - header.len()..][..header.len()].copy_from_slice(&header);
            let volume = Simulated::of(files);
            let opened = open_host(&volume);
            seen[usize::from(opened.is_ok())] += 1;
            if let Ok(mut store) = opened
                && let (Ok(found), Ok(_)) = (try_groups(&store), store.wal.begin_segment(u64::MAX / 2))
            {
                // Garbage collection leaves an unreadable entry where it is. If that has happened, reopening
                // the store is allowed to fail.
                let has_left_damage = !crate::driver::runtime::lock(&store.wal.cache.unmovable).is_empty();
                match open_host(&volume) {
                    Err(StoreError::Damaged { .. }) if has_left_damage => {}
                    reopened => assert_eq!(groups(&reopened.unwrap()), found),
                }
            }
        }
        offset = end;
    }
    assert!(seen[0] > 100 && seen[1] > 100, "{seen:?}");
}
