//! A counter that remembers its increments, so that properties see which commands have run, and in which order.

use quorate::id::{Permute, RequestId};
use quorate::raft::Index;
use quorate::replicated::{CommandNumber, SessionId, StateMachine};
use serde::{Deserialize, Serialize};

use super::Request;

/// A command. Two increments are equal only if one is a retry of the other.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    Permute,
    arbitrary::Arbitrary,
)]
pub enum Increment {
    /// A write without a session.
    Plain(RequestId),
    /// A write with this number in a client's session.
    Numbered(SessionId, u64),
}

/// The increments so far. Their number is the value of the counter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Permute)]
pub struct Counter(pub Vec<Increment>);

impl StateMachine for Counter {
    type Command = Increment;
    type Response = usize;
    type Query = ();
    type Answer = usize;
    type Snapshot = Vec<Increment>;

    const VERSION: u32 = 1;

    fn apply(&mut self, _index: Index, increment: Increment) -> usize {
        self.0.push(increment);
        self.0.len()
    }

    fn query(&self, (): ()) -> usize {
        self.0.len()
    }

    fn snapshot(&self) -> Vec<Increment> {
        self.0.clone()
    }

    fn restore(&mut self, increment: Increment) {
        self.0.push(increment);
    }

    fn digest(&self) -> Option<u64> {
        Some(self.0.len() as u64)
    }
}

/// The request for an increment.
pub(super) fn write(id: RequestId, number: Option<CommandNumber>) -> Request {
    let command = number.map_or(Increment::Plain(id), |it| Increment::Numbered(it.session, it.number));
    Request::Write { id, command, number }
}

/// The id of a request that expects an answer.
pub(super) const fn id_of(request: &Request) -> Option<RequestId> {
    match request {
        Request::Write { id, .. }
        | Request::Read { id, .. }
        | Request::ReadLocal { id, .. }
        | Request::OpenSession { id }
        | Request::ChangeMembers { id, .. }
        | Request::TransferLeadership { id, .. }
        | Request::Status { id } => Some(*id),
        _ => None,
    }
}
