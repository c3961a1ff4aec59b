//! Backups, restores and recoveries from any state of the workload. Each founds exactly the expected state, or is refused.

use std::cell::Cell;
use std::time::Duration;

use quorate::durable::{DurableState, Identity, Recover, RecoverError};
use quorate::id::{CellId, ClusterId, LogId, NodeId};
use quorate::internal::replicated::back_up_unread;
use quorate::raft::{self, EntryPayload, Index, Position, StoreId};
use quorate::replicated::backup::{
    BackupFault, BackupStep, BackupSummary, BackupVerifier, NewCluster, Restoration, RestorationStep,
    Restored,
};
use quorate::replicated::{ARCHIVE, Config, Halt, Member};
use quorate::testing::{Cluster, Node};

use super::faults::Fixture;
use super::reference::Reference;
use super::tally::{Copying, Summary, Tally};
use super::{Dice, Entry, NODES, Replica, Store, ms, to_usize};
use crate::generated::generator::Run;

pub(super) const RESTORED: &str = "a backup with pages is restored";
pub(super) const RECOVERED: &str = "a survivor with a snapshot and uncommitted entries is recovered";

const FOUNDER: NodeId = NodeId(9);
const BACKUP_TIME: Duration = Duration::from_secs(1_700_000_000);
/// Earlier clocks, in microseconds, were never set.
const EARLIEST_MICROS: u64 = 1 << 50;

/// The state that a source must found.
struct Expected {
    source: Identity,
    last: Position,
    reference: Reference,
}

/// The setup of a new cluster.
struct Operator {
    config: Config,
    unix_time: Duration,
    /// The bytes of one read of a file.
    piece: usize,
}

pub(super) fn check(fixture: &Fixture, run: &mut Run) {
    let mut dice = run.dice();
    let node = dice.pick(&NODES);
    let mut config = Config::new(raft::Config::new(ClusterId(2), [FOUNDER]));
    config.raft.max_chunk_bytes = dice.pick(&[30, 1000]);
    let micros = dice.pick(&[0, EARLIEST_MICROS - 1, EARLIEST_MICROS, 1_800_000_000_000_000, u64::MAX]);
    let operator =
        Operator { config, unix_time: Duration::from_micros(micros), piece: dice.pick(&[7, 100, 5000]) };

    let replica = fixture.cluster.machine(node);
    // A backup would begin the copy that the fault lets hang.
    if replica.state().copying.get() == Copying::Quick {
        let applied = &fixture.consensus.committed[..to_usize(replica.applied().0)];
        check_backup(replica, &Expected::after(node, applied), &operator, run);
    }
    let log = fixture.consensus.durable_log(node);
    check_recovery(fixture.cluster.disk(node), &Expected::after(node, log), &operator, &mut dice);
    if replica.status().snapshot > Index(0) && log.len() as u64 > replica.raft().commit().0 {
        run.reach(RECOVERED);
    }
}

fn check_backup(replica: &Replica, expected: &Expected, operator: &Operator, run: &mut Run) {
    let mut dice = run.dice();
    let pages = &expected.reference.pages;
    if expected.last.index == Index(0) {
        return assert_eq!(back_up(replica, pages), Err(BackupFault::NothingApplied));
    }
    let file = back_up(replica, pages).expect("a replica gives a backup");
    let summary = verify(&file, operator.piece).expect("a backup is valid");
    assert_eq!(
        (summary.source, summary.last, summary.version, summary.unix_seconds, summary.bytes),
        (
            expected.source,
            expected.last,
            expected.reference.version,
            BACKUP_TIME.as_secs(),
            file.len() as u64
        )
    );
    let (restored, store) = operator.restore(&file).expect("a backup is restored");
    let age = operator.unix_time.as_secs().saturating_sub(BACKUP_TIME.as_secs());
    assert_eq!(restored.age, Some(Duration::from_secs(age)));
    expected.check_founded(&restored, store, operator);
    expected.check_refusals(operator, &mut dice, &|operator| operator.restore(&file).err());

    let at = dice.index(file.len());
    let mut flipped = file.clone();
    flipped[at] ^= 1 << dice.below(8);
    let extended = [&file[..], &[0]].concat();
    let cases = [
        (&file[..at], Some(BackupFault::Truncated)),
        (&file[..file.len() - 1], Some(BackupFault::Truncated)),
        (&extended, Some(BackupFault::Damaged(file.len() as u64))),
        (&flipped, None),
    ];
    for (bytes, fault) in cases {
        for found in [verify(bytes, operator.piece).err(), operator.restore(bytes).err()] {
            assert!(
                found.is_some() && (fault.is_none() || found == fault),
                "{found:?} in place of {fault:?}"
            );
        }
    }
    check_late_divergence(replica, pages);
    if !pages.is_empty() {
        run.reach(RESTORED);
        let mut wrong = pages.clone();
        wrong[dice.index(pages.len())].push('!');
        let mismatch = BackupFault::Incompatible(Halt::ArchiveMismatch(pages.len() as u64));
        assert_eq!(back_up(replica, &wrong), Err(mismatch), "a wrong page fails the backup");
    }
}

/// A divergence that is found before the last block leaves the backup unfinished, for good.
fn check_late_divergence(replica: &Replica, pages: &[String]) {
    let mut writer = back_up_unread(replica, BACKUP_TIME).expect("a replica gives a backup");
    let mut status = replica.status();
    assert!(matches!(writer.next_step(&status), Ok(BackupStep::Write(_))), "the state comes first");
    for page in pages {
        writer.add_page(page.as_bytes().to_vec().into());
        assert!(matches!(writer.next_step(&status), Ok(BackupStep::Write(_))), "each page is written");
    }
    status.diverged = Some(Index(3));
    for status in [status, replica.status()] {
        assert_eq!(writer.next_step(&status), Err(BackupFault::Diverged(Index(3))));
    }
}

fn check_recovery(store: &Store, expected: &Expected, operator: &Operator, dice: &mut Dice) {
    let intact = Unreliable::new(store, u64::MAX);
    let result = operator.recover(&intact);
    if expected.last.index == Index(0) {
        return assert_eq!(result.err(), Some(BackupFault::Empty));
    }
    let (restored, founded) = result.expect("a survivor is recovered");
    assert_eq!(restored.age, None);
    expected.check_founded(&restored, founded, operator);
    expected.check_refusals(operator, dice, &|operator| {
        operator.recover(&Unreliable::new(store, u64::MAX)).err()
    });
    for _ in 0..3 {
        let failing = dice.below(intact.reads.get());
        // A recovery can do without the entries that its snapshot covers.
        if let Ok((restored, founded)) = operator.recover(&Unreliable::new(store, failing)) {
            expected.check_founded(&restored, founded, operator);
        }
    }
    #[cfg(feature = "sharding")]
    check_loading(store, expected, operator);
}

/// A survivor of a group of shards is loaded in memory, and travels as a backup.
#[cfg(feature = "sharding")]
fn check_loading(store: &Store, expected: &Expected, operator: &Operator) {
    use quorate::internal::sharding::{Loaded, Loader};

    let loaded = Loaded::new(Tally::default(), &operator.config, store).expect("a survivor is loaded");
    assert_eq!(loaded.last(), expected.last);
    let mut loader = Loader::new(Tally::default(), &operator.config);
    assert_eq!(loaded.back_up(|bytes| loader.feed(&bytes)), Ok(()));
    let origin = (loader.last(), loader.cluster(), loader.unix_seconds());
    assert_eq!(origin, (Some(expected.last), Some(expected.source.cluster), None));
    assert_eq!(loader.finish().map(|state| state.summary), Ok(expected.reference.summary));
}

impl Expected {
    fn after(node: NodeId, log: &[Entry]) -> Self {
        let mut reference = Reference::default();
        for (index, entry) in (1..).map(Index).zip(log) {
            if let Some(operation) = entry.command() {
                reference.apply(index, operation);
            }
        }
        let term = log.last().map(|entry| entry.term).unwrap_or_default();
        let last = Position { term, index: Index(log.len() as u64) };
        Self { source: Identity { cluster: ClusterId(1), node }, last, reference }
    }

    fn check_founded(&self, restored: &Restored, store: Store, operator: &Operator) {
        let micros = u64::try_from(operator.unix_time.as_micros()).unwrap_or(u64::MAX);
        let is_set = (EARLIEST_MICROS..u64::MAX).contains(&micros);
        let index = Index(if is_set { micros } else { self.last.index.0 + (1 << 40) });
        let jump = index.0 - self.last.index.0;
        assert_eq!((restored.source, restored.last), (self.source, self.last), "the source");
        assert_eq!((restored.index, restored.jump()), (index, jump), "the first index");
        let pages = store.log(ARCHIVE).map(|(_, entry)| match &entry.payload {
            EntryPayload::Chunk(page) => &page.data[..],
            other => panic!("{other:?} is no page"),
        });
        assert!(pages.eq(self.reference.pages.iter().map(String::as_bytes)), "the new archive has all pages");

        let mut cluster = Cluster::<Replica>::new(1);
        cluster.add_node(Node::with_disk(FOUNDER, operator.member(), store, 0).with_check(Replica::check));
        let state = cluster.machine(FOUNDER).state();
        let status = cluster.machine(FOUNDER).status();
        let Reference { summary, version, rules, id_offset, .. } = self.reference;
        assert_eq!(state.summary, Summary { jump, ..summary }, "the new state");
        assert_eq!((state.version, status.level, state.id_offset), (version, rules.level, id_offset));
        assert_eq!((status.sessions, status.applied.index), (0, index), "no session and no index survives");
        assert!(status.applied.term > self.last.term, "the new cluster has a later term");
        cluster.advance(ms(320));
        assert!(cluster.machine(FOUNDER).leadership().is_some(), "the founder leads");
    }

    /// One mistake of the operator.
    fn check_refusals(
        &self,
        operator: &Operator,
        dice: &mut Dice,
        fault_of: &dyn Fn(&Operator) -> Option<BackupFault>,
    ) {
        let mut wrong = Operator { config: operator.config.clone(), ..*operator };
        let Reference { version, rules, .. } = self.reference;
        let is_right: fn(&BackupFault) -> bool = match dice.below(4) {
            0 if version > 0 => {
                wrong.config.max_version = version - 1;
                |fault| *fault == BackupFault::Incompatible(Halt::UnsupportedVersion(1))
            }
            1 if rules.level > 0 => {
                wrong.config.max_level = rules.level - 1;
                |fault| matches!(fault, BackupFault::Incompatible(Halt::UnsupportedLevel(_)))
            }
            2 => {
                wrong.config.raft.voters.push(NodeId(10));
                |fault| matches!(fault, BackupFault::Setup(error) if error.field == "nodes")
            }
            _ => {
                wrong.config.raft.cluster = self.source.cluster;
                |fault| matches!(fault, BackupFault::Setup(error) if error.field == "cluster")
            }
        };
        let fault = fault_of(&wrong);
        assert!(fault.as_ref().is_some_and(is_right), "{fault:?} refuses {:?}", wrong.config);
    }
}

impl Operator {
    fn member(&self) -> Member {
        Member { me: FOUNDER, config: self.config.clone().into() }
    }

    fn new_cluster(&self, store: &Store) -> Result<NewCluster, BackupFault> {
        NewCluster::new(self.member(), store, StoreId(99 << 32), self.unix_time, usize::MAX)
    }

    fn restore(&self, file: &[u8]) -> Result<(Restored, Store), BackupFault> {
        let cluster = self.new_cluster(&Store::default())?;
        self.carry_out(Restoration::from_backup(cluster, Tally::default(), None), file)
    }

    fn recover(&self, survivor: &Unreliable<'_>) -> Result<(Restored, Store), BackupFault> {
        let cluster = self.new_cluster(&Store::default())?;
        self.carry_out(Restoration::from_survivor(cluster, Tally::default(), survivor), &[])
    }

    fn carry_out(
        &self,
        mut restoration: Restoration<'_, Tally, impl DurableState<raft::Cell, Entry>>,
        file: &[u8],
    ) -> Result<(Restored, Store), BackupFault> {
        let mut pieces = file.chunks(self.piece);
        let mut store = Store::default();
        for _ in 0..100_000 {
            let step = restoration.next_step();
            if let Err(fault) = &step {
                assert_eq!(restoration.next_step().as_ref(), Err(fault));
                assert!(
                    Replica::recover(self.member(), &store, 0).is_err(),
                    "no replica starts after a failure"
                );
            }
            match step? {
                RestorationStep::Read => restoration.feed(pieces.next().unwrap_or_default()),
                RestorationStep::Write(records) => {
                    for record in records {
                        let starts = !store.is_empty() && Replica::recover(self.member(), &store, 0).is_ok();
                        assert!(!starts, "no replica starts on an unfinished store");
                        store.apply(record).expect("each record applies");
                    }
                }
                RestorationStep::Report(_, progress) => {
                    assert!(progress.done <= progress.total.unwrap_or(u64::MAX), "{progress:?}");
                }
                RestorationStep::Done(restored) => {
                    assert!(self.new_cluster(&store).is_err(), "a store with records is not overwritten");
                    return Ok((restored, store));
                }
            }
        }
        panic!("a restoration must end");
    }
}

fn back_up(replica: &Replica, pages: &[String]) -> Result<Vec<u8>, BackupFault> {
    let mut writer = back_up_unread(replica, BACKUP_TIME)?;
    assert_eq!(writer.pages(), pages.len() as u64);
    let mut file = Vec::new();
    for _ in 0..100_000 {
        match writer.next_step(&replica.status())? {
            BackupStep::Write(bytes) => file.extend(bytes),
            BackupStep::ReadPage(page) => writer.add_page(pages[to_usize(page)].as_bytes().to_vec().into()),
            BackupStep::Done(summary) => {
                assert_eq!(
                    (verify(&file, file.len()), writer.progress().done),
                    (Ok(summary), file.len() as u64)
                );
                return Ok(file);
            }
        }
    }
    panic!("a backup must end");
}

fn verify(file: &[u8], piece: usize) -> Result<BackupSummary, BackupFault> {
    let mut verifier = BackupVerifier::default();
    file.chunks(piece).try_for_each(|bytes| verifier.feed(bytes))?;
    verifier.finish()
}

/// A store that fails one read: of a cell, of a log, or of an entry in the middle of a visit.
struct Unreliable<'a> {
    store: &'a Store,
    reads: Cell<u64>,
    failing: u64,
}

impl<'a> Unreliable<'a> {
    const fn new(store: &'a Store, failing: u64) -> Self {
        Self { store, reads: Cell::new(0), failing }
    }

    fn count_read(&self) -> Result<(), RecoverError> {
        let read = self.reads.replace(self.reads.get() + 1);
        if read == self.failing { Err(RecoverError::Unreadable) } else { Ok(()) }
    }
}

impl DurableState<raft::Cell, Entry> for Unreliable<'_> {
    fn cell(&self, cell: CellId) -> Result<Option<raft::Cell>, RecoverError> {
        self.count_read()?;
        DurableState::cell(self.store, cell)
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, Entry) -> bool,
    ) -> Result<(), RecoverError> {
        self.count_read()?;
        let mut result = Ok(());
        DurableState::entries(self.store, log, from, &mut |index, entry| {
            result = self.count_read();
            result.is_ok() && visit(index, entry)
        })?;
        result
    }
}
