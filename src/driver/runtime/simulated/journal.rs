//! The record of one simulation run: its timeline of events, its counters, its first failure, and a hash of
//! everything that it did.

use core::fmt;
use core::panic::Location;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::scheduler::Turn;
use super::{HostId, lock};

/// When the timeline reaches this length, we drop its older half, except for the entries about faults.
const ENTRIES_MAX: usize = 200_000;
/// We record a `TurnMark` for each of the first `MARKED_TURNS` scheduler turns. After that, to bound memory,
/// we record only one in `TURNS_PER_SAMPLE`.
const MARKED_TURNS: u64 = 1 << 16;
const TURNS_PER_SAMPLE: u64 = 1 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::driver) enum Topic {
    /// Faults, and the starts and ends of processes.
    Fault,
    /// A line that the test has written.
    Note,
    /// Calls, and the warnings of nodes.
    Activity,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::driver) struct Entry {
    pub(in crate::driver) topic: Topic,
    at: Duration,
    pub(in crate::driver) host: HostId,
    text: String,
    /// The hash of the run up to this entry. Comparing it between two runs of a seed shows where they
    /// diverge.
    pub(in crate::driver) digest: u64,
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mark = if self.topic == Topic::Fault { '!' } else { ' ' };
        write!(f, "{:>10.4} s {mark} {:<4} {}", self.at.as_secs_f64(), self.host, self.text)
    }
}

/// Records which task the scheduler ran, and when. If two runs of a seed diverge, these marks show where,
/// even if the timeline is empty.
#[derive(Clone, Debug)]
pub(in crate::driver) struct TurnMark {
    at: Duration,
    host: HostId,
    task: Arc<str>,
    /// The hash of the run so far.
    pub(in crate::driver) digest: u64,
}

impl fmt::Display for TurnMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the task `{}` of {} runs at {:.6} s", self.task, self.host, self.at.as_secs_f64())
    }
}

/// Why a run has failed.
#[derive(Clone, Debug)]
pub(in crate::driver) struct Cause {
    /// Identifies the failure, so that we can tell whether two runs failed for the same reason. For a panic
    /// it is the source location.
    pub(in crate::driver) kind: String,
    pub(in crate::driver) text: String,
}

#[derive(Clone, Debug, Default)]
pub(in crate::driver) struct Record {
    pub(in crate::driver) timeline: Vec<Entry>,
    pub(in crate::driver) turns: Vec<TurnMark>,
    pub(in crate::driver) counters: BTreeMap<&'static str, u64>,
    /// The settings for which this seed picked a non-default value, with that value.
    pub(in crate::driver) choices: BTreeMap<String, String>,
    /// The sequence numbers of the planned random faults that were actually injected.
    pub(in crate::driver) injected: Vec<usize>,
    /// How many random faults were planned. `None` if the test has not asked for any.
    pub(in crate::driver) planned: Option<usize>,
    /// For each source location at which the test called `faults_continue`, whether it ever returned true
    /// there.
    pub(in crate::driver) questions: BTreeMap<&'static Location<'static>, bool>,
    pub(in crate::driver) failure: Option<Cause>,
    /// Whether the run was abandoned because a task kept its real thread busy or blocked for too long. That
    /// thread may still be stuck.
    pub(in crate::driver) is_stuck: bool,
    /// The hash of the schedule, and of each byte that was sent or written.
    pub(in crate::driver) digest: u64,
    /// The virtual time at the end. From then on the record does not change.
    pub(in crate::driver) ended: Option<Duration>,
}

#[derive(Default)]
pub(in crate::driver) struct Journal(Mutex<Record>);

impl Journal {
    /// Changes the record, unless the run has ended.
    pub(in crate::driver) fn edit<R>(&self, edit: impl FnOnce(&mut Record) -> R) -> Option<R> {
        let mut record = lock(&self.0);
        record.ended.is_none().then(|| edit(&mut record))
    }

    pub(in crate::driver) fn hash(&self, bytes: &[u8]) {
        self.edit(|record| record.digest = xxh3_64_with_seed(bytes, record.digest));
    }

    pub(in crate::driver) fn count(&self, name: &'static str) {
        self.edit(|record| *record.counters.entry(name).or_default() += 1);
    }

    pub(super) fn mark_turn(&self, turn: &Turn, at: Duration) {
        if turn.number <= MARKED_TURNS || turn.number.is_multiple_of(TURNS_PER_SAMPLE) {
            let task = Arc::clone(&turn.name);
            let host = turn.owner.host.id;
            self.edit(|record| record.turns.push(TurnMark { at, host, task, digest: record.digest }));
        }
    }

    pub(super) fn log(&self, topic: Topic, at: Duration, host: HostId, text: String) {
        self.edit(|record| {
            if record.timeline.len() >= ENTRIES_MAX {
                let newer = record.timeline.split_off(ENTRIES_MAX / 2);
                record.timeline.retain(|entry| entry.topic == Topic::Fault);
                record.timeline.extend(newer);
            }
            record.timeline.push(Entry { topic, at, host, text, digest: record.digest });
        });
    }

    pub(super) fn ended(&self) -> Option<Duration> {
        lock(&self.0).ended
    }

    pub(super) fn record(&self) -> Record {
        lock(&self.0).clone()
    }
}
