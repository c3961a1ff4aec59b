//! Client sessions without a replica, for the model checker. A world that replaces Raft by an atomic log uses
//! this, so that its clients can still number and retry their commands.

use alloc::vec::Vec;

use super::application::Application;
use super::applier::AppliedState;
use super::codec::PartSource;
use super::sessions::{Outcome, Sessions};
use super::{Cause, Operation, SessionId};
use crate::raft::Index;

/// The state `S` with the sessions that retain its responses `R`.
#[derive(Clone, Debug, Hash)]
pub struct SessionTable<S, R>(Sessions<S, R>);

/// What the client of an operation receives.
#[derive(Clone, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "only the models use this")]
pub enum TableReply<R> {
    /// The response of the command, from this attempt or from an earlier one.
    Written(R),
    /// A new session.
    Opened(SessionId),
    /// The operation has changed nothing.
    Failed(Cause),
    /// The operation has no result.
    Done,
}

impl<S: Application> SessionTable<S, S::Response> {
    /// `application` without sessions.
    pub fn new(application: S) -> Self {
        Self(Sessions::new(application))
    }

    /// The state.
    pub const fn application(&self) -> &S {
        &self.0.application
    }

    /// Applies an entry as a replica does.
    pub fn apply(&mut self, index: Index, operation: Operation) -> TableReply<S::Response> {
        match self.0.apply(index, operation) {
            Outcome::Written(response) | Outcome::Attempted(_, Ok(response)) => TableReply::Written(response),
            Outcome::Attempted(_, Err(cause)) => TableReply::Failed(cause),
            Outcome::Opened(_, Some(session)) => TableReply::Opened(session),
            Outcome::Opened(_, None) => TableReply::Failed(Cause::TooManySessions),
            Outcome::Unreadable => TableReply::Failed(Cause::NotEncodable),
            Outcome::Retired => TableReply::Failed(Cause::Stopped),
            _ => TableReply::Done,
        }
    }

    /// The parts of a snapshot, up to the first that cannot be encoded.
    pub fn snapshot(&self) -> Vec<Vec<u8>> {
        let encoding = self.0.encoding();
        let mut parts = self.0.parts();
        core::iter::from_fn(|| parts.next_part(encoding)?.ok()).collect()
    }

    /// Restores one part of a snapshot. Returns false if it cannot be decoded.
    pub fn restore(&mut self, part: &[u8]) -> bool {
        self.0.add_part(part)
    }

    /// Continues as a cluster that was founded from a backup. It has no sessions.
    pub fn index_jumped(&mut self, from: Index, to: Index) {
        self.0.open.clear();
        self.0.bytes = 0;
        self.0.application.index_jumped(from, to);
    }
}
