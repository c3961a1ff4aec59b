//! Durable state and crash recovery. The state that survives a crash consists of *cells*, which each hold one
//! value, and of logs. A machine changes it through [`Record`]s, and [recovers](Recover) from it.
//!
//! [`Image`] defines what records mean, and a store on disk implements the same. Recovery streams a log, which need not
//! fit in memory. A store may write the entries of one record one by one: [`Record::split`] defines what a crash can
//! separate.

mod identity;
pub mod journal;
mod logs;
pub(crate) mod rereads;

use alloc::collections::BTreeMap;
use alloc::collections::VecDeque;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::ops::RangeInclusive;

use crate::Run;
use crate::id::{CellId, LogId, NodeId};
use crate::machine::Machine;

pub use identity::{IDENTITY, Identity, OwnedState};
pub use journal::{JOURNAL, Journal, Limits, compact};

use logs::Logs;

/// Reads `$cell`, whose value must match the enum variant `$kind`. Evaluates to `Some($value)`, or to `None`
/// if the cell does not exist. If the cell holds a different variant, the enclosing function returns an
/// error.
#[allow(unused_macros, reason = "for the protocols, which are features")]
macro_rules! read_cell {
    ($stored:expr, $cell:expr, $kind:pat => $value:expr) => {
        match $stored.cell($cell)? {
            Some($kind) => Some($value),
            Some(_) => {
                return Err($crate::durable::RecoverError::Inconsistent(
                    "a cell holds the value of another cell",
                ))
            }
            None => None,
        }
    };
}
#[allow(unused_imports, reason = "for the protocols, which are features")]
pub(crate) use read_cell;

/// One change of durable state.
///
/// # The indices of a log
/// A log exists from its first append of at least one entry, which may be at any index. Until then,
/// `Truncate` and `Discard` do nothing. From then on the log has a *first* and a *next* index, and keeps both
/// even while it has no entries:
///
/// - `Append` must be at the next index, and advances it. Without entries it does nothing, at any index.
/// - `Truncate` lowers the next index to `from`, but not below the first index, and never raises it.
/// - `Discard` raises both indices to at least `upto + 1`, even if `upto` is beyond the last entry.
///
/// For example, take a log with the entries 5 and 6. After `Truncate { from: 0 }`, the next append is at 5.
/// After `Discard { upto: 20 }` instead, it is at 21. Raft relies on both rules for its snapshots.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_enums, reason = "a store that skipped a record would lose state")]
pub enum Record<V, E> {
    /// Write a cell, replacing its value.
    Put {
        /// The cell.
        cell: CellId,
        /// Its new value.
        value: V,
    },
    /// Remove a cell. Has no effect if the cell does not exist.
    Remove {
        /// The cell.
        cell: CellId,
    },
    /// Append entries after the last one. A crash during the write may leave only the first of them.
    Append {
        /// The log.
        log: LogId,
        /// The index of the first new entry: the log's next index, or any index if the log was never written.
        index: u64,
        /// The entries, at consecutive indices.
        entries: Run<E>,
    },
    /// Truncate the tail: remove every entry at index `from` or above.
    Truncate {
        /// The log.
        log: LogId,
        /// The first index to remove.
        from: u64,
    },
    /// Discard the head (log compaction): remove every entry at index `upto` or below.
    Discard {
        /// The log.
        log: LogId,
        /// The last index to remove.
        upto: u64,
    },
}

impl<V, E> Record<V, E> {
    /// A record that appends one entry at `index`.
    #[must_use]
    pub const fn append(log: LogId, index: u64, entry: E) -> Self {
        Self::Append { log, index, entries: Run::one(entry) }
    }

    /// The entries that this record appends, with their indices. Other records append none.
    pub fn appended(&self) -> impl Iterator<Item = (u64, &E)> {
        let (index, entries) = match self {
            Self::Append { index, entries, .. } => (*index, &**entries),
            _ => (0, &[][..]),
        };
        // Saturate instead of overflowing. The repeated index does no harm, because a store rejects an append
        // whose indices exceed `u64::MAX`.
        entries.iter().enumerate().map(move |(offset, entry)| (index.saturating_add(offset as u64), entry))
    }

    /// The number of changes that a crash can separate: one for each entry of an append, one for any other record.
    #[must_use]
    pub fn changes(&self) -> usize {
        match self {
            Self::Append { entries, .. } => entries.len(),
            _ => 1,
        }
    }
}

impl<V: Clone, E: Clone> Record<V, E> {
    /// This record as one record for each of its [`changes`](Self::changes). A crash while it is written leaves any number
    /// of the first ones.
    pub fn split(&self) -> impl Iterator<Item = Self> {
        (0..self.changes()).map(move |at| match self {
            Self::Append { log, index, entries } => {
                let index = index.saturating_add(at as u64);
                Self::Append { log: *log, index, entries: entries.part(at..at + 1) }
            }
            other => other.clone(),
        })
    }
}

/// Why a node cannot recover from its durable state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RecoverError {
    /// Entries are missing in the middle of a log.
    Gap {
        /// The log.
        log: LogId,
        /// The index that should follow.
        expected: u64,
        /// The index that was found.
        found: u64,
    },
    /// A cell is missing that the other records need.
    Missing(CellId),
    /// The records belong to another node or another cluster.
    Foreign {
        /// The owner of the records.
        found: Identity,
    },
    /// The store was created with other voters than the configuration names.
    OtherVoters {
        /// The voters in the store.
        stored: Vec<NodeId>,
        /// The voters in the configuration.
        configured: Vec<NodeId>,
    },
    /// A record contradicts another one.
    Inconsistent(&'static str),
    /// The application claims to have applied more entries than the log holds.
    AppliedBeyondLog {
        /// The index that the application claims.
        applied: u64,
        /// The last index of the log.
        last: u64,
    },
    /// The configuration handed to recovery is invalid: which field, and why.
    Config(String),
    /// The store could not be read.
    Unreadable,
    /// The records of a CRDT were written with another type. Names the innermost field of a `Document` that has the difference, and
    /// is empty if the difference is outside any `Document`.
    ChangedType(&'static str),
}

impl fmt::Display for RecoverError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gap { log, expected, found } => {
                write!(f, "{log} has a gap: index {expected} should follow, {found} was found")
            }
            Self::Missing(cell) => write!(f, "{cell} is missing although other records are there"),
            Self::Foreign { found: Identity { cluster, node } } => {
                write!(f, "the records belong to {node} of {cluster}: is this the right directory?")
            }
            Self::OtherVoters { stored, configured } => {
                f.write_str("the store was set up with the voters ")?;
                list(stored, f)?;
                f.write_str(", the configuration names ")?;
                list(configured, f)?;
                f.write_str(": start the node with the options that it was set up with")
            }
            Self::Inconsistent(what) => write!(f, "the records contradict each other: {what}"),
            Self::AppliedBeyondLog { applied, last } => {
                write!(f, "the application has applied up to {applied}, the log ends at {last}")
            }
            Self::ChangedType("") => {
                f.write_str("the state was stored with another type, and would be misread: restore that type")
            }
            Self::ChangedType(field) => write!(
                f,
                "the field `{field}` was stored with another type: restore that type, and add a field with a new name"
            ),
            Self::Config(what) => write!(f, "invalid configuration: {what}"),
            Self::Unreadable => f.write_str(
                "the store could not be read: it was written with other types, or the disk failed. Start the program \
                 that wrote it, or check the disk",
            ),
        }
    }
}

impl core::error::Error for RecoverError {}

impl RecoverError {
    /// An invalid configuration, described by `error`.
    #[must_use]
    pub fn config(error: impl fmt::Display) -> Self {
        Self::Config(error.to_string())
    }
}

fn list(nodes: &[NodeId], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    for (at, node) in nodes.iter().enumerate() {
        write!(f, "{}{node}", if at == 0 { "" } else { ", " })?;
    }
    Ok(())
}

/// Read access to durable state, for recovery: an [`Image`] in memory, or a store on disk of any size.
pub trait DurableState<V, E> {
    /// The value of a cell.
    ///
    /// # Errors
    /// [`RecoverError::Unreadable`], or another error that the store found.
    fn cell(&self, cell: CellId) -> Result<Option<V>, RecoverError>;

    /// Visits the entries of a log in order, starting at index `from`, until `visit` returns false.
    ///
    /// # Errors
    /// [`RecoverError::Unreadable`], or another error that the store found.
    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, E) -> bool,
    ) -> Result<(), RecoverError>;

    /// The last entry of a log, with its index; `None` if the log has no entries. By default, this visits all entries.
    ///
    /// # Errors
    /// As [`entries`](Self::entries).
    fn last_entry(&self, log: LogId) -> Result<Option<(u64, E)>, RecoverError> {
        let mut last = None;
        self.entries(log, 0, &mut |index, entry| {
            last = Some((index, entry));
            true
        })?;
        Ok(last)
    }
}

/// Passes the entries of a log to `restore`, in order.
///
/// # Errors
/// The first error of `restore`, and errors of the store.
pub fn replay<V, E>(
    stored: &(impl DurableState<V, E> + ?Sized),
    log: LogId,
    mut restore: impl FnMut(u64, E) -> Result<(), RecoverError>,
) -> Result<(), RecoverError> {
    let mut outcome = Ok(());
    stored.entries(log, 0, &mut |index, entry| {
        outcome = restore(index, entry);
        outcome.is_ok()
    })?;
    outcome
}

/// A machine that recovers its state after a crash.
pub trait Recover: Machine {
    /// Restores the node from its durable records, or creates a new node if nothing is stored.
    ///
    /// `applied` is the last index (or a similar position) that the application has applied durably, so that
    /// committed work is delivered to it only once. Recovery succeeds from any prefix of the records that the machine
    /// emitted.
    ///
    /// # Errors
    /// [`RecoverError`]: for example for a gap, for records of another node, or for a contradiction. The stored state
    /// is unchanged.
    fn recover(
        config: Self::Config,
        stored: &(impl DurableState<Self::Cell, Self::Entry> + ?Sized),
        applied: u64,
    ) -> Result<Self, RecoverError>;

    /// Checks the machine against its disk: would recovery from `image` restore the durable state that this machine
    /// expects? Call it only when every record that the machine emitted is durable.
    ///
    /// # Errors
    /// A short description of the difference.
    fn check_durable_state(&self, image: &Image<Self::Cell, Self::Entry>) -> Result<(), &'static str>;
}

/// Why a record cannot be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ApplyError {
    /// An append that does not follow the last entry.
    Gap {
        /// The index that should follow.
        expected: u64,
        /// The record's index.
        found: u64,
    },
    /// The index is at the end of the range of `u64`.
    Exhausted,
}

impl fmt::Display for ApplyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gap { expected, found } => write!(f, "append at {found}, but {expected} follows"),
            Self::Exhausted => f.write_str("the index range is exhausted"),
        }
    }
}

impl core::error::Error for ApplyError {}

/// Durable state in memory. It is the reference for the meaning of [`Record`]s, and the disk of simulations and
/// tests.
///
/// [`Record`](Record#the-indices-of-a-log) states at which index a log continues after it was emptied.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct Image<V, E> {
    cells: BTreeMap<CellId, V>,
    logs: Logs<E>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
struct ImageLog<E> {
    first: u64,
    entries: VecDeque<E>,
}

impl<V, E> Default for Image<V, E> {
    fn default() -> Self {
        Self { cells: BTreeMap::new(), logs: Logs::new() }
    }
}

impl<V, E: Clone> Image<V, E> {
    /// Applies one record, by the rules of [`Record`].
    ///
    /// # Errors
    /// [`ApplyError`]. The image is then unchanged.
    // This and `append` are always inlined, so that the caller's entry is constructed directly in the log
    // instead of being moved there.
    #[inline(always)]
    pub fn apply(&mut self, record: Record<V, E>) -> Result<(), ApplyError> {
        match record {
            // Fast path: most records are appends. If a caller only ever appends, inlining lets the compiler
            // remove the other arm.
            Record::Append { log, index, entries } => self.append(log, index, entries),
            other => self.apply_non_append(other),
        }
    }

    /// The out-of-line part of `apply`, for records other than appends.
    fn apply_non_append(&mut self, record: Record<V, E>) -> Result<(), ApplyError> {
        match record {
            Record::Put { cell, value } => {
                self.cells.insert(cell, value);
            }
            Record::Remove { cell } => {
                self.cells.remove(&cell);
            }
            Record::Append { log, index, entries } => return self.append(log, index, entries),
            Record::Truncate { log, from } => {
                if let Some(log) = self.logs.get_mut(log) {
                    log.truncate(from);
                }
            }
            Record::Discard { log, upto } => {
                if let Some(log) = self.logs.get_mut(log) {
                    log.discard(upto)?;
                }
            }
        }
        Ok(())
    }

    #[inline(always)]
    fn append(&mut self, log: LogId, index: u64, entries: Run<E>) -> Result<(), ApplyError> {
        let Some(others) = (entries.len() as u64).checked_sub(1) else { return Ok(()) };
        let last = index.checked_add(others).ok_or(ApplyError::Exhausted);
        let Some(log) = self.logs.get_mut(log) else {
            last?;
            let mut all = VecDeque::new();
            entries.append_to(&mut all);
            self.logs.insert(log, ImageLog { first: index, entries: all });
            return Ok(());
        };
        let expected = log.end().ok_or(ApplyError::Exhausted)?;
        if index != expected {
            return Err(ApplyError::Gap { expected, found: index });
        }
        last?;
        entries.append_to(&mut log.entries);
        Ok(())
    }
}

impl<V, E> Image<V, E> {
    /// The value of a cell.
    #[must_use]
    pub fn get(&self, cell: CellId) -> Option<&V> {
        self.cells.get(&cell)
    }

    /// The entry of a log at `index`.
    #[must_use]
    pub fn entry(&self, log: LogId, index: u64) -> Option<&E> {
        let log = self.logs.get(log)?;
        log.entries.get(usize::try_from(index.checked_sub(log.first)?).ok()?)
    }

    /// The entries of a log with their indices, in order.
    pub fn log(&self, log: LogId) -> impl DoubleEndedIterator<Item = (u64, &E)> {
        self.logs.get(log).into_iter().flat_map(|log| log.starting_at(0))
    }

    /// The entries of a log in `range`, in order, up to the first that does not exist: the answer to
    /// [`Effect::Load`](crate::machine::Effect::Load). Does not visit the entries before.
    pub fn range(&self, log: LogId, range: RangeInclusive<u64>) -> impl Iterator<Item = &E> {
        let from = *range.start();
        let entries = self.logs.get(log).into_iter().flat_map(move |log| log.starting_at(from));
        range.zip(entries).map_while(|(wanted, (index, entry))| (index == wanted).then_some(entry))
    }

    /// The last index of a log; `None` if the log has no entries.
    #[must_use]
    pub fn last_index(&self, log: LogId) -> Option<u64> {
        let log = self.logs.get(log)?;
        log.first.checked_add((log.entries.len() as u64).checked_sub(1)?)
    }

    /// Converts every cell value with `cell` and every log entry with `entry`. `None` if one of them returns `None`.
    #[must_use]
    pub fn filter_map<W, D>(
        &self,
        mut cell: impl FnMut(&V) -> Option<W>,
        mut entry: impl FnMut(&E) -> Option<D>,
    ) -> Option<Image<W, D>> {
        let cells = self.cells.iter().map(|(&id, value)| Some((id, cell(value)?))).collect::<Option<_>>()?;
        let logs = self.logs.filter_map(|log| {
            let entries = log.entries.iter().map(&mut entry).collect::<Option<_>>()?;
            Some(ImageLog { first: log.first, entries })
        })?;
        Some(Image { cells, logs })
    }

    /// Moves the entries out of every log, and returns them with the log's id and the index of the first
    /// entry. Appending them again at that index restores the image.
    #[cfg(all(feature = "raft", feature = "wire"))]
    pub(crate) fn take_entries(&mut self) -> Vec<(LogId, u64, VecDeque<E>)> {
        self.logs.iter_mut().map(|(name, log)| (name, log.first, core::mem::take(&mut log.entries))).collect()
    }

    /// Whether the image has no cells, and no log was ever written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.cells.is_empty() && self.logs.is_empty()
    }
}

impl<E> ImageLog<E> {
    /// The entries at index `from` or above, with their indices.
    fn starting_at(&self, from: u64) -> impl DoubleEndedIterator<Item = (u64, &E)> {
        let skipped = usize::try_from(from.saturating_sub(self.first)).unwrap_or(usize::MAX);
        let skipped = skipped.min(self.entries.len());
        // Saturating: a deserialised image may claim indices beyond the end of `u64`.
        let index = move |offset: usize| self.first.saturating_add((skipped + offset) as u64);
        self.entries.range(skipped..).enumerate().map(move |(offset, entry)| (index(offset), entry))
    }

    /// The index of the next entry: one past the last. `None` beyond the end of `u64`.
    fn end(&self) -> Option<u64> {
        self.first.checked_add(self.entries.len() as u64)
    }

    fn truncate(&mut self, from: u64) {
        let keep = usize::try_from(from.saturating_sub(self.first)).unwrap_or(usize::MAX);
        self.entries.truncate(keep);
    }

    fn discard(&mut self, upto: u64) -> Result<(), ApplyError> {
        let next = upto.checked_add(1).ok_or(ApplyError::Exhausted)?;
        let Some(drop) = next.checked_sub(self.first) else { return Ok(()) };
        let drop = usize::try_from(drop).unwrap_or(usize::MAX).min(self.entries.len());
        self.entries.drain(..drop);
        self.first = self.first.max(next);
        Ok(())
    }
}

impl<V: Clone, E: Clone> DurableState<V, E> for Image<V, E> {
    fn cell(&self, cell: CellId) -> Result<Option<V>, RecoverError> {
        Ok(self.cells.get(&cell).cloned())
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, E) -> bool,
    ) -> Result<(), RecoverError> {
        let mut entries = self.logs.get(log).into_iter().flat_map(|log| log.starting_at(from));
        // Stops at the first entry for which `visit` returns false.
        let _ = entries.all(|(index, entry)| visit(index, entry.clone()));
        Ok(())
    }

    fn last_entry(&self, log: LogId) -> Result<Option<(u64, E)>, RecoverError> {
        Ok(self.log(log).next_back().map(|(index, entry)| (index, entry.clone())))
    }
}

#[cfg(feature = "check")]
impl<V: crate::id::Permute, E: crate::id::Permute> crate::id::Permute for Image<V, E> {
    fn permute(&mut self, by: &crate::id::Permutation<'_>) {
        self.cells.values_mut().for_each(|value| value.permute(by));
        for log in self.logs.values_mut() {
            log.entries.iter_mut().for_each(|entry| entry.permute(by));
        }
    }
}
