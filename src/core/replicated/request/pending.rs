//! The table of a replica's unanswered requests.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use super::probe::Departure;
use crate::Payload;
use crate::id::RequestId;
use crate::raft::{Index, Term};
use crate::replicated::{Cause, CommandNumber, Encoded, Error, SessionId};
use crate::time::Time;
use crate::window::Load;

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
    /// How many of these expiries count as delay for the congestion [window](super::window). Time without a
    /// leader, or spent waiting for an upgrade, does not count.
    pub(super) delay: u32,
    pub(super) departure: Departure,
    /// See `deadline.rs`.
    pub(super) deadline: Option<Time>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::replicated) enum Task<Q> {
    /// `number` is the client's command number. `version` is the lowest version of the state machine that can
    /// apply the command. If `term` is set, the command may be appended only while we lead in that term.
    Write {
        command: Encoded,
        number: Option<CommandNumber>,
        version: u32,
        term: Option<Term>,
        is_keep_alive: bool,
    },
    Read(Q),
    /// A stale read that waits until the state can be queried.
    ReadLocal(Q),
    /// A local read that waits for the [fence](super::dispatch::Fence).
    ReadCaughtUp(Q),
    /// A linearizable read without a query, for a backup with this Unix time.
    Backup(Duration),
    Open,
    Page,
    /// A membership change or a leadership transfer. It is never retried.
    Admin,
}

/// What a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::replicated) enum Wait {
    /// The request waits for its next attempt. It has not been proposed or sent, or Raft has refused it.
    Attempt,
    /// The request waits for Raft to accept or refuse it. Requests that only a timeout or another module can
    /// end are parked here too.
    Raft,
    /// The request was appended at this index and term, and waits until that index is applied.
    Entry(Index, Term),
    /// The write waits until any entry with this session and number is applied.
    Number(SessionId, u64),
    /// The request waits until the log opens a session for this node.
    Session,
    /// The read waits until all entries up to this read index are applied.
    Applied(Index),
    /// The request waits until this page of the archive is loaded from disk.
    Page(u64),
    /// The write has not been sent, and waits for capacity in the congestion [window](super::window). Lower
    /// ranks go first.
    Window(u32),
}

impl Wait {
    /// Whether the request is in no log and in no message.
    pub(super) const fn is_unsent(self) -> bool {
        matches!(self, Self::Attempt | Self::Window(_))
    }
}

impl<Q> Pending<Q> {
    pub(in crate::replicated) fn new(id: RequestId, task: Task<Q>) -> Self {
        Self {
            id,
            task,
            wait: Wait::Attempt,
            age: 0,
            delay: 0,
            departure: Departure::default(),
            deadline: None,
        }
    }

    pub(in crate::replicated) const fn with_deadline(mut self, deadline: Option<Time>) -> Self {
        self.deadline = deadline;
        self
    }

    pub(in crate::replicated) const fn wait(&self) -> Wait {
        self.wait
    }

    pub(in crate::replicated) fn bytes(&self) -> usize {
        if let Task::Write { command, .. } = &self.task { command.size_bytes() } else { 0 }
    }

    pub(super) fn load(&self) -> Load {
        match &self.task {
            Task::Write { command, .. } => Load::one(command.size_bytes()),
            _ => Load::NONE,
        }
    }

    /// Whether a replica that has diverged must reject this request. An operator needs the others to inspect
    /// and to replace that replica.
    pub(in crate::replicated) const fn needs_right_state(&self) -> bool {
        !matches!(self.task, Task::ReadLocal(_) | Task::Page | Task::Admin)
    }

    /// Whether this is a write that was proposed or forwarded.
    pub(super) const fn is_under_way(&self) -> bool {
        matches!(self.task, Task::Write { .. }) && !self.wait.is_unsent()
    }

    /// The error to report if this request fails now: `NotApplied` only if it certainly cannot change the
    /// state.
    pub(in crate::replicated) const fn error(&self, cause: Cause) -> Error {
        match (&self.task, self.wait) {
            // Even if we never sent this attempt, the client may have sent the same number through another
            // node.
            (Task::Write { number: Some(_), .. }, _) => Error::Unknown(cause),
            (Task::Read(_) | Task::ReadLocal(_) | Task::ReadCaughtUp(_) | Task::Backup(_), _)
            | (Task::Open | Task::Page, _)
            | (_, Wait::Attempt | Wait::Window(_)) => Error::NotApplied(cause),
            _ => Error::Unknown(cause),
        }
    }
}

/// The unanswered requests, by key and by what they wait for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::replicated) struct Table<Q> {
    requests: BTreeMap<Key, Pending<Q>>,
    /// An index of `requests` by what they wait for. It omits `Wait::Attempt` and `Wait::Raft`.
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
        // Most look-ups are for the newest request, which a search of the tree would find last.
        match self.requests.last_key_value()? {
            (newest, request) if *newest == key => Some(request),
            _ => self.requests.get(&key),
        }
    }

    pub(in crate::replicated) fn get_mut(&mut self, key: Key) -> Option<&mut Pending<Q>> {
        find_mut(&mut self.requests, key)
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

    /// Like `set_wait`, and records when the write was sent, for loss detection (see `probe.rs`).
    pub(super) fn set_sent(&mut self, key: Key, wait: Wait, departure: Departure) {
        if let Some(write) = self.change_wait(key, wait) {
            write.departure = departure;
        }
    }

    fn change_wait(&mut self, key: Key, wait: Wait) -> Option<&mut Pending<Q>> {
        let pending = find_mut(&mut self.requests, key)?;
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
    #[inline]
    pub(in crate::replicated) fn first(&self, from: Wait, upto: Wait) -> Option<(Wait, Key)> {
        // Each step and each applied entry asks this. Usually all requests wait for the same kind of thing, so
        // the two ends of the index give the answer without a search.
        let &(lowest, key) = self.waits.first()?;
        if lowest >= from {
            return (lowest <= upto).then_some((lowest, key));
        }
        self.search_first(from, upto)
    }

    #[inline(never)]
    fn search_first(&self, from: Wait, upto: Wait) -> Option<(Wait, Key)> {
        let &(highest, _) = self.waits.last()?;
        if highest < from { None } else { self.waiting(from, upto).next() }
    }
}

/// Looks a request up as [`Table::get`] does.
fn find_mut<Q>(requests: &mut BTreeMap<Key, Pending<Q>>, key: Key) -> Option<&mut Pending<Q>> {
    if *requests.last_key_value()?.0 == key {
        Some(requests.last_entry()?.into_mut())
    } else {
        requests.get_mut(&key)
    }
}
