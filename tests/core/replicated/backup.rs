//! Backups, restores and recoveries without the driver.

use std::time::Duration;

use proptest::prelude::*;
use quorate::durable::{DurableState, Image, Record, Recover, RecoverError};
use quorate::id::{CellId, ClusterId, LogId, NodeId, RequestId};
use quorate::raft::{self, Cell, Entry, Index, StoreId};
use quorate::replicated::backup::{
    BackupFault, BackupPermit, BackupStep, BackupVerifier, BackupWriter, NewCluster, Restoration,
    RestorationStep, Restored,
};
use quorate::replicated::{ARCHIVE, Cause, Config, Error, Halt, Member, Notice, Operation, Replica, Request};
use quorate::testing::{Cluster, Node};

use crate::bench::{Bench, ID, Item, List, filled, item, leader_with_every_part};

type Disk = Image<Cell, Entry<Operation>>;

const ME: NodeId = NodeId(1);
const NOW: Duration = Duration::from_secs(1_800_000_000);

fn founder(cluster: u64, voters: &[NodeId]) -> Member {
    Member {
        me: ME,
        config: Config::new(raft::Config::new(ClusterId(cluster), voters.iter().copied())).into(),
    }
}

fn new_cluster() -> NewCluster {
    NewCluster::new(founder(2, &[ME]), &Disk::default(), StoreId(99), NOW, usize::MAX).unwrap()
}

fn read_page(cluster: &mut Cluster<Replica<List>>, node: NodeId, page: u64) -> Option<Vec<u8>> {
    cluster.request(node, Request::ReadPage { id: ID, page });
    cluster.deliver_all();
    match cluster.expect_notice(node, |notice| notice.request().is_some()) {
        Notice::Page { data, .. } => Some(data.to_vec()),
        _ => None,
    }
}

fn request_permit(bench: &mut Bench, node: NodeId) -> Result<BackupPermit, Error> {
    bench.cluster.request(node, Request::Backup { id: ID, unix_time: NOW });
    match bench.answer(node) {
        Notice::BackupReady { permit, .. } => Ok(permit),
        Notice::Failed { error, .. } => Err(error),
        other => panic!("{other:?}"),
    }
}

/// Backs up the follower. `between` runs before each step, and `spoil` changes each page.
fn back_up(
    bench: &mut Bench,
    between: fn(&mut Bench),
    spoil: fn(&mut Vec<u8>),
) -> Result<Vec<u8>, BackupFault> {
    let node = bench.follower;
    let permit = request_permit(bench, node).unwrap();
    let mut writer = BackupWriter::new(bench.cluster.machine(node), permit)?;
    let mut file = Vec::new();
    loop {
        between(bench);
        match writer.next_step(&bench.cluster.machine(node).status())? {
            BackupStep::Write(bytes) => file.extend(bytes),
            BackupStep::ReadPage(page) => {
                let mut page = read_page(&mut bench.cluster, node, page).unwrap();
                spoil(&mut page);
                writer.add_page(page.into());
            }
            BackupStep::Done(summary) => {
                assert_eq!(verify(&file), Ok(summary.checksum));
                return Ok(file);
            }
        }
    }
}

fn verify(file: &[u8]) -> Result<u64, BackupFault> {
    let mut verifier = BackupVerifier::default();
    file.chunks(7).try_for_each(|bytes| verifier.feed(bytes))?;
    verifier.finish().map(|summary| summary.checksum)
}

/// Feeds `file` in pieces. Checks after each record, and after a failure, that no replica starts from the unfinished store.
fn run(
    mut restoration: Restoration<'_, List, impl DurableState<Cell, Entry<Operation>>>,
    file: &[u8],
    piece: usize,
) -> Result<(Restored, Disk), BackupFault> {
    let mut pieces = file.chunks(piece);
    let mut disk = Disk::default();
    loop {
        let step = restoration.next_step().inspect_err(|fault| {
            assert_eq!(restoration.next_step().as_ref(), Err(fault));
            assert!(Replica::<List>::recover(founder(2, &[ME]), &disk, 0).is_err(), "after {fault}");
        });
        match step? {
            RestorationStep::Read => restoration.feed(pieces.next().unwrap_or_default()),
            RestorationStep::Write(records) => {
                for record in records {
                    assert!(
                        disk.is_empty() || Replica::<List>::recover(founder(2, &[ME]), &disk, 0).is_err()
                    );
                    disk.apply(record).unwrap();
                }
            }
            RestorationStep::Report(..) => {}
            RestorationStep::Done(restored) => return Ok((restored, disk)),
        }
    }
}

fn restore(file: &[u8], piece: usize) -> Result<(Restored, Disk), BackupFault> {
    run(Restoration::from_backup(new_cluster(), List::default(), None), file, piece)
}

fn recover(survivor: &Disk) -> Result<(Restored, Disk), BackupFault> {
    run(Restoration::from_survivor(new_cluster(), List::default(), survivor), &[], 1)
}

/// Starts the new cluster, and checks that it has exactly `items`.
fn assert_founds((restored, disk): (Restored, Disk), items: &[Item]) {
    let mut cluster = Cluster::<Replica<List>>::new(1);
    cluster.add_node(Node::with_disk(ME, founder(2, &[ME]), disk, 0).with_check(Replica::check));
    cluster.advance(Duration::from_secs(1));
    let mut pages = Vec::new();
    let mut rest = Vec::new();
    for item in items {
        match item {
            Item::Page(byte, length) => pages.push(vec![*byte; *length]),
            other => rest.push(other.clone()),
        }
    }
    assert!((0..).map_while(|page| read_page(&mut cluster, ME, page)).eq(pages));
    let replica = cluster.machine(ME);
    assert_eq!(replica.state().items, rest);
    assert_eq!(replica.sessions().count(), 0);
    assert_eq!(restored.index, Index(1_800_000_000_000_000));
    assert!(replica.applied() > restored.index);
}

fn items() -> impl Strategy<Value = Vec<Item>> {
    let page = (any::<u8>(), 0..50_usize).prop_map(|(byte, length)| Item::Page(byte, length));
    prop::collection::vec(prop_oneof!["[a-z]{0,9}".prop_map(Item::Text), page], 0..12)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::tier::cases(24)))]

    #[test]
    fn a_backup_and_a_survivor_found_the_same_state(items in items(), log_bytes in 60..600_u64, piece in 1..99_usize) {
        let mut bench = filled(&items, log_bytes);
        assert_founds(recover(bench.cluster.disk(bench.follower)).unwrap(), &items);
        let write = |bench: &mut Bench| _ = bench.write(bench.follower, Item::Page(1, 1)).unwrap();
        let file = back_up(&mut bench, write, |_| {}).unwrap();
        assert_founds(restore(&file, piece).unwrap(), &items);
    }
}

/// A store that fails one read: of a cell, of a log, or of an entry in the middle of a visit.
struct Failing<'a> {
    disk: &'a Disk,
    reads_left: std::cell::Cell<i32>,
}

impl Failing<'_> {
    fn count_read(&self) -> Result<(), RecoverError> {
        let left = self.reads_left.replace(self.reads_left.get() - 1);
        if left == 0 { Err(RecoverError::Unreadable) } else { Ok(()) }
    }
}

impl DurableState<Cell, Entry<Operation>> for Failing<'_> {
    fn cell(&self, cell: CellId) -> Result<Option<Cell>, RecoverError> {
        self.count_read()?;
        DurableState::cell(self.disk, cell)
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, Entry<Operation>) -> bool,
    ) -> Result<(), RecoverError> {
        self.count_read()?;
        let mut result = Ok(());
        DurableState::entries(self.disk, log, from, &mut |index, entry| {
            result = self.count_read();
            result.is_ok() && visit(index, entry)
        })?;
        result
    }
}

/// Fails each read of `disk` in turn, and last none. Returns the results of the runs that report success.
fn fail_each_read<T>(disk: &Disk, read: impl Fn(&Failing<'_>) -> Result<T, BackupFault>) -> Vec<T> {
    let mut successes = Vec::new();
    for reads in 0.. {
        let store = Failing { disk, reads_left: reads.into() };
        let result = read(&store);
        if store.reads_left.get() >= 0 {
            successes.push(result.unwrap());
            break;
        }
        match result {
            Ok(success) => successes.push(success),
            Err(fault) => assert!(fault.to_string().contains("be read"), "read {reads}: {fault}"),
        }
    }
    successes
}

#[test]
fn a_read_error_of_a_survivor_loses_nothing() {
    let (bench, items) = leader_with_every_part();
    let successes = fail_each_read(bench.cluster.disk(bench.leader), |store| {
        run(Restoration::from_survivor(new_cluster(), List::default(), store), &[], 1)
    });
    for recovered in successes {
        assert_eq!(recovered.0.last, bench.cluster.machine(bench.leader).raft().last());
        assert_founds(recovered, &items);
    }
}

#[test]
fn a_recovery_runs_a_retried_command_once() {
    let mut bench = filled(&[], u64::MAX);
    let session = bench.open(bench.leader);
    (0..2).for_each(|_| assert_eq!(bench.numbered(bench.leader, session, 0, 0), Ok(1)));
    assert_founds(recover(bench.cluster.disk(bench.leader)).unwrap(), &[item()]);
}

#[test]
fn a_recovery_seals_the_pages_after_its_snapshot_again() {
    let items = [600_000, 600_001, 600_002, 3].map(|length| Item::Page(5, length));
    let mut bench = filled(&items, u64::MAX);
    assert!(bench.cluster.disk(bench.leader).last_index(ARCHIVE).is_some());
    assert_founds(recover(bench.cluster.disk(bench.leader)).unwrap(), &items);
    assert_founds(restore(&back_up(&mut bench, |_| {}, |_| {}).unwrap(), 1 << 16).unwrap(), &items);
}

#[test]
fn every_cut_flip_and_extension_is_refused() {
    for items in [&[item()][..], &[item(), Item::Page(1, 3), Item::Page(2, 0)]] {
        let file = back_up(&mut filled(items, u64::MAX), |_| {}, |_| {}).unwrap();
        for at in 0..file.len() {
            assert_eq!(verify(&file[..at]), Err(BackupFault::Truncated));
            assert_eq!(restore(&file[..at], 5).err(), Some(BackupFault::Truncated));
            let mut flipped = file.clone();
            flipped[at] ^= 1 << (at % 8);
            assert!(verify(&flipped).is_err() && restore(&flipped, 5).is_err(), "{at}");
        }
        let extended = [&file[..], &[0]].concat();
        assert_eq!(restore(&extended, 1).err(), Some(BackupFault::Damaged(file.len() as u64)));
    }
}

#[test]
fn a_wrong_page_fails_the_backup() {
    let result = back_up(&mut filled(&[Item::Page(1, 3)], u64::MAX), |_| {}, |page| page[0] = 2);
    assert_eq!(result, Err(BackupFault::Incompatible(Halt::ArchiveMismatch(1))));
}

#[test]
fn a_divergence_leaves_the_backup_unfinished() {
    let mut bench = filled(&[item()], u64::MAX);
    let leader = bench.leader;
    let permit = request_permit(&mut bench, leader).unwrap();
    let replica = bench.cluster.machine(leader);
    let mut writer = BackupWriter::new(replica, permit).unwrap();
    let mut status = replica.status();
    let Ok(BackupStep::Write(file)) = writer.next_step(&status) else { panic!("the state comes first") };
    status.diverged = Some(Index(3));
    assert_eq!(writer.next_step(&status), Err(BackupFault::Diverged(Index(3))));
    assert_eq!(writer.next_step(&replica.status()), Err(BackupFault::Diverged(Index(3))));
    assert_eq!(verify(&file), Err(BackupFault::Truncated));
}

#[test]
fn a_replica_that_has_just_started_writes_no_backup() {
    let mut bench = filled(&[item()], u64::MAX);
    let permit = request_permit(&mut bench, ME).unwrap();
    let config = bench.cluster.machine(ME).config().clone().into();
    let replica = Replica::<List>::recover(Member { me: ME, config }, bench.cluster.disk(ME), 0).unwrap();
    assert_eq!(BackupWriter::new(&replica, permit).err(), Some(BackupFault::NothingApplied));
}

#[test]
fn a_replica_that_is_cut_off_can_begin_no_backup() {
    let mut bench = filled(&[item()], u64::MAX);
    let Bench { leader, follower, .. } = bench;
    bench.cluster.network.partition([follower]);
    assert_eq!(bench.write(leader, item()), Ok(2));
    assert_eq!(request_permit(&mut bench, follower), Err(Error::NotApplied(Cause::TimedOut)));
    let of_leader = request_permit(&mut bench, leader).unwrap();
    assert_eq!(
        BackupWriter::new(bench.cluster.machine(follower), of_leader).err(),
        Some(BackupFault::OtherPermit)
    );
}

#[test]
fn a_store_is_marked_before_the_source_is_read() {
    let mut restoration = Restoration::from_backup(new_cluster(), List::default(), None);
    let Ok(RestorationStep::Write(mark)) = restoration.next_step() else { panic!("the mark comes first") };
    let mut disk = Disk::default();
    mark.into_iter().for_each(|record| disk.apply(record).unwrap());
    let error = Replica::<List>::recover(founder(2, &[ME]), &disk, 0).unwrap_err().to_string();
    assert!(error.contains("restore again"), "{error}");
    // The operator may try another source.
    assert!(NewCluster::new(founder(2, &[ME]), &disk, StoreId(99), NOW, usize::MAX).is_ok());
}

#[test]
fn only_one_empty_node_of_another_cluster_is_founded() {
    let bench = filled(&[item()], u64::MAX);
    let old = bench.cluster.disk(ME);
    let empty = Disk::default();
    let cases = [
        (founder(1, &[ME]), &empty, "cluster"),
        (founder(2, &[ME, NodeId(2)]), &empty, "nodes"),
        (founder(2, &[ME]), old, "store"),
    ];
    for (founder, store, field) in cases {
        let cluster = NewCluster::new(founder, store, StoreId(99), NOW, usize::MAX);
        let result = cluster
            .and_then(|cluster| run(Restoration::from_survivor(cluster, List::default(), old), &[], 1));
        assert!(matches!(result, Err(BackupFault::Setup(error)) if error.field == field), "{field}");
    }
    assert_eq!(recover(&empty).err(), Some(BackupFault::Empty));
}

#[test]
fn a_recovery_reads_a_log_that_takes_several_visits() {
    let bench = filled(&[item()], u64::MAX);
    let mut disk = bench.cluster.disk(bench.leader).clone();
    let last = disk.last_index(raft::LOG).unwrap();
    let is_write = |entry: &&Entry<_>| matches!(entry.command(), Some(Operation::Write { .. }));
    let write = disk.range(raft::LOG, 1..=last).find(is_write).unwrap().clone();
    // One visit of the store reads 4,096 entries.
    let entries = vec![write; 4199].into();
    disk.apply(Record::Append { log: raft::LOG, index: last + 1, entries }).unwrap();
    assert_founds(recover(&disk).unwrap(), &vec![item(); 4200]);
}

/// The survivor is a deposed leader with a longer log. It crashes after each effect of its repair by a snapshot.
#[test]
fn a_survivor_never_mixes_two_histories() {
    let [lost, kept] = ["lost", "kept"].map(|text| Item::Text(text.to_owned()));
    for effects in 0.. {
        let mut bench = Bench::new(|config| {
            config.compact_after_bytes = 1;
            config.raft.trailing_entries = 0;
        });
        let deposed = bench.leader;
        bench.cluster.network.cut_off.push(deposed);
        for id in 100..120 {
            let write = Request::Write { id: RequestId(id), command: lost.clone(), number: None };
            bench.cluster.request(deposed, write);
        }
        bench.wait(6);
        for _ in 0..8 {
            bench.write(bench.leader_now(), kept.clone()).unwrap();
        }
        bench.cluster.network.cut_off.clear();
        bench.cluster.node_mut(deposed).crash_after = Some(effects);
        bench.wait(1);

        let (_, disk) = recover(bench.cluster.disk(deposed)).unwrap();
        let mut successor = Cluster::<Replica<List>>::new(1);
        successor.add_node(Node::with_disk(ME, founder(2, &[ME]), disk, 0));
        successor.advance(Duration::from_secs(1));
        let items = &successor.machine(ME).state().items;
        assert!(items.contains(&lost) != items.contains(&kept), "after {effects} effects: {items:?}");
        if items.len() == 8 {
            break;
        }
        assert!(!bench.cluster.node(deposed).is_up(), "the repair does not finish: {items:?}");
    }
}
