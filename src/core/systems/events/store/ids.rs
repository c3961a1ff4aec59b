//! Deduplication of appends. `IdWindow` remembers the event ids and the results of the most recent appends,
//! so that a retry gets the first attempt's result instead of storing the events again.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::{Append, Appended, EventError, EventId, EventPosition, StreamVersion};
use crate::raft::Index;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct IdWindow {
    /// The appends that we still remember, oldest first, and so sorted by position.
    pub(super) appends: VecDeque<Receipt>,
    /// Maps each event id in `appends` to the `position` of its `Receipt`, by which a binary search finds the
    /// receipt.
    positions: BTreeMap<EventId, EventPosition>,
}

/// What we remember about one append in order to answer a retry. `version` and `position` belong to its last
/// event, and `index` is the log entry that applied it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::systems::events) struct Receipt {
    pub(super) stream: Arc<str>,
    pub(super) ids: SmallVec<EventId, 1>,
    pub(super) version: StreamVersion,
    pub(super) position: EventPosition,
    pub(super) index: Index,
}

impl IdWindow {
    /// If `append` is a retry (the same stream and exactly the same ids), returns the first attempt's result.
    /// Returns `None` if all its ids are new and distinct, and `IdReused` in any other case.
    pub(super) fn recognise(&self, append: &Append) -> Result<Option<Appended>, EventError> {
        let ids = append.events.iter().map(|event| event.id);
        let Some((id, position)) = ids.clone().find_map(|id| Some((id, *self.positions.get(&id)?))) else {
            return duplicate(ids).map_or(Ok(None), |id| Err(EventError::IdReused { id }));
        };
        match self.appends.get(self.appends.partition_point(|receipt| receipt.position < position)) {
            Some(first) if *first.stream == append.stream && ids.eq(first.ids.iter().copied()) => {
                Ok(Some(Appended { version: first.version, position, is_repeat: true }))
            }
            _ => Err(EventError::IdReused { id }),
        }
    }

    pub(super) fn insert(&mut self, receipt: Receipt) {
        self.positions.extend(receipt.ids.iter().map(|id| (*id, receipt.position)));
        self.appends.push_back(receipt);
    }

    /// Forgets the oldest appends, as long as at least `window` ids remain. Returns the log index of the
    /// newest append that it removed, if any.
    pub(super) fn trim(&mut self, window: usize) -> Option<Index> {
        let mut removed = None;
        while let Some(oldest) = self.appends.front()
            && self.positions.len().saturating_sub(oldest.ids.len()) >= window
        {
            oldest.ids.iter().for_each(|id| _ = self.positions.remove(id));
            removed = self.appends.pop_front().map(|oldest| oldest.index);
        }
        removed
    }
}

fn duplicate(ids: impl ExactSizeIterator<Item = EventId>) -> Option<EventId> {
    if ids.len() < 2 {
        return None;
    }
    let mut ids: Vec<_> = ids.collect();
    ids.sort_unstable();
    ids.iter().zip(ids.iter().skip(1)).find_map(|(one, next)| (one == next).then_some(*one))
}
