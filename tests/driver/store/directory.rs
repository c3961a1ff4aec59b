//! The directory of a store: it is moved or replaced under a running node, and other users cannot read it.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

use super::*;

/// A user and a group that own nothing else.
const OTHER: u32 = 54_321;

fn open(path: &Path) -> Wal {
    Wal::open(path, IDENTITY).unwrap()
}

pub(super) fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().mode() & 0o777
}

/// Asserts the owner and the mode of every file in `directory`.
pub(super) fn assert_files(directory: &Path, user: u32, file_mode: u32) {
    for name in files(directory).keys() {
        let file = directory.join(name);
        assert_eq!((file.metadata().unwrap().uid(), mode(&file)), (user, file_mode), "{name:?}");
    }
}

/// Gives `paths` to [`OTHER`], which only root can. Returns their owner.
pub(super) fn give_away(paths: impl IntoIterator<Item = std::path::PathBuf>) -> u32 {
    let me = rustix::process::geteuid();
    if !me.is_root() {
        return me.as_raw();
    }
    paths.into_iter().for_each(|path| chown(path, Some(OTHER), Some(OTHER)).unwrap());
    OTHER
}

/// Gives a store away, and lets its group read it. Returns its owner.
pub(super) fn share_with_group(directory: &Path) -> u32 {
    let paths: Vec<_> = files(directory).keys().map(|name| directory.join(name)).collect();
    paths.iter().for_each(|path| fs::set_permissions(path, Permissions::from_mode(0o640)).unwrap());
    fs::set_permissions(directory, Permissions::from_mode(0o750)).unwrap();
    give_away(paths.into_iter().chain([directory.to_owned()]))
}

/// Writes enough for a new segment and a file of snapshots, and frees the first of each.
fn churn(store: &mut Wal) -> Result<(), StoreError> {
    (1..=6).try_for_each(|upto| {
        let append = |log| Record::append(LogId(log), upto, "x".repeat(1 << 20));
        let discard = |log| Record::Discard { log: LogId(log), upto: upto - 1 };
        store.write(&[append(0), append(1), discard(0), discard(1)])
    })
}

fn move_files(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    files(from).keys().for_each(|name| fs::rename(from.join(name), to.join(name)).unwrap());
}

#[test]
fn a_moved_store_stops_and_leaves_its_successor_alone() {
    let moves: [fn(&Path, &Path); 2] = [|from, to| fs::rename(from, to).unwrap(), move_files];
    for move_store in moves {
        let root = tempfile::tempdir().unwrap();
        let data = root.path().join("data");
        let aside = root.path().join("aside");
        Wal::create(&data, IDENTITY, &[]).unwrap();
        let mut old = open(&data);
        old.write(&put("old")).unwrap();
        move_store(&data, &aside);
        Wal::create(&data, IDENTITY, &put("new")).unwrap();
        let before = files(&data);

        let refused = churn(&mut old);
        assert!(matches!(refused, Err(StoreError::LostDirectory { .. })), "{refused:?}");
        assert!(matches!(old.write(&put("later")), Err(StoreError::PreviousWriteFailed)));
        drop(old);
        assert!(files(&data) == before);
        assert_eq!(open(&aside).cell(CellId(0)), Ok(Some("old".to_owned())));
    }
}

#[test]
fn a_deleted_store_acknowledges_nothing() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("data");
    Wal::create(&data, IDENTITY, &[]).unwrap();
    let mut store = open(&data);
    fs::remove_dir_all(&data).unwrap();
    assert!(matches!(store.write(&put("lost")), Err(StoreError::LostDirectory { .. })));
}

/// Puts a copy in the place of a file, or deletes it.
const TOOLS: [fn(&Path); 2] = [
    |file| {
        let copy = file.with_extension("copy");
        fs::copy(file, &copy).and_then(|_| fs::rename(copy, file)).unwrap();
    },
    |file| fs::remove_file(file).unwrap(),
];

#[test]
fn a_segment_that_has_lost_its_name_is_written_anew() {
    for tool in TOOLS {
        let directory = tempfile::tempdir().unwrap();
        Wal::create(directory.path(), IDENTITY, &put("old")).unwrap();
        let mut store = open(directory.path());
        let file = directory.path().join("000000000001.log");
        let before = fs::read(&file).unwrap();
        tool(&file);
        store.write(&put("new")).unwrap();
        assert!(fs::read(&file).unwrap() != before);
        drop(store);
        assert_eq!(open(directory.path()).cell(CellId(0)), Ok(Some("new".to_owned())));
    }
}

#[test]
fn a_store_stays_in_its_directory_when_a_link_changes() {
    let root = tempfile::tempdir().unwrap();
    let [first, second, link] = ["first", "second", "link"].map(|name| root.path().join(name));
    [&first, &second].into_iter().for_each(|path| Wal::create(path, IDENTITY, &[]).unwrap());
    symlink(&first, &link).unwrap();
    let mut store = open(&link);
    fs::remove_file(&link).unwrap();
    symlink(&second, &link).unwrap();
    let before = files(&second);

    churn(&mut store).unwrap();
    drop(store);
    assert!(files(&second) == before);
    let last = Wal::open(&first, IDENTITY).unwrap().last_entry(LogId(1)).unwrap();
    assert_eq!(last.map(|(index, _)| index), Some(6));
}

#[test]
fn a_new_store_is_private() {
    let root = tempfile::tempdir().unwrap();
    let new = root.path().join("parent/new");
    let existing = root.path().join("existing");
    fs::create_dir(&existing).unwrap();
    fs::set_permissions(&existing, Permissions::from_mode(0o755)).unwrap();
    let owners = [rustix::process::geteuid().as_raw(), give_away([existing.clone()])];
    for (path, owner) in [&new, &existing].into_iter().zip(owners) {
        Wal::create(path, IDENTITY, &[]).unwrap();
        churn(&mut open(path)).unwrap();
        assert_files(path, owner, 0o600);
    }
    assert_eq!([mode(&new), mode(&existing)], [0o700, 0o755]);
}

#[test]
fn new_files_get_the_permissions_of_their_store() {
    for create in FORMATS {
        let directory = tempfile::tempdir().unwrap();
        create(directory.path(), IDENTITY, &[]).unwrap();
        let owner = share_with_group(directory.path());
        // This migrates the database.
        let mut store = open(directory.path());
        churn(&mut store).unwrap();
        drop(store);
        assert_files(directory.path(), owner, 0o640);
    }
}

#[test]
fn a_store_below_the_directory_of_a_user_is_that_users() {
    let home = tempfile::tempdir().unwrap();
    let user = give_away([home.path().to_owned()]);
    let me = rustix::process::geteuid().as_raw();
    for (name, home_mode, owner) in [("private", 0o700, user), ("shared", 0o777, me)] {
        fs::set_permissions(home.path(), Permissions::from_mode(home_mode)).unwrap();
        let data = home.path().join(name);
        Wal::create(&data, IDENTITY, &[]).unwrap();
        assert_eq!(data.metadata().unwrap().uid(), owner);
        assert_files(&data, owner, 0o600);
    }
}
