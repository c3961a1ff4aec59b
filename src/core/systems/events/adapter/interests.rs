//! Selective wake-ups: a write wakes only the subscribers that it concerns.
//!
//! Each subscriber registers an `Interest`. When the node has applied new entries, one task queries the
//! [`Changes`] that they made, and looks those up in the [`Interests`] of all subscribers. The cost depends
//! on the number of changes and of affected subscribers, not on how many subscribers are idle.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::events::broker::{Filters, MessageId, TopicMessage, check_filter};
use crate::events::{EventAnswer, EventQuery};
use crate::raft::Index;

/// The changes that a subscriber waits for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Interest {
    /// Any new event.
    AllStreams,
    /// A new event of this stream.
    Stream(String),
    /// A message that matches this filter.
    Topics(String),
    /// This group gets a ready message while it has none, or is deleted.
    Group(String),
}

/// Asks what the log entries after `since` have changed. The flags say which kinds of change have
/// subscribers. The other lists in the answer are left empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ChangesQuery {
    pub(in crate::systems::events) since: Index,
    pub(in crate::systems::events) has_streams: bool,
    pub(in crate::systems::events) has_topics: bool,
    pub(in crate::systems::events) has_groups: bool,
}

/// What a range of log entries has changed. A list is `None` if the state no longer remembers those changes,
/// or if there are too many. All subscribers of that kind are then woken.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Changes {
    /// The stream of each append.
    pub streams: Option<Vec<Arc<str>>>,
    /// The new messages.
    pub messages: Option<Vec<(MessageId, Arc<TopicMessage>)>>,
    /// The groups that have become ready, or were deleted.
    pub groups: Option<Vec<Arc<str>>>,
}

impl Changes {
    /// The most items in one list. With more changes than this we wake every subscriber, since that cost is
    /// spread over so many changes.
    pub(in crate::systems::events) const MAX_ITEMS: usize = 1 << 14;

    /// Collects `items`, or returns `None` if there are more than `MAX_ITEMS`.
    pub(in crate::systems::events) fn list<T>(items: impl Iterator<Item = T>) -> Option<Vec<T>> {
        let items: Vec<_> = items.take(Self::MAX_ITEMS + 1).collect();
        (items.len() <= Self::MAX_ITEMS).then_some(items)
    }
}

/// Identifies a subscriber among those of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriberId(u64);

type Subscribers = BTreeSet<SubscriberId>;

/// The subscribers of one node, indexed by what they wait for. `W` is the handle that wakes a subscriber.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Interests<W> {
    subscribers: BTreeMap<SubscriberId, (Interest, W)>,
    last: SubscriberId,
    all_streams: Subscribers,
    streams: BTreeMap<String, Subscribers>,
    topics: Subscribers,
    filters: Filters<SubscriberId>,
    groups: BTreeMap<String, Subscribers>,
}

impl<W> Default for Interests<W> {
    fn default() -> Self {
        Self {
            subscribers: BTreeMap::new(),
            last: SubscriberId::default(),
            all_streams: BTreeSet::new(),
            streams: BTreeMap::new(),
            topics: BTreeSet::new(),
            filters: Filters::default(),
            groups: BTreeMap::new(),
        }
    }
}

impl<W> Interests<W> {
    /// Adds a subscriber.
    pub fn insert(&mut self, interest: Interest, waker: W) -> SubscriberId {
        self.last.0 += 1;
        let id = self.last;
        match &interest {
            Interest::AllStreams => _ = self.all_streams.insert(id),
            Interest::Stream(name) => _ = self.streams.entry(name.clone()).or_default().insert(id),
            Interest::Group(name) => _ = self.groups.entry(name.clone()).or_default().insert(id),
            // An invalid filter may have any number of levels, which would make the trie's recursion
            // unbounded, so don't insert it. The subscriber needs no wake-up, because its first read fails.
            Interest::Topics(filter) if check_filter(filter).is_err() => {}
            Interest::Topics(filter) => {
                self.topics.insert(id);
                self.filters.insert(filter, id);
            }
        }
        self.subscribers.insert(id, (interest, waker));
        id
    }

    /// Removes a subscriber.
    pub fn remove(&mut self, id: SubscriberId) -> Option<W> {
        let (interest, waker) = self.subscribers.remove(&id)?;
        match &interest {
            Interest::AllStreams => _ = self.all_streams.remove(&id),
            Interest::Stream(name) => remove_named(&mut self.streams, name, id),
            Interest::Group(name) => remove_named(&mut self.groups, name, id),
            Interest::Topics(filter) if self.topics.remove(&id) => self.filters.remove(filter, id),
            Interest::Topics(_) => {}
        }
        Some(waker)
    }

    /// Whether there is no subscriber.
    pub fn is_empty(&self) -> bool {
        self.subscribers.is_empty()
    }

    /// The local read that finds the changes after `since`.
    pub fn query(&self, since: Index) -> EventQuery {
        EventQuery::Changes(ChangesQuery {
            since,
            has_streams: !self.all_streams.is_empty() || !self.streams.is_empty(),
            has_topics: !self.topics.is_empty(),
            has_groups: !self.groups.is_empty(),
        })
    }

    /// The wakers of the subscribers affected by the answer to a [query](Self::query), each once. If the
    /// query failed (`None`), we cannot tell what changed, so this returns all of them.
    ///
    /// A subscriber that was added after the query was built may be left out. That is safe, because its own
    /// first read comes later and sees those changes.
    pub fn concerned(&self, answer: Option<&EventAnswer>) -> impl Iterator<Item = &W> {
        let unknown = Changes::default();
        let changes = if let Some(EventAnswer::Changes(changes)) = answer { changes } else { &unknown };
        let mut ids = Subscribers::new();
        if changes.streams.as_ref().is_none_or(|streams| !streams.is_empty()) {
            ids.extend(&self.all_streams);
        }
        add_named(&mut ids, &self.streams, changes.streams.as_deref());
        add_named(&mut ids, &self.groups, changes.groups.as_deref());
        match &changes.messages {
            None => ids.extend(&self.topics),
            Some(messages) => {
                let topics: BTreeSet<_> =
                    messages.iter().map(|(_, message)| message.topic.as_str()).collect();
                ids.extend(topics.into_iter().flat_map(|topic| self.filters.matching(topic)));
            }
        }
        ids.into_iter().filter_map(|id| Some(&self.subscribers.get(&id)?.1))
    }
}

fn remove_named(all: &mut BTreeMap<String, Subscribers>, name: &str, id: SubscriberId) {
    if all.get_mut(name).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
        all.remove(name);
    }
}

fn add_named(ids: &mut Subscribers, all: &BTreeMap<String, Subscribers>, changed: Option<&[Arc<str>]>) {
    let Some(changed) = changed else { return ids.extend(all.values().flatten()) };
    // Deduplicate the names, so that a stream or group that changed many times has its subscribers added only
    // once.
    let names: BTreeSet<&str> = changed.iter().map(|name| &**name).collect();
    ids.extend(names.into_iter().filter_map(|name| all.get(name)).flatten());
}
