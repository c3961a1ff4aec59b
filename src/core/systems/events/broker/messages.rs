//! The broker's stored messages, and retention.
//!
//! Each message has a reference count of the groups that still have it in their backlog (its *holders*).
//! Retention evicts only messages without holders. Because the count is per message, one message that is
//! never acknowledged does not keep later ones from being evicted.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Unbounded};

use super::filter::Filters;
use super::timers::millis;
use super::{Broker, BrokerLimits, BrokerStatus, MessageId, TopicMessage, TopicPage, WORK};
use crate::events::adapter::Changes;
use crate::raft::Index;

/// The estimated memory that one group's backlog needs for one message, apart from the shared content.
const HOLD_BYTES: u64 = 160;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Messages {
    stored: BTreeMap<MessageId, Stored>,
    /// The messages that are in no group's backlog. Retention evicts only these.
    unneeded: BTreeSet<MessageId>,
    needed_bytes: u64,
    retained_bytes: u64,
    /// The highest id that has been evicted.
    pub(super) evicted: MessageId,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Stored {
    message: Arc<TopicMessage>,
    published_ms: u64,
    holders: u32,
}

impl Messages {
    pub(super) fn is_empty(&self) -> bool {
        self.stored.is_empty()
    }

    pub(super) fn get(&self, id: MessageId) -> Option<&Arc<TopicMessage>> {
        self.stored.get(&id).map(|stored| &stored.message)
    }

    pub(super) const fn has_room(&self, bytes: u64, holders: usize, max_bytes: u64) -> bool {
        holders == 0 || self.needed_bytes + bytes + holders as u64 * HOLD_BYTES <= max_bytes
    }

    pub(super) fn insert(&mut self, id: MessageId, message: Arc<TopicMessage>, published_ms: u64) {
        self.stored.entry(id).or_insert_with(|| {
            self.unneeded.insert(id);
            self.retained_bytes += message.size_bytes();
            Stored { message, published_ms, holders: 0 }
        });
    }

    pub(super) fn hold(&mut self, id: MessageId) -> Option<Arc<TopicMessage>> {
        let stored = self.stored.get_mut(&id)?;
        if stored.holders == 0 {
            self.unneeded.remove(&id);
            self.retained_bytes -= stored.message.size_bytes();
            self.needed_bytes += stored.message.size_bytes();
        }
        stored.holders += 1;
        self.needed_bytes += HOLD_BYTES;
        Some(Arc::clone(&stored.message))
    }

    pub(super) fn release(&mut self, id: MessageId) {
        let Some(stored) = self.stored.get_mut(&id) else { return };
        stored.holders -= 1;
        self.needed_bytes -= HOLD_BYTES;
        if stored.holders == 0 {
            self.unneeded.insert(id);
            self.needed_bytes -= stored.message.size_bytes();
            self.retained_bytes += stored.message.size_bytes();
        }
    }

    /// The time until retention must evict the oldest message that no group needs. It is zero if such
    /// messages exceed `retain_bytes`, and `None` if there is no such message.
    pub(super) fn next_eviction_ms(&self, now_ms: u64, limits: &BrokerLimits) -> Option<u64> {
        let age_ms = now_ms.saturating_sub(self.stored.get(self.unneeded.first()?)?.published_ms);
        let is_too_large = self.retained_bytes > limits.retain_bytes;
        Some(if is_too_large { 0 } else { millis(limits.retain_for).saturating_sub(age_ms) })
    }

    pub(super) fn evict(&mut self, now_ms: u64, limits: &BrokerLimits) {
        for _ in 0..WORK {
            let Some(0) = self.next_eviction_ms(now_ms, limits) else { return };
            let Some(id) = self.unneeded.pop_first() else { return };
            self.retained_bytes -= self.stored.remove(&id).map_or(0, |stored| stored.message.size_bytes());
            self.evicted = self.evicted.max(id);
        }
    }

    pub(super) fn page(&self, filter: &str, after: MessageId) -> TopicPage {
        let mut filters = Filters::default();
        filters.insert(filter, ());
        let mut page =
            TopicPage { messages: Vec::new(), cursor: after, evicted: self.evicted, lost_after: None };
        for (id, Stored { message, .. }) in
            self.stored.range((Excluded(after), Unbounded)).take(Broker::MAX_BATCH)
        {
            page.cursor = *id;
            if !filters.matching(&message.topic).is_empty() {
                page.messages.push((*id, Arc::clone(message)));
            }
        }
        page
    }

    /// The messages published by the log entries after `since`. `None` if the list would be incomplete,
    /// because retention has evicted one of them or they exceed `Changes::MAX_ITEMS`.
    pub(super) fn published_after(&self, since: Index) -> Option<Vec<(MessageId, Arc<TopicMessage>)>> {
        if self.evicted.index > since {
            return None;
        }
        let recent = self.stored.iter().rev().take_while(|(id, _)| id.index > since);
        Changes::list(recent.map(|(id, stored)| (*id, Arc::clone(&stored.message))))
    }

    /// The highest id at or below `end` that any message has had, including evicted ones. We remember only
    /// the highest evicted id, so if that is above `end` we cannot tell, and return `None`.
    pub(super) fn last_up_to(&self, end: MessageId) -> Option<MessageId> {
        let stored = self.stored.range(..=end).next_back().map_or(MessageId::START, |(id, _)| *id);
        (self.evicted <= end).then(|| stored.max(self.evicted))
    }

    pub(super) fn status(&self, limits: BrokerLimits) -> BrokerStatus {
        let last = self.stored.last_key_value().map_or(self.evicted, |(id, _)| self.evicted.max(*id));
        BrokerStatus { limits, last, needed_bytes: self.needed_bytes, retained_bytes: self.retained_bytes }
    }

    /// Every stored message for a snapshot, as the arguments that [`insert`](Self::insert) needs to restore
    /// it.
    pub(super) fn entries(&self) -> impl Iterator<Item = (MessageId, Arc<TopicMessage>, u64)> {
        self.stored.iter().map(|(id, stored)| (*id, Arc::clone(&stored.message), stored.published_ms))
    }
}
