//! The table of a replica's unanswered requests.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::probe::Departure;
use crate::Payload;
use crate::id::RequestId;
use crate::raft::{Index, Term};
use crate::replicated::{Cause, CommandNumber, Encoded, Error, SessionId};

/// The id of a request in the table, and of its requests to Raft. Unlike the application's ids, keys never repeat.
pub(in crate::replicated) type Key = RequestId;

/// The key of proposals whose answers nobody needs.
pub(in crate::replicated) const IGNORED: Key = RequestId(0);
/// The key of the read that finds the [fence](super::dispatch::Fence).
pub(in crate::replicated) const FENCE: Key = RequestId(1);

/// An unanswered request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::replicated) struct Pending<Q> {
    /// The application's id.
    pub(in crate::replicated) id: RequestId,
    pub(in crate::replicated) task: Task<Q>,
    /// Changed only by the [`Table`], which has an index of it.
    wait: Wait,
    /// The number of times that the retry timer has expired.
    pub(in crate::replicated) age: u32,
    /// How many of these expiries a write has spent waiting for the cluster, as the [window](super::window) counts them.
    pub(super) delay: u32,
    pub(super) departure: Departure,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::replicated) enum Task<Q> {
    /// `number` is that of the client; `version` is the least one for the command; `term` is its only leadership.
    Write {
        command: Encoded,
        number: Option<CommandNumber>,
        version: u32,
        term: Option<Term>,
        is_keep_alive: bool,
    },
    Read(Q),
    /// A local read that waits for the [fence](super::dispatch::Fence).
    ReadCaughtUp(Q),
    Open,
    Page,
    /// A change of the members or of the leader. It is never repeated.
    Admin,
}

/// What a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::replicated) enum Wait {
    /// Its next attempt. It is in no log and in no message.
    Attempt,
    /// The answer of Raft.
    Raft,
    /// The entry at this index. The request's only entry is there, with this term.
    Entry(Index, Term),
    /// Any entry with this session and number.
    Number(SessionId, u64),
    /// Any new session for this node.
    Session,
    /// The application of all entries up to this read index.
    Applied(Index),
    /// This page of the archive, from the disk.
    Page(u64),
    /// Room in the [window](super::window). Lower ranks go first. The write is in no log and in no message.
    Window(u32),
}

/// An amount of writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Load {
    pub(super) writes: usize,
    pub(super) bytes: usize,
}

impl Load {
    pub(super) const NONE: Self = Self { writes: 0, bytes: 0 };

    pub(super) const fn plus(self, other: Self) -> Self {
        Self {
            writes: self.writes.saturating_add(other.writes),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }

    pub(super) fn max(self, other: Self) -> Self {
        Self { writes: self.writes.max(other.writes), bytes: self.bytes.max(other.bytes) }
    }

    const fn minus(self, other: Self) -> Self {
        Self {
            writes: self.writes.saturating_sub(other.writes),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }
}

impl Wait {
    /// Whether the request is in no log and in no message.
    pub(super) const fn is_unsent(self) -> bool {
        matches!(self, Self::Attempt | Self::Window(_))
    }
}

impl<Q> Pending<Q> {
    pub(in crate::replicated) fn new(id: RequestId, task: Task<Q>) -> Self {
        Self { id, task, wait: Wait::Attempt, age: 0, delay: 0, departure: Departure::default() }
    }

    pub(in crate::replicated) const fn wait(&self) -> Wait {
        self.wait
    }

    pub(in crate::replicated) fn bytes(&self) -> usize {
        if let Task::Write { command, .. } = &self.task { command.size_bytes() } else { 0 }
    }

    pub(super) fn load(&self) -> Load {
        match &self.task {
            Task::Write { command, .. } => Load { writes: 1, bytes: command.size_bytes() },
            _ => Load::NONE,
        }
    }

    /// Whether this is a write that was proposed or forwarded.
    pub(super) const fn is_under_way(&self) -> bool {
        matches!(self.task, Task::Write { .. }) && !self.wait.is_unsent()
    }

    /// The error if this request ends now.
    pub(in crate::replicated) const fn error(&self, cause: Cause) -> Error {
        match (&self.task, self.wait) {
            // The client may have made other attempts.
            (Task::Write { number: Some(_), .. }, _) => Error::Unknown(cause),
            (Task::Read(_) | Task::ReadCaughtUp(_) | Task::Open | Task::Page, _)
            | (_, Wait::Attempt | Wait::Window(_)) => Error::NotApplied(cause),
            _ => Error::Unknown(cause),
        }
    }
}

/// The unanswered requests, by key and by what they wait for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::replicated) struct Table<Q> {
    requests: BTreeMap<Key, Pending<Q>>,
    /// The requests that wait for the log, or for the window.
    waits: BTreeSet<(Wait, Key)>,
    last_key: Key,
    bytes: usize,
    under_way: Load,
}

impl<Q> Table<Q> {
    pub(in crate::replicated) const EMPTY: Self = Self {
        requests: BTreeMap::new(),
        waits: BTreeSet::new(),
        last_key: FENCE,
        bytes: 0,
        under_way: Load::NONE,
    };

    pub(in crate::replicated) fn len(&self) -> usize {
        self.requests.len()
    }

    /// The bytes of all commands.
    pub(in crate::replicated) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The writes that were proposed or forwarded.
    pub(super) const fn under_way(&self) -> Load {
        self.under_way
    }

    /// All requests, oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Key, &Pending<Q>)> {
        self.requests.iter().map(|(key, request)| (*key, request))
    }

    /// All keys, oldest first.
    pub(in crate::replicated) fn keys(&self) -> Vec<Key> {
        self.requests.keys().copied().collect()
    }

    pub(in crate::replicated) fn get(&self, key: Key) -> Option<&Pending<Q>> {
        self.requests.get(&key)
    }

    pub(in crate::replicated) fn get_mut(&mut self, key: Key) -> Option<&mut Pending<Q>> {
        self.requests.get_mut(&key)
    }

    pub(in crate::replicated) fn insert(&mut self, pending: Pending<Q>) -> Key {
        self.last_key.0 = self.last_key.0.wrapping_add(1);
        self.bytes = self.bytes.saturating_add(pending.bytes());
        self.requests.insert(self.last_key, pending);
        self.last_key
    }

    pub(in crate::replicated) fn remove(&mut self, key: Key) -> Option<Pending<Q>> {
        let pending = self.requests.remove(&key)?;
        self.waits.remove(&(pending.wait, key));
        self.bytes = self.bytes.saturating_sub(pending.bytes());
        if pending.is_under_way() {
            self.under_way = self.under_way.minus(pending.load());
        }
        Some(pending)
    }

    pub(in crate::replicated) fn set_wait(&mut self, key: Key, wait: Wait) {
        self.change_wait(key, wait);
    }

    /// Records an attempt of a write.
    pub(super) fn set_sent(&mut self, key: Key, wait: Wait, departure: Departure) {
        if let Some(write) = self.change_wait(key, wait) {
            write.departure = departure;
        }
    }

    fn change_wait(&mut self, key: Key, wait: Wait) -> Option<&mut Pending<Q>> {
        let pending = self.requests.get_mut(&key)?;
        match (pending.wait.is_unsent(), wait.is_unsent()) {
            (true, false) => self.under_way = self.under_way.plus(pending.load()),
            (false, true) => self.under_way = self.under_way.minus(pending.load()),
            _ => {}
        }
        if pending.wait > Wait::Raft {
            self.waits.remove(&(pending.wait, key));
        }
        if wait > Wait::Raft {
            self.waits.insert((wait, key));
        }
        pending.wait = wait;
        Some(pending)
    }

    /// The requests that wait for something in `from..=upto`, in this order.
    pub(in crate::replicated) fn waiting(&self, from: Wait, upto: Wait) -> impl Iterator<Item = (Wait, Key)> {
        self.waits.range((from, IGNORED)..).copied().take_while(move |(wait, _)| *wait <= upto)
    }

    /// The first of [`waiting`](Self::waiting).
    pub(in crate::replicated) fn first(&self, from: Wait, upto: Wait) -> Option<(Wait, Key)> {
        self.waiting(from, upto).next()
    }
}
