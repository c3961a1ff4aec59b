//! Consumer groups: their settings, their consumers and their dead letters.

mod consumer;
mod lobby;

pub use consumer::Delivery;
pub(super) use lobby::Lobbies;

use super::{EventNode, EventReply};
use crate::events::EventQuery;
use crate::events::broker::{
    BrokerCommand, BrokerError, BrokerQuery, DeadLetter, GroupConfig, GroupStatus, MessageId,
};
use crate::internal::events::answers;

/// Consumer groups. The [broker](crate::events::broker) states their guarantees.
impl EventNode {
    /// Creates a durable consumer group, which gets each matching message from now on. Call it at each start: an existing group
    /// keeps its backlog, and takes the new settings. Its filter cannot change.
    ///
    /// A dead letter frees its key, so later messages overtake it. A [strict group](Self::declare_strict_group) prevents that.
    pub fn declare_group(&self, group: &str, config: GroupConfig) -> EventReply<(), BrokerError> {
        self.change_broker(BrokerCommand::Declare { group: group.into(), config }, answers::done)
    }

    /// As [`declare_group`](Self::declare_group), but a dead letter blocks its key until you [`redrive`](Self::redrive) or
    /// [`discard`](Self::discard) it. So no failure reorders a key. Other keys continue.
    ///
    /// Either method may redeclare a group of the other. That affects only the dead letters that arise afterwards.
    ///
    /// It fails with [`NeedsVersion`](crate::replicated::Cause::NeedsVersion) until all members have reported that they support
    /// strict groups. In a new cluster, it waits a second or two for that.
    pub fn declare_strict_group(&self, group: &str, config: GroupConfig) -> EventReply<(), BrokerError> {
        self.change_broker(BrokerCommand::DeclareStrict { group: group.into(), config }, answers::done)
    }

    /// Removes a group with its backlog and its dead letters, if it exists. Its consumers end with an error.
    pub fn delete_group(&self, group: &str) -> EventReply<(), BrokerError> {
        self.change_broker(BrokerCommand::DeleteGroup { group: group.into() }, answers::done)
    }

    /// The size of a group's backlog. The read is linearizable.
    pub fn group_status(&self, group: &str) -> EventReply<GroupStatus, BrokerError> {
        self.start_read(EventQuery::Broker(BrokerQuery::Group(group.into())), answers::group_status)
    }

    /// Up to 1,024 dead letters of a group, after the given one. The read is linearizable.
    pub fn dead_letters(&self, group: &str, after: MessageId) -> EventReply<Vec<DeadLetter>, BrokerError> {
        let query = BrokerQuery::DeadLetters { group: group.into(), after };
        self.start_read(EventQuery::Broker(query), answers::dead_letters)
    }

    /// Gives up to 1,024 dead letters all their attempts again. Returns how many of the ids were dead letters.
    pub fn redrive(
        &self,
        group: &str,
        ids: impl IntoIterator<Item = MessageId>,
    ) -> EventReply<usize, BrokerError> {
        let ids = ids.into_iter().collect();
        self.change_broker(BrokerCommand::Redrive { group: group.into(), ids }, answers::count)
    }

    /// Removes up to 1,024 dead letters. Returns how many of the ids were dead letters.
    pub fn discard(
        &self,
        group: &str,
        ids: impl IntoIterator<Item = MessageId>,
    ) -> EventReply<usize, BrokerError> {
        let ids = ids.into_iter().collect();
        self.change_broker(BrokerCommand::Discard { group: group.into(), ids }, answers::count)
    }
}
