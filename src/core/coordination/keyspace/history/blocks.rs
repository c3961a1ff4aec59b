//! An index of the history by key, which watches that are far behind share.
//!
//! The first watch that reaches a block of events sorts it by key. Each further one finds its events there by a binary search. So
//! watches that resume cost one scan together, whatever their ranges, their revisions and their order of arrival.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{EventPage, History};
use crate::coordination::keyspace::{KeyRange, Revision};

/// A watch scans so many events by itself.
const SHORT_SCAN: usize = 128;
/// The numbers of events in a block. Only full blocks are sorted, so the smaller ones cover the end of the history.
const BLOCK_EVENTS: [usize; 3] = [16_384, 2048, SHORT_SCAN];

/// Consecutive, whole revisions. They have the same events in each copy of the history that retains them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Block {
    first: Revision,
    last: Revision,
}

/// The positions of the events in a block, in the order of their keys.
pub(crate) type KeyOrder = Arc<[usize]>;

impl History {
    /// The block in which a read from `from` to `last` begins. `None` if a scan is short, or if `from` is compacted.
    pub(crate) fn block_at(&self, from: Revision, last: Revision) -> Option<Block> {
        let rank = self.rank(from);
        if from < self.oldest() || self.get(rank + SHORT_SCAN)?.revision() > last {
            return None;
        }
        // Blocks are aligned to the last compaction, so that all watches choose the same ones.
        let origin = self.rank(self.oldest());
        BLOCK_EVENTS.into_iter().find_map(|events| {
            let start = rank - (rank - origin) % events;
            // A revision belongs to the block of its first event.
            let first = if start == origin { self.oldest() } else { self.get(start - 1)?.revision().next() };
            Some(Block { first, last: self.get(start + events - 1)?.revision() })
        })
    }

    pub(crate) fn sort(&self, block: Block) -> KeyOrder {
        let events = self.log.iter(self.rank(block.first)..self.rank(block.last.next()));
        let mut keys: Vec<_> = events.map(|(_, event)| event.entry.key()).enumerate().collect();
        keys.sort_unstable_by_key(|(_, key)| *key);
        keys.into_iter().map(|(position, _)| position).collect()
    }

    /// As [`events_until`](Self::events_until), within the block that [`block_at`](Self::block_at) has chosen.
    pub(crate) fn events_in(
        &self,
        block: Block,
        order: &[usize],
        keys: &KeyRange,
        from: Revision,
        last: Revision,
    ) -> EventPage {
        let start = self.rank(block.first);
        let key_at = |position: &usize| self.get(start + position).map_or(&[][..], |event| event.entry.key());
        let candidates = &order[order.partition_point(|position| *key_at(position) < *keys.start)..];
        let count = match candidates.first() {
            Some(lowest) if keys.ends_after(key_at(lowest)) => {
                candidates.partition_point(|position| keys.ends_after(key_at(position)))
            }
            _ => 0,
        };

        let unread = self.rank(from);
        let mut ranks: Vec<_> = candidates[..count]
            .iter()
            .map(|position| start + position)
            .filter(|rank| *rank >= unread)
            .collect();
        ranks.sort_unstable();
        self.page_of(ranks.into_iter().filter_map(|rank| self.get(rank)), keys, from, last.min(block.last))
    }
}
