//! Short constructors for messages. Terms and indices are plain numbers, and a position is a pair of term and index.

use std::time::Duration;

use quorate::raft::{Entry, EntryPayload, Index, Message, Outcome, Position, StoreId, Term};

use crate::node::Command;

pub fn position((term, index): (u64, u64)) -> Position {
    Position { term: Term(term), index: Index(index) }
}

/// AppendEntries with entries of these terms after `prev`. Each holds its own index as its command.
pub fn append(term: u64, prev: (u64, u64), terms: &[u64], commit: u64) -> Message<Command> {
    let entry = |(count, term): (u64, &u64)| {
        let command = Command::try_from(prev.1.saturating_add(count)).unwrap_or(0);
        Entry { term: Term(*term), payload: EntryPayload::Command(command) }
    };
    Message::AppendEntries {
        term: Term(term),
        session: 0,
        prev: position(prev),
        entries: (1..).zip(terms).map(entry).collect(),
        commit: Index(commit),
    }
}

pub fn append_reply(term: u64, outcome: Outcome) -> Message<Command> {
    Message::AppendEntriesReply { term: Term(term), session: 0, store: StoreId::default(), outcome }
}

pub fn matched(term: u64, index: u64) -> Message<Command> {
    append_reply(term, Outcome::Matched(Index(index)))
}

pub fn conflict(term: u64, at: u64, hint: (u64, u64)) -> Message<Command> {
    append_reply(term, Outcome::Conflict { at: Index(at), hint: position(hint) })
}

pub fn vote(term: u64, last: (u64, u64)) -> Message<Command> {
    Message::RequestVote { term: Term(term), last: position(last), transfer: false }
}

pub fn vote_reply(term: u64, granted: bool) -> Message<Command> {
    Message::RequestVoteReply { term: Term(term), granted, store: StoreId::default() }
}

pub fn commit(term: u64, committed: (u64, u64)) -> Message<Command> {
    Message::Commit { term: Term(term), committed: position(committed) }
}

pub fn heartbeat(term: u64, acknowledged: (u64, u64), commit: u64) -> Message<Command> {
    let (acknowledged, commit) = (position(acknowledged), Index(commit));
    Message::Heartbeat { term: Term(term), session: 0, round: 0, acknowledged, commit }
}

pub fn heartbeat_reply(term: u64) -> Message<Command> {
    let (term, store) = (Term(term), StoreId::default());
    Message::HeartbeatReply { term, store, round: 0, promise: Duration::ZERO, priority: 0 }
}

pub fn pre_vote(term: u64, last: (u64, u64)) -> Message<Command> {
    Message::PreVote { term: Term(term), last: position(last) }
}

pub fn pre_vote_reply(term: u64, granted: bool) -> Message<Command> {
    Message::PreVoteReply { term: Term(term), granted }
}

pub fn is_append(message: &Message<Command>) -> bool {
    matches!(message, Message::AppendEntries { .. })
}

/// The number of entries in a message.
pub fn entry_count(message: &Message<Command>) -> usize {
    if let Message::AppendEntries { entries, .. } = message { entries.len() } else { 0 }
}
