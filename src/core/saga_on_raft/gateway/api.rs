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
use crate::on_raft::forwarding::Attempt;
use crate::on_raft::{self, ChangeOf, MessageOf};
use crate::raft;
use crate::saga::workflow::{self, Command, Engine, Refusal, WallTime, Workflow};
use crate::saga::{Action, SagaId, StepId};

#[derive(Clone, Debug)]
pub struct Config {
    pub member: on_raft::Member<workflow::Member>,
    /// A random number, drawn for each start.
    pub run: u64,
    /// How long a request waits for a leader, and for the reply of another node.
    pub request_timeout: Duration,
    /// Whether requests wait for a leader, and go to another node.
    pub forwards: bool,
    /// How long a hand-over waits for running steps.
    pub drain_time: Duration,
    /// Whether a leader hands over because a step keeps failing.
    pub may_yield: bool,
}

#[derive(Clone, Debug)]
pub enum Request {
    /// Answered by [`Notice::Reply`] or [`Notice::Failed`]. The application bounds the unanswered ones.
    Submit(Submission),
    /// For this replica alone: a change of the members, or a command without an id.
    Replica(on_raft::Request<workflow::Request>),
    /// The answer to [`Notice::ClockWanted`].
    Clock(WallTime),
    /// Begins a graceful stop with this request to drain. [`Notice::Stopped`] follows.
    Stop(workflow::Request),
    /// As [`on_raft::Request::TransferLeadership`], after the running steps. The id is not 0.
    HandOver { id: RequestId, to: NodeId },
}

/// The request of a caller. Its command has an id.
#[derive(Clone, Debug)]
pub struct Submission {
    pub request: workflow::Request,
    /// Whether [`Notice::WaitEnded`] follows a reply whose saga runs or compensates.
    pub awaits: bool,
    pub fallback: Fallback,
}

/// The command for a group at level 0, which reads only values in postcard. A node learns the level only from a leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Fallback {
    Same,
    Other(Box<Command>),
    /// The value has no such form.
    Missing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    Replica(on_raft::Timer<()>),
    Tick,
}

#[derive(Clone, Debug)]
pub enum Notice {
    /// Any notice of the replica that is no reply to a submission.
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
    /// The running steps are recorded, the leadership is handed over, and each submission is answered.
    Stopped,
}

/// Why a submission has no reply of an engine. Only after `Unknown` may it have an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    NotLeader(Option<NodeId>),
    Busy,
    Unknown,
}

/// The first three variants have the bytes of [`on_raft::Message`], which earlier releases exchange.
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
    /// Renews the subscription to an awaited saga. The reply has the saga only if the wait is over.
    Renew {
        attempt: Attempt,
        key: Arc<str>,
    },
    /// The leader stops, and needs a majority until it has recorded its running steps. Repeated at each tick.
    Draining,
    /// For the leader of `term`: the sender has outlived its leadership of the term `lost`, which has interrupted these calls.
    Survived {
        term: raft::Term,
        lost: raft::Term,
        calls: Vec<(SagaId, StepId, Action)>,
    },
}

/// The leader's reply to an attempt.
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
    /// The attempt has not run, because no engine accepts requests at this node.
    Declined,
    /// The attempt has not run, because too much waits for its commit.
    Busy,
    /// The leadership has ended after the engine's step.
    Interrupted,
    /// The saga of a [`Message::Renew`] still runs or compensates.
    Moving(SagaId),
}

/// A saga in a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SagaCopy {
    pub saga: Arc<Workflow>,
    /// A pause is not durable, so the bytes of a saga lack it.
    pub is_paused: bool,
}

impl SagaCopy {
    pub(super) fn into_saga(mut self) -> Arc<Workflow> {
        if self.is_paused {
            Arc::make_mut(&mut self.saga).is_paused = true;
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
