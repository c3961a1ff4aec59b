//! A counter that remembers its increments, so that properties see which commands have run, and in which order.

use std::time::Duration;

use quorate::id::{Permute, RequestId};
use quorate::raft::{Index, Term};
use quorate::replicated::{CommandNumber, SessionId, StateMachine};
use quorate::time::Time;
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
    /// A write that is valid in this term only.
    InTerm(RequestId, Term),
    /// A write that also seals a page.
    Sealing(RequestId),
    /// A write that also starts a timeout of this many milliseconds.
    Timing(RequestId, u16),
    /// Only in a snapshot: the entry that has sealed a page.
    SealedAt(Index),
    /// Only in a snapshot: the timeout.
    Timeout(bool, u16),
    /// The write of a remote client's call with this number. Fuzzers draw neither it nor the next variant, so their
    /// corpus keeps its meaning.
    #[arbitrary(skip)]
    Remote(RequestId),
    /// A write with this deadline.
    #[arbitrary(skip)]
    Before(RequestId, Time),
}

/// What a counter has besides its increments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Extras {
    /// The entry that has sealed each page.
    pub(super) sealed: Vec<Index>,
    has_new_page: bool,
    /// Whether the timeout has started, and the milliseconds that are left. It stays at 0.
    pub(super) timeout: Option<(bool, u16)>,
}

/// The bytes of the page that the entry at `index` seals.
pub(super) fn page(index: Index) -> Vec<u8> {
    index.0.to_le_bytes().to_vec()
}

/// The increments so far. Their number is the value of the counter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Permute)]
pub struct Counter(pub Vec<Increment>, #[permute(skip)] pub(super) Extras);

impl StateMachine for Counter {
    type Command = Increment;
    type Response = usize;
    type Query = ();
    type Answer = usize;
    type Snapshot = Vec<Increment>;

    const VERSION: u32 = 1;

    fn apply(&mut self, index: Index, increment: Increment) -> usize {
        match increment {
            Increment::Sealing(_) => {
                self.1.sealed.push(index);
                self.1.has_new_page = true;
            }
            Increment::Timing(_, ms) => self.1.timeout = Some((false, ms)),
            _ => {}
        }
        self.0.push(increment);
        self.0.len()
    }

    fn query(&self, (): ()) -> usize {
        self.0.len()
    }

    fn snapshot(&self) -> Vec<Increment> {
        let sealed = self.1.sealed.iter().copied().map(Increment::SealedAt);
        let timeout = self.1.timeout.map(|(is_started, ms)| Increment::Timeout(is_started, ms));
        self.0.iter().copied().chain(sealed).chain(timeout).collect()
    }

    fn restore(&mut self, part: Increment) {
        match part {
            Increment::SealedAt(index) => self.1.sealed.push(index),
            Increment::Timeout(is_started, ms) => self.1.timeout = Some((is_started, ms)),
            increment => self.0.push(increment),
        }
    }

    fn take_page(&mut self) -> Option<Vec<u8>> {
        self.1.sealed.last().filter(|_| std::mem::take(&mut self.1.has_new_page)).copied().map(page)
    }

    fn advance(&mut self, _: Index, elapsed: Duration) {
        if let Some((is_started, left)) = &mut self.1.timeout
            && std::mem::replace(is_started, true)
        {
            *left = left.saturating_sub(elapsed.as_millis().try_into().unwrap_or(u16::MAX));
        }
    }

    fn next_deadline(&self) -> Option<Duration> {
        let (is_started, left) = self.1.timeout.filter(|(_, left)| *left > 0)?;
        Some(Duration::from_millis(if is_started { left.into() } else { 0 }))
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

/// The request for an increment that is valid in `term` only.
pub(super) const fn write_in_term(id: RequestId, term: Term) -> Request {
    Request::WriteInTerm { id, command: Increment::InTerm(id, term), term }
}

/// The request for another increment without a session.
pub(super) const fn write_plain(id: RequestId, command: Increment) -> Request {
    Request::Write { id, command, number: None }
}

/// The id of a request that expects an answer.
pub(super) const fn id_of(request: &Request) -> Option<RequestId> {
    match request {
        Request::Write { id, .. }
        | Request::WriteBefore { id, .. }
        | Request::ReadBefore { id, .. }
        | Request::WriteInTerm { id, .. }
        | Request::ReadPage { id, .. }
        | Request::Read { id, .. }
        | Request::ReadLocal { id, .. }
        | Request::ReadCaughtUp { id, .. }
        | Request::Backup { id, .. }
        | Request::OpenSession { id }
        | Request::ChangeMembers { id, .. }
        | Request::TransferLeadership { id, .. }
        | Request::Status { id } => Some(*id),
        _ => None,
    }
}
