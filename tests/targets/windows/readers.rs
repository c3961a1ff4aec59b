//! A store and a service beside a program that retains a file, as a backup tool does.

use std::fs::{self, File};
use std::io::Write;
use std::mem::replace;
use std::os::windows::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use quorate::driver::WalStore;
use quorate::driver::service::{Batch, DiskStateMachine, Fallible, Inspection, Setup};

use crate::fixture::{Fixture, IDENTITY};

/// The share mode of .NET's `File.Open`.
const SHARE_NOTHING: u32 = 0;
/// That of .NET's `File.OpenRead`.
const SHARE_READ: u32 = 1;
/// That of C's `fopen`, and of Python's `open`.
const SHARE_READ_AND_WRITE: u32 = 3;

/// Shorter than the wait of the store, also if doubled.
const BRIEF: Duration = Duration::from_secs(2);

#[test]
fn a_dead_segment_is_deleted_after_its_reader_has_left() {
    let mut fixture = Fixture::new();
    let first = fixture.newest_segment();
    let reader = read(&first, SHARE_READ_AND_WRITE);
    fixture.fill_segment().unwrap();
    fixture.discard();
    let second = fixture.newest_segment();
    fixture.fill_segment().unwrap();
    fixture.discard();
    assert!(is_deleted_soon(&second));
    assert!(first.exists());
    drop(reader);
    assert!(is_deleted_soon(&first), "{} takes space until the next start", first.display());
}

#[test]
fn a_reader_of_a_dead_segment_prevents_no_start() {
    let mut fixture = Fixture::new();
    let _reader = read(&fixture.newest_segment(), SHARE_READ_AND_WRITE);
    fixture.fill_segment().unwrap();
    fixture.discard();
    drop(fixture.store);
    WalStore::<(), String>::open(fixture.directory.path(), IDENTITY).unwrap();
}

#[test]
fn readers_of_dead_segments_do_not_delay_a_stop() {
    let mut fixture = Fixture::new();
    let mut readers = Vec::new();
    for _ in 0..4 {
        readers.push(read(&fixture.newest_segment(), SHARE_READ_AND_WRITE));
        fixture.fill_segment().unwrap();
    }
    fixture.discard();
    let began = Instant::now();
    drop(fixture.store);
    assert!(began.elapsed() < Duration::from_secs(15), "the stop took {:?}", began.elapsed());
}

#[test]
fn the_scrub_does_not_take_a_file_in_use_for_damage() {
    let mut fixture = Fixture::new();
    let first = fixture.newest_segment();
    fixture.fill_segment().unwrap();
    let reader = read(&first, SHARE_NOTHING);
    assert_eq!(fixture.unreadable_entries(), []);

    // The scrub does read that file.
    drop(reader);
    File::create(&first).unwrap();
    assert_eq!(fixture.unreadable_entries().first(), Some(&1));
}

#[test]
fn an_inspection_does_not_take_a_file_in_use_for_damage() {
    let mut fixture = Fixture::new();
    let first = fixture.newest_segment();
    fixture.fill_segment().unwrap();
    drop(fixture.store);
    let reader = read(&first, SHARE_NOTHING);
    let error = Inspection::of(&fixture.directory).unwrap_err().to_string();
    assert!(error.contains("another program"), "{error}");
    drop(reader);
    assert!(Inspection::of(&fixture.directory).unwrap().flaws.is_empty());
}

#[test]
fn a_full_segment_waits_for_a_reader_that_maps_it() {
    let mut fixture = Fixture::new();
    let segment = fixture.newest_segment();
    while fixture.newest_segment() == segment {
        // SAFETY: the test never reads the mapped bytes.
        let mapping = unsafe { memmap2::Mmap::map(&File::open(&segment).unwrap()) }.unwrap();
        thread::scope(|scope| {
            scope.spawn(move || {
                thread::sleep(BRIEF / 4);
                drop(mapping);
            });
            fixture.append().unwrap();
        });
    }
    fixture.assert_whole();
}

#[test]
fn a_start_waits_for_readers_of_all_its_files() {
    let mut fixture = Fixture::new();
    fixture.fill_segment().unwrap();
    let files = fixture.files();
    drop(fixture.store);
    files.for_each(|file| read_briefly(&file, SHARE_NOTHING));
    WalStore::<(), String>::open(fixture.directory.path(), IDENTITY).unwrap();
}

#[test]
fn a_backup_waits_for_readers_of_its_file_and_its_checkpoint() {
    let directory = tempfile::tempdir().unwrap();
    let target = tempfile::tempdir().unwrap();
    setup().create(directory.path()).unwrap();
    let node = setup().start_on_disk::<Stamps>(directory.path(), ()).unwrap();
    while node.write(()).wait().is_err() {}
    let copy = directory.path().join("quorate.state/backup/stamp");
    let mut has_readers = false;
    let open_both = |_, _| {
        if !replace(&mut has_readers, true) {
            let draft = fs::read_dir(&target).unwrap().next().unwrap().unwrap();
            read_briefly(&draft.path(), SHARE_READ_AND_WRITE);
            read_for(&copy, SHARE_READ_AND_WRITE, 2 * BRIEF);
        }
    };
    node.backup(target.path().join("saved"), open_both).unwrap();
    assert!(has_readers);
    assert!(is_deleted_soon(&copy));
    node.shutdown();
    node.join().unwrap();
}

#[test]
fn a_backup_waits_for_a_reader_that_shares_nothing() {
    let directory = tempfile::tempdir().unwrap();
    setup().create(directory.path()).unwrap();
    let node = setup().start_on_disk::<Stamps>(directory.path(), ()).unwrap();
    while node.write(()).wait().is_err() {}
    // The first progress is reported after the first file, so the reader takes the second.
    let copy = directory.path().join("quorate.state/backup/table");
    let mut has_reader = false;
    let open_copy = |_, _| {
        if !replace(&mut has_reader, true) {
            read_briefly(&copy, SHARE_NOTHING);
        }
    };
    node.backup_to(Vec::new(), open_copy).unwrap();
    assert!(has_reader);
    node.shutdown();
    node.join().unwrap();
}

#[test]
fn a_start_waits_for_a_reader_of_the_lock_of_its_state() {
    let directory = tempfile::tempdir().unwrap();
    let run = || {
        let node = setup().start_on_disk::<Stamps>(directory.path(), ()).unwrap();
        node.shutdown();
        node.join().unwrap();
    };
    setup().create(directory.path()).unwrap();
    run();
    read_briefly(&directory.path().join("quorate.state/lock"), SHARE_READ);
    run();
}

#[test]
fn a_reader_of_an_old_checkpoint_prevents_no_start() {
    let directory = tempfile::tempdir().unwrap();
    setup().create(directory.path()).unwrap();
    let node = setup().start_on_disk::<Stamps>(directory.path(), ()).unwrap();
    while node.write(()).wait().is_err() {}
    let copy = directory.path().join("quorate.state/backup/stamp");
    let mut reader = None;
    let open_copy = |_, _| _ = reader.get_or_insert_with(|| read(&copy, SHARE_READ_AND_WRITE));
    node.backup_to(Vec::new(), open_copy).unwrap();
    node.shutdown();
    node.join().unwrap();

    let node = setup().start_on_disk::<Stamps>(directory.path(), ()).unwrap();
    node.shutdown();
    node.join().unwrap();
}

/// The store has the last copy of an emptied segment, so it must outlast the usual wait.
#[test]
fn a_renewal_outwaits_a_reader_of_its_temporary_name() {
    let mut fixture = Fixture::new();
    fixture.append().unwrap();
    let next = fixture.path("next.log.new");
    fs::write(&next, "").unwrap();
    read_for(&next, SHARE_READ, Duration::from_secs(15));
    fs::write(fixture.newest_segment(), "").unwrap();
    fixture.append().unwrap();
}

/// The manual advises a volume for each node. These folders are to NTFS what `lost+found` is to ext4.
#[test]
fn the_root_of_a_new_volume_accepts_a_store() {
    let root = tempfile::tempdir().unwrap();
    for name in ["System Volume Information", "$RECYCLE.BIN"] {
        fs::create_dir(root.path().join(name)).unwrap();
    }
    WalStore::<(), String>::create(root.path(), IDENTITY, &[]).unwrap();
}

fn setup() -> Setup {
    Setup::new(IDENTITY.cluster, IDENTITY.node, [(IDENTITY.node, "127.0.0.1:0")])
}

fn read_briefly(path: &Path, share_mode: u32) {
    read_for(path, share_mode, BRIEF);
}

fn read_for(path: &Path, share_mode: u32, time: Duration) {
    let reader = read(path, share_mode);
    thread::spawn(move || {
        thread::sleep(time);
        drop(reader);
    });
}

fn read(path: &Path, share_mode: u32) -> File {
    File::options().read(true).share_mode(share_mode).open(path).unwrap()
}

fn is_deleted_soon(path: &Path) -> bool {
    let deadline = Instant::now() + Duration::from_secs(30);
    while path.exists() && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(200));
    }
    !path.exists()
}

/// A database that retains only its stamp.
struct Stamps(PathBuf);

impl DiskStateMachine for Stamps {
    type Command = ();
    type Response = ();
    type Reader = PathBuf;
    type Options = ();

    fn open(directory: &Path, (): &()) -> Fallible<(Self, PathBuf, Option<Vec<u8>>)> {
        let file = directory.join("stamp");
        Ok((Self(file.clone()), file.clone(), fs::read(file).ok()))
    }

    fn apply(&mut self, batch: Batch<()>) -> Fallible<Vec<()>> {
        File::create(&self.0)?.write_all(&batch.stamp)?;
        Ok(vec![(); batch.commands.len()])
    }

    fn sync(&mut self) -> Fallible {
        Ok(())
    }

    fn checkpoint(file: &PathBuf, directory: &Path) -> Fallible {
        fs::write(directory.join("table"), [1; 1000])?;
        Ok(fs::write(directory.join("stamp"), fs::read(file)?)?)
    }
}
