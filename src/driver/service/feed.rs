//! Wake-ups: tasks wait until entries are applied, or until a leadership begins or ends.

use core::fmt;
use core::mem::take;
use core::task::Waker;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use super::reply::{Promise, Untyped, Value};
use super::{Reply, Served, Service};
use crate::driver::runtime::lock;
use crate::internal::replicated::{Application, PreparedCommand};
use crate::raft::{Index, Term};
use crate::replicated::{Cause, Error};

const STOPPED: Error = Error::NotApplied(Cause::Stopped);

/// Watches, subscriptions and work of the leader. These replies have no timeout: they fail only when the node stops.
impl<S: Served> Service<S> {
    /// The index of the last entry that this node has applied. Each later read sees at least that entry.
    #[must_use]
    pub fn applied(&self) -> Index {
        self.node().state.feed.applied()
    }

    /// Waits until this node has applied an entry after `index`, or has restored a snapshot with one. Returns the new index.
    ///
    /// Take the index before the read, so that no change is missed:
    ///
    /// ```no_run
    /// # use quorate::{driver::service::{Served, Service}, replicated::Error};
    /// # fn follow<S: Served<Query = usize, Answer = Vec<String>>>(service: Service<S>) -> Result<(), Error> {
    /// let mut cursor = 0;
    /// loop {
    ///     let seen = service.applied();
    ///     let lines = service.read_caught_up(cursor).wait()?;
    ///     cursor += lines.len();
    ///     if lines.is_empty() {
    ///         service.applied_after(seen).wait()?;
    ///     }
    /// }
    /// # }
    /// ```
    pub fn applied_after(&self, index: Index) -> Reply<Index> {
        self.node().state.feed.applied_after(index)
    }

    /// Waits until this node leads, and has applied all writes of earlier leaders.
    pub fn leadership(&self) -> Reply<Leadership> {
        self.node().state.feed.next_leadership()
    }

    /// As [`write`](Self::write), but only this node appends the command, and only during `leadership`. So the command precedes
    /// all entries of later leaders, or never runs. After the leadership it fails with [`Cause::LeadershipEnded`].
    pub fn write_as_leader(&self, leadership: &Leadership, command: S::Command) -> Reply<S::Response> {
        self.write_during(leadership, <S as Application>::prepare(command)).typed()
    }

    pub(super) fn write_during(&self, leadership: &Leadership, command: PreparedCommand) -> Untyped {
        if !Arc::ptr_eq(&leadership.feed, &self.node().state.feed) {
            return Untyped::ready(Err(Error::NotApplied(Cause::LeadershipEnded)));
        }
        self.node().write_in_term(command, leadership.term)
    }
}

/// One term in which a node leads: see [`Service::leadership`].
///
/// It is no lock. A node that is cut off learns late that it has a successor. Only [`Service::write_as_leader`] is safe
/// against that.
#[derive(Clone)]
pub struct Leadership {
    term: Term,
    feed: Arc<Feed>,
}

impl Leadership {
    /// The term. Each later leadership in the cluster has a greater one.
    #[must_use]
    pub const fn term(&self) -> Term {
        self.term
    }

    /// Whether the node still leads in this term, as far as it knows. Once false, it stays false.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.feed.term.load(SeqCst) == self.term.0
    }

    /// Waits until the node no longer leads in this term, or has stopped. It never fails.
    pub fn ended(&self) -> Reply<()> {
        let has_ended = || (!self.is_current()).then(|| Value::new(()));
        self.feed.wait(has_ended, |waiting, promise| waiting.ended.push((self.term, promise))).typed()
    }
}

impl fmt::Debug for Leadership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Leadership").field(&self.term).finish()
    }
}

/// The applied index and the leadership of a node, and the tasks that wait for them to change. Each step
/// publishes the values, but waiters are woken only once after each burst of inputs.
#[derive(Default)]
pub(super) struct Feed {
    applied: AtomicU64,
    /// The term in which this node leads, or 0 if it does not.
    term: AtomicU64,
    /// Whether a value has changed since the waiters were checked.
    is_changed: AtomicBool,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    applied: BTreeMap<Index, Vec<Promise>>,
    begun: Vec<Promise>,
    ended: Vec<(Term, Promise)>,
    /// How many more waiters may be added before `sweep` looks for dropped replies again.
    until_sweep: usize,
    is_closed: bool,
}

impl Feed {
    pub(super) fn publish(&self, applied: Index, leadership: Option<Term>) {
        for (cell, value) in [(&self.applied, applied.0), (&self.term, leadership.map_or(0, |term| term.0))] {
            if cell.load(SeqCst) != value {
                cell.store(value, SeqCst);
                self.is_changed.store(true, SeqCst);
            }
        }
    }

    fn applied(&self) -> Index {
        Index(self.applied.load(SeqCst))
    }

    fn applied_after(&self, index: Index) -> Reply<Index> {
        let check = || Some(self.applied()).filter(|applied| *applied > index).map(Value::Index);
        self.wait(check, |waiting, promise| waiting.applied.entry(index).or_default().push(promise)).typed()
    }

    fn next_leadership(self: &Arc<Self>) -> Reply<Leadership> {
        let check = || self.leadership(Term(self.term.load(SeqCst)));
        self.wait(check, |waiting, promise| waiting.begun.push(promise)).typed()
    }

    fn leadership(self: &Arc<Self>, term: Term) -> Option<Value> {
        (term.0 > 0).then(|| Value::new(Leadership { term, feed: Arc::clone(self) }))
    }

    /// Returns a ready reply if `check` yields a value, and otherwise registers a waiter with `enlist`.
    ///
    /// `check` runs under the lock, so no wake-up is lost: either it sees a change, or the next
    /// [`collect`](Self::collect) sees the waiter.
    fn wait(
        &self,
        check: impl FnOnce() -> Option<Value>,
        enlist: impl FnOnce(&mut Waiting, Promise),
    ) -> Untyped {
        let mut waiting = lock(&self.waiting);
        match check() {
            Some(value) => Untyped::ready(Ok(value)),
            None if waiting.is_closed => Untyped::ready(Err(STOPPED)),
            None => {
                let (promise, reply) = Untyped::new(None, false);
                waiting.sweep();
                enlist(&mut waiting, promise);
                reply
            }
        }
    }

    /// Completes the replies that are ready, and adds their tasks to `wakers`.
    pub(super) fn collect(self: &Arc<Self>, wakers: &mut Vec<Waker>) {
        if !self.is_changed.swap(false, SeqCst) {
            return;
        }
        let mut waiting = lock(&self.waiting);
        let (applied, term) = (Index(self.applied.load(SeqCst)), Term(self.term.load(SeqCst)));
        while let Some(first) = waiting.applied.first_entry().filter(|first| *first.key() < applied) {
            wakers.extend(
                first.remove().into_iter().filter_map(|promise| promise.set(Ok(Value::Index(applied)))),
            );
        }
        let ended = waiting.ended.extract_if(.., |(own, _)| *own != term);
        wakers.extend(ended.filter_map(|(_, promise)| promise.set(Ok(Value::new(())))));
        if term.0 > 0 {
            let leadership = || self.leadership(term).ok_or(STOPPED);
            wakers.extend(waiting.begun.drain(..).filter_map(|promise| promise.set(leadership())));
        }
        if waiting.is_closed {
            let rest = take(&mut waiting.applied).into_values().flatten();
            wakers.extend(rest.filter_map(|promise| promise.set(Err(STOPPED))));
            wakers.extend(waiting.begun.drain(..).filter_map(|promise| promise.set(Err(STOPPED))));
        }
    }

    /// Marks the node as stopped. The next [`collect`](Self::collect) completes all waiting replies.
    pub(super) fn close(&self) {
        self.term.store(0, SeqCst);
        lock(&self.waiting).is_closed = true;
        self.is_changed.store(true, SeqCst);
    }
}

impl Waiting {
    /// Removes waiters whose replies were dropped. On an idle node nothing else would, and memory would grow
    /// without bound. Sweeps get rarer as the number of waiters grows, so the amortised cost is constant.
    fn sweep(&mut self) {
        if let Some(left) = self.until_sweep.checked_sub(1) {
            return self.until_sweep = left;
        }
        self.applied.retain(|_, promises| {
            promises.retain(|promise| !promise.is_abandoned());
            !promises.is_empty()
        });
        self.begun.retain(|promise| !promise.is_abandoned());
        self.ended.retain(|(_, promise)| !promise.is_abandoned());
        let applied: usize = self.applied.values().map(Vec::len).sum();
        self.until_sweep = applied + self.begun.len() + self.ended.len() + 16;
    }
}
