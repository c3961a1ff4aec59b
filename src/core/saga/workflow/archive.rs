//! The archive: ended sagas during their retention, in [blocks](SagaBlock) in a log of their own.
//!
//! Nearly all retained sagas have ended. In the journal, compaction would copy each of them again and again, and each new leader
//! would replay their events. Blocks expire in the order in which they are written, so they are never copied, and recovery only
//! hashes their keys.
//!
//! A block is written before its sagas leave the journal. After a crash in between, the first request completes the move.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::block::Row;
use super::clock::Clock;
use super::{Cell, Engine, Entry, SagaBlock, WallTime, Workflow};
use crate::durable::{DurableState, Record, RecoverError, replay};
use crate::id::LogId;
use crate::machine::Context;
use crate::saga::SagaId;
use crate::versions::ARCHIVE_LEVEL;

/// The default store gives this log files of its own, so a block retains no segment of the journal.
const BLOCKS: LogId = LogId(1);
/// The most blocks that expire in one step, so that a step stays short.
const BLOCKS_PER_STEP: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Archive {
    /// The index of the first block in the log. It is 0 as long as the store has no archive.
    first: u64,
    blocks: VecDeque<Arc<SagaBlock>>,
    /// The hash of each key, with the index of its block.
    keys: BTreeSet<(u64, u64)>,
    size_bytes: usize,
}

impl Engine {
    /// The ended sagas that [`sagas`](Self::sagas) omits, for checks and tests. The retention of some may have passed.
    pub fn archived_sagas(&self) -> impl Iterator<Item = Workflow> {
        self.archive.blocks.iter().flat_map(|block| block.rows().iter().filter_map(|row| block.unpack(row)))
    }

    /// The bytes that count against [`max_archive_bytes`](super::Config::max_archive_bytes).
    #[must_use]
    pub const fn archive_bytes(&self) -> usize {
        self.archive.size_bytes
    }

    /// Whether a release without an archive must be able to read all records.
    pub(super) fn may_be_downgraded(&self) -> bool {
        self.level < ARCHIVE_LEVEL || self.config.sagas_per_block == 0
    }

    /// Moves the sagas that have ended first into a new block, once there are enough.
    pub(super) fn archive_ended_sagas(&mut self, cx: &mut impl Context<Self>) {
        let count = self.config.sagas_per_block;
        if self.may_be_downgraded() || self.ended.len() < count {
            return;
        }
        let ended = self.ended.iter().filter_map(|(_, id)| self.sagas.get(id)).map(|saga| &saga.state);
        let storable = ended.filter(|saga| self.config.room_for_errors(saga).is_some());
        let mut ended: Vec<_> = storable.take(count).cloned().collect();
        if ended.len() < count {
            return;
        }
        ended.iter_mut().for_each(|saga| self.config.fit_errors(saga));
        let block = Arc::new(SagaBlock::pack(ended.iter().map(|saga| &**saga), self.config.max_entry_bytes));
        self.archive.first = self.archive.first.max(1);
        // First the cell, which a release without an archive cannot read. That release would otherwise run these keys again.
        self.persist_floors(cx);
        cx.persist(Record::append(BLOCKS, self.archive.next_index(), Entry::Block(Arc::clone(&block))));
        self.archive.keys.extend(hashed_keys(self.archive.next_index(), &block));
        self.archive.push(block);
        self.complete_move(cx);
    }

    /// Removes the sagas of the last block from the table.
    pub(super) fn complete_move(&mut self, cx: &mut impl Context<Self>) {
        let Some(block) = self.archive.blocks.back().cloned() else { return };
        for row in block.rows() {
            self.forget(row.id, cx);
        }
    }

    pub(super) fn discard_expired_blocks(&mut self, cx: &mut impl Context<Self>) {
        let first = self.archive.first;
        for _ in 0..BLOCKS_PER_STEP {
            if self
                .archive
                .next_expiry(self.config.retention, self.clock)
                .is_none_or(|at| at > self.clock.now)
            {
                break;
            }
            self.archive.pop();
        }
        if self.archive.first > first {
            // An empty log does not show its next index.
            self.persist_floors(cx);
            cx.persist(Record::Discard { log: BLOCKS, upto: self.archive.first - 1 });
        }
    }

    /// The archived saga that `key` names.
    pub(super) fn find_archived(&self, key: &str) -> Option<Workflow> {
        let hash = hash(key.as_bytes());
        let indices = self.archive.keys.range((hash, 0)..=(hash, u64::MAX)).rev();
        // A key that was used again is in several blocks. The last one counts.
        let (block, row) = indices.filter_map(|(_, index)| self.archive.block(*index)).find_map(|block| {
            Some((block, block.rows().iter().find(|row| block.key(row) == key.as_bytes())?))
        })?;
        if self.is_retained(row) { block.unpack(row) } else { None }
    }

    /// The first `limit` archived sagas with an id above `after`.
    pub(super) fn list_archived(&self, after: SagaId, limit: usize) -> Vec<Arc<Workflow>> {
        let mut first = BTreeMap::new();
        for block in &self.archive.blocks {
            let later = block.rows().iter().skip(block.rows().partition_point(|row| row.id <= after));
            for row in later.filter(|row| self.is_retained(row)) {
                first.insert(row.id, (block, row));
                // If this row is beyond the page, so is the rest of its block.
                if first.len() > limit && first.pop_last().is_some_and(|(id, _)| id == row.id) {
                    break;
                }
            }
        }
        first.into_values().filter_map(|(block, row)| block.unpack(row)).map(Arc::new).collect()
    }

    fn is_retained(&self, row: &Row) -> bool {
        self.clock.end_of(row.ended_at, self.config.retention) > self.clock.now
    }
}

impl Archive {
    /// Reads the log. `next_block` and `id_floor` are those of [`Cell::Floors`].
    pub(super) fn recover(
        stored: &(impl DurableState<Cell, Entry> + ?Sized),
        id_floor: SagaId,
        next_block: u64,
    ) -> Result<Self, RecoverError> {
        let mut archive = Self { first: next_block, ..Self::default() };
        let mut keys = Vec::new();
        replay(stored, BLOCKS, |index, entry| {
            if archive.blocks.is_empty() {
                archive.first = index;
            }
            if index != archive.next_index() {
                return Err(RecoverError::Gap { log: BLOCKS, expected: archive.next_index(), found: index });
            }
            match entry {
                Entry::Block(block) if block.is_valid(id_floor) && (1..=next_block).contains(&index) => {
                    keys.extend(hashed_keys(index, &block));
                    archive.push(block);
                    Ok(())
                }
                _ => Err(RecoverError::Inconsistent("the archive has an entry that is no valid block")),
            }
        })?;
        if next_block > archive.next_index().min(u64::MAX / 2) {
            return Err(RecoverError::Inconsistent(
                "the archive lacks blocks, or its indices are out of range",
            ));
        }
        // One sort is much faster than an insertion for each key.
        Ok(Self { keys: keys.into_iter().collect(), ..archive })
    }

    pub(super) fn next_index(&self) -> u64 {
        self.first.saturating_add(self.blocks.len() as u64)
    }

    pub(super) fn latest_end(&self) -> Option<WallTime> {
        self.blocks.iter().map(|block| block.ended_at).max()
    }

    /// The time at which the first block expires.
    pub(super) fn next_expiry(&self, retention: Duration, clock: Clock) -> Option<WallTime> {
        let first = self.blocks.front()?;
        let mut own = clock.end_of(first.ended_at, retention);
        if clock.is_ahead(first.ended_at, Duration::ZERO) {
            // The block may also have sagas that have ended after the clock was set back.
            let expiries = first.rows().iter().map(|row| clock.end_of(row.ended_at, retention));
            own = expiries.fold(own, WallTime::max);
        }
        // A block from a clock that was ahead is older than those behind it, and must not retain them.
        let credible = self.blocks.iter().find(|block| !clock.is_ahead(block.ended_at, Duration::ZERO));
        Some(credible.map_or(own, |block| own.min(block.ended_at.after(retention))))
    }

    fn block(&self, index: u64) -> Option<&Arc<SagaBlock>> {
        self.blocks.get(usize::try_from(index.checked_sub(self.first)?).ok()?)
    }

    fn push(&mut self, block: Arc<SagaBlock>) {
        self.size_bytes = self.size_bytes.saturating_add(block.size_bytes());
        self.blocks.push_back(block);
    }

    fn pop(&mut self) {
        let Some(block) = self.blocks.pop_front() else { return };
        for key in hashed_keys(self.first, &block) {
            self.keys.remove(&key);
        }
        self.size_bytes = self.size_bytes.saturating_sub(block.size_bytes());
        self.first = self.first.saturating_add(1);
    }
}

fn hashed_keys(index: u64, block: &SagaBlock) -> impl Iterator<Item = (u64, u64)> {
    block.rows().iter().map(move |row| (hash(block.key(row)), index))
}

/// FNV-1a. A collision only costs the search of another block.
fn hash(key: &[u8]) -> u64 {
    key.iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
