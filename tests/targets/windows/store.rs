//! The log store beside other programs that use its files.

use std::fs::{self, File};
use std::os::windows::fs::OpenOptionsExt;
use std::path::Path;
use std::thread;
use std::time::Duration;

use quorate::driver::Store;

use crate::fixture::Fixture;

#[test]
fn the_room_of_the_volume_is_measured() {
    let fixture = Fixture::new();
    let free = fixture.store.free_bytes().unwrap();
    let total = fs4::total_space(fixture.directory.path()).unwrap();
    assert!(0 < free && free < total, "{free} of {total} bytes are free");
    // Other programs may write meanwhile.
    let available = fs4::available_space(fixture.directory.path()).unwrap();
    assert!(free.abs_diff(available) < 1 << 30, "{free} bytes, and not {available}");
}

#[test]
fn the_head_and_the_newest_segment_retain_their_names() {
    let mut fixture = Fixture::new();
    assert_held(&fixture.path("quorate.wal"));
    assert_held(&fixture.newest_segment());
    fixture.fill_segment().unwrap();
    assert_held(&fixture.newest_segment());
    fixture.assert_whole();
}

#[test]
fn the_store_deletes_a_segment_that_it_has_held() {
    let mut fixture = Fixture::new();
    let first = fixture.newest_segment();
    fixture.fill_segment().unwrap();
    fixture.discard();
    drop(fixture.store);
    assert!(!first.exists());
}

#[test]
fn a_new_segment_waits_for_its_reader() {
    let mut fixture = Fixture::new();
    let reader = open_as_c_does(&fixture.path("next.log.new"));
    thread::spawn(move || {
        while reader.metadata().unwrap().len() == 0 {
            thread::sleep(Duration::from_millis(10));
        }
        thread::sleep(Duration::from_secs(1));
    });
    fixture.fill_segment().unwrap();
    fixture.assert_whole();
}

#[test]
fn a_reader_that_stays_fails_the_write_and_loses_nothing() {
    let mut fixture = Fixture::new();
    let reader = open_as_c_does(&fixture.path("next.log.new"));
    let error = fixture.fill_segment().unwrap_err().to_string();
    assert!(error.contains("beginning a segment") && error.contains("next.log.new"), "{error}");
    drop(reader);
    fixture.assert_whole();
}

/// The store has the last copy, so it must outlast the usual wait.
#[test]
fn an_emptied_segment_is_written_anew_and_held_again() {
    let mut fixture = Fixture::new();
    fixture.append().unwrap();
    let cleaner = open_as_c_does(&fixture.newest_segment());
    cleaner.set_len(0).unwrap();
    thread::spawn(move || {
        thread::sleep(Duration::from_secs(10));
        drop(cleaner);
    });
    fixture.append().unwrap();
    assert_held(&fixture.newest_segment());
    fixture.assert_whole();
}

#[track_caller]
fn assert_held(file: &Path) {
    assert!(file.exists());
    assert!(fs::rename(file, file.with_extension("aside")).is_err(), "{} was moved", file.display());
    assert!(fs::remove_file(file).is_err(), "{} was deleted", file.display());
}

/// `fopen` lets others read and write, but not rename or delete.
fn open_as_c_does(path: &Path) -> File {
    const SHARE_READ_AND_WRITE: u32 = 3;
    File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .share_mode(SHARE_READ_AND_WRITE)
        .open(path)
        .unwrap()
}
