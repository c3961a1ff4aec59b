//! The archive keeps ended sagas until their retention period is over, packed into [blocks](SagaBlock) in a
//! separate log.
//!
//! Nearly all sagas that we keep have ended. If they stayed in the journal (the log of sagas and their
//! events), compaction would copy each of them again and again, and each new leader would replay their
//! events. Blocks expire in the order in which they were written, so they never need to be copied, and
//! recovery only has to hash their keys.
//!
//! We write a block before we remove its sagas from the journal. If we crash in between, the sagas are in
//! both logs, and `Engine::resume` removes them from the journal after the restart.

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

/// The log that holds the blocks. The default store keeps it in separate files, so a long-lived block does
/// not prevent the deletion of old journal segments.
const BLOCKS: LogId = LogId(1);
/// The most blocks that we discard while handling one request, so that the event loop is not blocked for
/// long.
const BLOCKS_PER_STEP: usize = 16;

/// The archive counts as nearly full from this percentage of `max_archive_bytes` on.
const NEARLY_FULL_PERCENT: u128 = 80;
/// The pressure returns to normal only below this percentage, so that an archive whose size hovers around a
/// threshold does not cause a warning for each block.
const RELIEVED_PERCENT: u128 = 70;

/// How close the archive is to `max_archive_bytes`. The driver warns the operator each time that this rises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(clippy::exhaustive_enums, reason = "only the driver and the models use it")]
pub enum ArchivePressure {
    /// No warning is due.
    Normal,
    /// The archive has reached `NEARLY_FULL_PERCENT`.
    NearlyFull,
    /// A start was rejected because the archive was full.
    Rejecting,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Archive {
    /// The log index of the first block in `blocks`. It is 0 until the store writes its first block.
    first: u64,
    blocks: VecDeque<Arc<SagaBlock>>,
    /// An index for lookups: the hash of each archived saga's key, paired with the log index of its block.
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

    pub(crate) const fn archive_pressure(&self) -> ArchivePressure {
        self.archive_pressure
    }

    pub(super) fn update_archive_pressure(&mut self) {
        let reaches =
            |percent| self.archive_bytes() as u128 * 100 >= self.config.max_archive_bytes as u128 * percent;
        if reaches(NEARLY_FULL_PERCENT) {
            self.archive_pressure = self.archive_pressure.max(ArchivePressure::NearlyFull);
        } else if !reaches(RELIEVED_PERCENT) {
            self.archive_pressure = ArchivePressure::Normal;
        }
    }

    /// Whether this store may still be opened by a release from before the archive, so that we must not write
    /// the record types that came with it.
    pub(super) fn may_be_downgraded(&self) -> bool {
        self.level < ARCHIVE_LEVEL || self.config.sagas_per_block == 0
    }

    /// Once `sagas_per_block` ended sagas have accumulated in the journal, moves the oldest of them into a
    /// new block.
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
        // Write `Cell::Floors` before the block. A release without an archive cannot decode that cell, and so
        // refuses to open the store. Otherwise it would overlook the archived sagas, and a retried start
        // would run them again.
        self.persist_floors(cx);
        cx.persist(Record::append(BLOCKS, self.archive.next_index(), Entry::Block(Arc::clone(&block))));
        self.archive.keys.extend(hashed_keys(self.archive.next_index(), &block));
        self.archive.push(block);
        self.complete_move(cx);
    }

    /// Removes the sagas of the newest block from `Engine::sagas` and the journal, if they are still there.
    pub(super) fn complete_move(&mut self, cx: &mut impl Context<Self>) {
        let Some(block) = self.archive.blocks.back().cloned() else { return };
        for row in block.rows() {
            self.forget(row.id, cx);
        }
    }

    /// When the oldest block expires. `None` if there is none, or during the hold on starts.
    pub(super) fn next_block_expiry(&self) -> Option<WallTime> {
        let at = self.archive.next_expiry(self.config.retention, self.clock)?;
        (!self.holds_starts()).then(|| at.max(self.keeps_keys_until()))
    }

    pub(super) fn discard_expired_blocks(&mut self, cx: &mut impl Context<Self>) {
        let first = self.archive.first;
        for _ in 0..BLOCKS_PER_STEP {
            if self.next_block_expiry().is_none_or(|at| at > self.clock.now) {
                break;
            }
            self.archive.pop();
        }
        if self.archive.first > first {
            // Persist the next block index first. If we discard all blocks, recovery could not learn it from
            // the empty log.
            self.persist_floors(cx);
            cx.persist(Record::Discard { log: BLOCKS, upto: self.archive.first - 1 });
        }
    }

    /// The archived saga with this key, unless its retention period is over.
    pub(super) fn find_archived(&self, key: &str) -> Option<Workflow> {
        let hash = hash(key.as_bytes());
        let indices = self.archive.keys.range((hash, 0)..=(hash, u64::MAX)).rev();
        // A key may be reused after its retention period, and can then be in several blocks. Search from the
        // newest block, because only the latest saga with the key counts.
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
                // `first` keeps the `limit` lowest ids. If the row that we just added is the one to drop, the
                // remaining rows of this block, which have higher ids, cannot make it either.
                if first.len() > limit && first.pop_last().is_some_and(|(id, _)| id == row.id) {
                    break;
                }
            }
        }
        first.into_values().filter_map(|(block, row)| block.unpack(row)).map(Arc::new).collect()
    }

    fn is_retained(&self, row: &Row) -> bool {
        self.expiry(row.ended_at) > self.clock.now
    }
}

impl Archive {
    /// Rebuilds the archive from its log. `id_floor` and `next_block` come from [`Cell::Floors`].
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
        // We collected the keys in a `Vec`, because building the set from it in one go is much faster than
        // inserting each key.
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
            // The block's latest end is in the future, so the clock has been set back. The block may also
            // hold sagas that ended after that, and their retention may last longer. Keep the block until all
            // its sagas have expired.
            let expiries = first.rows().iter().map(|row| clock.end_of(row.ended_at, retention));
            own = expiries.fold(own, WallTime::max);
        }
        // Blocks are discarded in order. A block that was written while the clock was ahead is really older
        // than the blocks after it, and must not hold them up. So it expires no later than the first block
        // with a plausible time.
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

/// Hashes a saga's key with FNV-1a. Collisions are harmless, because `find_archived` compares the actual keys
/// and at worst searches one more block.
fn hash(key: &[u8]) -> u64 {
    key.iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
