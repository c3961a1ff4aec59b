//! Detects corruption in the store, and tracks it until it is gone.
//!
//! A *scrub* reads the whole store in the background, at a limited rate. We also check regularly that no file
//! of the store has gone missing, and retry failed reads. Each unreadable entry is a *finding*. We report it
//! to the machine, which may repair it, and read it again from time to time in a *review*.
//!
//! An entry counts as damaged for as long as reading it fails. So it does not matter how the damage ends: the
//! machine may have replaced the entry, or the device may work again.

use core::time::Duration;
use std::sync::Arc;

use super::state::{DiskState, EntryName, Finding};
use crate::driver::event_loop::drain::Ticket;
use crate::driver::runtime::limits::Limits;
use crate::driver::runtime::log::warn;
use crate::driver::runtime::metrics::Counters;
use crate::driver::runtime::{Stopwatch, block_thread, lock, reached};
use crate::driver::store::wal_store::{ARCHIVE, shortage_pauses};
use crate::driver::store::{ScrubStep, StoreError};
use crate::id::GroupId;
use crate::internal::{ReadAttempts, ReadFailure};

/// The first scrub begins at most this long after the start, so that a node that restarts often is scrubbed
/// too.
const FIRST_SCRUB: Duration = Duration::from_secs(60);
/// For rate limiting, a shorter read counts as this many bytes, because it still costs the device a seek.
const STEP_BYTES_MIN: u64 = 64 << 10;
/// The initial pause before damaged entries are read again. It doubles each time, because a device may block
/// for seconds before it gives up on a bad sector.
const FIRST_REVIEW: Duration = Duration::from_millis(250);
const LONGEST_REVIEW: Duration = Duration::from_secs(60);
/// The least time between two checks for lost files. An idle disk thread does not wake up for them before [`LONGEST_REVIEW`].
const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two such checks while a clean stop waits for a repair.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The most files that one check looks at. Writes wait during a check, so a large store is checked in several
/// parts.
const FILES_PER_CHECK: usize = 64;
const FINDINGS_MAX: usize = 32;

/// A store, and the machines that run on it.
pub(in crate::driver) trait Scrubbed {
    /// As [`Store::scrub`](crate::driver::Store::scrub), with the group of the unreadable entry.
    fn scrub(&mut self) -> Result<Option<(ScrubStep, Option<GroupId>)>, StoreError>;

    /// As [`Store::check_files`](crate::driver::Store::check_files), with the group of each unreadable entry.
    fn check_files(&mut self, limit: usize) -> Result<Vec<(ScrubStep, Option<GroupId>)>, StoreError>;

    /// Reads one entry, if it exists.
    fn probe(&self, entry: EntryName) -> Result<(), StoreError>;

    /// Whether the machine that owns `entry` can continue if the entry is unreadable.
    fn tolerates(&self, entry: EntryName) -> bool;

    /// Tells that machine that `entry` is unreadable. The report is dropped if its inbox is full, and the
    /// next review repeats it.
    fn report(&self, entry: EntryName);
}

pub(in crate::driver) struct Scrubber {
    counters: Arc<Counters>,
    disk: Arc<DiskState>,
    interval: Duration,
    bytes_per_second: u64,
    /// The `next_` fields below are offsets from this instant. [`Duration::MAX`] means never.
    started: Stopwatch,
    next_step: Duration,
    next_file_check: Duration,
    next_review: Duration,
    review_pause: Duration,
    /// How many files the next check looks at.
    file_limit: usize,
    /// The entries whose files were lost at the last check.
    lost: Vec<EntryName>,
    /// The clean stops that wait for a check or a repair, with their groups.
    stops: Vec<(Option<GroupId>, Ticket)>,
}

impl Scrubber {
    pub(in crate::driver) fn new(counters: Arc<Counters>, disk: Arc<DiskState>, limits: &Limits) -> Self {
        let is_on = limits.scrub_bytes_per_second > 0;
        Self {
            counters,
            disk,
            interval: limits.scrub_interval,
            bytes_per_second: limits.scrub_bytes_per_second,
            started: Stopwatch::start(),
            next_step: if is_on { limits.scrub_interval.min(FIRST_SCRUB) } else { Duration::MAX },
            next_file_check: FILE_CHECK_INTERVAL,
            next_review: Duration::MAX,
            review_pause: FIRST_REVIEW,
            file_limit: FILES_PER_CHECK,
            lost: Vec::new(),
            stops: Vec::new(),
        }
    }

    /// Does the work that is due. Returns the time until the next call.
    pub(in crate::driver) fn run(&mut self, store: &mut dyn Scrubbed) -> Result<Duration, StoreError> {
        let now = self.started.elapsed();
        if now >= self.next_file_check {
            self.check_files(store)?;
            let pause = if self.stops.is_empty() { FILE_CHECK_INTERVAL } else { STOP_CHECK_INTERVAL };
            self.next_file_check = now.saturating_add(pause);
        }
        if now >= self.next_step {
            let pause = self.step(store)?;
            self.next_step = self.started.elapsed().saturating_add(pause);
        }
        if now >= self.next_review {
            self.review(store);
        }
        let longest = if self.stops.is_empty() { LONGEST_REVIEW } else { STOP_CHECK_INTERVAL };
        Ok(self.next_step.min(self.next_review).saturating_sub(now).min(longest))
    }

    /// Delays a clean stop by holding `ticket` until [`run`](Self::run) has checked all files, and `group`
    /// has repaired what it can of any missing ones. Its memory may hold the last copy of their content.
    pub(in crate::driver) fn delay_stop(&mut self, group: Option<GroupId>, ticket: Ticket) {
        self.stops.push((group, ticket));
        self.file_limit = usize::MAX;
        self.next_file_check = Duration::ZERO;
    }

    /// Fails if `group` still needs a file that was lost at the last check.
    pub(in crate::driver) fn close_group(
        &self,
        store: &dyn Scrubbed,
        group: GroupId,
    ) -> Result<(), StoreError> {
        self.lost.iter().filter(|entry| entry.group == Some(group)).try_for_each(|entry| store.probe(*entry))
    }

    /// Checks all files for the last time. Fails if the store needs one that is lost.
    pub(in crate::driver) fn close(&self, store: &mut dyn Scrubbed) -> Result<(), StoreError> {
        self.find_lost(store, usize::MAX)?.into_iter().try_for_each(|entry| store.probe(entry))
    }

    /// Loads entries from `first` on by calling `read`, with retries. If an entry is damaged and its machine
    /// tolerates that, returns the entries before it instead of an error.
    pub(in crate::driver) fn load<E>(
        &mut self,
        store: &dyn Scrubbed,
        first: EntryName,
        read: impl Fn(&mut Vec<E>) -> Result<(), StoreError>,
    ) -> Result<Vec<E>, StoreError> {
        let mut entries = Vec::new();
        let result = self.repeat(first, &mut || {
            entries.clear();
            read(&mut entries)
        });
        let Err(error) = result else { return Ok(entries) };
        let unread = EntryName { index: first.index.saturating_add(entries.len() as u64), ..first };
        if !error.is_damage() || !store.tolerates(unread) {
            return Err(error);
        }
        reached("disk: a load has found damage");
        self.record(store, unread, error);
        Ok(entries)
    }

    /// Scrubs the next piece of the store. Returns the pause that keeps the scrub within its rate limit.
    fn step(&mut self, store: &mut dyn Scrubbed) -> Result<Duration, StoreError> {
        let Some((step, group)) = store.scrub()? else { return Ok(Duration::MAX) };
        self.count_repairs(&step);
        if let Some((log, index)) = step.unreadable {
            let entry = EntryName { group, log, index };
            if let Err(error) = self.repeat(entry, &mut || store.probe(entry)) {
                reached("disk: the scrub has found damage");
                self.record(store, entry, error);
            }
        }
        let micros = step.bytes.max(STEP_BYTES_MIN).saturating_mul(1_000_000) / self.bytes_per_second;
        let pause = Duration::from_micros(micros);
        if !step.is_last {
            return Ok(pause);
        }
        self.counters.scrubs.increment();
        Ok(pause.max(self.interval))
    }

    fn check_files(&mut self, store: &mut dyn Scrubbed) -> Result<(), StoreError> {
        let limit = core::mem::replace(&mut self.file_limit, FILES_PER_CHECK);
        self.lost.clear();
        for entry in self.find_lost(store, limit)? {
            if let Err(error) = store.probe(entry) {
                self.lost.push(entry);
                self.record(store, entry, error);
            }
        }
        self.stops.retain(|(group, _)| {
            self.lost.iter().any(|entry| entry.group == *group && !needs_operator(store, *entry))
        });
        Ok(())
    }

    fn find_lost(&self, store: &mut dyn Scrubbed, limit: usize) -> Result<Vec<EntryName>, StoreError> {
        let mut lost = Vec::new();
        for (step, group) in store.check_files(limit)? {
            self.count_repairs(&step);
            lost.extend(step.unreadable.map(|(log, index)| EntryName { group, log, index }));
        }
        Ok(lost)
    }

    fn count_repairs(&self, step: &ScrubStep) {
        self.counters.reads_repeated.add(step.reads_repeated);
        if let Some(path) = &step.repaired {
            reached("disk: file written again");
            self.counters.damage_found.increment();
            self.counters.damage_repaired.increment();
            let remedy = "check the device, and that no other program changes these files";
            warn(&format!("{} was damaged, and is repaired from memory: {remedy}", path.display()));
        }
        if let Some(path) = &step.unrepaired {
            self.counters.damage_found.increment();
            let remedy = "do not restart the node. Back it up, and replace it";
            warn(&format!("{} was written again, and still does not read back: {remedy}", path.display()));
        }
    }

    /// Retries `read` for as long as [`ReadAttempts`] allows. Running out of file descriptors is no sign of
    /// corruption, so that error is retried for longer.
    fn repeat(
        &self,
        entry: EntryName,
        read: &mut dyn FnMut() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let is_same_log = |known: &EntryName| (known.group, known.log) == (entry.group, entry.log);
        let mut attempts = ReadAttempts::default();
        let mut shortage = shortage_pauses();
        loop {
            let Err(error) = read() else { return Ok(()) };
            let failure = ReadFailure {
                is_refusal: matches!(error, StoreError::Io { .. }),
                has_known_damage: lock(&self.disk.findings).keys().any(is_same_log),
            };
            let is_shortage = error.lacks_descriptor() && !failure.has_known_damage;
            let pause = if is_shortage { shortage.next() } else { attempts.on_failure(failure) };
            let Some(pause) = pause else { return Err(error) };
            self.counters.reads_repeated.increment();
            block_thread(pause);
        }
    }

    fn record(&mut self, store: &dyn Scrubbed, entry: EntryName, error: StoreError) {
        let finding = Finding { error, needs_operator: needs_operator(store, entry) };
        let damage = finding.at(entry);
        let mut findings = lock(&self.disk.findings);
        let is_new = findings.len() < FINDINGS_MAX && findings.insert(entry, finding).is_none();
        drop(findings);
        if is_new {
            self.counters.damage_found.increment();
            warn(&damage.to_string());
            self.review_pause = FIRST_REVIEW;
            self.next_review = self.next_review.min(self.started.elapsed() + FIRST_REVIEW);
        }
        store.report(entry);
    }

    /// Reads each damaged entry again. Forgets those that are readable now, and reports the others to their
    /// machine again.
    fn review(&mut self, store: &dyn Scrubbed) {
        let findings = &self.disk.findings;
        let entries: Vec<_> = lock(findings).keys().copied().collect();
        for entry in entries {
            if store.probe(entry).is_ok() {
                reached("disk: damage is gone");
                lock(findings).remove(&entry);
                self.counters.damage_repaired.increment();
            } else {
                store.report(entry);
            }
        }
        self.review_pause = LONGEST_REVIEW.min(self.review_pause * 2);
        let is_sound = lock(findings).is_empty();
        self.next_review = if is_sound { Duration::MAX } else { self.started.elapsed() + self.review_pause };
    }
}

fn needs_operator(store: &dyn Scrubbed, entry: EntryName) -> bool {
    entry.log == ARCHIVE || !store.tolerates(entry)
}
