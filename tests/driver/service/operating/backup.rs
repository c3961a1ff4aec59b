//! Backups, restores, and recovery from one disk.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use quorate::driver::service::{BackupError, BackupInfo, Restored, Served, Service, Setup, Stage};
use quorate::driver::{MemoryStore, StartError, StoreError};
use quorate::id::ClusterId;
use quorate::raft::{Index, Status};
use quorate::replicated::{Cause, Error, Halt, StateMachine};

use super::{Host, NEW, OLD, Shelf, put, read, stop, three};
use crate::loopback::eventually;

const PINNED: &[u8] = include_bytes!("../../../data/golden/backup-1.bin");

fn restore<S: Served>(setup: &Setup, bytes: &[u8]) -> Result<Restored, BackupError> {
    setup.restore_with::<S>(bytes, &mut MemoryStore::new(), |_, _| {})
}

fn files(directory: &Path) -> BTreeMap<std::path::PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

#[test]
fn a_backup_founds_a_cluster_that_others_join() {
    let (hosts, old) = three();
    eventually("the version is set", || read(&old[0]).version == 1);
    let session = old[0].open_session().wait().unwrap();
    let command = session.command();
    old[0].write_once(command.number(), (0, None)).wait().unwrap();
    let acknowledged = (1..5).map(|key| put(&old[0], key, 600_000)).max().unwrap();
    let (file, before, mut reports) = (hosts[1].path("backup"), read(&old[0]), 0);
    let info = old[1].backup(&file, |_, _| {
        reports += 1;
        // Writes go on, and do not enter the backup.
        put(&old[1], 100 + reports, 1);
        assert!(matches!(old[1].backup_to(Vec::new(), |_, _| {}), Err(BackupError::InProgress)));
    });
    let info = info.unwrap();
    assert!(
        reports > 2 && info.last.index >= acknowledged && info.bytes == fs::metadata(&file).unwrap().len()
    );
    assert_eq!(BackupInfo::verify(fs::File::open(&file).unwrap()).unwrap(), info);
    assert!(matches!(old[1].backup(&file, |_, _| {}), Err(BackupError::Exists { .. })));
    assert_eq!(fs::read_dir(hosts[1].files.path()).unwrap().count(), 2, "no temporary file stays");

    let [founder, other] = [1, 2].map(|id| Host::new(NEW, id));
    let restored = founder.setup(&[]).restore::<Shelf>(&file, founder.data(), |_, _| {}).unwrap();
    assert!(restored.last == info.last && restored.jump() > 1 << 40);
    assert!(restored.to_string().contains("may be lost") && restored.to_string().contains("Stop all nodes"));
    let first = founder.start(founder.setup(&[]));
    let second = other.join(&first, &other.address());
    let expected = Shelf { revision: before.revision + restored.jump(), ..before };
    assert!(read(&first) == expected && read(&second) == expected);
    assert!(put(&second, 0, 1) > restored.index);
    assert_eq!(
        first.write_once(command.number(), (0, None)).wait(),
        Err(Error::Unknown(Cause::SessionExpired))
    );
    eventually("both vote", || first.members().iter().all(|member| member.status == Status::Voter));
    stop(&first);
    assert_eq!(read(&founder.start(founder.setup(&[]))).revision, expected.revision + 1, "it is told once");

    let again = restore::<Shelf>(&Host::new(ClusterId(3), 1).setup(&[]), &fs::read(file).unwrap()).unwrap();
    assert!(again.index > second.health().commit, "a second restore repeats no index");
}

#[test]
fn a_node_without_a_majority_writes_no_backup() {
    let (hosts, nodes) = three();
    nodes.iter().for_each(stop);
    let mut setup = hosts[0].setup(&hosts);
    setup.config.request_timeout = setup.config.retry_interval;
    let result = hosts[0].start(setup).backup(hosts[0].path("backup"), |_, _| {});
    assert!(matches!(result, Err(BackupError::Request(_))), "{result:?}");
    assert_eq!(fs::read_dir(hosts[0].files.path()).unwrap().count(), 1);
}

#[test]
fn one_disk_founds_a_cluster_that_rejects_the_old_nodes() {
    let (hosts, old) = three();
    (0..20).for_each(|key| _ = put(&old[0], key, 1000));
    eventually("a snapshot", || old[0].health().status.snapshot > Index(0));
    let session = old[0].open_session().wait().unwrap();
    let command = session.command();
    (0..2).for_each(|_| _ = old[0].write_once(command.number(), (0, None)).wait().unwrap());
    // A node may reply ahead of its own disk. Without the third node, no write commits before the survivor has stored it.
    stop(&old[2]);
    put(&old[0], 20, 1);
    let before = read(&old[0]);
    let [survivor, ..] = &hosts;
    // The new cluster reuses the id and the address of the survivor.
    let founder = Host { listener: survivor.listener.try_clone().unwrap(), ..Host::new(NEW, 1) };
    let mut stages = Vec::new();
    let mut recover =
        || founder.setup(&[]).recover::<Shelf>(survivor.data(), founder.data(), |it, _| stages.push(it));
    assert!(matches!(recover(), Err(BackupError::Store(StoreError::Locked { .. }))));
    stop(&old[0]);
    let _third = hosts[2].start(hosts[2].setup(&hosts));
    let disk = files(&survivor.data());
    let restored = recover().unwrap();
    assert!(matches!(recover(), Err(BackupError::Store(StoreError::Exists { .. }))));
    assert!(
        files(&survivor.data()) == disk
            && stages.contains(&Stage::Reading)
            && stages.contains(&Stage::Writing)
    );
    assert!(restored.to_string().contains("Unacknowledged ones may have taken effect"));
    let node = founder.start(founder.setup(&[]));
    put(&old[1], 77, 1);
    eventually("old nodes are rejected", || node.metrics().rejected_identity > 0);
    let after = read(&node);
    assert_eq!((after.values, after.revision), (before.values, before.revision + restored.jump()));
}

#[test]
fn a_disk_without_entries_recovers_nothing() {
    let (host, founder) = (Host::new(OLD, 1), Host::new(NEW, 1));
    stop(&host.create(host.setup(&[]).joining()));
    let result = founder.setup(&[]).recover::<Shelf>(host.data(), founder.data(), |_, _| {});
    assert!(matches!(result, Err(BackupError::Empty)) && !founder.data().exists(), "{result:?}");
}

#[test]
fn the_format_is_pinned() {
    let host = Host::new(NEW, 1);
    let mut store = MemoryStore::new();
    let restored = host.setup(&[]).restore_with::<Shelf>(PINNED, &mut store, |_, _| {}).unwrap();
    let node = host.setup(&[]).start_with::<Shelf>(store.reopen()).unwrap();
    let values = [(1, "x".to_owned()), (2, "xx".to_owned())].into();
    assert_eq!(read(&node), Shelf { values, revision: 2 + restored.jump(), version: 1, label: 0 });
    let info = BackupInfo::verify(PINNED).unwrap();
    assert_eq!((info.source.cluster, &*info.application, info.version), (OLD, "shelf", 1));
    let again = host.setup(&[]).restore_with::<Shelf>(PINNED, &mut store, |_, _| {});
    assert!(matches!(again, Err(BackupError::Setup(error)) if error.field == "store"));
}

#[test]
fn every_cut_and_every_damaged_byte_is_refused() {
    let setup = Host::new(NEW, 1).setup(&[]);
    for at in 0..PINNED.len() {
        assert!(matches!(restore::<Shelf>(&setup, &PINNED[..at]), Err(BackupError::Truncated)), "{at}");
        for bit in 0..8 {
            let mut bytes = PINNED.to_vec();
            bytes[at] ^= 1 << bit;
            match (at, restore::<Shelf>(&setup, &bytes)) {
                (..8, Err(BackupError::NotABackup)) | (8..12, Err(BackupError::UnknownFormat { .. })) => {}
                (12.., Err(BackupError::Damaged { offset, .. })) if offset <= at as u64 => {}
                // A length that points beyond the end.
                (12.., Err(BackupError::Truncated)) => {}
                other => panic!("{other:?}"),
            }
        }
    }
    assert!(matches!(restore::<Shelf>(&setup, &[PINNED, &[0]].concat()), Err(BackupError::Damaged { .. })));
}

/// Has other parts than a shelf, and perhaps its name.
#[derive(Default)]
pub(super) struct Other<const IS_NAMESAKE: bool>;

impl<const IS_NAMESAKE: bool> StateMachine for Other<IS_NAMESAKE> {
    type Command = ();
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = [(); 0];
    const VERSION: u32 = 1;
    const APPLICATION: &'static str = if IS_NAMESAKE { "shelf" } else { "" };

    fn apply(&mut self, _: Index, (): ()) {}
    fn query(&self, (): ()) {}
    fn snapshot(&self) -> [(); 0] {
        []
    }
    fn restore(&mut self, (): ()) {}
}

#[test]
fn another_application_or_release_refuses_the_state() {
    let mut setup = Host::new(NEW, 1).setup(&[]);
    assert!(matches!(restore::<Other<false>>(&setup, PINNED), Err(BackupError::OtherApplication { .. })));
    let unreadable = restore::<Other<true>>(&setup, PINNED);
    assert!(matches!(unreadable, Err(BackupError::Incompatible(Halt::UnreadableSnapshot(_)))));
    let host = Host::new(OLD, 1);
    let node = host.create(host.setup(&[]));
    let index = put(&node, 1, 1);
    stop(&node);
    let result = setup.recover::<Other<true>>(host.data(), host.path("new"), |_, _| {});
    assert!(matches!(result, Err(BackupError::Incompatible(halt)) if halt == Halt::UnreadableCommand(index)));
    setup.config.max_version = 0;
    assert!(matches!(
        restore::<Shelf>(&setup, PINNED),
        Err(BackupError::Incompatible(Halt::UnsupportedVersion(1)))
    ));
}

#[test]
fn only_one_node_of_a_new_cluster_is_restored() {
    let host = Host::new(NEW, 1);
    for (setup, field) in [
        (Host::new(OLD, 1).setup(&[]), "cluster"),
        (host.setup(&[Host::new(NEW, 2)]), "nodes"),
        (host.setup(&[]).joining(), "nodes"),
    ] {
        assert!(
            matches!(restore::<Shelf>(&setup, PINNED), Err(BackupError::Setup(error)) if error.field == field)
        );
    }
}

#[test]
fn an_interrupted_restore_never_starts() {
    let host = Host::new(NEW, 1);
    // The writes are the first records, the only chunk, and the last records.
    for (write, changes) in [(1, 2), (2, 1), (3, 4)] {
        for durable in usize::from(write == 1)..changes {
            let mut store = MemoryStore::new();
            store.fail_write(write, durable);
            let result = host.setup(&[]).restore_with::<Shelf>(PINNED, &mut store, |_, _| {});
            assert!(matches!(result, Err(BackupError::Store(StoreError::Injected))), "{result:?}");
            let error = host.setup(&[]).start_with::<Shelf>(store.reopen()).unwrap_err();
            assert!(
                matches!(error, StartError::Recover(_)) && error.to_string().contains("restore again"),
                "{error}"
            );
        }
    }
}

#[cfg(all(feature = "commit", feature = "saga"))]
mod other_machines {
    use std::sync::Arc;
    use std::time::Duration;

    use quorate::commit::{self, Coordinator, Mode, coordinator};
    use quorate::driver::WalStore;
    use quorate::durable::{Identity, Record};
    use quorate::id::{CellId, LogId, NodeId, RequestId};
    use quorate::on_raft::{Member, OnRaft};
    use quorate::replicated::Data;
    use quorate::testing::{Cluster, Testable};
    use quorate::{raft, saga};

    use super::{BackupError, Host, NEW, OLD, Shelf};

    const ME: NodeId = NodeId(1);
    const GROUP: NodeId = NodeId(100);
    const PEER: NodeId = NodeId(8);

    fn assert_refused<M: Testable<Cell: Data, Entry: Data>>(config: M::Config, requests: Vec<M::Request>) {
        let mut cluster = Cluster::<M>::new(1);
        cluster.add(ME, config);
        cluster.advance(Duration::from_secs(1));
        requests.into_iter().for_each(|request| cluster.request(ME, request));
        let disk = cluster.disk(ME);
        let cells =
            (0..8).map(CellId).filter_map(|cell| Some(Record::Put { cell, value: disk.get(cell)?.clone() }));
        let entries = (0..3)
            .map(LogId)
            .flat_map(|log| disk.log(log).map(move |(at, it)| Record::append(log, at, it.clone())));
        let host = Host::new(NEW, 1);
        let records: Vec<_> = cells.chain(entries).collect();
        WalStore::create(&host.path("old"), Identity { cluster: OLD, node: ME }, &records).unwrap();
        let result = host.setup(&[]).recover::<Shelf>(host.path("old"), host.data(), |_, _| {});
        assert!(matches!(result, Err(BackupError::NotAService)) && !host.data().exists(), "{result:?}");
    }

    /// With `is_compacted`, a snapshot replaces every entry.
    fn on_raft<F>(machine: F, is_compacted: bool) -> Member<F> {
        let mut config = raft::Config::new(OLD, [ME]);
        config.trailing_entries = 0;
        let mut member = Member::new(raft::Member { me: ME, config: Arc::new(config) }, GROUP, machine);
        member.compact_after_bytes = if is_compacted { 0 } else { u64::MAX };
        member
    }

    #[test]
    fn coordinators_and_orchestrators_are_not_restored() {
        let coordinator = |me| commit::Member { me, config: commit::Config::new(OLD, [me, PEER]).into() };
        let begin = || {
            vec![coordinator::Request::Begin {
                id: RequestId(1),
                mode: Mode::PresumedCommit,
                branches: vec![(PEER, 1)],
            }]
        };
        assert_refused::<Coordinator<u8>>(coordinator(ME), begin());
        for is_compacted in [false, true] {
            assert_refused::<OnRaft<Coordinator<u8>>>(on_raft(coordinator(GROUP), is_compacted), begin());
            let orchestrator = saga::Member { me: GROUP, config: saga::Config::new(OLD, []).into() };
            assert_refused::<OnRaft<saga::Orchestrator<u8>>>(on_raft(orchestrator, is_compacted), Vec::new());
        }
    }
}

/// A sum whose `apply` is not deterministic: the replicas run different values of `STEP`.
#[derive(Default)]
struct Sum<const STEP: u64>(u64);

impl<const STEP: u64> StateMachine for Sum<STEP> {
    type Command = ();
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = [u64; 1];

    fn apply(&mut self, _: Index, (): ()) {
        self.0 += STEP;
    }
    fn query(&self, (): ()) {}
    fn snapshot(&self) -> [u64; 1] {
        [self.0]
    }
    fn restore(&mut self, sum: u64) {
        self.0 = sum;
    }
    fn digest(&self) -> Option<u64> {
        Some(self.0)
    }
}

/// Whether `node` knows that it has diverged. It must then refuse a backup, and leave no file.
fn refuses_as_diverged<S: Served>(node: &Service<S>, file: &Path) -> bool {
    let Some(index) = node.health().status.diverged else { return false };
    let result = node.backup(file, |_, _| {});
    // During an election the node cannot confirm any state.
    if matches!(result, Err(BackupError::Request(_))) {
        return false;
    }
    assert!(matches!(result, Err(BackupError::Diverged { since, .. }) if since == index), "{result:?}");
    assert!(!file.exists());
    true
}

#[test]
fn a_replica_that_has_diverged_writes_no_backup() {
    let hosts = [1, 3].map(|id| Host::new(OLD, id));
    hosts.iter().for_each(|host| host.setup(&hosts).create(host.data()).unwrap());
    let first = hosts[0].setup(&hosts).start::<Sum<1>>(hosts[0].data()).unwrap();
    let second = hosts[1].setup(&hosts).start::<Sum<2>>(hosts[1].data()).unwrap();
    let file = hosts[0].path("backup");
    eventually("the follower refuses", || {
        first.write(()).wait().is_ok()
            && (refuses_as_diverged(&first, &file) || refuses_as_diverged(&second, &file))
    });
    first.shutdown();
    second.shutdown();
    first.join().and_then(|()| second.join()).unwrap();
}

#[test]
fn a_divergence_found_during_a_backup_leaves_no_file() {
    let hosts = [1, 3].map(|id| Host::new(OLD, id));
    hosts.iter().for_each(|host| host.setup(&hosts).create(host.data()).unwrap());
    let first = hosts[0].setup(&hosts).start::<Sum<1>>(hosts[0].data()).unwrap();
    let second = hosts[1].setup(&hosts).start::<Sum<2>>(hosts[1].data()).unwrap();
    let file = hosts[0].path("backup");
    // The second replica must follow, since only a follower compares digests.
    let until_known = |_, _| {
        eventually("the follower knows", || {
            _ = second.transfer_leadership(first.health().node).wait();
            first.write(()).wait().is_ok() && second.health().status.diverged.is_some()
        });
    };
    eventually("the backup is refused", || match second.backup(&file, until_known) {
        Err(BackupError::Request(_)) => false,
        Err(BackupError::Diverged { .. }) => true,
        other => panic!("{other:?}"),
    });
    assert!(!file.exists());
    first.shutdown();
    second.shutdown();
    first.join().and_then(|()| second.join()).unwrap();
}
