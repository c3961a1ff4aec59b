//! An index of the history by key, shared by the watches that are far behind.
//!
//! We divide the history into *blocks* of consecutive events. The first watch that reaches a block sorts it
//! by key, and later watches find their events in it by binary search. So when many watches resume, they scan
//! the history about once in total, whatever their key ranges and start revisions.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{EventPage, History};
use crate::coordination::keyspace::{KeyRange, Revision};

/// A watch with at most this many events to go through scans them directly, without the index.
const SHORT_SCAN: usize = 128;
/// The block sizes, in events. We use the largest block that is already full, so the smaller sizes cover the
/// most recent events.
const BLOCK_EVENTS: [usize; 3] = [16_384, 2048, SHORT_SCAN];

/// A range of whole revisions. It has the same events in every copy of the history that still retains it, so
/// its sort order can be shared between copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Block {
    first: Revision,
    last: Revision,
}

/// The positions of the events in a block, in the order of their keys.
pub(crate) type KeyOrder = Arc<[usize]>;

impl History {
    /// The block that contains `from`, for a read up to `last`. `None` if the read is short enough for a
    /// plain scan, or if `from` is compacted.
    pub(crate) fn block_at(&self, from: Revision, last: Revision) -> Option<Block> {
        let rank = self.rank(from);
        if from < self.oldest() || self.get(rank + SHORT_SCAN)?.revision() > last {
            return None;
        }
        // Blocks are aligned to the last compaction, so that all watches choose the same ones.
        let origin = self.rank(self.oldest());
        BLOCK_EVENTS.into_iter().find_map(|events| {
            let start = rank - (rank - origin) % events;
            // A revision with several events can straddle a block boundary. It then belongs entirely to the
            // block in which it starts.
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

    /// Like [`events_until`](Self::events_until), but finds the events by binary search in `order`, and stops
    /// at the end of `block`. The block must come from [`block_at`](Self::block_at).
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
