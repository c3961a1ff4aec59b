//! The journal: one write-ahead log, with compaction, that is shared by many *owners*. An owner is something
//! with its own state and lifetime, such as a transaction, a saga or a key. Owners finish in any order.
//!
//! An owner writes *full entries*, which hold its whole state, and *events*, which hold changes since then.
//! Recovery needs the last full entry of each unfinished owner, and all events after it. Compaction can only
//! discard the head of the log. If the head is still an owner's last full entry, compaction first *copies*
//! the owner: it appends the owner's current state as a new full entry.
//!
//! # Bounds
//! Let *n* be the number of owners. Compaction begins when the log has more than *start* entries, with
//! *start* ≥ 1½ *n*.
//! - **Cost.** For each new entry, compaction copies at most two owners.
//! - **Length.** Once all *n* owners have been copied, everything before the copies is discarded. That takes
//!   ½ *n* new entries, so the log has at most *start* + ½ *n* entries, plus the entries of one step, however
//!   long an owner lives.
//! - **Large owners.** The saga engine also counts bytes: copying a large owner uses up the allowance of
//!   several new entries. This stops applying when the log exceeds 262,144 entries, because recovery has to
//!   read them all. So for sagas, *start* in the bound above is at least that number.
//! - **Hard limit.** Above [`Limits::max`] entries, compaction copies as many owners as it takes to get back
//!   under the limit. A single step then writes up to *n* entries. This happens only if one step appends many
//!   entries, or if a restart lowers the limit.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};

use super::{Record, RecoverError};
use crate::id::LogId;
use crate::machine::{Context, Machine};

/// The log of a [`Journal`], the only one of its machine.
pub const JOURNAL: LogId = LogId(0);

/// How many owners compaction may copy for each new entry.
const COPIES: u64 = 2;

/// For pacing compaction, a value of up to this size counts as one entry. Every further `BYTES_PER_ENTRY`
/// bytes count as one more.
#[cfg(feature = "saga")]
const SMALL_ENTRY_BYTES: usize = 256;
#[cfg(feature = "saga")]
const BYTES_PER_ENTRY: usize = 64;

/// Once the log has more entries than this, compaction ignores the sizes of owners. Otherwise large owners
/// could slow it down so much that recovery would have too many entries to read.
const WEIGHED_ENTRIES_MAX: u64 = 1 << 18;

/// Recovery refuses indices above this one, so that a node never runs out of indices.
const MAX_INDEX: u64 = u64::MAX / 2;

/// Tracks the index range of the durable log, and which entries recovery still needs. `K` identifies an
/// owner. The machine keeps its own table of owners, in which it stores the index of each owner's last full
/// entry.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Journal<K> {
    /// The index of the first entry, and of the next one.
    first: u64,
    next: u64,
    /// The index and owner of each full entry, in log order. The owner becomes `None` when it writes a later
    /// full entry or finishes. Invariant: the first element has an owner.
    owners: VecDeque<(u64, Option<K>)>,
    /// The number of elements of `owners` that still have an owner.
    needed: u64,
    /// The number of entries appended since the last call of `compact`. It is 0 between steps.
    #[cfg_attr(feature = "serde", serde(skip))]
    appended: u64,
    /// The extra cost of the large owners that were copied, measured in copies of small ones. New entries
    /// must pay this off before compaction copies more. It only affects the pace of compaction, so it is not
    /// persisted.
    #[cfg_attr(feature = "serde", serde(skip))]
    debt: u64,
}

/// When a journal is compacted. See [the module](self).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Compaction begins above this number of entries.
    pub start: u64,
    /// The most entries after a step. If it is below two entries for each owner, that number is the limit.
    pub max: u64,
}

impl Limits {
    /// Limits for a log that must never have more than `max` entries. Compaction begins at three quarters of them.
    #[must_use]
    pub const fn hard(max: u64) -> Self {
        Self { start: max - max / 4, max }
    }

    /// Limits without a maximum: compaction begins above `start` entries, and never appends many owners again at once.
    #[must_use]
    pub const fn soft(start: u64) -> Self {
        Self { start, max: u64::MAX }
    }
}

impl<K> Default for Journal<K> {
    fn default() -> Self {
        Self { first: 1, next: 1, owners: VecDeque::new(), needed: 0, appended: 0, debt: 0 }
    }
}

impl<K> Journal<K> {
    fn needed_entries(&self) -> impl Iterator<Item = (u64, &K)> {
        self.owners.iter().filter_map(|(index, owner)| Some((*index, owner.as_ref()?)))
    }
}

#[cfg(feature = "saga")]
impl<K> Journal<K> {
    /// Records that compaction has copied an owner with `bytes` of values. A large owner adds to `debt`,
    /// which delays further copies.
    pub(crate) const fn charge(&mut self, bytes: usize) {
        self.debt = self.debt.saturating_add(extra_entries(bytes));
    }

    /// Appends several events in one record.
    pub(crate) fn append_events<M: Machine, const N: usize>(
        &mut self,
        entries: [M::Entry; N],
        cx: &mut impl Context<M>,
    ) {
        cx.persist(Record::Append { log: JOURNAL, index: self.next, entries: entries.into_iter().collect() });
        self.next = self.next.saturating_add(N as u64);
        self.appended = self.appended.saturating_add(N as u64);
    }

    /// Records that a new entry carries a value of `bytes`. A large value pays off `debt`, so that compaction
    /// keeps pace with the bytes written.
    pub(crate) const fn credit(&mut self, bytes: usize) {
        self.debt = self.debt.saturating_sub(extra_entries(bytes).saturating_mul(COPIES));
    }
}

#[cfg(feature = "saga")]
const fn extra_entries(bytes: usize) -> u64 {
    (bytes.saturating_sub(SMALL_ENTRY_BYTES) / BYTES_PER_ENTRY) as u64
}

impl<K: Copy + PartialEq> Journal<K> {
    /// The index of the first entry.
    #[must_use]
    pub const fn first_index(&self) -> u64 {
        self.first
    }

    /// The index of the next entry.
    #[must_use]
    pub const fn next_index(&self) -> u64 {
        self.next
    }

    /// The number of entries.
    #[must_use]
    pub const fn len(&self) -> u64 {
        self.next.saturating_sub(self.first)
    }

    /// Whether there is no entry. Once written, a journal keeps its last entry: it tells recovery the next index.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of owners.
    #[must_use]
    pub const fn needed(&self) -> u64 {
        self.needed
    }

    /// Appends the full state of `owner`, whose last full entry was at `last`. Returns the index of the new one.
    #[inline(always)]
    pub fn append<M: Machine>(
        &mut self,
        owner: K,
        last: Option<u64>,
        entry: M::Entry,
        cx: &mut impl Context<M>,
    ) -> u64 {
        let index = self.next;
        self.append_event(entry, cx);
        self.set_owner(owner, last);
        index
    }

    /// Appends an event of an owner, or its end.
    #[inline(always)]
    pub fn append_event<M: Machine>(&mut self, entry: M::Entry, cx: &mut impl Context<M>) {
        cx.persist(Record::append(JOURNAL, self.next, entry));
        self.next = self.next.saturating_add(1);
        self.appended = self.appended.saturating_add(1);
    }

    /// Marks the last entry as the full state of `owner`, whose last full entry was at `last`.
    #[inline]
    pub fn set_owner(&mut self, owner: K, last: Option<u64>) {
        self.owners.push_back((self.next.saturating_sub(1), Some(owner)));
        self.needed = self.needed.saturating_add(1);
        self.release(last);
    }

    /// Marks the full entry at `last` as no longer needed, because its owner has finished or has written a
    /// later one.
    #[inline]
    pub fn release(&mut self, last: Option<u64>) {
        let found = last.and_then(|last| self.find(last)).and_then(|at| self.owners.get_mut(at));
        if found.and_then(|(_, owner)| owner.take()).is_some() {
            self.needed = self.needed.saturating_sub(1);
        }
        while let Some((_, None)) = self.owners.front() {
            self.owners.pop_front();
        }
    }

    /// The position in `owners` of the full entry whose log index is `index`.
    #[inline]
    fn find(&self, index: u64) -> Option<usize> {
        // If the log contains only full entries, their indices are consecutive and we can compute the
        // position. Try that before searching.
        let guess = usize::try_from(index.checked_sub(self.owners.front()?.0)?).ok()?;
        match self.owners.get(guess) {
            Some((found, _)) if *found == index => Some(guess),
            _ => self.owners.binary_search_by_key(&index, |(index, _)| *index).ok(),
        }
    }

    /// Adds an entry read at recovery. If it is the full state of an owner, [`set_owner`](Self::set_owner) follows.
    ///
    /// # Errors
    /// [`RecoverError`], if entries are missing before this one or its index is out of range.
    pub fn restore(&mut self, index: u64) -> Result<(), RecoverError> {
        if self.is_empty() {
            (self.first, self.next) = (index, index);
        }
        if index != self.next {
            return Err(RecoverError::Gap { log: JOURNAL, expected: self.next, found: index });
        }
        if index == 0 || index > MAX_INDEX {
            return Err(RecoverError::Inconsistent("the log's indices are out of range"));
        }
        self.next = index.saturating_add(1);
        Ok(())
    }

    /// Checks the indices, given all owners and their last full entries.
    ///
    /// # Errors
    /// The violated invariant: a bug in this crate.
    pub fn check(&self, owners: impl IntoIterator<Item = (K, u64)>) -> Result<(), &'static str> {
        if self.first == 0 || self.first > self.next || self.next.saturating_sub(1) > MAX_INDEX {
            return Err("the log's indices are out of range");
        }
        if !self.owners.iter().is_sorted_by(|a, b| a.0 < b.0)
            || matches!(self.owners.front(), Some((_, None)))
        {
            return Err("the full entries are out of order, or the first is not needed");
        }
        let mut count = 0;
        for (owner, index) in owners {
            let found = self.find(index).and_then(|at| self.owners.get(at));
            if found != Some(&(index, Some(owner))) || !(self.first..self.next).contains(&index) {
                return Err("the last full entry of an owner is not in the journal");
            }
            count += 1;
        }
        if self.owners.back().is_some_and(|(last, _)| *last >= self.next) {
            return Err("a full entry is beyond the end of the log");
        }
        let marked = self.needed_entries().count() as u64;
        if (count, marked) == (self.needed, self.needed) {
            Ok(())
        } else {
            Err("needed entries are miscounted")
        }
    }
}

/// Equality ignores full entries that are no longer needed, and the counters that pace compaction.
impl<K: PartialEq> PartialEq for Journal<K> {
    fn eq(&self, other: &Self) -> bool {
        (self.first, self.next) == (other.first, other.next)
            && self.needed_entries().eq(other.needed_entries())
    }
}

impl<K: Eq> Eq for Journal<K> {}

impl<K: Hash> Hash for Journal<K> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.first, self.next).hash(state);
        self.needed_entries().for_each(|entry| entry.hash(state));
    }
}

/// Compacts a machine's journal at the end of a step, if it is long. `copy` appends an owner's current state again. See
/// [the module](self) for the bounds.
#[inline]
pub fn compact<M: Machine, K: Copy + PartialEq, C: Context<M>>(
    machine: &mut M,
    journal: impl Fn(&mut M) -> &mut Journal<K>,
    limits: Limits,
    copy: impl Fn(&mut M, K, &mut C),
    cx: &mut C,
) {
    let log = journal(machine);
    let start = limits.start.max(log.needed.saturating_add(log.needed / 2));
    let max = limits.max.max(log.needed.saturating_mul(2));
    if log.len() > start && (log.appended > 0 || log.len() > max) {
        compact_to(machine, &journal, Limits { start, max }, copy, cx);
    }
    journal(machine).appended = 0;
}

#[cold]
fn compact_to<M: Machine, K: Copy + PartialEq, C: Context<M>>(
    machine: &mut M,
    journal: impl Fn(&mut M) -> &mut Journal<K>,
    limits: Limits,
    copy: impl Fn(&mut M, K, &mut C),
    cx: &mut C,
) {
    let Journal { first: before, needed, appended, .. } = *journal(machine);
    let paid = appended.saturating_mul(COPIES);
    let mut copies = 0_u64;
    loop {
        let log = journal(machine);
        let head = log.owners.front().copied();
        // Advance `first` to the oldest entry that is still needed. Always keep the last entry, because
        // recovery derives the next index from it.
        log.first = head.map_or(log.next, |(index, _)| index).min(log.next.saturating_sub(1));
        let most = if log.len() > limits.max { needed.max(paid) } else { paid };
        if log.len() > WEIGHED_ENTRIES_MAX {
            log.debt = 0;
        }
        let is_paid = log.debt.saturating_add(copies) < most;
        match head {
            Some((_, Some(owner))) if log.len() > limits.start && is_paid => copy(machine, owner, cx),
            _ => break,
        }
        copies += 1;
    }
    let log = journal(machine);
    log.debt = log.debt.saturating_sub(paid.saturating_sub(copies));
    let first = log.first;
    if first > before {
        cx.persist(Record::Discard { log: JOURNAL, upto: first.saturating_sub(1) });
    }
}

/// Lets a model checker treat journals as equal if they differ only in their indices.
impl<K: Copy + Ord> Journal<K> {
    /// Rewrites the journal as if its durable entries were one for each owner, from index 1 on. `durable` is the journal
    /// that recovery restores, and `indices` are the last full entries of all owners. Returns by how much the indices of
    /// the other entries decrease; `None` if the durable log has another first index.
    pub fn canonicalize<'a>(
        &mut self,
        durable: &Self,
        indices: impl Iterator<Item = (K, &'a mut u64)>,
    ) -> Option<u64> {
        if durable.first != self.first {
            return None;
        }
        let mut owners: Vec<K> = durable.needed_entries().map(|(_, owner)| *owner).collect();
        owners.sort_unstable();
        let decrease = durable.next.saturating_sub(owners.len() as u64 + 1);
        self.owners.clear();
        for (owner, index) in indices {
            let rank = owners.partition_point(|other| *other < owner) as u64;
            *index = if *index < durable.next { rank + 1 } else { index.saturating_sub(decrease) };
            self.owners.push_back((*index, Some(owner)));
        }
        self.owners.make_contiguous().sort_unstable();
        (self.first, self.next) = (1, self.next.saturating_sub(decrease));
        Some(decrease)
    }
}

#[cfg(feature = "check")]
impl<K: crate::id::Permute> crate::id::Permute for Journal<K> {
    fn permute(&mut self, by: &crate::id::Permutation<'_>) {
        self.owners.iter_mut().for_each(|(_, owner)| owner.permute(by));
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::durable::{Image, replay};
    use crate::machine::{Effect, Input, InputOf, Never};
    use crate::time::Time;

    /// A test machine that keeps a running sum for each owner. Its journal has a hard limit of `limit`
    /// entries or, if `soft` is set, a soft limit that shrinks when owners finish.
    #[derive(Clone, Debug, Default, PartialEq)]
    struct Sums {
        limit: u64,
        soft: bool,
        sums: BTreeMap<u8, (u64, u64)>,
        journal: Journal<u8>,
        /// The number of entries appended by changes, and by compaction.
        appends: u64,
        copies: u64,
    }

    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Entry {
        Sum(u8, u64),
        Added(u8, u64),
        Ended(u8),
    }

    impl Sums {
        fn apply(&mut self, change: Entry, cx: &mut impl Context<Self>) {
            match (change, self.sums.get_mut(&change.owner())) {
                (Entry::Added(_, by), Some((sum, _))) => {
                    *sum += by;
                    self.journal.append_event(change, cx);
                }
                (Entry::Sum(owner, sum), None) => {
                    self.sums.insert(owner, (sum, self.journal.append(owner, None, change, cx)));
                }
                (Entry::Ended(owner), Some((_, index))) => {
                    self.journal.release(Some(*index));
                    self.journal.append_event(change, cx);
                    self.sums.remove(&owner);
                }
                _ => return,
            }
            self.appends += 1;
        }

        fn limits(&self) -> Limits {
            if self.soft {
                Limits::soft(self.journal.needed() * 5 + self.limit)
            } else {
                Limits::hard(self.limit)
            }
        }

        fn copy(&mut self, owner: u8, cx: &mut impl Context<Self>) {
            if let Some((sum, index)) = self.sums.get_mut(&owner) {
                *index = self.journal.append(owner, Some(*index), Entry::Sum(owner, *sum), cx);
                self.copies += 1;
            }
        }

        fn restore(&mut self, index: u64, entry: Entry) -> Result<(), RecoverError> {
            self.journal.restore(index)?;
            let last = self.sums.get(&entry.owner()).map(|(_, index)| *index);
            match (entry, self.sums.get_mut(&entry.owner())) {
                (Entry::Sum(owner, sum), _) => {
                    self.journal.set_owner(owner, last);
                    self.sums.insert(owner, (sum, index));
                }
                (Entry::Added(_, by), Some((sum, _))) => *sum += by,
                (Entry::Added(..), None) => {}
                (Entry::Ended(owner), _) => {
                    self.journal.release(last);
                    self.sums.remove(&owner);
                }
            }
            Ok(())
        }
    }

    impl Entry {
        const fn owner(self) -> u8 {
            match self {
                Self::Sum(owner, _) | Self::Added(owner, _) | Self::Ended(owner) => owner,
            }
        }
    }

    impl Machine for Sums {
        type Config = ();
        type Message = Never;
        type Timer = ();
        type Request = Vec<Entry>;
        type Cell = ();
        type Entry = Entry;
        type Notice = ();

        fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
            let Input::Request(changes) = input else { return };
            changes.into_iter().for_each(|change| self.apply(change, cx));
            compact(self, |sums| &mut sums.journal, self.limits(), Self::copy, cx);
        }
    }

    const OWNERS: u64 = 12;
    const MAX_CHANGES: usize = 6;

    fn changes(most: usize) -> impl Strategy<Value = Vec<Entry>> {
        let change = prop_oneof![
            3 => (0..12_u8, 0..9_u64).prop_map(|(owner, sum)| Entry::Sum(owner, sum)),
            6 => (0..12_u8, 0..9_u64).prop_map(|(owner, by)| Entry::Added(owner, by)),
            1 => (0..12_u8).prop_map(Entry::Ended),
        ];
        proptest::collection::vec(change, 0..=most)
    }

    /// Carries out the steps, checks the journal after each, and returns the last state.
    fn run(new: Sums, steps: Vec<Vec<Entry>>) -> Result<Sums, TestCaseError> {
        let (mut sums, mut disk) = (new, Image::default());
        for changes in steps {
            let (next, effects) = sums.stepped(Input::Request(changes), Time::ZERO, &[]);
            for effect in effects {
                if let Effect::Persist(record) = effect {
                    disk.apply(record).expect("the indices have no gaps");
                }
            }
            let (appends, copies) = (next.appends - sums.appends, next.copies - sums.copies);
            sums = next;
            let owners = sums.sums.iter().map(|(owner, (_, index))| (*owner, *index));
            let len = sums.journal.len();
            if sums.soft {
                prop_assert!(copies <= 2 * appends, "{copies} copies for {appends} entries");
                prop_assert!(
                    len <= sums.limit + OWNERS * 5 + OWNERS / 2 + MAX_CHANGES as u64,
                    "{len} entries"
                );
            } else {
                prop_assert!(len <= sums.limit.max(2 * owners.len() as u64), "{len} entries");
            }
            prop_assert_eq!(sums.journal.check(owners), Ok(()));
            let mut recovered = Sums::default();
            prop_assert_eq!(replay(&disk, JOURNAL, |index, entry| recovered.restore(index, entry)), Ok(()));
            prop_assert_eq!((&recovered.sums, &recovered.journal), (&sums.sums, &sums.journal));
        }
        Ok(sums)
    }

    fn steps(most: usize) -> impl Strategy<Value = Vec<Vec<Entry>>> {
        proptest::collection::vec(changes(most), 0..300)
    }

    proptest! {
        #[test]
        fn the_journal_is_short_and_restores_all_owners(limit in 1..40_u64, steps in steps(MAX_CHANGES)) {
            run(Sums { limit, ..Sums::default() }, steps)?;
        }

        #[test]
        fn a_soft_limit_that_falls_causes_no_burst(limit in 1..40_u64, steps in steps(MAX_CHANGES)) {
            run(Sums { limit, soft: true, ..Sums::default() }, steps)?;
        }

        #[test]
        fn single_entries_cause_no_burst(limit in 2 * OWNERS..60, steps in steps(1)) {
            let Sums { appends, copies, .. } = run(Sums { limit, ..Sums::default() }, steps)?;
            prop_assert!(copies <= 2 * appends, "{copies} copies for {appends} entries");
        }
    }
}
