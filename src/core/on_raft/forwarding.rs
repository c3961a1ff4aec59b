//! Request forwarding with at-most-once execution: a replica passes the requests of its application to the leader.
//!
//! The origin has a [`Forwarder`], and the leader a [`Deduplicator`]. Neither stores anything on disk. Two rules make a write run at most
//! once, although messages are lost, duplicated and reordered:
//!
//! 1. **A leader admits each attempt at most once.** It either runs the request, or declines it. If it cannot know whether it has
//!    seen an attempt, for example after a restart, it does not reply.
//! 2. **The origin repeats a write only after its attempt was declined.** Without a reply, the outcome is unknown.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::id::NodeId;
use crate::raft::Term;
use crate::time::Time;

/// The most attempts, and about the most bytes, on the way to another node. A transport drops messages that overflow its queue.
const WINDOW: usize = 256;
const WINDOW_BYTES: usize = 4 << 20;
/// How long a write waits for its reply once a later leader is known. A leader that has retired still replies.
const GRACE: Duration = Duration::from_millis(500);
/// The most runs of one origin that a leader serves in one term. Forgetting a run would admit its duplicates.
const RUNS: usize = 1 << 16;

/// Identifies one attempt of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct Attempt {
    /// Differs between the starts of the origin.
    pub run: u64,
    /// Counts the attempts of the run from 1.
    pub number: u64,
    /// The term of the leader that it is meant for.
    pub term: Term,
}

/// A leader, as an origin knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, missing_docs, reason = "no part of the interface")]
pub struct Target {
    pub leader: NodeId,
    pub term: Term,
}

/// A request without a reply.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, missing_docs, reason = "no part of the interface")]
pub struct PendingRequest<R> {
    pub request: R,
    pub is_write: bool,
    pub bytes: usize,
    pub deadline: Time,
}

/// The state of a request whose time is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "no part of the interface")]
pub enum Expiry {
    /// It has changed nothing, and never will.
    Unsent,
    /// It may have run, or may still run.
    Unanswered,
}

/// The requests of one origin. Its owner bounds their number.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Forwarder<R> {
    me: NodeId,
    run: u64,
    submissions: u64,
    attempts: u64,
    /// The requests without a current attempt, in the order of their submission.
    queue: BTreeMap<u64, PendingRequest<R>>,
    /// The others, by the number of that attempt.
    flights: BTreeMap<u64, Flight<R>>,
    flying_bytes: usize,
    /// The leader that has declined an attempt. It gets no further one until the next tick.
    declining: Option<Target>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Flight<R> {
    pending: PendingRequest<R>,
    /// Its key in the queue.
    place: u64,
    target: Target,
    /// At first that of the request.
    deadline: Time,
}

impl<R> Forwarder<R> {
    /// An empty table for node `me`. `run` must differ from that of each earlier start.
    #[must_use]
    pub const fn new(me: NodeId, run: u64) -> Self {
        Self {
            me,
            run,
            submissions: 0,
            attempts: 0,
            queue: BTreeMap::new(),
            flights: BTreeMap::new(),
            flying_bytes: 0,
            declining: None,
        }
    }

    /// Queues a request.
    pub fn submit(&mut self, pending: PendingRequest<R>) {
        self.submissions = self.submissions.wrapping_add(1);
        self.queue.insert(self.submissions, pending);
    }

    /// Begins the next attempt. If this node leads, there is no window and no deadline: the owner replies to each attempt.
    pub fn next_attempt(&mut self, target: Target) -> Option<(Attempt, &PendingRequest<R>)> {
        if self.declining == Some(target) || (target.leader != self.me && self.is_window_full()) {
            return None;
        }
        let (place, pending) = self.queue.pop_first()?;
        self.attempts = self.attempts.wrapping_add(1);
        self.flying_bytes = self.flying_bytes.saturating_add(pending.bytes);
        let attempt = Attempt { run: self.run, number: self.attempts, term: target.term };
        let flight = self.flights.entry(attempt.number).or_insert(Flight {
            deadline: pending.deadline,
            pending,
            place,
            target,
        });
        Some((attempt, &flight.pending))
    }

    /// Gives an attempt a deadline of its own. Otherwise one that has waited long in the queue has no time for its reply.
    pub fn set_deadline(&mut self, attempt: Attempt, deadline: Time) {
        self.flights.entry(attempt.number).and_modify(|flight| flight.deadline = deadline);
    }

    /// The leader has replied. Returns the request, unless the attempt is outdated.
    pub fn answered(&mut self, attempt: Attempt) -> Option<R> {
        self.land(attempt).map(|flight| flight.pending.request)
    }

    /// The leader has not run the attempt, and never will. The request waits for another one.
    pub fn declined(&mut self, attempt: Attempt) {
        if let Some(flight) = self.land(attempt) {
            self.declining = Some(flight.target);
            self.queue.insert(flight.place, flight.pending);
        }
    }

    /// The leadership has ended during the attempt. Repeats a read, and returns a write: its outcome is unknown.
    pub fn interrupted(&mut self, attempt: Attempt) -> Option<R> {
        if self.flights.get(&attempt.number)?.pending.is_write {
            return self.answered(attempt);
        }
        self.declined(attempt);
        None
    }

    /// Removes and returns the requests whose time is over. Call it several times a second, with the current leader.
    pub fn tick(&mut self, target: Option<Target>, now: Time) -> Vec<(R, Expiry)> {
        let mut outdated = Vec::new();
        let mut overdue = Vec::new();
        for (&number, flight) in self.flights.iter_mut().filter(|(_, it)| it.target.leader != self.me) {
            let attempt = Attempt { run: self.run, number, term: flight.target.term };
            let is_replaced = target.is_some_and(|target| target.term > attempt.term);
            if is_replaced && !flight.pending.is_write {
                outdated.push(attempt);
            } else if now >= flight.deadline {
                overdue.push(attempt);
            } else if is_replaced {
                flight.deadline = flight.deadline.min(now.after(GRACE));
            }
        }
        outdated.into_iter().for_each(|attempt| self.declined(attempt));
        self.declining = None;

        let unanswered = overdue.into_iter().filter_map(|attempt| self.answered(attempt));
        let mut expired: Vec<_> = unanswered.map(|request| (request, Expiry::Unanswered)).collect();
        for (place, pending) in core::mem::take(&mut self.queue) {
            if now >= pending.deadline {
                expired.push((pending.request, Expiry::Unsent));
            } else {
                self.queue.insert(place, pending);
            }
        }
        expired
    }

    /// Removes the oldest request without a current attempt. It has changed nothing.
    pub fn withdraw(&mut self) -> Option<R> {
        self.queue.pop_first().map(|(_, pending)| pending.request)
    }

    /// Whether further requests to another node wait for replies.
    #[must_use]
    pub fn is_window_full(&self) -> bool {
        self.flights.len() >= WINDOW || self.flying_bytes >= WINDOW_BYTES
    }

    /// The number of requests without a reply.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.queue.len().saturating_add(self.flights.len())
    }

    /// Whether `attempt` is of this run. An earlier run has used the same numbers.
    #[must_use]
    pub fn is_own(&self, attempt: Attempt) -> bool {
        attempt.run == self.run
    }

    fn land(&mut self, attempt: Attempt) -> Option<Flight<R>> {
        if !self.is_own(attempt) {
            return None;
        }
        let flight = self.flights.remove(&attempt.number)?;
        self.flying_bytes = self.flying_bytes.saturating_sub(flight.pending.bytes);
        Some(flight)
    }
}

/// Admits each attempt at most once. Its owner passes only the attempts of members, which bounds the table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Deduplicator {
    /// The last term that this node has led since its start. No other run of any node leads that term.
    term: Option<Term>,
    /// For each origin, the number of the latest admitted attempt of each run.
    latest: BTreeMap<NodeId, BTreeMap<u64, u64>>,
}

impl Deduplicator {
    /// This node leads `term`. The table outlasts the leadership, so that late attempts can still be declined.
    pub fn lead(&mut self, term: Term) {
        if self.term.replace(term) != Some(term) {
            self.latest.clear();
        }
    }

    /// Whether `attempt` is certainly new. Otherwise it must get no reply. An attempt that was overtaken counts as lost.
    pub fn admit(&mut self, from: NodeId, attempt: Attempt) -> bool {
        if self.term != Some(attempt.term) {
            return false;
        }
        let runs = self.latest.entry(from).or_default();
        let is_new = runs.get(&attempt.run).map_or(runs.len() < RUNS, |latest| attempt.number > *latest);
        if !is_new {
            return false;
        }
        runs.insert(attempt.run, attempt.number);
        true
    }
}
