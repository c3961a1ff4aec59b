//! Backups, restores and recoveries with the shipped `CopyWriter` and `Rebuild`.

use std::time::Duration;

use quorate::durable::{Identity, Record};
use quorate::raft::{Cell, Entry, LOG, Position, StoreId};
use quorate::replicated::backup::{BackupFault, NewCluster, Restored};
use quorate::replicated::{Member, Operation};

use super::database::{Data, Database, Row};
use super::host::{Host, Store};
use super::internal::replicated::assumed_permit;
use super::internal::replicated::disk::{self, CopyWriter, EncodedBatch, FilePart, Job, Rebuild};
use super::judge::{Checked, Judge, ensure, has_unique_values};

pub(super) const RECOVERED: &str =
    "a recovery has the survivor's data and the log after them, and no obsolete entry";

const APPLICATION: &str = "rows";
/// This clock was never set, so indices jump by a fixed amount.
const UNIX_TIME: Duration = Duration::ZERO;

/// The files of a new cluster's only node, after a power cut right behind the last record of its store.
#[derive(Debug, Default)]
pub(super) struct Founded {
    pub(super) store: Store,
    pub(super) data: Data,
}

/// The files while they are written.
#[derive(Default)]
struct Target {
    founded: Founded,
    database: Database,
    survivor: Data,
}

/// A backup of the database of `host`.
pub(super) fn back_up(host: &Host) -> Result<Vec<u8>, BackupFault> {
    let raft = host.replica.raft();
    let data = &host.database.current;
    let source = Identity { cluster: raft.config().cluster, node: raft.id() };
    let permit = assumed_permit(source.cluster, UNIX_TIME);
    let mut writer = CopyWriter::new(source, APPLICATION, data.stamp.as_deref(), &permit)?;
    let mut file = Vec::new();
    for part in data.parts() {
        file.extend(writer.add(part)?);
    }
    file.extend(writer.finish()?.0);
    Ok(file)
}

pub(super) fn restore(file: &[u8], founder: Member) -> Result<(Founded, Restored), BackupFault> {
    let mut target = Target::default();
    let mut pieces = file.chunks(100);
    let read = || Ok(pieces.next().unwrap_or_default().to_vec());
    let restored = Rebuild::new(new_cluster(founder)?, &mut target).restore(APPLICATION, read)?;
    Ok((target.founded, restored))
}

/// Recovers from the files that `survivor` would leave if it were killed.
pub(super) fn recover(survivor: &Host, founder: Member) -> Result<(Founded, Restored), BackupFault> {
    let mut target = Target { survivor: survivor.database.current.clone(), ..Target::default() };
    let restored = Rebuild::new(new_cluster(founder)?, &mut target).recover(&survivor.corrupt_store())?;
    Ok((target.founded, restored))
}

/// Checks the rows of a recovery. Beyond the committed ones, they may have any write that the survivor has stored.
pub(super) fn check_recovered(judge: &Judge, survivor: &Host, rows: &[Row]) -> Checked {
    let old = &survivor.database.current;
    let term_at = |row: &Row| survivor.store.entry(LOG, row.index.0).map(|entry| entry.term);
    ensure(rows.starts_with(&old.rows) && has_unique_values(rows), RECOVERED)?;

    // Terms never decrease along a log. So an entry of an earlier term than the stamp's was replaced.
    let may_follow = |row: &Row| judge.rows.contains(row) || term_at(row) >= Some(old.last().term);
    ensure(rows[old.rows.len()..].iter().all(may_follow), RECOVERED)?;
    let is_stored =
        |row: &Row| term_at(row).is_some_and(|term| judge.is_committed(Position { term, index: row.index }));
    let last_stored = judge.rows.iter().rposition(is_stored);
    let decided: Vec<_> =
        rows.iter().copied().filter(|row| !judge.undecided.contains_key(&row.index)).collect();
    ensure(last_stored.is_none_or(|last| decided.starts_with(&judge.rows[..=last])), RECOVERED)
}

fn new_cluster(founder: Member) -> Result<NewCluster, BackupFault> {
    // Only the upper half of an id addresses a store.
    let store = StoreId(founder.config.raft.cluster.0 << 32);
    NewCluster::new(founder, &Store::default(), store, UNIX_TIME, usize::MAX)
}

impl Target {
    /// The error stands for any call that does not fit the files.
    fn run(&mut self, job: Job) -> Result<(), BackupFault> {
        self.database.run(job).map(drop).ok_or(BackupFault::NotEncodable)
    }
}

impl disk::Database for Target {
    type Error = BackupFault;

    fn write(&mut self, records: &[Record<Cell, Entry<Operation>>]) -> Result<(), BackupFault> {
        self.founded.data.clone_from(&self.database.durable);
        let applied = records.iter().try_for_each(|record| self.founded.store.apply(record.clone()));
        applied.map_err(|_| BackupFault::NotEncodable)
    }

    fn adopt_survivor(&mut self) -> Result<Option<Vec<u8>>, BackupFault> {
        self.database = Database::with_data(self.survivor.clone());
        Ok(self.survivor.stamp.clone())
    }

    fn unpack(&mut self, is_first: bool, parts: Vec<FilePart>) -> Result<(), BackupFault> {
        self.run(Job::Unpack { is_first, parts })
    }

    fn install(&mut self) -> Result<Option<Vec<u8>>, BackupFault> {
        self.run(Job::Install)?;
        Ok(self.database.current.stamp.clone())
    }

    fn apply(&mut self, batch: EncodedBatch) -> Result<(), BackupFault> {
        self.run(Job::Apply(batch))
    }

    fn sync(&mut self) -> Result<(), BackupFault> {
        self.run(Job::Sync)
    }
}
