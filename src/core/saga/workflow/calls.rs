//! The application's side of the engine's calls: decides when the user's function for a call may start, and
//! whether its result is passed to the engine.
//!
//! Each call is answered at most once, either with the function's result or, after its timeout, as failed. A
//! call is *open* until then. A blocking function cannot be stopped, so it may still be running when the
//! engine retries or compensates the step. To keep the two from overlapping, each step of each saga has a
//! lock, and the later call waits for it. The function of a call that is no longer open never starts.
//!
//! The timeout counts from the moment the function begins. A call that does not get a thread within
//! `THREAD_WAIT` is returned to the engine as `NotBegun`, which does not count as an attempt.
#![allow(missing_docs, clippy::must_use_candidate, reason = "only the driver and the models use it")]

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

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
    deadline: Time,
    waits_for_lock: bool,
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
    pub const THREAD_WAIT: Duration = Duration::from_secs(2);

    /// Adds a call. Returns `true` if it got the step's lock: the caller must then start the function, and
    /// call [`end`](Self::end) afterwards. Otherwise the call waits for an earlier function of the same step.
    #[must_use]
    pub fn submit(&mut self, call: &Call, now: Time, timeout: Duration) -> bool {
        let wait = if self.begun.contains(&key(call)) { timeout } else { timeout.min(Self::THREAD_WAIT) };
        let deadline = now.after(wait);
        let has_lock = self.locked.insert(key(call));
        self.open
            .insert(key(call), Open { call: call.clone(), timeout, deadline, waits_for_lock: !has_lock });
        has_lock
    }

    /// Call this when the function of `call` has got a thread. Returns `false` if the call has expired or was
    /// cancelled meanwhile, so that the function must not run. Otherwise the call's timeout starts now.
    #[must_use]
    pub fn begin(&mut self, call: &Call, now: Time) -> bool {
        let is_open = self.is_open(call);
        if let Some(open) = self.open.get_mut(&key(call)).filter(|_| is_open) {
            open.deadline = now.after(open.timeout);
            self.begun.insert(key(call));
        }
        is_open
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
        self.open.values().map(|open| open.deadline).min()
    }

    /// Removes the calls that have timed out, and returns an answer for each. Their steps stay locked until
    /// `end`, because the functions may still be running.
    pub fn expire(&mut self, now: Time) -> Vec<(Call, Returned)> {
        let late: Vec<Key> =
            self.open.iter().filter(|(_, open)| open.deadline <= now).map(|(key, _)| *key).collect();
        let answer = |open: Open| {
            if !self.begun.contains(&key(&open.call)) {
                return (
                    open.call,
                    Returned::NotBegun("waits for a thread: other functions occupy all".into()),
                );
            }
            let reason =
                if open.waits_for_lock { "timed out: an earlier call is still running" } else { "timed out" };
            (open.call, Returned::Failed(reason.into()))
        };
        late.iter().filter_map(|key| self.open.remove(key)).map(answer).collect()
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
