//! Crash tests. We fail each I/O call of a write, a recovery, a creation and a migration in turn, then cut
//! the power and check what can be recovered.

use std::fs;

use super::*;
#[cfg(feature = "redb")]
use crate::driver::store::{old_store::OldStore, redb_store::RedbStore};

/// Runs `run` on a copy of `volume` without faults, and then twice for each I/O call that it made: once with
/// the process dying at that call, and once with only that call failing. Passes each outcome to `check`.
pub(super) fn fail_each_call<T>(
    volume: &Simulated,
    run: impl Fn(&Simulated) -> T,
    mut check: impl FnMut(&Simulated, T),
) {
    let whole = volume.after_kill();
    let result = run(&whole);
    let calls = whole.state().calls.len();
    check(&whole, result);
    for (failing, is_fatal) in (0..calls).flat_map(|call| [(call, true), (call, false)]) {
        let volume = volume.after_kill();
        volume.state().failing = Some(failing);
        volume.state().is_fatal = is_fatal;
        println!("call {failing} fails: {}; fatal: {is_fatal}", whole.state().calls[failing]);
        let result = run(&volume);
        check(&volume, result);
    }
}

/// The volume after a kill, and after power cuts that retain none, some and most of the unsynced changes.
pub(super) fn outcomes(volume: &Simulated, rng: &mut Rng) -> Vec<Simulated> {
    [volume.after_kill()]
        .into_iter()
        .chain((0..4).map(|quarters| volume.after_power_cut(quarters, rng)))
        .collect()
}

/// Returns the number of acknowledged batches.
fn write_history(volume: &Simulated) -> usize {
    let Ok(mut store) = open(volume) else { return 0 };
    let acknowledged = history().iter().take_while(|batch| store.write(batch).is_ok()).count();
    if acknowledged < history().len() {
        let calls = volume.state().calls.len();
        assert!(matches!(store.write(&[]), Err(StoreError::PreviousWriteFailed)));
        assert!(content(&store).is_err() && volume.state().calls.len() == calls);
    }
    acknowledged
}

#[test]
fn a_crash_at_any_call_loses_nothing_acknowledged() {
    let (contents, history, mut rng) = (contents(), history(), Rng::seeded(1));
    let mut seen = [0; 2];
    fail_each_call(&create(SMALL), write_history, |volume, acknowledged| {
        for volume in outcomes(volume, &mut rng) {
            let mut store = open(&volume).expect("a crash is no damage");
            let found = content(&store).unwrap();
            let unacknowledged =
                contents[acknowledged..].iter().take(2).position(|content| *content == found);
            let mut batches = acknowledged + unacknowledged.expect("a batch is lost or torn");
            seen[batches - acknowledged] += 1;
            // The node will act on the recovered state, so it must be durable, and so must the next write.
            // Check that both survive another power cut.
            for batch in [None, history.get(batches)] {
                batches += batch.map_or(0, |batch| store.write(batch).map(|()| 1).unwrap());
                let cut = volume.after_power_cut(rng.next_u32() % 2, &mut rng);
                assert_eq!(content(&open(&cut).unwrap()).unwrap(), contents[batches]);
            }
        }
    });
    assert!(seen[0] > 500 && seen[1] > 50, "{seen:?}");
}

#[test]
fn a_crash_during_recovery_loses_nothing() {
    let (contents, mut rng, whole) = (contents(), Rng::seeded(2), create(SMALL));
    write_history(&whole);
    let calls = whole.state().calls.clone();
    for (failing, _) in calls.iter().enumerate().filter(|(_, call)| call.starts_with("sync")).step_by(3) {
        let volume = create(SMALL);
        volume.state().failing = Some(failing);
        volume.state().is_fatal = true;
        let acknowledged = write_history(&volume);
        fail_each_call(
            &volume.after_power_cut(3, &mut rng),
            |volume| drop(open(volume)),
            |volume, ()| {
                let found = content(&open(&volume.after_power_cut(2, &mut rng)).unwrap()).unwrap();
                assert!(contents[acknowledged..].iter().take(2).any(|content| *content == found));
            },
        );
    }
}

#[test]
fn a_torn_frame_is_erased() {
    let mut files = written(14);
    let (name, end) = open(&Simulated::of(files.clone()))
        .map(|store| (store.wal.segment.id.name(), store.wal.segment.end))
        .unwrap();
    let end = usize::try_from(end).unwrap();
    files.get_mut(&name).unwrap()[end + 20..].fill(7);
    let volume = Simulated::of(files);
    let _store = open(&volume).unwrap();
    assert!(
        volume.after_power_cut(0, &mut Rng::seeded(1)).files()[&name][end..].iter().all(|byte| *byte == 0)
    );
}

#[test]
fn a_creation_is_atomic_and_can_be_repeated() {
    let create = |volume: &Simulated| installation::create(volume.boxed(), SMALL, IDENTITY, &history()[0]);
    let mut rng = Rng::seeded(3);
    fail_each_call(&Simulated::default(), create, |volume, created| {
        for volume in outcomes(volume, &mut rng) {
            let exists = installation::is_installed(&volume).unwrap();
            assert!(exists || created.is_err());
            assert_eq!(exists, volume.files().contains_key("quorate.redb"), "older releases are stopped");
            assert_eq!(create(&volume).is_err(), exists);
            assert_eq!(content(&open(&volume).unwrap()).unwrap(), contents()[1]);
        }
    });
}

pub(super) fn load(directory: &Path) -> Files {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap());
    paths.map(|entry| (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap())).collect()
}

pub(super) fn save(files: &Files) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    files.iter().for_each(|(name, bytes)| fs::write(directory.path().join(name), bytes).unwrap());
    directory
}

/// The redb database is a real file outside the simulated volume, so we merge it into each crash outcome as
/// it was when the migration stopped. That is accurate because its commits are durable.
#[cfg(feature = "redb")]
#[test]
fn a_migration_survives_a_crash_at_any_call() {
    let original = tempfile::tempdir().unwrap();
    OldStore::create(original.path(), IDENTITY, &history().concat());
    let (original, expected) = (load(original.path()), contents().pop().unwrap());
    let migrate = |volume: &Simulated| {
        let directory = save(&original);
        let old = RedbStore::<String, String>::open(directory.path(), IDENTITY).unwrap();
        let migrated = migration::migrate(volume.boxed(), SMALL, IDENTITY, &old);
        // Copy the database files while `old` is still open, so that they look as they would after a kill.
        (migrated.is_ok(), load(directory.path()))
    };
    let (mut rng, mut seen) = (Rng::seeded(4), [0; 2]);
    let placeholder = Files::from([("quorate.redb".to_owned(), Vec::new())]);
    fail_each_call(&Simulated::of(placeholder), migrate, |volume, (is_done, database)| {
        let is_fatal = volume.state().is_fatal;
        let mut files =
            if is_fatal { volume.after_power_cut(rng.next_u32() % 4, &mut rng) } else { volume.after_kill() }
                .files();
        files.retain(|name, bytes| name != "quorate.redb" || !bytes.is_empty());
        let directory = save(&database.into_iter().chain(files).collect());
        let (path, mut expected) = (directory.path(), expected.clone());
        // An older release either refuses the directory, or continues in it.
        let old = RedbStore::<String, String>::open(path, IDENTITY);
        seen[usize::from(old.is_ok())] += 1;
        if old.map(drop).is_ok() {
            assert!(!is_done);
            let continued = tempfile::tempdir().unwrap();
            OldStore::create(continued.path(), IDENTITY, &history().concat())
                .write(&[put(1, "after a rollback")]);
            load(continued.path())
                .iter()
                .for_each(|(name, bytes)| fs::write(path.join(name), bytes).unwrap());
            expected.0[1] = Some("after a rollback".to_owned());
        }
        assert_eq!(content(&Disk::open(path, IDENTITY).unwrap()).unwrap(), expected);
        assert!(matches!(RedbStore::<(), ()>::open(path, IDENTITY), Err(StoreError::NotAStore { .. })));
    });
    assert!(seen[0] > 10 && seen[1] > 50, "{seen:?}");
}

#[cfg(feature = "redb")]
#[test]
fn a_migration_on_a_full_disk_returns_its_space() {
    let directory = tempfile::tempdir().unwrap();
    OldStore::create(directory.path(), IDENTITY, &history().concat());
    let old = RedbStore::<String, String>::open(directory.path(), IDENTITY).unwrap();
    for free in [100, 500, 1000] {
        let volume = Simulated::default();
        volume.state().capacity = Some(usize::try_from(head::BYTES).unwrap() + free);
        let error = migration::migrate(volume.boxed(), SMALL, IDENTITY, &old).unwrap_err();
        assert!(matches!(error, StoreError::Io { .. }), "{error}");
        assert!(volume.files().keys().eq([head::UNFINISHED]));
    }
    drop(old);
    assert!(RedbStore::<String, String>::open(directory.path(), IDENTITY).is_ok());
}
