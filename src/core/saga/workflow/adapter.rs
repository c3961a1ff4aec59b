//! The application's side of the engine's calls: decides when the user's function for a call may start, and
//! whether its result is passed to the engine.
//!
//! A call is *open* until it is answered, or the engine abandons it. A blocking function cannot be stopped, so it
//! may still be running when the engine retries or compensates the step. To keep the two from overlapping, each
//! step of each saga has a lock, and the later call waits for it. The function of a call that is no longer open
//! never starts.
//!
//! The engine times the functions, and this table only limits the wait before a function begins. A call that
//! does not get a thread in time is returned as `NotBegun`, which does not count as an attempt. A call that
//! waits for an earlier function for its whole timeout fails.
#![allow(missing_docs, clippy::must_use_candidate, reason = "only the driver and the models use it")]

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use super::timeouts::start_margin;
use super::{Call, Returned};
use crate::saga::{SagaId, StepId};
use crate::time::Time;

type Key = (SagaId, StepId);

fn key(call: &Call) -> Key {
    (call.saga.id, call.step)
}

/// Tracks the calls that the engine is waiting for, and the user functions that are running.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct CallTable {
    open: BTreeMap<Key, Open>,
    /// The steps whose lock is taken, because their function is running or is waiting for a thread.
    locked: BTreeSet<Key>,
    /// The steps whose function has got a thread and is running.
    begun: BTreeSet<Key>,
    /// Whether a clean stop has begun.
    is_draining: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Open {
    call: Call,
    timeout: Duration,
    submitted_at: Time,
    /// When the call stops waiting for its function to begin. `None` once the function has begun.
    deadline: Option<Time>,
    waits_for_lock: bool,
}

/// Whether a function that has got a thread may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Beginning {
    /// The call has expired or was abandoned, so the function must not run.
    Closed,
    Prompt,
    /// The call has waited so long that the engine may have started its timeout. Send `Command::Begun`, so that
    /// the function gets its whole time.
    Late,
}

/// What the caller of `CallTable::end` must do now that a function has finished.
#[derive(Debug)]
pub enum AfterCall {
    /// Send this answer for the function's call to the engine.
    Answer(Returned),
    /// Start the function of this later call, which was waiting for the step's lock and now holds it.
    Start(Call),
    Nothing,
}

impl CallTable {
    /// The longest that a call waits for a thread. It is short because the engine must assume that the
    /// function is running meanwhile, which can delay the saga's deadline or a graceful stop.
    const THREAD_WAIT: Duration = Duration::from_secs(2);

    /// Adds a call. Returns `true` if it got the step's lock: the caller must then start the function, and
    /// call [`end`](Self::end) afterwards. Otherwise the call waits for an earlier function of the same step.
    #[must_use]
    pub fn submit(&mut self, call: &Call, now: Time, timeout: Duration) -> bool {
        // Stop waiting for a thread well before the engine's timeout, which would cost an attempt.
        let wait = if self.begun.contains(&key(call)) { timeout } else { Self::THREAD_WAIT.min(timeout / 2) };
        let deadline = Some(now.after(wait));
        let has_lock = self.locked.insert(key(call));
        let open =
            Open { call: call.clone(), timeout, submitted_at: now, deadline, waits_for_lock: !has_lock };
        self.open.insert(key(call), open);
        has_lock
    }

    /// Call this when the function of `call` has got a thread.
    #[must_use]
    pub fn begin(&mut self, call: &Call, now: Time) -> Beginning {
        let is_open = self.is_open(call);
        let Some(open) = self.open.get_mut(&key(call)).filter(|_| is_open) else { return Beginning::Closed };
        open.deadline = None;
        self.begun.insert(key(call));
        if now.since(open.submitted_at) > start_margin(open.timeout) {
            Beginning::Late
        } else {
            Beginning::Prompt
        }
    }

    /// Whether the call still needs an answer. Otherwise its function must not begin, and may be dropped.
    pub fn is_open(&self, call: &Call) -> bool {
        self.open.get(&key(call)).is_some_and(|open| open.call.number == call.number)
    }

    /// Call this when the function of `call` has finished, to release the step's lock. `result` is `None` if
    /// the function never began or was dropped.
    pub fn end(&mut self, call: &Call, result: Option<Returned>) -> AfterCall {
        self.begun.remove(&key(call));
        // If a later call is waiting for the lock, then `call` has timed out or was cancelled, and we discard
        // its result. Pass the lock on.
        if let Some(next) = self.open.get_mut(&key(call)).filter(|open| open.waits_for_lock) {
            next.waits_for_lock = false;
            return AfterCall::Start(next.call.clone());
        }
        self.locked.remove(&key(call));
        match (self.open.remove(&key(call)), result) {
            (None, _) => AfterCall::Nothing,
            (Some(_), Some(result)) => AfterCall::Answer(result),
            // The function was dropped during a graceful stop, probably because the process is shutting down
            // its async runtime. Don't answer `Failed`, which could use up the step's attempts during a
            // deployment. If the process exits with the call unanswered, it counts as a restart instead.
            (Some(_), None) if self.is_draining => AfterCall::Nothing,
            (Some(_), None) => {
                AfterCall::Answer(Returned::Failed("the runtime has stopped, or lacks a thread".into()))
            }
        }
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.open.values().filter_map(|open| open.deadline).min()
    }

    /// When the open call of the same step as `call` stops waiting for its function to begin.
    pub fn deadline(&self, call: &Call) -> Option<Time> {
        self.open.get(&key(call))?.deadline
    }

    /// Removes the calls whose function has not begun in time, and returns an answer for each. Their steps stay
    /// locked until `end`, because a function is still queued or running.
    pub fn expire(&mut self, now: Time) -> Vec<(Call, Returned)> {
        let is_late = |open: &Open| open.deadline.is_some_and(|at| at <= now);
        let late: Vec<Key> =
            self.open.iter().filter(|(_, open)| is_late(open)).map(|(key, _)| *key).collect();
        let answer = |open: Open| {
            if !self.begun.contains(&key(&open.call)) {
                return (
                    open.call,
                    Returned::NotBegun("waits for a thread: other functions occupy all".into()),
                );
            }
            (open.call, Returned::Failed("timed out: an earlier call is still running".into()))
        };
        late.iter().filter_map(|key| self.open.remove(key)).map(answer).collect()
    }

    /// Handles `Notice::Abandon`. Returns whether the call was open. Its step stays locked until `end`, because
    /// the function may still be running.
    pub fn abandon(&mut self, call: &Call) -> bool {
        self.is_open(call) && self.open.remove(&key(call)).is_some()
    }

    /// Drops all open calls, because the engine no longer waits for them, for example after it has lost the
    /// leadership. The steps stay locked, so that later calls cannot overlap with functions that are still
    /// running.
    pub fn cancel_all(&mut self) {
        self.open.clear();
    }

    pub const fn begin_drain(&mut self) {
        self.is_draining = true;
    }

    /// Whether no function is running or waiting for a thread.
    pub fn is_idle(&self) -> bool {
        self.locked.is_empty()
    }
}
