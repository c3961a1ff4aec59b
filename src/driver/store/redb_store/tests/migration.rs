//! Power cuts during a migration. `tests/data/compat` migrates stores that the old release wrote.

use super::power::cut_everywhere;
use super::*;
use crate::driver::store::redb_store::last_batch;
use crate::durable::Recover;
use crate::raft::{Cell, Config, Entry, HARD_STATE, LOG, Member, Raft, Term};

type RaftStore = RedbStore<Cell, Entry<u64>>;

/// Writes term 5 with a vote for node 3, and the commands 1 to 300.
fn write_format_1(directory: &Path) {
    #[derive(Serialize)]
    enum Old {
        Identity(Identity),
        HardState(u64, Option<u64>),
    }
    let records = [
        Record::Put { cell: CellId(0), value: Old::Identity(IDENTITY) },
        Record::Put { cell: HARD_STATE, value: Old::HardState(5, Some(3)) },
        Record::Append {
            log: LOG,
            index: 1,
            entries: (1..=300_u64).map(|command| (4_u64, Some(command))).collect(),
        },
    ];
    OldStore::create(directory, IDENTITY, &records);
    fs::remove_file(directory.join(last_batch::FILE)).unwrap();
    let database = Database::open(directory.join(FILE)).unwrap();
    let write = database.begin_write().unwrap();
    write.open_table(META).unwrap().insert("format", 1).unwrap();
    write.open_table(META).unwrap().remove(BATCH).unwrap();
    write.commit().unwrap();
}

/// Migrates the store, and checks that each command was converted exactly once.
fn migrate(store: &mut RaftStore) {
    let member =
        Member { me: IDENTITY.node, config: Config::new(IDENTITY.cluster, [1, 2, 3].map(NodeId)).into() };
    store.migrate_raft_with(&member, |command: u64| Some(command + 1000)).unwrap();
    assert_eq!(store.cell(HARD_STATE), Ok(Some(Cell::HardState { term: Term(5), vote: Some(NodeId(3)) })));
    let entries = store.read_entries(LOG, 1, usize::MAX).unwrap();
    assert!(entries.iter().all(|entry| entry.term == Term(4)));
    assert!(entries.iter().filter_map(Entry::command).copied().eq(1001..=1300));
    Raft::recover(member, store, 0).unwrap();
}

#[test]
fn a_migration_survives_a_power_cut_at_any_point() {
    let directory = tempfile::tempdir().unwrap();
    write_format_1(directory.path());
    let disk = Memory::copy(directory.path());
    let durable = disk.bytes();
    migrate(&mut disk.open_as().unwrap());
    let mut seen = [false; 2];
    let check = |mut store: RaftStore, complete: bool| {
        assert!(!(complete && store.has_format_1()));
        seen[usize::from(store.has_format_1())] = true;
        migrate(&mut store);
    };
    cut_everywhere(durable, &disk.take_changes(), &mut Vec::new(), &mut Rng::seeded(1), check);
    assert_eq!(seen, [true; 2]);
}

#[test]
fn an_unfinished_file_of_the_last_batch_is_written_again() {
    for length in [0, 100, 8192] {
        let directory = tempfile::tempdir().unwrap();
        write_format_1(directory.path());
        fs::write(directory.path().join(last_batch::FILE), vec![0; length]).unwrap();
        migrate(&mut RaftStore::open(directory.path(), IDENTITY).unwrap());
    }
}

#[test]
fn a_migrated_store_detects_lost_and_outdated_files() {
    let directory = tempfile::tempdir().unwrap();
    let (database, second) = (directory.path().join(FILE), directory.path().join(last_batch::FILE));
    write_format_1(directory.path());
    let old = fs::read(&database).unwrap();
    migrate(&mut RaftStore::open(directory.path(), IDENTITY).unwrap());
    let number = fs::read(&second).unwrap();
    fs::remove_file(&second).unwrap();
    assert!(matches!(open(directory.path()), Err(StoreError::Incomplete { .. })));
    fs::write(second, number).unwrap();
    fs::write(database, old).unwrap();
    assert!(matches!(open(directory.path()), Err(StoreError::LostBatch { found: 0, acknowledged: 1, .. })));
}
