//! Client sessions deduplicate commands (thesis, 6.3). They are a state machine around that of the application.
#![allow(unreachable_pub, reason = "the default of a public type parameter names these types")]

use alloc::collections::BTreeMap;
use alloc::vec::{self, Vec};

use serde::{Deserialize, Serialize};

use super::{Cause, CommandNumber, Encoded, Operation, PartOf, SessionId, SessionLimits, StateMachine};
use crate::id::NodeId;
use crate::raft::Index;

/// The replicated state: the application's state `S`, its version, and the sessions with their responses `R`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(crate) struct Sessions<S, R> {
    pub(super) application: S,
    pub(super) version: u32,
    pub(super) open: BTreeMap<SessionId, Session<R>>,
}

/// An open session.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub struct Session<R> {
    pub(super) limits: SessionLimits,
    /// The log time without a write. `None` after a write: the next advance began before the write, so it does not count.
    idle_ms: Option<u32>,
    acknowledged: u64,
    /// The response to each number from `acknowledged` on that has run.
    responses: BTreeMap<u64, R>,
}

/// The result of an operation.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Outcome<R> {
    /// A command without a number has run.
    Written(R),
    /// The result of one attempt in a session.
    Attempted(CommandNumber, Result<R, Cause>),
    /// A session for this node, unless too many are open.
    Opened(NodeId, Option<SessionId>),
    /// The command cannot be decoded.
    Unreadable,
    VersionSet,
    Nothing,
}

/// A part of a snapshot.
#[derive(Clone, Serialize, Deserialize)]
pub enum Part<R, P> {
    /// The version: always the first part.
    Version(u32),
    /// A session.
    Session(SessionId, Session<R>),
    /// A part of the application's state.
    Application(P),
}

/// The parts of a snapshot.
#[derive(Clone)]
pub struct Parts<R, I> {
    version: Option<u32>,
    sessions: vec::IntoIter<(SessionId, Session<R>)>,
    application: I,
}

impl<R, I: Iterator> Iterator for Parts<R, I> {
    type Item = Part<R, I::Item>;

    fn next(&mut self) -> Option<Self::Item> {
        let version = self.version.take().map(Part::Version);
        version
            .or_else(|| self.sessions.next().map(|(id, session)| Part::Session(id, session)))
            .or_else(|| self.application.next().map(Part::Application))
    }
}

impl<S: Default, R> Default for Sessions<S, R> {
    fn default() -> Self {
        Self { application: S::default(), version: 0, open: BTreeMap::new() }
    }
}

impl<S: StateMachine> StateMachine for Sessions<S, S::Response> {
    type Command = Operation;
    type Response = Outcome<S::Response>;
    type Query = S::Query;
    type Answer = S::Answer;
    type Snapshot = Parts<S::Response, <S::Snapshot as IntoIterator>::IntoIter>;

    fn apply(&mut self, index: Index, operation: Operation) -> Self::Response {
        match operation {
            Operation::Write { command, number: None } => match command.decode() {
                Some(command) => Outcome::Written(self.application.apply(index, command)),
                None => Outcome::Unreadable,
            },
            Operation::Write { command, number: Some(number) } => self.attempt(index, &command, number),
            Operation::Open { node, limits } => Outcome::Opened(node, self.open_session(index, limits)),
            Operation::Close(session) => {
                self.open.remove(&session);
                Outcome::Nothing
            }
            Operation::Advance { elapsed_ms } => {
                self.open.retain(|_, session| session.survives(elapsed_ms));
                Outcome::Nothing
            }
            Operation::SetVersion(version) => {
                self.set_version(version);
                Outcome::VersionSet
            }
        }
    }

    fn query(&self, query: S::Query) -> S::Answer {
        self.application.query(query)
    }

    fn snapshot(&self) -> Self::Snapshot {
        let sessions: Vec<_> = self.open.iter().map(|(id, session)| (*id, session.clone())).collect();
        let application = self.application.snapshot().into_iter();
        Parts { version: Some(self.version), sessions: sessions.into_iter(), application }
    }

    fn restore(&mut self, part: Part<S::Response, PartOf<S>>) {
        match part {
            Part::Version(version) => self.set_version(version),
            Part::Session(id, session) => _ = self.open.insert(id, session),
            Part::Application(part) => self.application.restore(part),
        }
    }

    fn set_version(&mut self, version: u32) {
        if version > self.version {
            self.version = version;
            // The replica halts at a version that the application does not know.
            self.application.set_version(version.min(S::VERSION));
        }
    }
}

impl<S: StateMachine> Sessions<S, S::Response> {
    fn open_session(&mut self, index: Index, limits: SessionLimits) -> Option<SessionId> {
        if self.open.len() >= limits.max_sessions as usize {
            return None;
        }
        let id = SessionId(index.0);
        self.open.insert(id, Session { limits, idle_ms: None, acknowledged: 0, responses: BTreeMap::new() });
        Some(id)
    }

    /// Runs the command, unless an earlier attempt has run or may have run.
    fn attempt(&mut self, index: Index, command: &Encoded, attempt: CommandNumber) -> Outcome<S::Response> {
        let refuse = |cause| Outcome::Attempted(attempt, Err(cause));
        let Some(session) = self.open.get_mut(&attempt.session) else { return refuse(Cause::SessionExpired) };
        session.idle_ms = None;
        session.acknowledge(attempt.acknowledged);
        if let Some(response) = session.responses.get(&attempt.number) {
            return Outcome::Attempted(attempt, Ok(response.clone()));
        }
        let Some(ahead) = attempt.number.checked_sub(session.acknowledged) else {
            return refuse(Cause::Acknowledged);
        };
        if ahead >= u64::from(session.limits.max_responses) {
            return refuse(Cause::SessionFull);
        }
        let Some(command) = command.decode() else { return Outcome::Unreadable };
        let response = self.application.apply(index, command);
        session.responses.insert(attempt.number, response.clone());
        Outcome::Attempted(attempt, Ok(response))
    }
}

impl<R> Session<R> {
    /// Forgets the responses below `number`. A late attempt has an old number, which has no effect.
    fn acknowledge(&mut self, number: u64) {
        self.acknowledged = self.acknowledged.max(number);
        while self.responses.first_key_value().is_some_and(|(first, _)| *first < number) {
            self.responses.pop_first();
        }
    }

    /// Advances log time. Returns false if the session expires.
    fn survives(&mut self, elapsed_ms: u32) -> bool {
        let idle_ms = self.idle_ms.map_or(0, |idle_ms| idle_ms.saturating_add(elapsed_ms));
        self.idle_ms = Some(idle_ms);
        idle_ms < self.limits.timeout_ms
    }

    /// Whether at least half of the timeout is left.
    pub(super) fn is_fresh(&self) -> bool {
        self.idle_ms.unwrap_or(0) <= self.limits.timeout_ms / 2
    }

    pub(super) fn is_within_limits(&self) -> bool {
        self.responses.len() <= self.limits.max_responses as usize
    }
}
