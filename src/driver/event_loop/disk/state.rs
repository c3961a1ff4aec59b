//! The status of the disk, which the disk thread publishes so that health checks need not wait for it.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Mutex;

use crate::driver::runtime::{OnDrop, Stopwatch, lock};
use crate::driver::store::StoreError;
use crate::id::{GroupId, LogId};

/// An entry that the store of a running node cannot read. `Display` names the file and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreDamage {
    /// The group, on a host.
    pub group: Option<GroupId>,
    /// The log in the store.
    pub log: LogId,
    /// The index in that log.
    pub index: u64,
    /// Whether the node has no means to repair it.
    pub needs_operator: bool,
    finding: String,
}

impl fmt::Display for StoreDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.group.map_or(Ok(()), |group| write!(f, "{group}: "))?;
        let remedy = if self.needs_operator {
            "this node cannot repair that. Replace it while the other copies are sound"
        } else {
            "a new snapshot will replace that. Do not restart the node until then"
        };
        write!(f, "{}: {remedy}", self.finding)
    }
}

/// Identifies an entry in a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::driver) struct EntryName {
    pub(in crate::driver) group: Option<GroupId>,
    pub(in crate::driver) log: LogId,
    pub(in crate::driver) index: u64,
}

#[derive(Debug)]
pub(super) struct Finding {
    pub(super) error: StoreError,
    pub(super) needs_operator: bool,
}

impl Finding {
    pub(super) fn at(&self, EntryName { group, log, index }: EntryName) -> StoreDamage {
        StoreDamage { group, log, index, needs_operator: self.needs_operator, finding: self.error.finding() }
    }
}

#[derive(Debug, Default)]
pub(in crate::driver) struct DiskState {
    work: Mutex<Work>,
    pub(super) findings: Mutex<BTreeMap<EntryName, Finding>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Work {
    began: Option<Stopwatch>,
    /// How long the previous piece of work took.
    previous: Duration,
}

impl DiskState {
    /// Marks the disk thread as busy until the returned guard is dropped.
    pub(in crate::driver) fn busy(&self) -> impl Sized {
        let began = Stopwatch::start();
        lock(&self.work).began = Some(began);
        OnDrop(move || {
            let previous = began.elapsed();
            *lock(&self.work) = Work { began: None, previous };
        })
    }

    /// How long the disk thread's current work has lasted, or zero if it is idle. If the previous work took
    /// longer, we return that time instead. Otherwise a disk that is slow in every call would look healthy at
    /// the start of each.
    pub(in crate::driver) fn busy_for(&self) -> Duration {
        let Work { began, previous } = *lock(&self.work);
        began.map_or(Duration::ZERO, |began| began.elapsed().max(previous))
    }

    pub(in crate::driver) fn damage(&self) -> Vec<StoreDamage> {
        lock(&self.findings).iter().map(|(name, finding)| finding.at(*name)).collect()
    }

    /// The error of a damaged entry in one of `logs`.
    pub(in crate::driver) fn error_in(&self, group: Option<GroupId>, logs: &[LogId]) -> Option<StoreError> {
        let findings = lock(&self.findings);
        let found = findings.iter().find(|(name, _)| name.group == group && logs.contains(&name.log));
        found.map(|(_, finding)| finding.error.clone())
    }
}
