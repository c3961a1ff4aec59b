mod crashes;
mod damage;
mod groups;
mod names;
mod pages;
mod resources;
mod simulated;

use super::*;
use crate::driver::runtime::Rng;
use crate::durable::Image;
use crate::id::{ClusterId, NodeId};
use crate::wire;
use simulated::Simulated;

const IDENTITY: Identity = Identity { cluster: ClusterId(1), node: NodeId(2) };
/// Sizes so small that a segment holds only about four batches.
const SMALL: Sizes = Sizes { file_bytes: 400, extent_bytes: 250, reserve_bytes: 100 };

type Disk = WalStore<String, String>;
type Batch = Vec<Record<String, String>>;
type Files = BTreeMap<String, Vec<u8>>;
/// The cells, and the entries with their logs and indices.
type Content = (Vec<Option<String>>, Vec<(u8, u64, String)>);

fn create(sizes: Sizes) -> Simulated {
    let volume = Simulated::default();
    installation::create::<(), ()>(volume.boxed(), sizes, IDENTITY, &[]).unwrap();
    volume.after_kill()
}

fn open(volume: &Simulated) -> Result<Disk, StoreError> {
    Disk::recover(volume.boxed(), SMALL, Mode::Write(IDENTITY))
}

fn put(cell: u8, value: &str) -> Record<String, String> {
    Record::Put { cell: CellId(cell), value: value.to_owned() }
}

fn append(log: u8, indices: RangeInclusive<u64>, text: &str) -> Record<String, String> {
    let (log, index) = (LogId(log), *indices.start());
    Record::Append { log, index, entries: indices.map(|index| format!("{text} {index}")).collect() }
}

/// The batches that a Raft node might write: elections, a log conflict, two snapshots, and an abandoned
/// snapshot.
fn history() -> Vec<Batch> {
    let truncate = |log, from| Record::Truncate { log: LogId(log), from };
    let discard = |upto| Record::Discard { log: LogId(0), upto };
    let chunk = "chunk".repeat(30);
    vec![
        vec![put(0, "identity"), put(1, "term 1")],
        vec![append(0, 1..=3, "first")],
        vec![append(0, 4..=6, "lost")],
        vec![put(1, "term 2"), truncate(0, 5), append(0, 5..=7, "second")],
        vec![truncate(1, 0), append(1, 1..=1, &chunk), append(0, 8..=8, "second")],
        vec![append(1, 2..=3, &chunk)],
        vec![append(1, 4..=4, "end"), put(3, "snapshot in 1"), discard(6)],
        vec![
            append(0, 9..=11, "second"),
            append(3, 1..=1, "other"),
            append(0, 12..=14, "second"),
            put(2, "receiving"),
        ],
        vec![append(2, 1..=1, "abandoned")],
        vec![truncate(2, 0), append(2, 1..=2, &chunk), Record::Remove { cell: CellId(2) }],
        vec![append(0, 15..=20, "second")],
        vec![append(2, 3..=3, "end"), put(3, "snapshot in 2"), discard(12), truncate(1, 0)],
        vec![append(0, 21..=22, "second")],
        vec![put(1, "term 3")],
        vec![append(0, 23..=23, "third")],
    ]
}

fn content(stored: &impl DurableState<String, String>) -> Result<Content, RecoverError> {
    let mut entries = Vec::new();
    for log in 0..4 {
        stored.entries(LogId(log), 0, &mut |index, entry| {
            entries.push((log, index, entry));
            true
        })?;
    }
    Ok(((0..4).map(|cell| stored.cell(CellId(cell))).collect::<Result<_, _>>()?, entries))
}

/// The expected content of the store after each prefix of `history()`.
fn contents() -> Vec<Content> {
    let mut image = Image::default();
    let apply = |batch: Batch| {
        batch.into_iter().for_each(|record| image.apply(record).unwrap());
        content(&image).unwrap()
    };
    [Vec::new()].into_iter().chain(history()).map(apply).collect()
}

/// The files after a clean shutdown, with this many batches of the history.
fn written(batches: usize) -> Files {
    let volume = create(SMALL);
    let mut store = open(&volume).unwrap();
    history().iter().take(batches).for_each(|batch| store.write(batch).unwrap());
    drop(store);
    volume.files()
}

#[cfg(feature = "testing")]
#[test]
fn the_store_conforms_with_small_files() {
    let volume = core::cell::RefCell::new(Simulated::default());
    let reopen = || open(&volume.borrow()).unwrap();
    let create = || {
        volume.replace(create(SMALL));
        reopen()
    };
    crate::testing::check_store(create, |store| {
        drop(store);
        reopen()
    });
}

#[test]
fn a_plain_node_writes_the_bytes_of_the_pinned_directory() {
    let mut pinned = crashes::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/format-3"));
    let (volume, salt) = (Simulated::default(), open(&Simulated::of(pinned.clone())).unwrap().wal.head.salt);
    let file = volume.open(head::NAME, volume::Access::Create).unwrap();
    let mut head = Head::create(file, IDENTITY, Format::Plain).unwrap();
    head.salt = salt;
    let mut wal =
        installation::begin(volume.boxed(), head, SMALL, Catalog::plain(index::Index::default())).unwrap();
    [Vec::new()].iter().chain(&history()).for_each(|batch| wal.write(batch, true).unwrap());
    let mut written = volume.files();
    for files in [&mut pinned, &mut written] {
        files.retain(|name, _| FileId::parse(name).is_some());
    }
    assert!(written == pinned, "{:?}", written.keys());
}

#[test]
fn a_value_that_would_not_read_back_is_not_written() {
    /// A type that does not round-trip: because of the skipped variant, `Deposit` is written as variant 1,
    /// which is read back as `Withdraw`.
    #[derive(Serialize, serde::Deserialize)]
    enum Command {
        #[serde(skip)]
        _Local,
        Deposit(u32),
        Withdraw(u32),
    }
    let (volume, cell, bad) = (create(SMALL), CellId(0), || Some(Command::Deposit(100)));
    let before = volume.files();
    for record in [Record::Put { cell, value: bad() }, Record::append(LogId(1), 1, bad())] {
        let mut store = WalStore::recover(volume.boxed(), SMALL, Mode::Write(IDENTITY)).unwrap();
        let error = store.write(&[Record::append(LogId(2), 1, None), record]).unwrap_err();
        assert!(matches!(error, StoreError::Encode(wire::EncodeError::Unreadable)), "{error}");
        assert!(volume.files() == before);
    }
}
