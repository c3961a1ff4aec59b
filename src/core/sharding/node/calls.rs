//! The calls between nodes, and their outcomes. A call is sent once, so it runs at most once.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{BackupCall, Briefing, Hindrance, NodeReport, Objection, Progress, Request};
use crate::id::{GroupId, NodeId};
use crate::raft::{self, Position, StoreId};
use crate::replicated::parcel::Parcel;
use crate::replicated::{self, Cause, Encoded};
use crate::sharding::gate::Standing;
use crate::sharding::{
    Epoch, Export, Layout, LayoutUpdate, MAP, MapCommand, MapResponse, Obstacle, Step, StepReply,
};
use crate::wire;

/// What the host adds to a note.
const OVERHEAD_BYTES: usize = 64;

/// Releases share a cluster, so a new variant of the types in this file goes last.
#[derive(Debug, Serialize, Deserialize)]
pub enum Note {
    Call(u64, Call),
    Outcome(u64, Outcome),
    /// The sender cannot reach this node. The receiver passes the letters on, once. Both need [`SELF_REPAIR`](crate::versions::SELF_REPAIR).
    Relay(NodeId, Parcel),
    /// The letters of this node, which cannot reach the receiver.
    Relayed(NodeId, Parcel),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Call {
    /// For any replica of a data group.
    Group(GroupId, GroupCall),
    /// For the leader of the map.
    Map(MapCall),
    /// The caller cannot reach this leader of the map. The callee passes the call on, once.
    Relay(NodeId, MapCall),
    /// For the leader of the map, on behalf of this node.
    Relayed(NodeId, MapCall),
    /// For a node with replicas, from the backup with this id.
    Backup(u64, BackupCall),
    /// For a member of this lost group, which needs [`SURVIVORS`](crate::versions::SURVIVORS). It applies its whole log to a copy, and retains that as a snapshot
    /// of the backup with this id.
    Survivor(u64, GroupId),
}

impl Call {
    /// Whether a node without [`OPERATIONS`](crate::versions::OPERATIONS) can decode it.
    pub const fn is_basic(&self) -> bool {
        match self {
            Self::Group(..) | Self::Map(MapCall::Command(_) | MapCall::Follow { .. } | MapCall::Progress) => {
                true
            }
            Self::Map(MapCall::Operate(request)) => request.is_basic(),
            Self::Map(MapCall::Obstructed(_, obstacle)) => obstacle.is_basic(),
            Self::Map(MapCall::Report(_) | MapCall::Pause | MapCall::Resume | MapCall::Brief(..))
            | Self::Relay(..)
            | Self::Relayed(..)
            | Self::Backup(..)
            | Self::Survivor(..) => false,
        }
    }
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
    /// A heartbeat, and a long poll: it ends when the layout is newer than `epoch`, or after one interval.
    Follow {
        epoch: Epoch,
        disk: u64,
        /// The store of the caller's replica of the map, while that waits to be added.
        joining: Option<StoreId>,
        /// The caller's replicas that have halted.
        halted: Vec<GroupId>,
    },
    Operate(Request),
    Progress,
    /// The source of a move has given it up.
    Obstructed(GroupId, Obstacle),
    Report(NodeReport),
    /// Stops the planner for a few report intervals, or prolongs that pause.
    Pause,
    Resume,
    /// A report with the caller's last briefing, for a leader with [`BRIEFINGS`](crate::versions::BRIEFINGS). It is never relayed.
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
    Progress(Progress),
    Noted,
    /// A progress with its hindrances, which are no part of its own encoding.
    Explained(Progress, Vec<Hindrance>),
    Paused(Result<Paused, Objection>),
    /// The replica has taken a snapshot for a backup, unless its shards can never be restored.
    Captured(Result<(), Obstacle>),
    /// The last entry of a survivor, and its least age. An empty replica has index 0, and no snapshot.
    Survivor(Position, Option<Duration>),
    Briefing(Briefing),
}

impl Answer {
    /// The answer to [`MapCall::Progress`], in a form that the caller can decode.
    pub fn of_progress(mut progress: Progress, has_operations: bool) -> Self {
        let hindrances = core::mem::take(&mut progress.hindrances);
        if has_operations {
            return Self::Explained(progress, hindrances);
        }
        progress.obstacles.retain(|(_, obstacle)| obstacle.is_basic());
        Self::Progress(progress)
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
    /// The epoch of the layout, by a linearizable read.
    pub epoch: Epoch,
    /// The best members for a new group.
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

    /// The failure of a write that the leader of the map has submitted. If its leadership has ended, the caller asks another node.
    pub const fn of_leader(error: replicated::Error) -> Self {
        match error {
            replicated::Error::NotApplied(Cause::LeadershipEnded) => Self::NotLeader(None),
            replicated::Error::Unknown(Cause::LeadershipEnded) => Self::SILENCE,
            error => Self::Replica(error),
        }
    }

    /// The failure of a request with several changes, of which `applied` have taken effect. With any, the caller may not conclude
    /// that nothing has happened.
    #[must_use]
    pub fn after_changes(self, applied: usize) -> Self {
        if applied == 0 { self } else { Self::SILENCE }
    }

    /// The refusal of a node that does not lead the map.
    pub fn not_leader(leader: Option<NodeId>, layout: &Layout) -> Self {
        Self::NotLeader(leader.and_then(|id| Some((id, Arc::clone(&layout.node(id)?.address)))))
    }

    /// What a caller may conclude from the outcome that a sender of this `standing` has reported.
    pub fn screen<T>(standing: Standing, outcome: Result<T, Self>) -> Result<T, Self> {
        match (standing, outcome) {
            (Standing::Member, outcome) => outcome,
            (_, Err(Self::NotLeader(_))) => Err(Self::ABSENT),
            // A member that this node cannot recognise yet may have run the call.
            _ => Err(Self::SILENCE),
        }
    }
}

impl From<replicated::Error> for Failure {
    fn from(error: replicated::Error) -> Self {
        Self::Replica(error)
    }
}

impl Note {
    /// A call whose answer nobody waits for. The answer shows the origin of the callee.
    pub fn probe() -> Self {
        // The map is no data group, so each release refuses this call at once.
        Self::Call(0, Call::Group(MAP, GroupCall::Read(Encoded([].into()))))
    }

    /// The bytes of this note. The error is the outcome of a call that does not fit into a message of `message_bytes`.
    pub fn encode(&self, message_bytes: u32) -> Result<Vec<u8>, Failure> {
        let limit = (message_bytes as usize).saturating_sub(OVERHEAD_BYTES);
        let mut bytes = Vec::with_capacity(128);
        match wire::encode(self, limit, &mut bytes) {
            Ok(()) => Ok(bytes),
            Err(_) => Err(Failure::not_applied(Cause::Refused(raft::Refusal::TooLarge { limit }))),
        }
    }
}
