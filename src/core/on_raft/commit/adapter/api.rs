//! The configuration, requests, notices and messages of a replica.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{GroupNotice, SharedHost, Verdict};
use crate::commit::adapter::{
    self, AfterReport, Answer, Call, CallFailure, CallLimits, CallSuccess, Error, Event, Owner, Roster, Slot,
    Stored,
};
use crate::commit::{self, TxId, coordinator};
use crate::id::{LogId, NodeId, RequestId};
use crate::on_raft::{self, adapter::forwarding::Attempt};
use crate::raft::MemberChange;

/// Work that is already encoded, in any [`Encoding`](crate::wire::Encoding). The log holds it as bytes
/// because it keeps the work of finished transactions, and a replica must be able to read the log even after
/// the work's type has changed.
pub type Packed = Vec<u8>;

/// The configuration of a replica, apart from Raft's.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HostedConfig {
    /// The id of the coordinator on the group.
    pub coordinator: NodeId,
    /// The two-phase commit configuration. Its `members` omit the shared resources, whose ids are assigned
    /// from the catalog in the log at recovery.
    pub config: commit::Config,
    /// The names of the shared resources.
    pub shared: Vec<String>,
    /// The remote resources, and how transactions run.
    pub roster: Roster,
    pub limits: CallLimits,
    /// A random number that differs on every process start. It identifies this process when forwarding
    /// requests, and the first leader's number becomes the store number in all branch ids.
    pub random: u64,
    /// How long a request waits until a leader has accepted it.
    pub leader_timeout: Duration,
    /// How long a leader that is shutting down tries to finish its transactions before it transfers the
    /// leadership.
    pub drain_timeout: Duration,
    /// The most bytes of a request that fit into a message.
    pub max_question_bytes: usize,
}

/// Identifies one leadership of a replica, counted since the process started. The Raft term would not do,
/// because the machine can be restarted within a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaderEpoch(pub(super) u64);

/// A request of the application, which the leader answers.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Question {
    Run(Vec<(String, Packed)>),
    Status(TxId),
    WriteOff(String),
}

#[derive(Debug)]
pub enum Request {
    /// Answered by [`Notice::Answer`].
    Ask(RequestId, Question),
    /// The result of a call, listing or report that a notice of the given leadership asked for.
    Progress(LeaderEpoch, Progress),
    LimitPrepared {
        resource: String,
        limit: usize,
    },
    ChangeMembers {
        id: RequestId,
        changes: Vec<MemberChange>,
    },
    TransferLeadership {
        id: RequestId,
        to: NodeId,
    },
    /// As [`on_raft::Request::Damaged`].
    Damaged {
        log: LogId,
        index: u64,
    },
    /// Starts a graceful shutdown. Answered by [`on_raft::Notice::Retired`].
    Drain,
}

/// The result of something that the driver did for us. Each variant holds the arguments for the `Dispatcher`
/// method of the same name.
#[derive(Debug)]
pub enum Progress {
    Returned { slot: Slot, tx: TxId, call: Call<Packed>, result: Result<CallSuccess, CallFailure> },
    Listed(Slot, Result<Vec<String>, CallFailure>),
    Reported(AfterReport),
}

/// Something that the driver must do. It handles the notices in order. See [`adapter::Action`] for their
/// meaning.
#[derive(Debug)]
pub enum Notice {
    Call {
        leader_epoch: LeaderEpoch,
        resource: String,
        owner: Owner,
        tx: TxId,
        call: Call<Packed>,
        receipt: Option<String>,
    },
    List {
        leader_epoch: LeaderEpoch,
        resource: String,
        owner: Owner,
        is_survey: bool,
    },
    Report(Event),
    Reported(LeaderEpoch, AfterReport),
    Answer(RequestId, Result<Answer, Error>),
    /// A notice about Raft and its members.
    Group(GroupNotice),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    Group(on_raft::Timer<adapter::Timer<coordinator::Timer>>),
    Tick,
}

/// A two-phase commit message, or a message between replicas. The former is encoded exactly as for an
/// unreplicated coordinator, so one remote resource can serve both kinds.
pub type Message<W> = Stored<commit::Message<W>, PeerMessage>;

/// A message between replicas.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PeerMessage {
    Group(on_raft::MessageOf<SharedHost>),
    Ask(Attempt, Question),
    /// The leader has accepted the forwarded request, and will send `Answered` later.
    Accepted(Attempt),
    /// The leader has not run the attempt, and never will.
    Declined(Attempt),
    Answered(Attempt, Verdict),
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test")]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::raft::Term;
    use crate::wire;

    /// These types are not exported, so `tests/data/golden` cannot check their encoding. Replicas on different
    /// releases exchange these bytes, so they must never change.
    #[test]
    fn the_bytes_between_replicas_are_pinned() {
        let attempt = Attempt { run: 7, number: 8, term: Term(9) };
        let tx = TxId { coordinator: NodeId(100), number: 5 };
        let aborted =
            Verdict::Aborted { tx, resource: Some("a".into()), reason: Some("b".into()), awaited: None };
        let pinned: [(_, &[u8]); 8] = [
            (PeerMessage::Group(on_raft::Message::ChunkSaved), &[0, 2]),
            (
                PeerMessage::Ask(attempt, Question::Run(vec![("a".into(), vec![6])])),
                &[1, 7, 8, 9, 0, 1, 1, b'a', 1, 6],
            ),
            (PeerMessage::Ask(attempt, Question::WriteOff("a".into())), &[1, 7, 8, 9, 2, 1, b'a']),
            (PeerMessage::Accepted(attempt), &[2, 7, 8, 9]),
            (PeerMessage::Declined(attempt), &[3, 7, 8, 9]),
            (PeerMessage::Answered(attempt, Verdict::Committed(tx)), &[4, 7, 8, 9, 0, 100, 5]),
            (PeerMessage::Answered(attempt, aborted), &[4, 7, 8, 9, 5, 100, 5, 1, 1, b'a', 1, 1, b'b', 0]),
            (PeerMessage::Answered(attempt, Verdict::Busy), &[4, 7, 8, 9, 11]),
        ];
        for (message, body) in pinned {
            let bytes = [&[wire::VERSION, 127], body].concat();
            assert_eq!(wire::decode::<Message<()>>(&bytes).unwrap(), Stored::Adapter(message));
        }
    }
}
