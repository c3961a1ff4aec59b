//! A state is rebuilt from a backup or from a surviving disk, and then written to a new store.

use alloc::vec::Vec;
use core::fmt;
use core::mem::replace;
use core::time::Duration;

use super::format::{Decoder, Header};
use super::founder::Founder;
use super::survivor::Survivor;
use super::{BackupFault, Item, NewCluster, Progress, Restored, Stage, StoreRecord};
use crate::durable::{DurableState, Identity, Image, Record};
use crate::raft::{Cell, Entry};
use crate::replicated::Operation;
use crate::replicated::application::Application;
use crate::replicated::detached::Detached;

/// Produces the first store of a [new cluster](NewCluster) of the [state machine](crate::replicated::StateMachine) `S`, from a
/// backup or from a surviving store `D`. It holds the state in memory, but not the archive.
///
/// The first step marks the store as unfinished, before the source is read, and only the last record completes it. A replica
/// refuses to recover from an unfinished store. So a corrupt source or a crash cannot lead to an empty cluster.
///
/// No further record is returned before the whole state is read and verified, and until then another restoration can use the
/// same store. Pages of an archive are verified while they are written.
pub struct Restoration<'a, S: Application, D: ?Sized = Image<Cell, Entry<Operation>>> {
    cluster: NewCluster,
    source: Source<'a, D>,
    phase: Phase<S>,
    /// Whether a step has marked the store as unfinished.
    is_marked: bool,
    /// The progress that the next step reports, after the caller has carried out a `Write`.
    written: Option<Progress>,
}

enum Source<'a, D: ?Sized> {
    Backup {
        decoder: Decoder,
        total_bytes: Option<u64>,
    },
    /// The store of a survivor, before its first read.
    Unopened(&'a D),
    Survivor(Survivor<'a, D>),
}

enum Phase<S: Application> {
    /// The empty state waits for the header.
    Beginning(S),
    Reading {
        source: Identity,
        age: Option<Duration>,
        state: Detached<S>,
    },
    CopyingPages(Founder<S>),
    WritingState(Founder<S>),
    Failed(BackupFault),
}

/// What the caller of [`Restoration::next_step`] does.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a caller that skipped a step would leave the store unfinished")]
pub enum RestorationStep {
    /// Read further bytes of the backup, and [feed](Restoration::feed) them. A recovery never asks for this.
    Read,
    /// Write these records to the new store, in order, and make them durable before those of the next step.
    Write(Vec<Record<Cell, Entry<Operation>>>),
    /// Nothing. Show this to the operator, or let other work run.
    Report(Stage, Progress),
    /// The store is complete. Recover a [`Replica`](crate::replicated::Replica) from it.
    Done(Restored),
}

impl<S: Application> Restoration<'static, S> {
    /// Restores a backup into the `empty` state. The size of the file, if it is known, appears in reports.
    pub fn from_backup(cluster: NewCluster, empty: S, total_bytes: Option<u64>) -> Self {
        let source = Source::Backup { decoder: Decoder::default(), total_bytes };
        Self { cluster, source, phase: Phase::Beginning(empty), is_marked: false, written: None }
    }
}

impl<'a, S: Application, D: DurableState<Cell, Entry<Operation>> + ?Sized> Restoration<'a, S, D> {
    /// After the loss of a majority: recovers from the store of one stopped node, which is only read.
    ///
    /// The node's whole log is applied. Acknowledged writes that had not reached it are lost, and writes that were never
    /// acknowledged may take effect. Among several survivors, choose the one with the greatest [`last`](Restored::last).
    ///
    /// The records do not name their application, so you must pass the state machine that wrote them.
    pub const fn from_survivor(cluster: NewCluster, empty: S, survivor: &'a D) -> Self {
        let source = Source::Unopened(survivor);
        Self { cluster, source, phase: Phase::Beginning(empty), is_marked: false, written: None }
    }

    /// Passes the next bytes of the backup, any number of them. As with `Read::read`, no bytes mean the end of the file.
    pub fn feed(&mut self, bytes: &[u8]) {
        if let Source::Backup { decoder, .. } = &mut self.source {
            decoder.feed(bytes);
        }
    }

    /// The next thing to do.
    ///
    /// # Errors
    /// The source is empty, damaged or of no service, or does not fit the state machine or the new cluster.
    pub fn next_step(&mut self) -> Result<RestorationStep, BackupFault> {
        if !replace(&mut self.is_marked, true) {
            return Ok(write(self.cluster.unfinished_mark()));
        }
        if let Some(progress) = self.written.take() {
            return Ok(RestorationStep::Report(Stage::Writing, progress));
        }
        loop {
            match self.advance() {
                Ok(None) => {}
                Ok(Some(step)) => return Ok(step),
                Err(fault) => {
                    self.phase = Phase::Failed(fault.clone());
                    return Err(fault);
                }
            }
        }
    }

    /// Processes one item of the source, or one chunk of the new snapshot.
    fn advance(&mut self) -> Result<Option<RestorationStep>, BackupFault> {
        let item = match (&mut self.phase, &mut self.source) {
            (Phase::Failed(fault), _) => return Err(fault.clone()),
            (Phase::WritingState(founder), _) => {
                let Some(records) = founder.next_state_records(&self.cluster)? else {
                    return Ok(Some(RestorationStep::Done(founder.restored.clone())));
                };
                self.written = founder.take_progress();
                return Ok(Some(RestorationStep::Write(records)));
            }
            (_, Source::Backup { decoder, .. }) => decoder.next_item()?,
            (_, Source::Unopened(store)) => {
                let (survivor, header) = Survivor::open(*store)?;
                self.source = Source::Survivor(survivor);
                Some(Item::Header(header))
            }
            (_, Source::Survivor(survivor)) => Some(survivor.next_item()?),
        };
        match item {
            None => Ok(Some(RestorationStep::Read)),
            Some(item @ (Item::Header(_) | Item::StateEnd | Item::End)) => self.change_phase(item),
            Some(item) => self.add(item),
        }
    }

    fn add(&mut self, item: Item) -> Result<Option<RestorationStep>, BackupFault> {
        match (&mut self.phase, item) {
            (Phase::Reading { state, .. }, Item::Chunk(chunk)) => {
                state.restore_chunk(&chunk).map_err(BackupFault::Incompatible)?;
                Ok(self.source.report_reading())
            }
            (Phase::Reading { state, .. }, Item::SnapshotEnd) => {
                state.end_snapshot().map_err(BackupFault::Incompatible)?;
                Ok(self.source.report_reading())
            }
            (Phase::Reading { state, .. }, Item::Entry(index, entry)) => {
                state.apply(index, &entry).map_err(BackupFault::Incompatible)?;
                let Source::Survivor(survivor) = &self.source else { return Ok(None) };
                Ok(survivor
                    .replayed(index)
                    .map(|progress| RestorationStep::Report(Stage::Replaying, progress)))
            }
            (Phase::CopyingPages(founder), Item::Page(page)) => {
                let record = founder.add_page(page);
                self.written = founder.take_progress();
                Ok(record.map(write))
            }
            _ => Err(OUT_OF_ORDER),
        }
    }

    fn change_phase(&mut self, item: Item) -> Result<Option<RestorationStep>, BackupFault> {
        match (replace(&mut self.phase, Phase::Failed(OUT_OF_ORDER)), item) {
            (Phase::Beginning(empty), Item::Header(header)) => {
                let age = self.cluster.unix_time.as_secs().saturating_sub(header.unix_seconds);
                let age = matches!(self.source, Source::Backup { .. }).then_some(Duration::from_secs(age));
                self.phase = Phase::begin(&self.cluster, empty, header, age)?;
                Ok(None)
            }
            (Phase::Reading { source, age, state }, Item::StateEnd) => {
                if let Source::Survivor(survivor) = &mut self.source {
                    survivor.pages = state.covered.pages;
                }
                let (founder, records) = Founder::new(&self.cluster, source, age, state)?;
                self.phase = Phase::CopyingPages(founder);
                Ok(Some(RestorationStep::Write(records)))
            }
            (Phase::CopyingPages(mut founder), Item::End) => {
                let record = founder.end_pages()?;
                self.written = founder.take_progress();
                self.phase = Phase::WritingState(founder);
                Ok(record.map(write))
            }
            _ => Err(OUT_OF_ORDER),
        }
    }
}

/// The error for items in an unexpected order. It should be unreachable, because both sources return them in
/// the order of `Item`.
const OUT_OF_ORDER: BackupFault = BackupFault::NotABackup;

fn write(record: StoreRecord) -> RestorationStep {
    RestorationStep::Write(Vec::from([record]))
}

impl<S: Application> Phase<S> {
    fn begin(
        cluster: &NewCluster,
        empty: S,
        header: Header,
        age: Option<Duration>,
    ) -> Result<Self, BackupFault> {
        if !header.application.is_empty() && header.application != empty.constants().name {
            return Err(BackupFault::OtherApplication(header.application));
        }
        cluster.check_differs(header.source.cluster).map_err(BackupFault::Setup)?;
        let state = Detached::new(empty, &cluster.member.config, header.last);
        Ok(Self::Reading { source: header.source, age, state })
    }
}

impl<D: ?Sized> Source<'_, D> {
    /// A report of the bytes read so far. `None` for a surviving store without a snapshot, where there are
    /// none.
    fn report_reading(&self) -> Option<RestorationStep> {
        let progress = match self {
            Self::Backup { decoder, total_bytes } => {
                Progress { done: decoder.chain.bytes, total: *total_bytes }
            }
            Self::Unopened(_) => return None,
            Self::Survivor(survivor) => Progress { done: survivor.snapshot_bytes, total: None },
        };
        (progress.done > 0).then_some(RestorationStep::Report(Stage::Reading, progress))
    }
}

impl<S: Application, D: ?Sized> fmt::Debug for Restoration<'_, S, D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Restoration").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}
