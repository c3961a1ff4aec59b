//! Tests with corrupt, missing and outdated files. Opening must either fail without changing anything, or
//! recover the complete content.

use super::*;

/// Whether opening a store with these `files` fails. If it succeeds, asserts that the content is `expected`.
fn is_refused(files: &Files, expected: &Content) -> bool {
    let volume = Simulated::of(files.clone());
    let opened = open(&volume).map(|store| assert_eq!(content(&store).as_ref(), Ok(expected)));
    assert!(opened.is_ok() || volume.files() == *files, "a refused store is changed");
    let replayed = Disk::recover(Simulated::of(files.clone()).boxed(), SMALL, Mode::Replay(IDENTITY));
    assert!(replayed.ok().and_then(|store| content(&store).ok()).is_none_or(|found| found == *expected));
    opened.is_err()
}

fn newest_segment(files: &Files) -> (String, usize) {
    let store = open(&Simulated::of(files.clone())).unwrap();
    (store.wal.segment.id.name(), usize::try_from(store.wal.segment.end).unwrap())
}

#[test]
fn a_flipped_bit_in_any_byte_is_refused_or_harmless() {
    let (files, expected) = (written(15), contents().pop().unwrap());
    let (newest, end) = newest_segment(&files);
    assert!(files.keys().filter(|name| name.ends_with(".log")).count() > 2, "{:?}", files.keys());
    for (name, bytes) in &files {
        // In the head file, flip only the first 64 bytes of each block. The rest is unused padding.
        for at in (0..bytes.len()).filter(|at| name != head::NAME || at % 4096 < 64) {
            let mut damaged = files.clone();
            damaged.get_mut(name).unwrap()[at] ^= 1 << (at % 8);
            let is_needed = (*name == newest && at < end) || name.ends_with(".snap");
            assert!(is_refused(&damaged, &expected) || !is_needed, "byte {at} of {name}");
        }
    }
}

#[test]
fn a_missing_or_short_file_is_refused() {
    let (files, expected) = (written(15), contents().pop().unwrap());
    for (name, bytes) in files.iter().filter(|(name, _)| *name != "quorate.redb") {
        let mut damaged = files.clone();
        for length in (0..bytes.len()).step_by(bytes.len() / 20 + 1) {
            damaged.insert(name.clone(), bytes[..length].to_vec());
            assert!(is_refused(&damaged, &expected) || length > 0, "{name}");
        }
        damaged.remove(name);
        assert!(is_refused(&damaged, &expected), "{name}");
    }
}

#[test]
fn an_older_copy_of_the_files_of_values_is_refused() {
    let volume = create(SMALL);
    let (mut store, mut copies) = (open(&volume).unwrap(), Vec::new());
    for batch in history() {
        copies.push(volume.files());
        store.write(&batch).unwrap();
    }
    for mut copy in copies {
        copy.insert(head::NAME.to_owned(), volume.files().remove(head::NAME).unwrap());
        assert!(matches!(open(&Simulated::of(copy)), Err(StoreError::LostBatch { .. })));
    }
}

#[test]
fn a_later_frame_proves_damage_without_the_head() {
    let volume = create(Sizes::DEFAULT);
    let mut store = Disk::recover(volume.boxed(), Sizes::DEFAULT, Mode::Write(IDENTITY)).unwrap();
    let old_head = volume.files().remove(head::NAME).unwrap();
    let start = usize::try_from(store.wal.segment.end).unwrap();
    store.write(&[put(0, "acknowledged")]).unwrap();
    let (name, end) = (store.wal.segment.id.name(), usize::try_from(store.wal.segment.end).unwrap());
    store.write(&[put(1, "later")]).unwrap();
    for at in start..end {
        let mut files = volume.files();
        files.insert(head::NAME.to_owned(), old_head.clone());
        let segment = files.get_mut(&name).unwrap();
        segment.truncate(1000);
        segment[at] ^= 1;
        assert!(matches!(open(&Simulated::of(files)), Err(StoreError::Damaged { .. })), "byte {at}");
    }
}

#[test]
fn a_lost_segment_is_refused_also_after_a_power_cut() {
    let volume = create(SMALL);
    let mut store = open(&volume).unwrap();
    history()[..6].iter().for_each(|batch| store.write(batch).unwrap());
    let mut files = volume.after_power_cut(0, &mut Rng::seeded(1)).files();
    files.remove(&store.wal.segment.id.name());
    assert!(matches!(open(&Simulated::of(files)), Err(StoreError::LostBatch { .. })));
}

#[test]
fn a_file_of_another_store_is_refused() {
    let (files, other, expected) = (written(15), written(15), contents().pop().unwrap());
    for (name, bytes) in other.into_iter().filter(|(name, _)| name != "quorate.redb") {
        assert!(is_refused(&files.clone().into_iter().chain([(name, bytes)]).collect(), &expected));
    }
}

/// Runs one whole scrub, and returns the entries that it reports.
fn scrub(store: &mut Disk) -> Result<Vec<(LogId, u64)>, StoreError> {
    let mut unreadable = Vec::new();
    while let Some(step) = store.scrub()?.filter(|step| !step.is_last) {
        unreadable.extend(step.unreadable);
    }
    Ok(unreadable)
}

fn overwrite(volume: &Simulated, name: &str, at: usize, byte: u8) {
    let mut file = volume.open(name, volume::Access::Write).unwrap();
    file.write(at as u64, &[byte]).unwrap();
    file.sync().unwrap();
}

#[test]
fn a_scrub_repairs_or_names_each_bit_that_matters() {
    let files = written(15);
    let expected = contents().pop().unwrap();
    for (name, bytes) in &files {
        for at in (0..bytes.len()).filter(|at| name != head::NAME || at % 4096 < 64) {
            let volume = Simulated::of(files.clone());
            let mut store = open(&volume).unwrap();
            // Read everything first to fill the cache. The scrub must find the corruption on disk in spite of
            // that.
            content(&store).unwrap();
            overwrite(&volume, name, at, bytes[at] ^ (1 << (at % 8)));
            let reported = scrub(&mut store).unwrap();

            let is_unreadable =
                |(log, index): &(_, u64)| store.load(*log, *index..=*index, 0, &mut Vec::new()).is_err();
            let entries = expected.1.iter().map(|(log, index, _)| (LogId(*log), *index));
            assert_eq!(reported, Vec::from_iter(entries.filter(is_unreadable)), "byte {at} of {name}");
            let after_cut = volume.after_power_cut(0, &mut Rng::seeded(1)).files();
            assert_eq!(is_refused(&after_cut, &expected), !reported.is_empty(), "byte {at} of {name}");
        }
    }
}

/// Uses both even and odd batch counts, so that the last batch falls into each of the head's two slots.
#[test]
fn a_scrub_restores_the_whole_of_an_emptied_head() {
    for batches in 12..=15 {
        let volume = Simulated::of(written(batches));
        let mut store = open(&volume).unwrap();
        volume.open(head::NAME, volume::Access::Write).unwrap().set_len(0).unwrap();
        assert_eq!(scrub(&mut store).unwrap(), []);
        assert!(!is_refused(&volume.files(), &contents()[batches]), "after {batches} batches");
    }
}
