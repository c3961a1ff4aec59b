//! A deliberately naive ledger to compare the real one with. It keeps everything that was ever emitted, and
//! rescans it from the start to decide which outputs may leave.

use std::collections::BTreeMap;

use quorate::durable::Record;
use quorate::id::NodeId;
use quorate::ledger::{Output, PendingEffect};
use quorate::machine::{Effect, EffectOf, Release};
use quorate::time::Time;

use super::{Numbered, Out};

/// A record or an output that waits for records.
type Item = PendingEffect<u32, u32, u32, u32>;

/// The reference ledger: everything that was ever emitted, and how much of it is durable or released.
#[derive(Debug, Default)]
pub(super) struct ReferenceLedger {
    /// All records and held outputs in the order of emission. The flag says whether an output has been
    /// released.
    emitted: Vec<(Item, bool)>,
    /// The number of durable records, and of those after them that are being written.
    durable: usize,
    writing: usize,
    /// All outputs that have been released, in order. The driver has taken the first `taken_count` of them.
    ready: Vec<Out>,
    taken_count: usize,
    /// Whether a batch was begun and not completed; stays true after a failed write.
    has_batch: bool,
}

impl ReferenceLedger {
    pub(super) fn emit(&mut self, me: NodeId, effect: &EffectOf<Numbered>) {
        let (output, release) = match *effect {
            Effect::Persist(ref record) => {
                self.emitted.push((PendingEffect::Record(record.clone()), false));
                return;
            }
            Effect::Send { to, message, .. } if to == me => {
                (Output::Loopback(message), Release::AfterPersist)
            }
            Effect::Send { to, message, release } => (Output::Send { to, message }, release),
            Effect::Notify { notice, release } => (Output::Notify(notice), release),
            Effect::Load { log, from, upto } => (Output::Load { log, from, upto }, Release::AfterPersist),
            Effect::SetTimer { .. } | Effect::CancelTimer(_) => return,
        };
        match release {
            Release::Immediate => self.ready.push(output),
            Release::AfterPersist => {
                self.emitted.push((PendingEffect::Output(output), false));
                self.release();
            }
        }
    }

    /// The records of a new batch of at most `at_most`; none if a batch is already being written.
    pub(super) fn begin(&mut self, at_most: usize) -> Vec<Record<u32, u32>> {
        if self.has_batch {
            return Vec::new();
        }
        let records = self.emitted.iter().filter_map(|(item, _)| match item {
            PendingEffect::Record(record) => Some(record.clone()),
            PendingEffect::Output(_) => None,
        });
        let batch: Vec<_> = records.skip(self.durable).take(at_most).collect();
        self.writing = batch.len();
        self.has_batch = self.writing > 0;
        batch
    }

    pub(super) fn complete(&mut self) {
        self.durable += self.writing;
        self.writing = 0;
        self.has_batch = false;
        self.release();
    }

    /// Releases the outputs whose preceding records are all durable.
    fn release(&mut self) {
        let mut records = 0;
        for (item, left) in &mut self.emitted {
            match item {
                PendingEffect::Record(_) => records += 1,
                PendingEffect::Output(output) if records <= self.durable && !*left => {
                    *left = true;
                    self.ready.push(output.clone());
                }
                PendingEffect::Output(_) => {}
            }
        }
    }

    /// The next output.
    pub(super) fn next_output(&mut self) -> Option<Out> {
        let output = self.ready.get(self.taken_count).cloned();
        self.taken_count += usize::from(output.is_some());
        output
    }

    /// The records that are not durable and the outputs that have not left, in order.
    pub(super) fn waiting(&self) -> impl Iterator<Item = &Item> {
        let mut records = 0;
        self.emitted.iter().filter_map(move |(item, left)| {
            let waits = match item {
                PendingEffect::Record(_) => {
                    records += 1;
                    records > self.durable
                }
                PendingEffect::Output(_) => !left,
            };
            waits.then_some(item)
        })
    }

    pub(super) const fn batch_len(&self) -> usize {
        self.writing
    }
}

/// The reference implementation of timers.
#[derive(Debug, Default)]
pub(super) struct ReferenceTimers {
    due: BTreeMap<u8, Time>,
}

impl ReferenceTimers {
    pub(super) fn emit(&mut self, now: Time, effect: &EffectOf<Numbered>, draw: u32) {
        match effect {
            Effect::SetTimer { timer, after } => {
                let [min, max] = [after.min.as_nanos(), after.max.as_nanos()];
                let wait = min + ((max.saturating_sub(min) * u128::from(draw)) >> 32);
                let due = u64::try_from(u128::from(now.0) + wait).unwrap_or(u64::MAX);
                self.due.insert(*timer, Time(due));
            }
            Effect::CancelTimer(timer) => _ = self.due.remove(timer),
            _ => {}
        }
    }

    /// Removes and returns the timer with the earliest deadline, if it is due. Ties go to the lowest timer
    /// number.
    pub(super) fn expire(&mut self, now: Time) -> Option<u8> {
        let (due, timer) = self.due.iter().map(|(timer, due)| (*due, *timer)).min()?;
        if due > now {
            return None;
        }
        self.due.remove(&timer);
        Some(timer)
    }

    pub(super) fn next_due(&self) -> Option<Time> {
        self.due.values().min().copied()
    }

    pub(super) fn set(&self) -> impl Iterator<Item = (u8, Time)> {
        self.due.iter().map(|(timer, due)| (*timer, *due))
    }
}
