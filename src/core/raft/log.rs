//! The replicated log. Recent entries are cached in memory. For older entries, only their terms are kept in
//! memory.
//!
//! When the cache is full, the oldest entries are evicted, and read from disk when needed. Terms never decrease along
//! the log, so the first index of each term gives the terms of all evicted entries.
//!
//! The cache keeps entries in the *runs* (shared slices, see `Run`) in which they were appended. So the
//! cache, the disk record, the messages and the commit notice can all share one allocation. Taking part of a
//! run copies it, so a few entries never keep a large allocation alive, and the byte limits reflect the
//! memory that is really in use.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};

use super::membership::{Membership, Memberships};
use super::{Chunk, Config, Index, Payload, Term};
use crate::Run;

/// The maximum length of a log. At 10^9 entries a second it is reached after 292 years.
const MAX_LENGTH: u64 = u64::MAX / 2;

/// The last index that a snapshot may contain, so that the log after it never reaches `MAX_LENGTH`.
pub(crate) const MAX_SNAPSHOT_INDEX: u64 = MAX_LENGTH / 2;

/// The index and the term of an entry; both 0 before the first entry.
///
/// The order is the paper's "at least as up-to-date" (5.4.1): by term first, then by index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "a pair by nature")]
pub struct Position {
    /// The entry's term.
    pub term: Term,
    /// The entry's index.
    pub index: Index,
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on disk and on the wire")]
pub struct Entry<C> {
    /// The term of the leader that appended it.
    pub term: Term,
    /// Its content.
    pub payload: EntryPayload<C>,
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum EntryPayload<C> {
    /// No command. A leader begins its term with such an entry (thesis, 6.4).
    Noop,
    /// A command of the application.
    Command(C),
    /// A part of a snapshot. It is never in the replicated log, only in one of the logs of chunks.
    Chunk(#[cfg_attr(feature = "check", permute(skip))] Arc<Chunk>),
    /// The members of the cluster from here on.
    Members(Arc<Membership>),
    /// The [identity](super::Raft::cluster_identity) of a cluster that was formed without one. Applications skip it.
    Identity(#[cfg_attr(feature = "check", permute(skip))] u64),
}

/// Consecutive entries. The log, a record, a message and a notice share them.
pub type Entries<C> = Run<Entry<C>>;

impl<C> Entry<C> {
    /// The command of the application, if the entry has one.
    #[must_use]
    pub const fn command(&self) -> Option<&C> {
        match &self.payload {
            EntryPayload::Noop
            | EntryPayload::Chunk(_)
            | EntryPayload::Members(_)
            | EntryPayload::Identity(_) => None,
            EntryPayload::Command(command) => Some(command),
        }
    }
}

impl<C: Payload> Entry<C> {
    pub(super) fn size_bytes(&self) -> usize {
        self.command().map_or(0, Payload::size_bytes)
    }

    /// The bytes that a membership entry adds to an append, or 0 for other entries. They count against
    /// `max_append_bytes`, but against no other limit.
    fn members_bytes(&self) -> usize {
        /// A list of up to this length fits into the overhead that a message already reserves for each entry.
        const RESERVED_BYTES: usize = 48;

        let EntryPayload::Members(members) = &self.payload else { return 0 };
        members.encoded_bytes().saturating_sub(RESERVED_BYTES)
    }
}

/// The log. It keeps entries in the runs in which they were appended, so that appending and sending share memory.
///
/// Two logs with the same entries compare equal, however the entries are divided into runs. A model checker
/// treats equal states as one, so a node's behaviour must not depend on that division:
/// - A batch has as many entries as fit. If they are exactly one run, the batch shares it; otherwise they are
///   copied.
/// - Eviction counts entries and bytes, not runs.
/// - A disk record contains the entries of a message or of proposals, regardless of the runs here.
/// - A leader computes the bytes of evicted entries from the entries, not from runs.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Log<C> {
    /// The entry before the first one. Index 0 until a snapshot replaces the first entries.
    start: Position,
    /// The entries after `evicted`. No run is empty.
    runs: VecDeque<CachedRun<C>>,
    /// The number of entries in `runs`.
    cached: usize,
    /// The bytes of commands in `runs`.
    cached_bytes: usize,
    /// The last index that is no longer in memory.
    evicted: Index,
    /// The first index of each term among the evicted entries after `start`. Invariant: terms and indices are strictly
    /// ascending.
    term_starts: Vec<Position>,
    last: Position,
    /// At least this many indices before the last one have its term, and none of them is before `start`. This
    /// only speeds up `term_at`, so it may be too low, and equality ignores it.
    #[cfg_attr(feature = "serde", serde(skip))]
    same_term: u64,
    memberships: Memberships,
}

#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
struct CachedRun<C> {
    /// The index before the first entry.
    before: Index,
    /// The bytes of commands.
    bytes: usize,
    entries: Entries<C>,
}

impl<C: PartialEq> PartialEq for Log<C> {
    fn eq(&self, other: &Self) -> bool {
        (self.start, self.last, self.evicted) == (other.start, other.last, other.evicted)
            && self.term_starts == other.term_starts
            && self.cached().eq(other.cached())
            && self.memberships == other.memberships
    }
}

impl<C: Eq> Eq for Log<C> {}

impl<C: Hash> Hash for Log<C> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.start, self.last, self.evicted, &self.term_starts).hash(state);
        self.cached().for_each(|(_, entry)| entry.hash(state));
        self.memberships.hash(state);
    }
}

impl<C> CachedRun<C> {
    fn new(before: Index, entries: Entries<C>) -> Self
    where
        C: Payload,
    {
        Self { before, bytes: total_bytes(entries.iter()), entries }
    }

    /// The index of the last entry.
    fn end(&self) -> Index {
        Index(self.before.0.saturating_add(self.entries.len() as u64))
    }
}

impl<C> Log<C> {
    pub(super) const fn new() -> Self {
        Self::with(Position { term: Term(0), index: Index(0) }, Memberships::after_snapshot(Index(0), None))
    }

    /// An empty log whose first entry will follow `start`. The snapshot ends at `last`, which is at or after
    /// `start`, and has the membership `members`.
    pub(super) const fn of_snapshot(
        last: Position,
        members: Option<Arc<Membership>>,
        start: Position,
    ) -> Self {
        Self::with(start, Memberships::after_snapshot(last.index, members))
    }

    const fn with(start: Position, memberships: Memberships) -> Self {
        Self {
            memberships,
            start,
            runs: VecDeque::new(),
            cached: 0,
            cached_bytes: 0,
            evicted: start.index,
            term_starts: Vec::new(),
            last: start,
            same_term: 0,
        }
    }

    /// The entry before the first one; index 0 if nothing was removed.
    pub(super) const fn start(&self) -> Position {
        self.start
    }

    pub(super) const fn last(&self) -> Position {
        self.last
    }

    /// The last index that is no longer in memory.
    pub(super) const fn evicted(&self) -> Index {
        self.evicted
    }

    pub(super) const fn memberships(&self) -> &Memberships {
        &self.memberships
    }

    /// Forgets the membership entries up to `last`, because a new snapshot covers them.
    pub(super) fn compact_memberships(&mut self, last: Index) {
        self.memberships.compact(last);
    }

    /// Whether there is an entry at `index` that is not in memory.
    pub(super) fn is_evicted(&self, index: Index) -> bool {
        index > self.start.index && index <= self.evicted
    }

    /// The first index of each term among the evicted entries.
    pub(super) fn term_starts(&self) -> &[Position] {
        &self.term_starts
    }

    /// The entries in memory.
    pub(super) fn cached(&self) -> impl DoubleEndedIterator<Item = (Index, &Entry<C>)> {
        self.runs.iter().flat_map(|run| {
            let first = run.before.0.saturating_add(1);
            let entries = run.entries.iter().enumerate();
            entries.map(move |(offset, entry)| (Index(first.saturating_add(offset as u64)), entry))
        })
    }

    /// The position in `runs` of the run that contains `index`, and the position in that run; `None` if the entry is not in
    /// memory.
    fn find(&self, index: Index) -> Option<(usize, usize)> {
        if index <= self.evicted || index > self.last.index {
            return None;
        }
        // Most lookups are for the newest run or for the entry just before it, so try those before the binary
        // search.
        let newest = self.runs.len().checked_sub(1)?;
        let at = match self.runs.get(newest) {
            Some(run) if run.before < index => newest,
            Some(run) if run.before == index => newest.checked_sub(1)?,
            _ => self.runs.partition_point(|run| run.before < index).checked_sub(1)?,
        };
        let before = self.runs.get(at)?.before;
        Some((at, usize::try_from(index.0.checked_sub(before.0)?.checked_sub(1)?).ok()?))
    }

    /// The entry at `index`, if it is in memory.
    pub(super) fn get(&self, index: Index) -> Option<&Entry<C>> {
        let (run, offset) = self.find(index)?;
        self.runs.get(run)?.entries.get(offset)
    }

    /// Whether the log contains `entry`. We cannot check an entry that has been compacted, but it was
    /// committed, so every valid leader has the same one and it counts as a match.
    pub(super) fn matches(&self, entry: Position) -> bool {
        entry.index < self.start.index || self.term_at(entry.index) == Some(entry.term)
    }

    /// The term at `index`; 0 at 0; `None` past the end, and before the start.
    #[inline]
    pub(super) fn term_at(&self, index: Index) -> Option<Term> {
        let behind = self.last.index.0.checked_sub(index.0)?;
        if behind <= self.same_term { Some(self.last.term) } else { self.earlier_term_at(index) }
    }

    /// As `term_at`, for an index before the last one.
    fn earlier_term_at(&self, index: Index) -> Option<Term> {
        if index > self.evicted {
            return self.get(index).map(|entry| entry.term);
        }
        if index <= self.start.index {
            return (index == self.start.index).then_some(self.start.term);
        }
        let later = self.term_starts.partition_point(|start| start.index <= index);
        later.checked_sub(1).and_then(|at| self.term_starts.get(at)).map(|start| start.term)
    }

    /// Finds the last position at which this log may match another log that has `term` at `index`. That is
    /// our last entry at or before `index` whose term is at most `term`.
    ///
    /// If no entry qualifies, returns the start of the log. If `index` lies before the start, returns `index`
    /// with term 0.
    pub(super) fn find_conflict_by_term(&self, index: Index, term: Term) -> Position {
        let is_later = |entry: &Entry<C>| entry.term > term;
        let runs = self.runs.partition_point(|run| !run.entries.first().is_some_and(is_later));
        let fits = match runs.checked_sub(1).and_then(|at| self.runs.get(at)) {
            Some(run) => run.before.0 + run.entries.partition_point(|entry| !is_later(entry)) as u64,
            None => {
                let later = self.term_starts.partition_point(|start| start.term <= term);
                self.term_starts.get(later).map_or(self.evicted.0, |start| start.index.0.saturating_sub(1))
            }
        };
        let index = index.min(Index(fits));
        Position { term: self.term_at(index).unwrap_or_default(), index }
    }
}

impl<C: Payload> Log<C> {
    /// The bytes of the entries in memory that are after `from`, up to `upto`.
    #[inline]
    pub(super) fn cached_bytes(&self, from: Index, upto: Index) -> usize {
        if from >= upto {
            return 0;
        }
        // Fast path: usually the range starts in the newest run.
        let first = match self.runs.back() {
            Some(newest) if newest.before == from && upto >= self.last.index => return newest.bytes,
            Some(newest) if newest.before <= from => self.runs.len() - 1,
            _ => self.runs.partition_point(|run| run.end() <= from),
        };
        let runs = self.runs.range(first..).take_while(|run| run.before < upto);
        let bytes = runs.map(|run| {
            if run.before >= from && run.end() <= upto {
                return run.bytes;
            }
            let entries = (run.before.0..).zip(run.entries.iter());
            let within = entries.filter(|(before, _)| (from.0..upto.0).contains(before));
            total_bytes(within.map(|(_, entry)| entry))
        });
        bytes.fold(0, usize::saturating_add)
    }

    /// The entries in memory from `from` to `upto`, as many as fit one append message.
    #[inline(always)]
    pub(super) fn batch(&self, from: Index, upto: Index, config: &Config) -> Batch<C> {
        let wanted = usize::try_from(upto.0.saturating_add(1).saturating_sub(from.0)).unwrap_or(usize::MAX);
        // Fast path: usually the caller wants exactly one whole run. Share it without visiting each entry to
        // add up the sizes.
        let newest = self.runs.back().filter(|run| from.0.checked_sub(1) == Some(run.before.0));
        let older = || self.runs.get(self.find(from).filter(|(_, offset)| *offset == 0)?.0);
        if let Some(run) = newest.or_else(older)
            && run.entries.len() == wanted.min(config.max_append_entries)
            && run.bytes <= config.max_append_bytes
            && (self.memberships.latest_index() <= run.before
                || run.entries.iter().all(|entry| entry.members_bytes() == 0))
        {
            return Batch { entries: run.entries.clone(), bytes: run.bytes };
        }
        self.counted_batch(from, wanted, config)
    }

    /// The slow path of `batch`, which adds up the size of each entry. It is not inlined, so that the fast
    /// path stays small.
    #[inline(never)]
    fn counted_batch(&self, from: Index, wanted: usize, config: &Config) -> Batch<C> {
        let Some((at, offset)) = self.find(from) else { return Batch::new() };
        let entries = || self.runs.range(at..).flat_map(|run| run.entries.iter()).skip(offset).take(wanted);
        let (length, bytes) = fitting(entries(), config);
        let entries = match self.runs.get(at) {
            Some(run) if offset + length <= run.entries.len() => run.entries.part(offset..offset + length),
            _ => entries().take(length).cloned().collect(),
        };
        Batch { entries, bytes }
    }

    /// Appends entries.
    #[inline]
    pub(super) fn push(&mut self, entries: Entries<C>) {
        let Some(last) = entries.last() else { return };
        let before = self.last.index;
        let count = entries.len() as u64;
        self.same_term = if last.term == self.last.term { self.same_term.saturating_add(count) } else { 0 };
        self.last = Position { term: last.term, index: Index(before.0.saturating_add(count)) };
        let mut bytes = 0_usize;
        let mut has_only_commands = true;
        for entry in entries.iter() {
            match entry.command() {
                Some(command) => bytes = bytes.saturating_add(command.size_bytes()),
                None => has_only_commands = false,
            }
        }
        if !has_only_commands {
            self.memberships.append(before, &entries);
        }
        self.push_run(CachedRun { before, bytes, entries });
    }

    #[inline]
    fn push_run(&mut self, run: CachedRun<C>) {
        self.count_run(&run);
        self.runs.push_back(run);
    }

    #[inline]
    fn count_run(&mut self, run: &CachedRun<C>) {
        self.cached = self.cached.saturating_add(run.entries.len());
        self.cached_bytes = self.cached_bytes.saturating_add(run.bytes);
    }

    /// Removes the entries up to `start`, since a snapshot contains them. `start` is an entry of this log.
    pub(super) fn discard(&mut self, start: Position) {
        let first = Index(start.index.0.saturating_add(1));
        let first_evicted = self.term_at(first).filter(|_| first <= self.evicted);
        let kept = self.term_starts.partition_point(|term| term.index <= first);
        self.term_starts.drain(..kept);
        if let Some(term) = first_evicted {
            self.term_starts.insert(0, Position { term, index: first });
        }
        while self.runs.front().is_some_and(|run| run.before < start.index)
            && let Some(run) = self.runs.pop_front()
        {
            self.cached = self.cached.saturating_sub(run.entries.len());
            self.cached_bytes = self.cached_bytes.saturating_sub(run.bytes);
            if run.end() > start.index {
                let removed = usize::try_from(start.index.0 - run.before.0).unwrap_or(usize::MAX);
                let rest = CachedRun::new(start.index, run.entries.part(removed..run.entries.len()));
                self.count_run(&rest);
                self.runs.push_front(rest);
            }
        }
        self.evicted = self.evicted.max(start.index);
        self.start = start;
        self.same_term = self.same_term.min(self.last.index.0.saturating_sub(start.index.0));
    }

    /// Removes all entries from `from` on. None of them may be committed.
    pub(super) fn truncate(&mut self, from: Index) {
        let last = Index(from.0.saturating_sub(1)).min(self.last.index).max(self.start.index);
        let term = self.term_at(last).unwrap_or_default();
        while self.runs.back().is_some_and(|run| run.end() > last)
            && let Some(run) = self.runs.pop_back()
        {
            self.cached = self.cached.saturating_sub(run.entries.len());
            self.cached_bytes = self.cached_bytes.saturating_sub(run.bytes);
            if let Some(kept @ 1..) = last.0.checked_sub(run.before.0) {
                let rest = run.entries.part(0..usize::try_from(kept).unwrap_or(usize::MAX));
                self.push_run(CachedRun::new(run.before, rest));
            }
        }
        if last < self.evicted {
            self.evicted = last;
            let kept = self.term_starts.partition_point(|start| start.index <= last);
            self.term_starts.truncate(kept);
        }
        self.last = Position { term, index: last };
        self.same_term = 0;
        self.memberships.truncate(last);
    }

    pub(super) fn is_within_limits(&self, config: &Config) -> bool {
        self.cached <= config.max_cached_entries && self.cached_bytes <= config.max_cached_bytes
    }

    /// If the cache exceeds a limit, evicts the oldest entries until it is at three quarters of both.
    ///
    /// Evicting part of a run copies the rest of it. Freeing a quarter of the cache at a time makes that copy
    /// rare, whereas evicting just enough would cause one with every append.
    #[inline]
    pub(super) fn evict(&mut self, config: &Config) {
        if !self.is_within_limits(config) {
            self.evict_quarter(config);
        }
    }

    #[cold]
    fn evict_quarter(&mut self, config: &Config) {
        let three_quarters = |limit: usize| limit - limit / 4;
        let entries_max = three_quarters(config.max_cached_entries);
        let bytes_max = three_quarters(config.max_cached_bytes);
        while self.cached > entries_max || self.cached_bytes > bytes_max {
            let Some(run) = self.runs.pop_front() else { return };
            // Fast path: if the whole run must go and has a single term, drop it without visiting each entry.
            if let (Some(first), Some(last)) = (run.entries.first(), run.entries.last())
                && first.term == last.term
                && self.cached.saturating_sub(run.entries.len()) >= entries_max
            {
                self.cached = self.cached.saturating_sub(run.entries.len());
                self.cached_bytes = self.cached_bytes.saturating_sub(run.bytes);
                self.evict_term(Position { term: first.term, index: Index(run.before.0.saturating_add(1)) });
                self.evicted = run.end();
                continue;
            }
            let mut evicted = 0;
            let mut bytes = run.bytes;
            for entry in run.entries.iter() {
                if self.cached <= entries_max && self.cached_bytes <= bytes_max {
                    break;
                }
                let size = entry.size_bytes();
                evicted += 1;
                bytes = bytes.saturating_sub(size);
                self.cached = self.cached.saturating_sub(1);
                self.cached_bytes = self.cached_bytes.saturating_sub(size);
                self.evicted = Index(self.evicted.0.saturating_add(1));
                self.evict_term(Position { term: entry.term, index: self.evicted });
            }
            let entries = run.entries.part(evicted..run.entries.len());
            if !entries.is_empty() {
                self.runs.push_front(CachedRun { before: self.evicted, bytes, entries });
            }
        }
    }

    /// Records the term of an entry that is being evicted, if it is the first evicted entry of that term.
    fn evict_term(&mut self, entry: Position) {
        if self.term_starts.last().is_none_or(|start| start.term != entry.term) {
            self.term_starts.push(entry);
        }
    }

    /// Checks that terms never decrease, that `term_starts` covers the evicted entries, that runs are consecutive, and that
    /// the counts agree.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        let cached = self.cached().map(|(_, entry)| entry.term);
        let start = self.start;
        if (start.index.0 == 0) != (start.term.0 == 0) || start.index > self.evicted {
            return Err("the start of the log is invalid, or after evicted entries");
        }
        let before_first = core::iter::once(start.term.max(Term(1)));
        if !before_first.chain(self.term_starts.iter().map(|start| start.term)).chain(cached).is_sorted() {
            return Err("the terms in the log decrease");
        }
        if !self.term_starts.is_sorted_by(|a, b| a.term < b.term && a.index < b.index) {
            return Err("the first indices of the terms are out of order");
        }
        let first = self.term_starts.first().map_or(Index(0), |start| start.index);
        let last = self.term_starts.last().copied().unwrap_or(start);
        let expected = if self.evicted > start.index { start.index.0.saturating_add(1) } else { 0 };
        if first.0 != expected || last.index > self.evicted {
            return Err("the first indices of the terms do not cover the evicted entries");
        }
        let (mut end, mut bytes) = (Position { index: self.evicted, ..last }, 0_usize);
        for run in &self.runs {
            let Some(newest) = run.entries.last().filter(|_| run.before == end.index) else {
                return Err("the runs of the cache are not consecutive, or one is empty");
            };
            if run.bytes != total_bytes(run.entries.iter()) {
                return Err("the bytes of a run are miscounted");
            }
            end = Position { term: newest.term, index: run.end() };
            bytes = bytes.saturating_add(run.bytes);
        }
        self.check_memberships()?;
        if end.index.0 > MAX_LENGTH {
            return Err("the log exceeds its maximum length");
        }
        if end != self.last
            || end.index.0 - self.evicted.0 != self.cached as u64
            || bytes != self.cached_bytes
        {
            return Err("the last entry, or the entries or bytes of the cache, are miscounted");
        }
        Ok(())
    }
}

impl<C> Log<C> {
    /// Checks that `memberships` agrees with the membership entries in the cache.
    fn check_memberships(&self) -> Result<(), &'static str> {
        let later = self.memberships.later();
        let cached = self.cached().filter_map(|(index, entry)| match &entry.payload {
            EntryPayload::Members(members) => Some((index, members)),
            _ => None,
        });
        let cached = cached.filter(|(index, _)| *index > self.memberships.snapshot_end());
        let in_memory = later.partition_point(|(index, _)| *index <= self.evicted);
        let known = later.iter().skip(in_memory).map(|(index, members)| (*index, members));
        let is_ascending = later.is_sorted_by(|a, b| a.0 < b.0);
        let ends = later.last().is_none_or(|(index, _)| *index <= self.last.index);
        if cached.eq(known) && is_ascending && ends {
            Ok(())
        } else {
            Err("the members differ from those in the log")
        }
    }
}

/// The total size of the commands in `entries`. The sum saturates, because the application declares the sizes
/// and they may be arbitrarily large.
fn total_bytes<'a, C: Payload + 'a>(entries: impl Iterator<Item = &'a Entry<C>>) -> usize {
    entries.map(Entry::size_bytes).fold(0, usize::saturating_add)
}

/// Entries for one append message.
pub(super) struct Batch<C> {
    pub(super) entries: Entries<C>,
    pub(super) bytes: usize,
}

impl<C> Batch<C> {
    pub(super) const fn new() -> Self {
        Self { entries: Entries::EMPTY, bytes: 0 }
    }
}

/// The longest prefix of `entries` that fits into one append message.
pub(super) fn batch<C: Payload>(entries: &[Entry<C>], config: &Config) -> Batch<C> {
    let (length, bytes) = fitting(entries, config);
    Batch { entries: entries.iter().take(length).cloned().collect(), bytes }
}

/// How many of `entries` fit into one append message, and their total size. The first entry is always
/// included, so that replication makes progress even if it exceeds the limit.
fn fitting<'a, C: Payload + 'a>(
    entries: impl IntoIterator<Item = &'a Entry<C>>,
    config: &Config,
) -> (usize, usize) {
    let (mut length, mut bytes) = (0, 0_usize);
    let mut members_bytes = 0_usize;
    for entry in entries {
        let grown = bytes.saturating_add(entry.size_bytes());
        members_bytes = members_bytes.saturating_add(entry.members_bytes());
        let is_too_long = grown.saturating_add(members_bytes) > config.max_append_bytes;
        if length > 0 && (length >= config.max_append_entries || is_too_long) {
            break;
        }
        (length, bytes) = (length + 1, grown);
    }
    (length, bytes)
}

#[cfg(test)]
mod tests;
