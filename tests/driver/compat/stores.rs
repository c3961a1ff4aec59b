//! Clusters continue from the stores of released commits.
//!
//! - `raft`: node 1 led term 1, and committed 10, 20 and 30. Node 3 lacks the last command.
//! - `commit` and `on-raft`: a transfer of 50 is committed, but no participant has received the decision. A transfer
//!   of 7 has only the vote of the first participant.

use std::path::PathBuf;
use std::process::Command;
use std::sync::MutexGuard;
use std::time::Duration;

use quorate::commit::{self, Coordinator, Participant, participant};
use quorate::commit_on_raft::{CoordinatorOnRaft, ParticipantGroupClient};
use quorate::driver::{RedbStore, StoreError, StoreReader, WalStore};
use quorate::durable::{DurableState, Identity, Image, Record, Recover};
use quorate::either::{self, Either};
use quorate::id::{CellId, ClusterId, LogId, NodeId};
use quorate::machine::Machine;
use quorate::on_raft;
use quorate::raft::{self, Cell, Entry, Raft, Term};
use quorate::replicated::Data;
use quorate::testing::{Cluster, Node};
use tempfile::TempDir;

const RELEASES: [&str; 2] = ["4653545", "959a843b"];
const CLUSTER: ClusterId = ClusterId(1);
const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const SETTLE: Duration = Duration::from_secs(20);

struct Fixture {
    directory: TempDir,
    _exclusive: MutexGuard<'static, ()>,
}

impl Fixture {
    fn unpack(release: &str) -> Self {
        let fixture = Self { directory: tempfile::tempdir().unwrap(), _exclusive: crate::exclusive() };
        let archive = format!("{}/../data/compat/{release}/library.tar.gz", env!("CARGO_MANIFEST_DIR"));
        assert!(
            Command::new("tar")
                .args(["-xzf", &archive])
                .current_dir(&fixture.directory)
                .status()
                .unwrap()
                .success()
        );
        fixture
    }

    fn path(&self, name: &str, node: NodeId) -> PathBuf {
        self.directory.path().join(format!("{name}-{}", node.0))
    }

    /// Opens the store, and migrates it if that needs no conversion.
    fn open<V: Data, E: Data>(&self, name: &str, node: NodeId) -> WalStore<V, E> {
        WalStore::open(&self.path(name, node), Identity { cluster: CLUSTER, node }).unwrap()
    }

    fn migrate<V: Data, E: Data>(
        &self,
        name: &str,
        node: NodeId,
        convert: impl FnOnce(&mut RedbStore<V, E>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        WalStore::migrate(&self.path(name, node), Identity { cluster: CLUSTER, node }, convert)
    }
}

fn image<V: Clone, E: Clone>(store: &impl DurableState<V, E>) -> Image<V, E> {
    let mut image = Image::default();
    for (cell, log) in (0..16).map(|id| (CellId(id), LogId(id))) {
        if let Some(value) = store.cell(cell).unwrap() {
            image.apply(Record::Put { cell, value }).unwrap();
        }
        store
            .entries(log, 0, &mut |index, entry| image.apply(Record::append(log, index, entry)).is_ok())
            .unwrap();
    }
    image
}

fn member(me: NodeId, voters: &[NodeId]) -> raft::Member {
    raft::Member { me, config: raft::Config::new(CLUSTER, voters.iter().copied()).into() }
}

fn commit_member(me: NodeId, nodes: [u64; 3]) -> commit::Member {
    commit::Member { me, config: commit::Config::new(CLUSTER, nodes.map(NodeId)).into() }
}

#[test]
fn raft_continues_and_rejects_an_emptied_disk() {
    for release in RELEASES {
        let (fixture, mut cluster) = (Fixture::unpack(release), Cluster::<Raft<u64>>::new(1));
        for me in [NodeId(2), NodeId(3)] {
            fixture
                .migrate::<Cell, Entry<u64>>("raft", me, |old| old.migrate_raft(&member(me, &VOTERS)))
                .unwrap();
            let disk = image(&fixture.open("raft", me));
            assert_eq!(
                disk.get(raft::HARD_STATE),
                Some(&Cell::HardState { term: Term(1), vote: Some(NodeId(1)) })
            );
            cluster.add_node(Node::with_disk(me, member(me, &VOTERS), disk, 0));
        }
        cluster.add(NodeId(1), member(NodeId(1), &VOTERS));
        cluster.advance(SETTLE);
        let mut committed = Vec::<u64>::new();
        for notice in cluster.take_notices(NodeId(3)) {
            if let raft::Notice::Committed { entries, .. } = notice {
                committed.extend(entries.iter().filter_map(Entry::command));
            }
        }
        assert_eq!(committed, [10, 20, 30], "{release}");
        cluster.expect_notice(NodeId(1), |notice| matches!(notice, raft::Notice::NotRegistered { .. }));
    }
}

/// Checks the notices of the first participant.
fn assert_transfers_end<N>(notices: Vec<either::Notice<N, participant::Notice<i64>>>) {
    let (mut committed, mut aborted) = (Vec::new(), 0);
    for notice in notices {
        match notice {
            either::Notice::Right(participant::Notice::Commit { work, .. }) => committed.push(work),
            either::Notice::Right(participant::Notice::Abort { .. }) => aborted += 1,
            _ => {}
        }
    }
    assert_eq!((committed, aborted), (vec![-50], 1));
}

#[test]
fn transactions_in_progress_end() {
    for release in RELEASES {
        let fixture = Fixture::unpack(release);
        let mut cluster = Cluster::<Either<Coordinator<i64>, Participant<i64>>>::new(1);
        for (me, side) in VOTERS.into_iter().zip([Either::Left, Either::Right, Either::Right]) {
            let disk = image(&fixture.open("commit", me));
            cluster.add_node(Node::with_disk(me, side(commit_member(me, [1, 2, 3])), disk, 0));
        }
        cluster.advance(SETTLE);
        assert_transfers_end(cluster.take_notices(NodeId(2)));
    }
}

#[test]
fn transactions_on_raft_end_without_the_old_leader() {
    type Side = Either<CoordinatorOnRaft<i64>, ParticipantGroupClient<i64>>;
    type Cells = <Side as Machine>::Cell;
    type Entries = <Side as Machine>::Entry;
    for release in RELEASES {
        let (fixture, machine_id, nodes) = (Fixture::unpack(release), NodeId(9), [4, 5, 9]);
        let mut cluster = Cluster::<Side>::new(1);
        for me in (2..=5).map(NodeId) {
            let config = if VOTERS.contains(&me) {
                let raft = member(me, &VOTERS);
                let migrated = fixture.migrate::<Cells, Entries>("on-raft", me, |old| {
                    assert_eq!(old.migrate_raft(&raft).is_err(), release == RELEASES[0], "the wrong method");
                    old.migrate_on_raft::<Coordinator<i64>>(&raft)
                });
                migrated.unwrap();
                Either::Left(on_raft::Member::new(raft, machine_id, commit_member(machine_id, nodes)))
            } else {
                Either::Right((
                    commit_member(me, nodes),
                    on_raft::Group { machine_id, replicas: VOTERS.to_vec().into() },
                ))
            };
            cluster.add_node(Node::with_disk(me, config, image(&fixture.open("on-raft", me)), 0));
        }
        cluster.advance(SETTLE);
        assert_transfers_end(cluster.take_notices(NodeId(4)));
    }
}

#[test]
fn a_mistake_in_a_migration_can_be_corrected() {
    let (fixture, me) = (Fixture::unpack(RELEASES[0]), NodeId(2));
    let right = member(me, &VOTERS);
    let migrated = fixture.migrate::<Cell, Entry<u64>>("raft", me, |old| {
        let error = Raft::recover(right.clone(), old, 0).unwrap_err();
        assert!(error.to_string().contains("call `migrate_raft`"), "{error}");
        let error = old.migrate_raft(&member(me, &[me])).unwrap_err();
        assert!(error.to_string().contains("n1 was a voter"), "{error}");
        assert!(matches!(old.migrate_raft(&member(NodeId(3), &VOTERS)), Err(StoreError::Foreign { .. })));
        old.migrate_raft_with(&right, |command: u64| (command < 30).then_some(0_u64))
    });
    let error = migrated.unwrap_err();
    assert!(error.to_string().contains("entry 4"), "{error}");

    // Earlier releases raised the format with any write, even if the values were not converted.
    let database = redb::Database::open(fixture.path("raft", me).join("quorate.redb")).unwrap();
    let write = database.begin_write().unwrap();
    for (name, value) in [("format", 2), ("batch", 1)] {
        write
            .open_table(redb::TableDefinition::<&str, u64>::new("meta"))
            .unwrap()
            .insert(name, value)
            .unwrap();
    }
    write.commit().unwrap();
    drop(database);

    fixture.migrate::<Cell, Entry<u64>>("raft", me, |old| old.migrate_raft(&right)).unwrap();
    let open = || fixture.open::<Cell, Entry<u64>>("raft", me);
    assert!(image(&open()).log(raft::LOG).filter_map(|(_, entry)| entry.command()).eq(&[10, 20, 30]));
    Raft::recover(right, &open(), 0).unwrap();
}

#[test]
fn raft_migrates_to_the_log_only_with_converted_values() {
    type Wal = WalStore<Cell, Entry<u64>>;
    for release in RELEASES {
        let (fixture, me) = (Fixture::unpack(release), NodeId(2));
        let (path, identity) = (fixture.path("raft", me), Identity { cluster: CLUSTER, node: me });
        let refusal = Wal::open(&path, identity).err().map(|error| error.to_string());
        assert_eq!(
            refusal.is_some_and(|error| error.contains("call `migrate_raft`")),
            release == RELEASES[0]
        );
        Wal::migrate(&path, identity, |old| old.migrate_raft(&member(me, &VOTERS))).unwrap();
        let store = Wal::open(&path, identity).unwrap();
        assert!(image(&store).log(raft::LOG).filter_map(|(_, entry)| entry.command()).eq(&[10, 20, 30]));
        Raft::recover(member(me, &VOTERS), &store, 0).unwrap();
    }
}

#[test]
fn transactions_migrate_to_the_log_whole() {
    type Side = Either<Coordinator<i64>, Participant<i64>>;
    type Stored = Image<<Side as Machine>::Cell, <Side as Machine>::Entry>;
    for release in RELEASES {
        let fixture = Fixture::unpack(release);
        for node in VOTERS {
            let path = fixture.path("commit", node);
            let before: Stored = image(&StoreReader::open(&path).unwrap());
            let after = image(&WalStore::open(&path, Identity { cluster: CLUSTER, node }).unwrap());
            assert!(!before.is_empty() && before == after, "{release}, {node}");
        }
    }
}
