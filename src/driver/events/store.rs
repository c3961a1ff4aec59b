//! Appends, reads, and subscriptions to events.

use super::wakeups::Watch;
use super::{EventNode, EventReply, Subscription};
use crate::events::{
    Append, Appended, EventCommand, EventLimits, EventPosition, EventQuery, ExpectedVersion, NewEvent,
    StoredEvent, StreamVersion,
};
use crate::internal::events::{Appender, Call, Follower, RangeRead, answers};

/// The event store.
impl EventNode {
    /// Appends `events` to `stream`, all or none, if it has the expected version. The reply arrives once a majority has them
    /// on disk.
    ///
    /// The handle's own retries never append twice. After [`Unknown`](crate::replicated::Error::Unknown), call again with clones of the events, at any
    /// node: see [`Append`].
    ///
    /// The retries continue if the reply is dropped, for up to 64 MiB of such appends, and [`close`](Self::close) waits for them.
    pub fn append(
        &self,
        stream: &str,
        expected: impl Into<ExpectedVersion>,
        events: impl IntoIterator<Item = NewEvent>,
    ) -> EventReply<Appended> {
        self.submit_append(Append::new(stream, expected, events))
    }

    pub(super) fn submit_append(&self, append: Append) -> EventReply<Appended> {
        let sizes =
            append.events.iter().map(|event| event.kind.len() + event.data.len() + event.metadata.len());
        self.start_write(sizes.sum(), |node| async move {
            let mut appender = Appender::new(append, node.service().applied());
            node.run(None, |outcome| appender.step(outcome)).await
        })
    }

    /// Up to `limit` events of `stream` after a version; fewer only at its end. The read is linearizable.
    ///
    /// A read of a stream loads only the pages that contain its events. A page that several streams share has at most 4 KiB. So a quiet
    /// stream among busy ones costs its own bytes, and at most 4 KiB for each of its appends. Memory grows with the number of streams,
    /// and by 8 bytes for each page: about 2 to 4 MB for each GB of small events.
    ///
    /// Small pages begin once all members have reported that they support them. The first appends after each start of a node may still
    /// share a large page.
    pub fn read_stream(
        &self,
        stream: &str,
        after: StreamVersion,
        limit: usize,
    ) -> EventReply<Vec<StoredEvent>> {
        self.read_events(EventQuery::Stream { stream: stream.into(), after }, limit)
    }

    /// Up to `limit` events of all streams after a position; fewer only at the end. The read is linearizable.
    pub fn read_all(&self, after: EventPosition, limit: usize) -> EventReply<Vec<StoredEvent>> {
        self.read_events(EventQuery::After(after), limit)
    }

    fn read_events(&self, query: EventQuery, limit: usize) -> EventReply<Vec<StoredEvent>> {
        let node = self.clone();
        let mut read = RangeRead::new(query, limit);
        EventReply::started(async move { node.run(None, |outcome| read.step(outcome)).await })
    }

    /// The version of `stream`. The read is linearizable.
    pub fn stream_version(&self, stream: &str) -> EventReply<StreamVersion> {
        self.start_read(EventQuery::Version(stream.into()), answers::version)
    }

    /// The position of the last event: subscribe there for new events only. The read is linearizable.
    pub fn last_position(&self) -> EventReply<EventPosition> {
        self.start_read(EventQuery::Last, answers::last)
    }

    /// Every event after a position, once and in order: first the history, then new events as this node applies them.
    ///
    /// To resume, at any node, subscribe after the last event that was handled. The subscription waits through elections and
    /// partitions. An error ends it: its cursor is [lost](crate::events::EventError::PositionLost) or [wrong](crate::events::EventError::PositionAhead), or its
    /// node has stopped or cannot read a page.
    pub fn subscribe(&self, after: EventPosition) -> Subscription {
        self.follow(Follower::new(None, after))
    }

    /// As [`subscribe`](Self::subscribe), for one stream. The cursor is a position, because versions repeat after a restore.
    ///
    /// Idle subscribers are cheap, because a write wakes only those that it concerns. Suppose that each of 10,000 users has a
    /// `subscribe_stream` for their own stream. An append then wakes one of them, and each subscriber of the whole log. Likewise a
    /// message wakes only the subscribers whose filter matches. A node that cannot tell what has changed, for example after it has
    /// received a snapshot, wakes them all.
    pub fn subscribe_stream(&self, stream: &str, after: EventPosition) -> Subscription {
        self.follow(Follower::new(Some(stream), after))
    }

    fn follow(&self, follower: Follower) -> Subscription {
        let watch = Watch::new(self, follower.interest());
        Subscription::unfold((watch, follower), |(watch, mut follower)| async move {
            let events = watch.node.run(Some(&watch), |outcome| follower.step(outcome)).await;
            let next = events.is_ok().then_some((watch, follower));
            (events, next)
        })
    }

    /// Replaces the limits of the event store, for all nodes.
    pub fn set_limits(&self, limits: EventLimits) -> EventReply<()> {
        let call = Call::Write(EventCommand::SetLimits(limits));
        self.start_write(0, |node| async move { answers::limits_set(node.perform(call, None).await) })
    }
}
