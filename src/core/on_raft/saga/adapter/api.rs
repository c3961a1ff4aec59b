//! The requests, messages and notices of a gateway.
#![allow(
    missing_docs,
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "no part of the interface"
)]

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::id::{NodeId, RequestId};
use crate::machine::Never;
use crate::on_raft::adapter::forwarding::Attempt;
use crate::on_raft::{self, ChangeOf, MessageOf};
use crate::raft;
use crate::saga::workflow::{self, Command, Engine, Refusal, WallTime, Workflow};
use crate::saga::{Action, SagaId, StepId};

#[derive(Clone, Debug)]
pub struct Config {
    pub member: on_raft::Member<workflow::Member>,
    /// A random number, generated anew for each start, so that the leader can distinguish our requests from
    /// those before a restart.
    pub run: u64,
    /// How long a request waits for a leader, and for the reply of another node.
    pub request_timeout: Duration,
    /// Whether a node that does not lead forwards requests to the leader. Otherwise they fail immediately
    /// with `Failure::NotLeader`.
    pub forwards: bool,
    /// How long an operator's leadership transfer waits for running calls, other than at-most-once calls.
    pub drain_time: Duration,
    /// Whether a leader hands over because a step keeps failing.
    pub may_yield: bool,
}

#[derive(Clone, Debug)]
pub enum Request {
    /// A caller's request, answered by [`Notice::Reply`] or [`Notice::Failed`]. The gateway does not limit
    /// how many are outstanding, so the application must.
    Submit(Submission),
    /// Passed to the local replica and never forwarded: a membership change, or a command without an id, such
    /// as the answer to a call.
    Replica(on_raft::Request<workflow::Request>),
    /// The answer to [`Notice::ClockWanted`].
    Clock(WallTime),
    /// Begins a graceful stop. It carries the `Drain` or `DrainWithin` command for the engine.
    /// [`Notice::Stopped`] follows.
    Stop(workflow::Request),
    /// Like [`on_raft::Request::TransferLeadership`], but lets the running calls finish first. `id` must not
    /// be 0, which is reserved for transfers that the leader starts by itself.
    HandOver { id: RequestId, to: NodeId },
}

/// A caller's request for the leader's engine. Its command must have a request id; otherwise it is dropped.
/// It must not be `Run` or `Wait`: set `awaits` instead.
#[derive(Clone, Debug)]
pub struct Submission {
    pub request: workflow::Request,
    /// Whether the caller also waits for the saga to end. If the reply shows that the saga is still running
    /// or compensating, [`Notice::WaitEnded`] follows later.
    pub awaits: bool,
    pub fallback: Fallback,
}

/// What to send instead of a submitted command if the group turns out to be at feature level 0, where values
/// must be encoded with postcard. A node may not know the level when a caller submits, because it learns it
/// from a leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Fallback {
    Same,
    Other(Box<Command>),
    /// The value cannot be encoded with postcard, so the command cannot be sent at level 0.
    Missing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    Replica(on_raft::Timer<()>),
    Tick,
}

#[derive(Clone, Debug)]
pub enum Notice {
    /// A notice of the replica, passed through. Replies to a `Submission` arrive as `Reply` or `Failed`
    /// instead.
    Replica(on_raft::Notice<workflow::Request, workflow::Notice>),
    /// The reply of the leader's engine.
    Reply(workflow::Notice),
    Failed {
        id: RequestId,
        failure: Failure,
    },
    /// The awaited saga has ended, or needs an operator. `None` if its state cannot be learned.
    WaitEnded {
        id: SagaId,
        saga: Option<Arc<Workflow>>,
    },
    ClockWanted,
    /// The step `failing` keeps failing here, but the leader stays for now, because the saga `key` has a call
    /// running that the next leader could not repeat.
    YieldDeferred {
        failing: Arc<str>,
        key: Arc<str>,
    },
    /// The graceful stop has finished: the results of running calls are recorded, the leadership is
    /// transferred, and every submission is answered.
    Stopped,
}

/// Why a submission got no reply from the engine. After `Unknown` the request may have taken effect; after
/// the others it has not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    NotLeader(Option<NodeId>),
    Busy,
    Unknown,
}

/// A message between gateways. The first three variants must encode exactly like [`on_raft::Message`],
/// because older releases without a gateway exchange that type.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    Raft(raft::Message<ChangeOf<Engine>>),
    Inner(Never),
    ChunkSaved,
    Ask {
        attempt: Attempt,
        command: Command,
        awaits: bool,
    },
    Reply {
        attempt: Attempt,
        verdict: Verdict,
    },
    /// The saga that `attempt` awaits has ended, or needs an operator.
    Settled {
        attempt: Attempt,
        saga: SagaCopy,
    },
    /// Asks the leader again to notify us when an awaited saga ends. The reply is `Verdict::Moving` while the
    /// saga runs or compensates, and carries the saga otherwise.
    Renew {
        attempt: Attempt,
        key: Arc<str>,
    },
    /// The leader is stopping, and asks followers that are stopping too to stay up until it has committed the
    /// results of its running calls. Repeated at each tick.
    Draining,
    /// Tells the leader of `term` that the sender is still alive after losing its leadership of term `lost`.
    /// So `calls` were interrupted by an election and not by a crash (see `survival.rs`).
    Survived {
        term: raft::Term,
        lost: raft::Term,
        calls: Vec<(SagaId, StepId, Action)>,
    },
}

/// The leader's reply to a forwarded request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Verdict {
    Accepted(SagaCopy),
    Conflict(SagaCopy),
    Refused(Refusal),
    /// One page of a list. If it `is_cut`, the origin asks for the rest.
    Listed {
        sagas: Vec<SagaCopy>,
        is_cut: bool,
    },
    /// The request was not executed, because this node does not lead or is giving up its leadership. The
    /// sender may safely retry it.
    Declined,
    /// The request was not executed, because too many records are waiting to be committed.
    Busy,
    /// The engine executed the request, but the leadership was lost before the reply could be released. The
    /// next leader may or may not commit its records.
    Interrupted,
    /// The saga of a [`Message::Renew`] still runs or compensates.
    Moving(SagaId),
}

/// A saga in a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SagaCopy {
    pub saga: Arc<Workflow>,
    /// Sent separately, because `Workflow::is_paused` and `Workflow::is_held` are skipped when a saga is
    /// serialized.
    pub suspension: Suspension,
}

/// Whether a saga is paused or held. Older releases read this as the `bool` "is paused", so the first two
/// variants must encode like `false` and `true`. Those releases never receive `Held`, because they cannot
/// join a recovered cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Suspension {
    None,
    Paused,
    Held,
}

impl SagaCopy {
    pub(super) fn into_saga(mut self) -> Arc<Workflow> {
        match self.suspension {
            Suspension::None => {}
            Suspension::Paused => Arc::make_mut(&mut self.saga).is_paused = true,
            Suspension::Held => Arc::make_mut(&mut self.saga).is_held = true,
        }
        self.saga
    }
}

impl From<MessageOf<Engine>> for Message {
    fn from(message: MessageOf<Engine>) -> Self {
        match message {
            on_raft::Message::Raft(message) => Self::Raft(message),
            on_raft::Message::ChunkSaved => Self::ChunkSaved,
        }
    }
}
