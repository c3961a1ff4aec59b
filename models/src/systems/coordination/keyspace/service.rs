//! The keyspace behind the shipped table of sessions, as a replica runs it.

use std::time::Duration;

use quorate::coordination::keyspace::{Answer, Command, Keyspace, KeyspaceError, Outcome, Query};
use quorate::id::NodeId;
use quorate::internal::replicated::{SessionTable, TableReply};
use quorate::raft::Index;
use quorate::replicated::{CommandNumber, Encoded, Operation, SessionLimits, StateMachine};
use serde::{Deserialize, Serialize};

/// The worlds of `replicated` explore these limits. Here only a restore ends a session.
const LIMITS: SessionLimits =
    SessionLimits { timeout_ms: u32::MAX, max_responses: 64, max_sessions: u32::MAX };

pub(super) type Response = Result<Outcome, KeyspaceError>;

/// A keyspace with its sessions.
#[derive(Clone, Debug, Hash)]
pub struct Service(SessionTable<Keyspace, Response>);

/// Names a write for the properties, whatever numbers its attempts carry: its client, and its place among the client's writes.
pub(super) type WriteId = (usize, u32);

/// An entry of the log.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub enum Request {
    /// Opens a session.
    Open,
    /// One attempt of a write in a session.
    Numbered(WriteId, Command, CommandNumber),
    /// A command that may run twice.
    Plain(Command),
}

impl Service {
    pub(super) fn new(keyspace: Keyspace) -> Self {
        Self(SessionTable::new(keyspace))
    }

    pub(super) const fn keyspace(&self) -> &Keyspace {
        self.0.application()
    }
}

impl Default for Service {
    fn default() -> Self {
        Self::new(Keyspace::default())
    }
}

impl StateMachine for Service {
    type Command = Request;
    type Response = TableReply<Response>;
    type Query = Query;
    type Answer = Result<Answer, KeyspaceError>;
    type Snapshot = Vec<Vec<u8>>;

    fn apply(&mut self, index: Index, request: Request) -> Self::Response {
        let write = |command: Command, number| Operation::Write {
            command: Encoded::new(&command).expect("a command reads back as written"),
            number,
        };
        let operation = match request {
            Request::Open => Operation::Open { node: NodeId(0), limits: LIMITS },
            Request::Numbered(_, command, number) => write(command, Some(number)),
            Request::Plain(command) => write(command, None),
        };
        self.0.apply(index, operation)
    }

    fn query(&self, query: Query) -> Self::Answer {
        self.keyspace().query(query)
    }

    fn advance(&mut self, index: Index, elapsed: Duration) {
        let elapsed_ms = u32::try_from(elapsed.as_millis()).unwrap_or(u32::MAX);
        self.0.apply(index, Operation::Advance { elapsed_ms });
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.keyspace().next_deadline()
    }

    fn snapshot(&self) -> Self::Snapshot {
        self.0.snapshot()
    }

    fn restore(&mut self, part: Vec<u8>) {
        assert!(self.0.restore(&part), "a part of a snapshot cannot be decoded");
    }

    fn index_jumped(&mut self, from: Index, to: Index) {
        self.0.index_jumped(from, to);
    }

    fn digest(&self) -> Option<u64> {
        self.keyspace().digest()
    }
}
