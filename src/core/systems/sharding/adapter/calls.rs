//! The RPCs between the nodes of a sharded service, and their outcomes. The transport never retransmits a
//! call, so each one runs at most once.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{BackupCall, Briefing, Hindrance, NodeReport, Objection, Progress, Request};
use crate::id::{GroupId, NodeId};
use crate::raft::{self, Position, StoreId};
use crate::replicated::adapter::parcel::Parcel;
use crate::replicated::{self, Cause, Encoded};
use crate::sharding::gate::Standing;
use crate::sharding::{
    Epoch, Export, Layout, LayoutUpdate, MAP, MapCommand, MapResponse, Obstacle, Step, StepReply,
};
use crate::wire;

/// The bytes to reserve in a message for the envelope that the host wraps around a `Note`.
const OVERHEAD_BYTES: usize = 64;

/// A message between two nodes, outside of any Raft group.
///
/// Different releases run together during an upgrade, and variants are encoded by position. So add new
/// variants only at the end, here and in the other types of this file.
#[derive(Debug, Serialize, Deserialize)]
pub enum Note {
    Call(u64, Call),
    Outcome(u64, Outcome),
    /// The sender cannot reach the named node, and asks the receiver to forward this parcel of Raft messages,
    /// by one hop only.
    Relay(NodeId, Parcel),
    /// A parcel of Raft messages that the sender forwards on behalf of the named node.
    Relayed(NodeId, Parcel),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Call {
    /// For any replica of a data group.
    Group(GroupId, GroupCall),
    /// For the leader of the map.
    Map(MapCall),
    /// The caller cannot reach the named leader of the map, and asks the callee to forward the call, by one
    /// hop only.
    Relay(NodeId, MapCall),
    /// A call for the leader of the map, forwarded on behalf of the named node.
    Relayed(NodeId, MapCall),
    /// For a node that holds replicas. The number identifies the backup.
    Backup(u64, BackupCall),
    /// Asks a surviving member of a lost group to apply its whole log to a copy of its state, and to keep the
    /// result as a snapshot that the caller can fetch under this backup id.
    Survivor(u64, GroupId),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum GroupCall {
    /// A `GroupCommand` of the application.
    Write(Encoded),
    /// A `GroupQuery` of the application.
    Read(Encoded),
    Step(Step),
    Export(Export),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum MapCall {
    Command(MapCommand),
    /// A heartbeat that doubles as a long poll. The leader answers as soon as its layout is newer than
    /// `epoch`, or else after one heartbeat interval.
    Follow {
        epoch: Epoch,
        disk: u64,
        /// The store id of the caller's replica of the map, while that replica waits to be added to the map's
        /// group.
        joining: Option<StoreId>,
        /// The caller's replicas that have halted.
        halted: Vec<GroupId>,
    },
    Operate(Request),
    Progress,
    /// Reports that this group has given up a move, and why.
    Obstructed(GroupId, Obstacle),
    Report(NodeReport),
    /// Pauses the planner for a few report intervals, or extends the caller's current pause.
    Pause,
    Resume,
    /// Like `Report`, but also exchanges briefings (see `briefing.rs`). This call is never relayed.
    Brief(NodeReport, Box<Briefing>),
}

pub type Outcome = Result<Answer, Failure>;

#[derive(Debug, Serialize, Deserialize)]
pub enum Answer {
    Encoded(Encoded),
    Step(StepReply),
    Map(MapResponse),
    News(News),
    Operated(Result<Epoch, Objection>),
    /// What release 0.1.4 sends for `Explained` if it has not yet connected to the caller.
    Progress(Progress),
    Noted,
    /// A `Progress` together with its hindrances, which its own encoding omits so that earlier releases can
    /// decode it.
    Explained(Progress, Vec<Hindrance>),
    Paused(Result<Paused, Objection>),
    /// The replica has taken a snapshot for a backup. The error says why its shards could never be restored.
    Captured(Result<(), Obstacle>),
    /// The position of the survivor's last log entry, and a lower bound on the time since its log last
    /// changed. An empty replica reports index 0, and has no snapshot to fetch.
    Survivor(Position, Option<Duration>),
    Briefing(Briefing),
}

impl Answer {
    /// The answer to [`MapCall::Progress`].
    pub fn of_progress(mut progress: Progress) -> Self {
        let hindrances = core::mem::take(&mut progress.hindrances);
        Self::Explained(progress, hindrances)
    }

    pub fn into_progress(self) -> Option<Progress> {
        match self {
            Self::Progress(progress) => Some(progress),
            Self::Explained(progress, hindrances) => Some(Progress { hindrances, ..progress }),
            _ => None,
        }
    }
}

/// The answer to [`MapCall::Pause`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Paused {
    /// The current epoch of the layout, from a linearizable read.
    pub epoch: Epoch,
    /// The least loaded nodes, which a recovery should use as the members of a new group.
    pub lightest: Vec<NodeId>,
}

/// The answer to a heartbeat.
#[derive(Debug, Serialize, Deserialize)]
pub struct News {
    pub update: LayoutUpdate,
    /// The nodes whose heartbeats are missing.
    pub silent: Vec<NodeId>,
    /// Whether the caller should create a replica of the map.
    pub is_invited: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Failure {
    Replica(replicated::Error),
    /// The node does not lead the map, and has done nothing. It names the leader and its address, if it knows them.
    NotLeader(Option<(NodeId, Arc<str>)>),
    /// The call has run, but its answer is too long or cannot be encoded.
    AnswerNotSent,
}

impl Failure {
    /// The node runs no replica of the group.
    pub const ABSENT: Self = Self::not_applied(Cause::Stopped);
    pub const SILENCE: Self = Self::Replica(replicated::Error::Unknown(Cause::TimedOut));

    pub const fn not_applied(cause: Cause) -> Self {
        Self::Replica(replicated::Error::NotApplied(cause))
    }

    /// Translates the error of a write that the leader of the map has submitted for a caller. If we have lost
    /// the leadership, we return a failure that makes the caller try another node.
    pub fn of_leader(error: replicated::Error) -> Self {
        match error {
            replicated::Error::NotApplied(Cause::LeadershipEnded) => Self::NotLeader(None),
            replicated::Error::Unknown(Cause::LeadershipEnded) => Self::SILENCE,
            error => error.into(),
        }
    }

    /// Adjusts the failure of a request that consists of several changes, of which `applied` have already
    /// taken effect. If any has, we report an unknown outcome, so that the caller does not conclude that
    /// nothing happened.
    #[must_use]
    pub fn after_changes(self, applied: usize) -> Self {
        if applied == 0 { self } else { Self::SILENCE }
    }

    /// The refusal of a node that does not lead the map.
    pub fn not_leader(leader: Option<NodeId>, layout: &Layout) -> Self {
        Self::NotLeader(leader.and_then(|id| Some((id, Arc::clone(&layout.node(id)?.address)))))
    }

    /// Filters an `outcome` by how far we trust its sender. An answer from a node that is not a proven member
    /// of our cluster is turned into a failure.
    pub fn screen<T>(standing: Standing, outcome: Result<T, Self>) -> Result<T, Self> {
        match (standing, outcome) {
            (Standing::Member, outcome) => outcome,
            (_, Err(Self::NotLeader(_))) => Err(Self::ABSENT),
            // The sender may be a real member that we cannot recognise yet, and may have run the call. So the
            // outcome is unknown.
            _ => Err(Self::SILENCE),
        }
    }
}

impl From<replicated::Error> for Failure {
    fn from(error: replicated::Error) -> Self {
        use replicated::Error::{NotApplied, Unknown};
        // To a caller, a replica that has diverged is as good as stopped: it asks another member. A caller of
        // an earlier release could not decode the real cause either.
        Self::Replica(match error {
            NotApplied(Cause::Diverged) => NotApplied(Cause::Stopped),
            Unknown(Cause::Diverged) => Unknown(Cause::Stopped),
            error => error,
        })
    }
}

impl Note {
    /// A call that only serves to provoke an answer, because the answer carries the callee's origin (see
    /// `gate.rs`). Nobody waits for it.
    pub fn probe() -> Self {
        // `Call::Group` only addresses data groups, so every release rejects this call to `MAP` immediately
        // and without side effects.
        Self::Call(0, Call::Group(MAP, GroupCall::Read(Encoded([].into()))))
    }

    /// Encodes this note. If it does not fit into a message of `message_bytes`, returns the failure to report
    /// to the caller.
    pub fn encode(&self, message_bytes: u32) -> Result<Vec<u8>, Failure> {
        let limit = (message_bytes as usize).saturating_sub(OVERHEAD_BYTES);
        let mut bytes = Vec::with_capacity(128);
        match wire::encode(self, limit, &mut bytes) {
            Ok(()) => Ok(bytes),
            Err(_) => Err(Failure::not_applied(Cause::Refused(raft::Refusal::TooLarge { limit }))),
        }
    }
}
