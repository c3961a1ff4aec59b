//! The configuration, requests, notices and messages of a replica.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{GroupNotice, SharedHost, Verdict};
use crate::commit::hosted::{
    self, AfterReport, Answer, Call, CallFailure, CallLimits, CallSuccess, Error, Event, Owner, Roster, Slot,
    Stored,
};
use crate::commit::{self, TxId, coordinator};
use crate::id::{LogId, NodeId, RequestId};
use crate::on_raft::{self, forwarding::Attempt};
use crate::raft::MemberChange;

/// Work in any [`Encoding`](crate::wire::Encoding). The log retains finished work, so a replica must read it whatever its type was.
pub type Packed = Vec<u8>;

/// The configuration of a replica, apart from Raft's.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HostedConfig {
    /// The id of the coordinator on the group.
    pub coordinator: NodeId,
    /// Its members lack the shared resources, whose ids follow from the log.
    pub config: commit::Config,
    /// The names of the shared resources.
    pub shared: Vec<String>,
    /// The remote resources, and how transactions run.
    pub roster: Roster,
    pub limits: CallLimits,
    /// Differs between all starts. That of the first leader becomes the prefix of the branches.
    pub random: u64,
    /// How long a request waits until a leader has accepted it.
    pub leader_timeout: Duration,
    /// How long a stopping leader finishes its transactions, before it hands over.
    pub drain_timeout: Duration,
    /// The most bytes of a request that fit into a message.
    pub max_question_bytes: usize,
}

/// Counts the leaderships of a replica since its start. One term can have several.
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
    /// The end of something that a notice of this leadership has asked for.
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
    /// A clean stop has begun. Answered by [`on_raft::Notice::Retired`].
    Drain,
}

/// The arguments of the dispatcher's methods with these names.
#[derive(Debug)]
pub enum Progress {
    Returned { slot: Slot, tx: TxId, call: Call<Packed>, result: Result<CallSuccess, CallFailure> },
    Listed(Slot, Result<Vec<String>, CallFailure>),
    Reported(AfterReport),
}

/// What the driver must do, in this order: see [`hosted::Action`].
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
    Group(on_raft::Timer<hosted::Timer<coordinator::Timer>>),
    Tick,
}

/// A message of two-phase commit is encoded as if the coordinator ran alone. So one resource can serve both kinds.
pub type Message<W> = Stored<commit::Message<W>, PeerMessage>;

/// A message between replicas.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PeerMessage {
    Group(on_raft::MessageOf<SharedHost>),
    Ask(Attempt, Question),
    /// The leader runs the attempt. Its answer follows.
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

    /// These types are not exported, so `tests/golden` cannot pin them. Never change the bytes.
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
