//! A message broker: publish-subscribe with wildcards, and durable work queues with at-least-once delivery.
//!
//! A producer publishes to a topic. Each *consumer group* whose [filter](GroupConfig::filter) matches gets the message (fan-out),
//! and delivers it to one of its consumers at a time. Without an acknowledgement the message is delivered again, after a backoff.
//! After its last attempt it is a *dead letter*. [`Broker`] is a part of [`EventLog`](super::EventLog), and `driver::events` has
//! its producers and consumers.
//!
//! ```
//! use quorate::events::broker::{Broker, BrokerCommand as Command, BrokerResponse as Response};
//! use quorate::events::broker::{GroupConfig, ProducerId, TopicMessage, Verdict};
//! use quorate::raft::Index;
//!
//! let (mut broker, group) = (Broker::default(), String::from("mailer"));
//! broker.apply(Index(1), Command::Declare { group: group.clone(), config: GroupConfig::new("orders/#") });
//! broker.apply(Index(2), Command::OpenProducer { name: None });
//! let messages = vec![TopicMessage::new("orders/eu", None, "one hat")];
//! let publish = Command::Publish { producer: ProducerId(Index(2)), sequence: 1, messages };
//! assert_eq!(broker.apply(Index(3), publish.clone()), broker.apply(Index(4), publish)); // stored once
//!
//! let fetch = Command::Fetch { group: group.clone(), credit: 10 };
//! let Response::Delivered(receipts) = broker.apply(Index(5), fetch) else { unreachable!() };
//! assert_eq!(receipts.len(), 1);
//! let ack = Command::Settle { group, verdicts: vec![(receipts[0], Verdict::Ack)] };
//! assert_eq!(broker.apply(Index(6), ack), Response::Settled(vec![true]));
//! ```
//!
//! # Guarantees
//! - **A stored message is acknowledged or becomes a dead letter**, in each group that matched when it was published. Attempts
//!   are counted in the log, so a failover does not reset them.
//! - **Order by key.** A group delivers only the oldest unfinished message of a key. A dead letter is finished, except in a
//!   [strict](BrokerCommand::DeclareStrict) group. A consumer whose delivery has timed out may still work on it while
//!   another consumer has moved on.
//! - **Retention removes no message that a group needs**, and no dead letter. A broker that is full of those refuses publishes,
//!   and accepts acknowledgements and deletions. A message that no group matches is stored, and subject to retention at once.
//!
//! Messages are kept in memory and in snapshots, within the [`BrokerLimits`]. The work for one log entry is
//! bounded, however long the backlogs are. Whatever is left over, such as further timeouts or evictions,
//! continues in the next entry that advances log time.

// | file | concern |
// |---|---|
// | `broker/api.rs`, `broker/config.rs`, `broker/error.rs` | commands and queries, settings, errors |
// | `broker/filter.rs` | topics, wildcards, and the tree of all filters |
// | `broker/group.rs`, `broker/timers.rs` | the queue of one group, and its timeouts |
// | `broker/journal.rs` | the groups whose consumers need a wake-up |
// | `broker/messages.rs` | stored messages, and retention |
// | `broker/producers.rs` | deduplication by sequence |
// | `broker/snapshot.rs` | the stored form |

mod api;
mod config;
mod error;
mod filter;
mod group;
mod journal;
mod messages;
mod producers;
mod snapshot;
mod timers;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

pub use api::{
    BrokerAnswer, BrokerCommand, BrokerQuery, BrokerResponse, BrokerStatus, DeadLetter, GroupStatus,
    MessageId, ProducerId, Published, Receipt, Received, TopicMessage, TopicPage, Verdict,
};
pub use config::{BrokerLimits, GroupConfig};
pub use error::BrokerError;
pub(super) use filter::{Filters, check_filter};

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::snapshot::BrokerPart;
}
pub(crate) use hidden::*;

use crate::raft::Index;
use crate::replicated::ActiveLevel;
use group::{Group, GroupId, KeyOrder};
use messages::Messages;
use producers::Producers;
use timers::Timers;

/// Bounds each kind of work in one log entry, so that applying an entry cannot stall the replica: timers
/// handled, messages removed, and messages added to groups. A publish may exceed the bound by one message,
/// because a message is always added to all its groups together.
const WORK: usize = 4 * Broker::MAX_BATCH;

/// The replicated state of topics and consumer groups. Its methods are those of a
/// [`StateMachine`](crate::replicated::StateMachine). See the [module](self).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Broker {
    limits: BrokerLimits,
    messages: Messages,
    producers: Producers,
    timers: Timers,
    groups: BTreeMap<GroupId, Group>,
    /// The live groups, by name. Every group in `groups` is either listed here and in `filters`, or it has
    /// been deleted and is listed in `deleted` until `release_deleted` has emptied its backlog.
    names: BTreeMap<String, GroupId>,
    filters: Filters<GroupId>,
    deleted: BTreeSet<GroupId>,
}

impl Broker {
    /// The most messages, verdicts or ids in one command or answer.
    pub const MAX_BATCH: usize = 1024;

    /// Applies the command at `index` of the log.
    pub fn apply(&mut self, index: Index, command: BrokerCommand) -> BrokerResponse {
        let response = self.execute(index, command).unwrap_or_else(BrokerResponse::Refused);
        self.messages.evict(self.timers.now_ms, &self.limits);
        response
    }

    fn execute(&mut self, index: Index, command: BrokerCommand) -> Result<BrokerResponse, BrokerError> {
        command.validate()?;
        match command {
            BrokerCommand::SetLimits(limits) => self.limits = limits,
            BrokerCommand::OpenProducer { name } => {
                let producer = ProducerId(self.producers.with_offset(index));
                let stored = self.producers.open(producer, name, self.limits.max_producers)?;
                return Ok(BrokerResponse::Opened { producer, stored });
            }
            BrokerCommand::DeleteProducer { name } => _ = self.producers.remove_named(&name),
            BrokerCommand::Publish { producer, sequence, messages } => {
                return self.publish(index, producer, sequence, messages).map(BrokerResponse::Published);
            }
            BrokerCommand::Declare { group, config } => {
                self.declare(GroupId(index), group, config, KeyOrder::Lenient)?;
            }
            BrokerCommand::DeclareStrict { group, config } => {
                self.declare(GroupId(index), group, config, KeyOrder::Strict)?;
            }
            BrokerCommand::DeleteGroup { group } => self.delete(&group),
            BrokerCommand::Fetch { group, credit } => {
                let delivery = self.producers.with_offset(index);
                let (group, _, timers) = self.parts(&group)?;
                return Ok(BrokerResponse::Delivered(group.deliver(delivery, credit, timers)));
            }
            BrokerCommand::Settle { group, verdicts } => {
                let (group, messages, timers) = self.parts(&group)?;
                let settle = |(receipt, verdict)| group.settle(receipt, verdict, messages, timers);
                return Ok(BrokerResponse::Settled(verdicts.into_iter().map(settle).collect()));
            }
            BrokerCommand::Redrive { group, ids } => {
                let (group, _, timers) = self.parts(&group)?;
                return Ok(BrokerResponse::Settled(
                    ids.iter().map(|id| group.redrive(*id, timers)).collect(),
                ));
            }
            BrokerCommand::Discard { group, ids } => {
                let (group, messages, timers) = self.parts(&group)?;
                let discard = |id| group.is_dead(id) && group.finish(id, messages, timers);
                return Ok(BrokerResponse::Settled(ids.into_iter().map(discard).collect()));
            }
        }
        Ok(BrokerResponse::Done)
    }

    fn publish(
        &mut self,
        index: Index,
        producer: ProducerId,
        sequence: u64,
        messages: Vec<TopicMessage>,
    ) -> Result<Published, BrokerError> {
        if let Some(first) = self.producers.repeated(producer, sequence)? {
            return Ok(first);
        }
        let (mut published, mut copies) = (Published { index, stored: 0, refusal: None }, 0);
        for message in messages {
            match self.store(MessageId { index, offset: published.stored }, message) {
                Ok(groups) => (published.stored, copies) = (published.stored + 1, copies + groups),
                Err(refusal) => published.refusal = Some(refusal),
            }
            if published.refusal.is_some() || copies >= WORK {
                break;
            }
        }
        // Record the result even if a message was refused. Otherwise a delayed duplicate of this batch could
        // arrive when there is space again, and store a message that the producer was told had been refused.
        self.producers.record(producer, sequence, published.clone());
        Ok(published)
    }

    /// Stores a message and adds it to the backlog of every group whose filter matches. If any of those
    /// groups is full, or the broker is, nothing is stored. Returns the number of matching groups.
    fn store(&mut self, id: MessageId, message: TopicMessage) -> Result<usize, BrokerError> {
        message.validate()?;
        let (matched, bytes) = (self.filters.matching(&message.topic), message.size_bytes());
        matched.iter().filter_map(|id| self.groups.get(id)).try_for_each(|group| group.admit(bytes))?;
        if !self.messages.has_room(bytes, matched.len(), self.limits.max_bytes) {
            let largest = self.groups.values().max_by_key(|group| group.backlog_bytes);
            let largest = largest.map(|group| String::from(&*group.name)).unwrap_or_default();
            return Err(BrokerError::Full { max_bytes: self.limits.max_bytes, largest });
        }
        self.messages.insert(id, Arc::new(message), self.timers.now_ms);
        for group in &matched {
            if let Some(group) = self.groups.get_mut(group) {
                group.add(id, group::Progress::NEW, &mut self.messages, &mut self.timers);
            }
        }
        Ok(matched.len())
    }

    fn declare(
        &mut self,
        id: GroupId,
        name: String,
        config: GroupConfig,
        order: KeyOrder,
    ) -> Result<(), BrokerError> {
        if let Ok((group, ..)) = self.parts(&name) {
            if group.config.filter != config.filter {
                return Err(BrokerError::FilterDiffers { group: name, filter: group.config.filter.clone() });
            }
            group.config = config;
            group.order = order;
        } else if self.groups.len() as u64 >= self.limits.max_groups.into() {
            return Err(BrokerError::TooManyGroups { max_groups: self.limits.max_groups });
        } else {
            let mut group = Group::new(id, &name, config);
            group.order = order;
            self.add_group(group);
        }
        Ok(())
    }

    fn add_group(&mut self, group: Group) {
        self.filters.insert(&group.config.filter, group.id);
        self.names.insert(String::from(&*group.name), group.id);
        self.groups.insert(group.id, group);
    }

    fn delete(&mut self, name: &str) {
        if let Some(group) = self.names.remove(name).and_then(|id| self.groups.get(&id)) {
            self.filters.remove(&group.config.filter, group.id);
            self.deleted.insert(group.id);
            self.timers.journal.record(&group.name);
            self.release_deleted();
        }
    }

    /// Removes up to `WORK` messages from the backlogs of deleted groups, and drops each such group once its
    /// backlog is empty. `advance` calls this again until nothing is left.
    fn release_deleted(&mut self) {
        for _ in 0..WORK {
            let Some(&id) = self.deleted.first() else { return };
            let finish = |group: &mut Group| group.finish_any(&mut self.messages, &mut self.timers);
            if !self.groups.get_mut(&id).is_some_and(finish) {
                self.groups.remove(&id);
                self.deleted.remove(&id);
            }
        }
    }

    fn group(&self, name: &str) -> Result<&Group, BrokerError> {
        let group = self.names.get(name).and_then(|id| self.groups.get(id));
        group.ok_or_else(|| BrokerError::NoSuchGroup { group: name.into() })
    }

    fn parts(&mut self, name: &str) -> Result<(&mut Group, &mut Messages, &mut Timers), BrokerError> {
        let group = self.names.get(name).and_then(|id| self.groups.get_mut(id));
        let group = group.ok_or_else(|| BrokerError::NoSuchGroup { group: name.into() })?;
        Ok((group, &mut self.messages, &mut self.timers))
    }

    /// Answers a query.
    #[must_use]
    pub fn query(&self, query: BrokerQuery) -> BrokerAnswer {
        let answer = match query {
            BrokerQuery::Status => Ok(BrokerAnswer::Status(self.messages.status(self.limits))),
            BrokerQuery::Group(name) => self.group(&name).map(|group| BrokerAnswer::Group(group.status())),
            BrokerQuery::Messages(ids) => {
                Ok(BrokerAnswer::Messages(ids.iter().map(|id| self.messages.get(*id).cloned()).collect()))
            }
            BrokerQuery::InFlight { group, receipts } => {
                self.group(&group).map(|group| BrokerAnswer::InFlight {
                    messages: receipts.iter().map(|receipt| group.message_in_flight(receipt)).collect(),
                    ack_timeout: group.config.ack_timeout,
                })
            }
            BrokerQuery::DeadLetters { group, after } => {
                self.group(&group).map(|group| BrokerAnswer::DeadLetters(group.dead_letters(after)))
            }
            BrokerQuery::Topics { filter, after } => {
                check_filter(&filter).map(|()| BrokerAnswer::Topics(self.messages.page(&filter, after)))
            }
        };
        answer.unwrap_or_else(BrokerAnswer::Refused)
    }

    /// Advances log time: times out deliveries, finishes backoffs, and applies retention.
    pub fn advance(&mut self, elapsed: Duration) {
        // Without messages there is no timer and no age to measure, so leave the clock alone. That keeps an
        // unused broker equal to the default one, and `snapshot` then writes nothing for it.
        if !self.messages.is_empty() {
            self.timers.advance(elapsed);
        }
        for _ in 0..WORK {
            let Some((group, id)) = self.timers.pop_due() else { break };
            self.groups.get_mut(&group).into_iter().for_each(|group| group.expire(id, &mut self.timers));
        }
        self.release_deleted();
        self.messages.evict(self.timers.now_ms, &self.limits);
    }

    /// The log time until the next [`advance`](Self::advance) is needed.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Duration> {
        let retention = self.messages.next_eviction_ms(self.timers.now_ms, &self.limits);
        let deletion = (!self.deleted.is_empty()).then_some(0);
        [self.timers.next_ms(), retention, deletion].into_iter().flatten().min().map(Duration::from_millis)
    }

    /// A backup is restored, and the log continues after `to`. All producers expire, because some of their messages may be lost.
    /// Ids and receipts contain an index of the log, so none repeats.
    pub fn index_jumped(&mut self, to: Index) {
        self.producers.expire_up_to(ProducerId(self.producers.with_offset(to)));
    }

    /// The id of the last message that was published at or before the log entry `index`. `None` if retention
    /// has already evicted a message from a later entry, because we can then no longer tell.
    pub(super) fn last_message_up_to(&self, index: Index) -> Option<MessageId> {
        self.messages.last_up_to(MessageId { index, offset: u32::MAX })
    }

    /// Producer ids and receipts include the cluster's id offset from now on, so those of another cluster are not valid here.
    pub fn set_level(&mut self, active: ActiveLevel) {
        self.producers.set_id_offset(active.id_offset);
    }
}

/// Finding out what recent log entries have changed, so that a node can wake just the affected subscribers.
impl Broker {
    /// Tells the journal that the changes from now on are caused by the log entry at `index`.
    pub(super) fn begin_entry(&mut self, index: Index) {
        self.timers.journal.begin(index);
    }

    pub(super) fn groups_changed_after(&self, since: Index) -> Option<Vec<Arc<str>>> {
        self.timers.journal.after(since)
    }

    pub(super) fn published_after(&self, since: Index) -> Option<Vec<(MessageId, Arc<TopicMessage>)>> {
        self.messages.published_after(since)
    }
}
