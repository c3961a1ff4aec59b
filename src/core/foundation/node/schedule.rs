//! Decides which job a node's store gets next, and keeps track of the job that is out.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use super::job::{ClaimJob, JobDone, JobOutcome, LoadJob, MeasureJob, StoreJob, Turn, WriteJob};
use crate::durable::Identity;
use crate::id::LogId;
use crate::ledger::LedgerOf;
use crate::machine::{Machine, RecordOf};
use crate::time::Time;

/// The default limit for the number of records in one write batch.
const BATCH_RECORDS: usize = 4096;
/// The longest time between two measurements of free disk space. Each write measures it too, but other
/// programs can fill and free the disk while we are idle.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a job may be out before we warn, and the time between further warnings.
const PATIENCE: Duration = Duration::from_secs(10);

/// The jobs of machine `Mc`.
pub type StoreJobOf<Mc> = StoreJob<<Mc as Machine>::Cell, <Mc as Machine>::Entry>;
/// The results of the jobs of machine `Mc`.
pub type JobDoneOf<Mc> = JobDone<<Mc as Machine>::Cell, <Mc as Machine>::Entry>;

pub(super) struct Jobs<Mc: Machine> {
    /// The allocation to which our [`Turn`] points.
    node: Arc<()>,
    /// `None` while a job is out.
    turn: Option<Turn>,
    /// When the job that is out was issued, and when we next warn about it.
    watch: Option<(Time, Time)>,
    /// The loads that the ledger has released, in order. They wait here and not in the ledger, so that the
    /// messages and notices behind them can leave while a slow job is out.
    loads: VecDeque<(LogId, u64, u64)>,
    /// The owner to record before the first write, if the store has none.
    pub(super) claim: Option<Identity>,
    /// When to next ask for the free disk space. `None` if the machine does not limit its disk usage.
    measure_at: Option<Time>,
    pub(super) batch_records: usize,
    /// The emptied buffer of the last write batch, kept to save an allocation.
    spare_records: Vec<RecordOf<Mc>>,
}

impl<Mc: Machine> Jobs<Mc> {
    pub(super) fn new() -> Self {
        let node = Arc::new(());
        Self {
            turn: Some(Turn(Arc::clone(&node))),
            node,
            watch: None,
            loads: VecDeque::new(),
            claim: None,
            measure_at: Mc::space_request(0, 0).map(|_| Time::ZERO),
            batch_records: BATCH_RECORDS,
            spare_records: Vec::new(),
        }
    }

    pub(super) fn queue_load(&mut self, log: LogId, from: u64, upto: u64) {
        self.loads.push_back((log, from, upto));
    }

    /// The oldest load that waits, unless a job is out.
    pub(super) fn next_load(&mut self) -> Option<LoadJob> {
        let turn = self.turn.take_if(|_| !self.loads.is_empty())?;
        let (log, from, upto) = self.loads.pop_front()?;
        let tolerates = |log, index| Mc::damage_request(log, index).is_some();
        Some(LoadJob { turn, log, from, upto, tolerates })
    }

    /// A measurement, if one is due and no job is out.
    pub(super) fn next_measurement(&mut self, now: Time) -> Option<StoreJobOf<Mc>> {
        let turn = self.turn.take_if(|_| self.measure_at.is_some_and(|at| at <= now))?;
        Some(StoreJob::Measure(MeasureJob { turn }))
    }

    /// The claim, if the store has no owner and the first batch is ready. A node that writes nothing claims nothing.
    pub(super) fn next_claim(&mut self, ledger: &LedgerOf<Mc>) -> Option<StoreJobOf<Mc>> {
        let turn = self.turn.take_if(|_| self.claim.is_some() && ledger.has_pending())?;
        Some(StoreJob::Claim(ClaimJob { turn, owner: self.claim.take()? }))
    }

    /// Begins the next batch (group commit). `None` if no record is pending, or a job is out.
    pub(super) fn next_write(&mut self, ledger: &mut LedgerOf<Mc>) -> Option<WriteJob<Mc::Cell, Mc::Entry>>
    where
        RecordOf<Mc>: Clone,
    {
        // Don't start a write before a load or a notice that may leave. A load must not see records that were
        // emitted after it. An immediate notice must leave before a later record is durable, because that
        // record may end its repetition.
        let can_begin = ledger.has_pending() && self.loads.is_empty() && !ledger.has_ready_load_or_notice();
        let turn = self.turn.take_if(|_| can_begin)?;
        let _ = ledger.begin_batch(self.batch_records);
        let mut records = mem::take(&mut self.spare_records);
        records.extend(ledger.batch().cloned());
        Some(WriteJob { turn, records, needs_space: self.measure_at.is_some() })
    }

    /// Takes the turn back, and returns what the job has done. `None` if it was the job of another node.
    pub(super) fn finish(
        &mut self,
        done: JobDoneOf<Mc>,
        now: Time,
    ) -> Option<JobOutcome<Mc::Cell, Mc::Entry>> {
        let JobDone { turn, mut outcome } = done;
        if !Arc::ptr_eq(&turn.0, &self.node) {
            return None;
        }
        self.turn = Some(turn);
        self.watch = None;
        if let JobOutcome::Written { buffer, .. } = &mut outcome {
            self.spare_records = mem::take(buffer);
        }
        if matches!(outcome, JobOutcome::Written { .. } | JobOutcome::Measured(_)) {
            // Count from the end of the job. Otherwise a measurement that takes a second would always be due
            // again, and no write would get a turn.
            self.measure_at = self.measure_at.map(|_| now.after(MEASURE_INTERVAL));
        }
        Some(outcome)
    }

    /// Starts to time the job that has just been issued.
    pub(super) fn watch(&mut self, now: Time) {
        self.watch = Some((now, now.after(PATIENCE)));
    }

    /// How long the job has been out, if a warning about it is due.
    pub(super) fn overdue(&mut self, now: Time) -> Option<Duration> {
        let (issued, warn_at) = self.watch.as_mut().filter(|(_, warn_at)| *warn_at <= now)?;
        *warn_at = now.after(PATIENCE);
        Some(now.since(*issued))
    }

    /// When the next job or warning is due. While a job is out no other one can be, so a loop sleeps instead of
    /// spinning.
    pub(super) fn deadline(&self, ledger: &LedgerOf<Mc>) -> Option<Time> {
        if self.turn.is_none() {
            self.watch.map(|(_, warn_at)| warn_at)
        } else if ledger.has_pending() || !self.loads.is_empty() {
            Some(Time::ZERO)
        } else {
            self.measure_at
        }
    }
}
