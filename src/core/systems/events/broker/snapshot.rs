//! The snapshot format of the broker. A snapshot omits secondary indexes and reference counts. `restore`
//! rebuilds them with the same functions that `apply` uses.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::group::{Group, GroupId, KeyOrder, Progress};
use super::producers::Producer;
use super::{Broker, BrokerLimits, GroupConfig, MessageId, ProducerId, TopicMessage};

/// A part of a snapshot of a [`Broker`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct BrokerPart(Part);

/// One item of a snapshot. There is a `Part` for every message, so the rare large variants are boxed to keep
/// the enum small.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Part {
    Header { limits: Box<BrokerLimits>, now_ms: u64, evicted: MessageId, expired: ProducerId },
    Producer { id: ProducerId, producer: Box<Producer> },
    Message { id: MessageId, message: Arc<TopicMessage>, published_ms: u64 },
    Group { id: GroupId, name: String, config: Box<GroupConfig>, is_deleted: bool },
    Backlog { group: GroupId, entries: Vec<(MessageId, Progress)> },
    Suspect { group: GroupId, id: MessageId },
    Strict { group: GroupId },
}

impl Broker {
    /// The current state, which shares its messages with the parts. An unused broker has no part.
    #[must_use]
    pub fn snapshot(&self) -> Vec<BrokerPart> {
        let mut unused = Self::default();
        unused.producers.id_offset = self.producers.id_offset;
        if *self == unused {
            return Vec::new();
        }
        let mut parts = Vec::from([Part::Header {
            limits: Box::new(self.limits),
            now_ms: self.timers.now_ms,
            evicted: self.messages.evicted,
            expired: self.producers.expired,
        }]);
        let producers = self.producers.open.iter();
        parts.extend(producers.map(|(&id, it)| Part::Producer { id, producer: Box::new(it.clone()) }));
        let messages = self.messages.entries();
        parts.extend(messages.map(|(id, message, published_ms)| Part::Message { id, message, published_ms }));
        for (&id, group) in &self.groups {
            let name = String::from(&*group.name);
            let config = Box::new(group.config.clone());
            parts.push(Part::Group { id, name, config, is_deleted: self.deleted.contains(&id) });
            parts.extend((group.order == KeyOrder::Strict).then_some(Part::Strict { group: id }));
            let mut entries = group.entries().peekable();
            while entries.peek().is_some() {
                parts.push(Part::Backlog {
                    group: id,
                    entries: entries.by_ref().take(Self::MAX_BATCH).collect(),
                });
            }
            parts.extend(group.suspects.iter().map(|&message| Part::Suspect { group: id, id: message }));
        }
        parts.into_iter().map(BrokerPart).collect()
    }

    /// Adds the next part of a snapshot.
    pub fn restore(&mut self, BrokerPart(part): BrokerPart) {
        match part {
            Part::Header { limits, now_ms, evicted, expired } => {
                (self.limits, self.timers.now_ms) = (*limits, now_ms);
                (self.messages.evicted, self.producers.expired) = (evicted, expired);
            }
            Part::Producer { id, producer } => self.producers.insert(id, *producer),
            Part::Message { id, message, published_ms } => self.messages.insert(id, message, published_ms),
            Part::Group { id, name, config, is_deleted: false } => {
                self.add_group(Group::new(id, &name, *config));
            }
            Part::Group { id, name, config, is_deleted: true } => {
                self.groups.insert(id, Group::new(id, &name, *config));
                self.deleted.insert(id);
            }
            Part::Strict { group } => {
                self.groups.get_mut(&group).into_iter().for_each(|it| it.order = KeyOrder::Strict);
            }
            Part::Suspect { group, id } => {
                self.groups.get_mut(&group).into_iter().for_each(|it| it.suspect(id));
            }
            Part::Backlog { group, entries } => {
                let Some(group) = self.groups.get_mut(&group) else { return };
                for (id, progress) in entries {
                    group.add(id, progress, &mut self.messages, &mut self.timers);
                }
            }
        }
    }
}
