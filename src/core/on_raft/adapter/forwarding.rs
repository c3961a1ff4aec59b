//! Request forwarding with at-most-once execution: a replica passes the requests of its application to the leader.
//!
//! The replica that receives a request (the *origin*) has a [`Forwarder`], and the leader has a
//! [`Deduplicator`]. Neither stores anything on disk. Each transmission of a request is an *attempt*, and a
//! *run* is the lifetime of one process of the origin. Two rules make a write execute at most once, although
//! messages are lost, duplicated and reordered:
//!
//! 1. **A leader admits each attempt at most once.** It either executes the request or declines it. If it
//!    cannot tell whether it has seen an attempt before, for example after a restart, it does not reply.
//! 2. **The origin retries a write only after the leader has declined it.** Without a reply, the outcome is
//!    unknown.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::id::NodeId;
use crate::raft::Term;
use crate::time::Time;

/// Limits on the attempts in flight to another node, in number and (roughly) in bytes. Without them a burst
/// could overflow the transport's queue, which drops messages.
const WINDOW: usize = 256;
const WINDOW_BYTES: usize = 4 << 20;
/// Once we know of a newer leader, a write waits at most this much longer for the old leader's reply. We
/// don't give up immediately, because a leader that is shutting down gracefully still replies.
const GRACE: Duration = Duration::from_millis(500);
/// The most restarts (runs) of one origin that a leader tracks in one term. Attempts from further runs are
/// ignored, because evicting an old run would let its duplicates be admitted again.
const RUNS: usize = 1 << 16;

/// Identifies one attempt of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct Attempt {
    /// Identifies the origin's process. It differs after each restart.
    pub run: u64,
    /// Numbers the attempts of this process, starting at 1.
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

/// A request that has not been answered yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, missing_docs, reason = "no part of the interface")]
pub struct PendingRequest<R> {
    pub request: R,
    pub is_write: bool,
    pub bytes: usize,
    pub deadline: Time,
}

/// What is known about a request that has timed out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "no part of the interface")]
pub enum Expiry {
    /// The request has changed nothing, and never will: it was never sent, was declined, or is only a read.
    Unsent,
    /// The request was sent, so it may have been executed or may still be.
    Unanswered,
}

/// Tracks the requests that this node forwards to the leader. The code that owns it must limit their number.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Forwarder<R> {
    me: NodeId,
    run: u64,
    submissions: u64,
    attempts: u64,
    /// The requests that wait to be sent, keyed by submission order.
    queue: BTreeMap<u64, PendingRequest<R>>,
    /// The requests in flight, keyed by attempt number.
    flights: BTreeMap<u64, Flight<R>>,
    flying_bytes: usize,
    /// The leader that has just declined an attempt. We send it nothing more until the next tick, to avoid a
    /// busy retry loop.
    declining: Option<Target>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Flight<R> {
    pending: PendingRequest<R>,
    /// The request's key in `Forwarder::queue`, so that it gets its old position back if it is declined.
    place: u64,
    target: Target,
    /// When we stop waiting for a reply. Initially this is the request's own deadline.
    deadline: Time,
}

impl<R> Forwarder<R> {
    /// Creates an empty forwarder for node `me`. `run` must differ from the value used by every earlier
    /// process of this node.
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

    /// Takes the oldest queued request and starts an attempt to `target`. If this node is the leader, neither
    /// the window nor the deadline applies, because the caller answers each attempt locally.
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

    /// Gives an attempt its own deadline. Otherwise a request that has waited long in the queue would have no
    /// time left for its reply.
    pub fn set_deadline(&mut self, attempt: Attempt, deadline: Time) {
        self.flights.entry(attempt.number).and_modify(|flight| flight.deadline = deadline);
    }

    /// Handles the leader's reply to `attempt`. Returns the request, or `None` if that attempt is no longer
    /// in flight.
    pub fn answered(&mut self, attempt: Attempt) -> Option<R> {
        self.land(attempt).map(|flight| flight.pending.request)
    }

    /// Handles the leader's promise that it has not executed `attempt` and never will. The request is queued
    /// again.
    pub fn declined(&mut self, attempt: Attempt) {
        if let Some(flight) = self.land(attempt) {
            self.declining = Some(flight.target);
            self.queue.insert(flight.place, flight.pending);
        }
    }

    /// Handles the news that the leader lost its leadership during `attempt`. A read is queued again. A write
    /// may have been executed, so it is returned for the caller to report an unknown outcome.
    pub fn interrupted(&mut self, attempt: Attempt) -> Option<R> {
        if self.flights.get(&attempt.number)?.pending.is_write {
            return self.answered(attempt);
        }
        self.declined(attempt);
        None
    }

    /// Removes and returns the requests that have timed out, and requeues reads that were sent to an earlier
    /// leader. Call it several times a second, with the current leader as `target`.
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

    /// Removes and returns the oldest queued request. It has changed nothing so far.
    pub fn withdraw(&mut self) -> Option<R> {
        self.queue.pop_first().map(|(_, pending)| pending.request)
    }

    /// Whether so many requests are in flight that further ones must wait for replies.
    #[must_use]
    pub fn is_window_full(&self) -> bool {
        self.flights.len() >= WINDOW || self.flying_bytes >= WINDOW_BYTES
    }

    /// The number of requests without a reply.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.queue.len().saturating_add(self.flights.len())
    }

    /// Whether this process made `attempt`. Attempt numbers start over after a restart, so the number alone
    /// does not tell.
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

/// The leader's side of forwarding, which admits each attempt at most once. Callers must pass only attempts
/// from members of the group, which keeps the table bounded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Deduplicator {
    /// The last term that this process has led. No other process, on this or any node, leads the same term,
    /// so `latest` covers every attempt that was ever admitted for it.
    term: Option<Term>,
    /// For each origin and each of its runs, the highest attempt number that we have admitted.
    latest: BTreeMap<NodeId, BTreeMap<u64, u64>>,
}

impl Deduplicator {
    /// Notes that this node leads `term`. The table is kept after the leadership ends, until we lead a new
    /// term, so that late attempts can still be declined.
    pub fn lead(&mut self, term: Term) {
        if self.term.replace(term) != Some(term) {
            self.latest.clear();
        }
    }

    /// Returns whether `attempt` is certainly new. If not, the caller must not reply, not even to decline,
    /// because the attempt may have been executed. An attempt that arrives after a later one from the same
    /// run is treated as lost.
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
