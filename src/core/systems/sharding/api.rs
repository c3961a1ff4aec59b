//! The commands, queries and limits of a group.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Epoch, Export, KeyRange, Measure, MoveId, Obstacle, Step, StepReply};
use crate::id::GroupId;
use crate::replicated::CommandNumber;

/// A command of a [`Group`](super::Group) whose machine has commands `C`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum GroupCommand<C> {
    /// Applies a command of the application, if the group serves its keys.
    Write {
        /// The command.
        command: C,
        /// From the [`Router`](super::Router). Without a number, a repeated command runs again.
        number: Option<CommandNumber>,
    },
    /// A step of a move.
    Step(Step),
    /// Replaces the limits. They travel through the log, since all replicas must agree on them.
    SetLimits(GroupLimits),
}

/// The response to a [`GroupCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum GroupResponse<R> {
    /// The command has run, in this attempt or an earlier one.
    Written(R),
    /// This attempt had no effect.
    Refused(Refusal),
    /// For [`Mover::on_group`](super::Mover::on_group).
    Step(StepReply),
    /// The limits are replaced.
    LimitsSet,
}

/// A query of a [`Group`](super::Group) whose machine has queries `Q`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum GroupQuery<Q> {
    /// Answers a query of the application, if the group serves its keys. Send it as a linearizable read: a replica that lags
    /// may not know that the keys have moved.
    Read(Q),
    /// Reads the next chunk of a move.
    Export(Export),
    /// Measures the size of each of these ranges. Ranges that the group does not own are skipped.
    Measure(Vec<KeyRange>),
    /// Asks whether anything prevents shards from moving out of the group.
    Obstacle,
    /// Asks for the move of which the group is the source.
    Offer,
}

/// The answer to a [`GroupQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum GroupAnswer<A> {
    /// The answer of the application.
    Read(A),
    /// The group does not serve the keys.
    Refused(Refusal),
    /// For [`Mover::on_group`](super::Mover::on_group).
    Step(StepReply),
    /// For [`Change::Report`](super::Change::Report).
    Measured(Vec<(KeyRange, Measure)>),
    /// Why no shard can leave the group. `None` if they can.
    Obstacle(Option<Obstacle>),
    /// The move whose outcome the group awaits as its source, and the keys of that move.
    Offer(Option<(MoveId, KeyRange)>),
}

/// Why a group refused one attempt. It implies nothing about earlier attempts: [`Router::refused`](super::Router::refused)
/// draws the conclusions.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// The group does not own all keys. It names the next owner of the first key, if it remembers one.
    Moved(Option<Route>),
    /// The keys are moving. Try again after a few milliseconds.
    Paused,
    /// The request declares no key.
    NoKey,
    /// The group has evicted the session, and cannot know whether the command has run.
    SessionExpired,
    /// The client has acknowledged this number.
    Acknowledged,
    /// The command has run, but its response was too large to retain, or cannot be decoded.
    ResponseNotRetained,
}

/// The owner of a range, as of an epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Route {
    /// The keys of the shard.
    pub range: KeyRange,
    /// Its owner.
    pub group: GroupId,
    /// The epoch of the shard.
    pub epoch: Epoch,
}

/// The bounds on the memory and the work of a group. A count of 0 acts as 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct GroupLimits {
    /// The most sessions; 16,384 by default. Beyond it, the oldest session [expires](Refusal::SessionExpired).
    pub max_sessions: u32,
    /// The most bytes of all retained responses; 64 MiB by default. Beyond half of it, only responses of up to 64 bytes
    /// are retained. Beyond all of it, the oldest session expires.
    pub max_retained_bytes: u64,
    /// The largest response that is [retained](Refusal::ResponseNotRetained) for retries; 1 MiB by default.
    pub max_response_bytes: u32,
    /// The most writes to a moving shard that the destination may lack; 65,536 by default. Further writes are
    /// [paused](Refusal::Paused) until the next chunk has arrived.
    pub max_backlog: u32,
    /// The most keys that one entry drops after a move; 4,096 by default.
    pub max_dropped_keys: u32,
}

impl Default for GroupLimits {
    fn default() -> Self {
        Self {
            max_sessions: 16_384,
            max_retained_bytes: 64 << 20,
            max_response_bytes: 1 << 20,
            max_backlog: 65_536,
            max_dropped_keys: 4096,
        }
    }
}
