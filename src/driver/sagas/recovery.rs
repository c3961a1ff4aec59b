//! Disaster recovery: founds a new cluster from one surviving store, and releases the sagas that are held in
//! it. The core decides what the new store contains, and this file does the I/O.

use std::path::Path;

use super::router::Expect;
use super::setup::{Disk, LOCAL};
use super::{RecoveredSagas, Reply, Report, Sagas, Setup};
use crate::config::ConfigError;
use crate::driver::runtime::directory::HEAD;
use crate::driver::runtime::random;
use crate::driver::service::{BackupError, RecoveryPlan, RecoverySource};
use crate::driver::store::directory::{create_directory, open_directory};
use crate::driver::store::wal_store::{Remains, StoreReader};
use crate::driver::store::{Store, StoreError};
use crate::durable::Record;
use crate::internal::gateway::recover_sagas;
use crate::internal::replicated::plan_service;
use crate::on_raft::ChangeOf;
use crate::raft::{Cell, Entry, StoreId};
use crate::saga::workflow::{Command, Engine, HoldAction};

type Batch = Vec<Record<Cell, Entry<ChangeOf<Engine>>>>;

/// Disaster recovery, which is **experimental**. These calls block, and hold all sagas in memory.
impl Setup {
    /// After the loss of a majority, creates a store in the empty `directory` from that of one replica.
    /// `survivor` is the directory of a stopped node, or a copy of one, and is only read. Then
    /// [`start`](Self::start) the node, and add [joining](Self::joining) nodes.
    ///
    /// The store founds a **new cluster**, so this setup must be [replicated](Self::replicated) with another
    /// cluster id, and name no node but itself. Stop all old nodes first.
    ///
    /// The survivor may lack acknowledged writes, and may have writes that never committed. So every open saga
    /// is [held](super::Status::Held), and so is every new one until [`Sagas::lift_hold`]. Record what the
    /// other systems have done for each saga, and then [release](Sagas::release) it. Sagas on the surviving
    /// disk keep their call keys. A lost saga that is started again gets new ones, and may get the
    /// [id](Report::id) of another lost saga.
    ///
    /// # Errors
    /// The setup does not describe a new cluster of one node, the old node runs, or its store is damaged or
    /// not replicated. After a failure or a crash while writing, the new store refuses to start: empty
    /// `directory`, and repeat the call.
    pub fn recover(
        &self,
        survivor: impl AsRef<Path>,
        directory: impl AsRef<Path>,
    ) -> Result<RecoveredSagas, BackupError> {
        let (recovered, batches) = self.founding_records(survivor.as_ref())?;
        self.write_store(survivor.as_ref(), directory.as_ref(), &batches).map_err(BackupError::Store)?;
        Ok(recovered)
    }

    /// Compares the store that you have `chosen` for a [recovery](Self::recover) with the `others`. Nothing is
    /// written. Call [`RecoveryPlan::check`] to make sure that no other store is newer.
    ///
    /// # Errors
    /// As `recover`, for the chosen store. Another unusable store appears in the plan, with the reason.
    pub fn plan_recovery(
        &self,
        chosen: impl AsRef<Path>,
        others: &[impl AsRef<Path>],
    ) -> Result<RecoveryPlan, BackupError> {
        let mut first = RecoverySource::default();
        self.read_source(chosen.as_ref(), &mut first)?;
        let mut sources = vec![RecoverySource::default(); others.len()];
        for (path, source) in others.iter().zip(&mut sources) {
            source.remark = self.read_source(path.as_ref(), source).err().map(|error| error.to_string());
        }
        Ok(plan_service(first, sources, self.options.runtime.wall_time()))
    }

    fn read_source(&self, path: &Path, source: &mut RecoverySource) -> Result<(), BackupError> {
        source.name = path.display().to_string();
        let (recovered, _) = self.founding_records(path)?;
        let changed = Remains::open(path).ok().and_then(|store| store.unchanged_since());
        source.cluster = Some(recovered.source.cluster);
        source.last = Some(recovered.last);
        source.age = changed.map(|time| self.options.runtime.wall_time().saturating_sub(time));
        Ok(())
    }

    fn founding_records(&self, survivor: &Path) -> Result<(RecoveredSagas, Vec<Batch>), BackupError> {
        let invalid =
            |field, problem: &str| BackupError::Setup(ConfigError { field, problem: problem.into() });
        let config = self.catalog().map_err(BackupError::Setup)?.config;
        let founder = self.replica(&config, self.options.limits.requests).map_err(BackupError::Setup)?;
        let founder = founder.ok_or_else(|| invalid("nodes", "is not set: call `replicated`"))?;
        let store = StoreReader::open(survivor).map_err(BackupError::Store)?;
        if store.identity() == LOCAL {
            return Err(invalid("survivor", "is not replicated: name the directory of a node of a cluster"));
        }
        Ok(recover_sagas(&store, &founder, StoreId(random()), self.options.runtime.wall_time())?)
    }

    fn write_store(&self, survivor: &Path, directory: &Path, batches: &[Batch]) -> Result<(), StoreError> {
        let Some((first, rest)) = batches.split_first() else { return Ok(()) };
        let permissions = open_directory(survivor, HEAD)?.permissions();
        Disk::create_in(create_directory(directory, permissions)?, self.options.identity, first)?;
        let mut store = Disk::open(directory, self.options.identity)?;
        rest.iter().try_for_each(|batch| store.write(batch))
    }
}

/// Reconciliation after a [recovery](Setup::recover), which is **experimental**.
///
/// On a [held](super::Status::Held) saga, [`complete`](Self::complete) records that a step has happened or a
/// signal has arrived, and [`resolve`](Self::resolve) records a compensation, or a pivot without effect.
/// Record steps in their order, and compensations in reverse order. Sleeps, skipped steps and optional
/// signals before a recorded step are passed for you. [`give_up`](Self::give_up) ends a held saga without any
/// compensation. All these requests may be repeated.
///
/// In a cluster that was never recovered, the methods below fail with
/// [`Refusal::NotHeld`](super::Refusal::NotHeld).
impl Sagas {
    /// Records that a held saga had turned to its compensation. The saga stays held. First record the steps
    /// that have happened, because only those are undone.
    ///
    /// If the pivot may have been called, this fails with [`PastPivot`](super::Refusal::PastPivot). Make sure
    /// that the pivot has no effect, and resolve it as [`WithoutEffect`](super::Resolution::WithoutEffect).
    pub fn cancel_held(&self, key: &str) -> Reply<Report> {
        self.change(|id| Command::Reconcile { id, action: HoldAction::Cancel(key.into()) })
    }

    /// Lets a held saga continue. **First record what the other systems have done for it**, or it may repeat
    /// a step, or compensate an order that is paid.
    ///
    /// A parent is released together with its children, so record their findings first. Releasing a child of a
    /// held parent fails with [`BelongsToParent`](super::Refusal::BelongsToParent).
    ///
    /// Its deadline and the timeouts of its signals start again. For a saga that is not held, this changes
    /// nothing.
    ///
    /// # Parents and children
    /// In a list, a child's key begins with the key of its parent and the name of the step, and
    /// [`Report::parent_key`] tells children from other sagas. Keep a parent held while one of its children is
    /// unresolved. For each child step of the parent, in order:
    ///
    /// 1. Get the child's key from [`Report::child_key`]. If the child is lost but has left a trace in another
    ///    system, `start` it under that key. It is then held with its parent.
    /// 2. Record the child's findings. If it has done all its steps, `complete` the parent's step with the
    ///    child's result.
    /// 3. If the child was being compensated, call `cancel_held` for the parent and then for the child.
    ///    Otherwise the parent would charge for what the child has released. If the child has a pivot, cancel
    ///    only the child.
    ///
    /// A lost child of a surviving parent gets its old call keys again. The children of a lost parent get new
    /// keys of both kinds, so pass the parent's key in their input, and make it searchable in the other systems.
    ///
    /// Sagas that a step starts itself, through `Step::sagas`, are not linked to it. Reconcile each of them in
    /// the same way, and release it before its parent.
    pub fn release(&self, key: &str) -> Reply<Report> {
        self.change(|id| Command::Reconcile { id, action: HoldAction::Release(key.into()) })
    }

    /// Lets new sagas run again. It releases no saga that is already held. No key expires during the hold,
    /// or for an hour after this call.
    ///
    /// A lost saga that is started after this call repeats all its steps under new call keys. So first start
    /// every saga that the old cluster may have run.
    pub fn lift_hold(&self) -> Reply<()> {
        let (promise, reply) = Reply::new();
        self.submit(Expect::Nothing(promise), |id| Command::Reconcile { id, action: HoldAction::Lift });
        reply
    }
}
