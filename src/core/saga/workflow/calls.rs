//! Decides when the function of a call starts, and whether its result counts.
//!
//! Each call is answered at most once: with its outcome, or as failed after its timeout. A function may outlive its call, so each
//! step has a lock. A later call waits for that lock, and a call that was answered or cancelled never starts.
//!
//! The timeout counts from the beginning of the function. A call that gets no thread soon returns to the engine, and costs no
//! attempt.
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

/// The calls of an engine that have no answer, and the functions that run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct CallTable {
    open: BTreeMap<Key, Open>,
    /// The steps whose function runs, or waits for a thread.
    locked: BTreeSet<Key>,
    /// The steps whose function runs.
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

/// What follows the end of a function.
#[derive(Debug)]
pub enum AfterCall {
    /// The engine gets this answer to the function's call.
    Answer(Returned),
    /// The function of this later call starts, and has the lock.
    Start(Call),
    Nothing,
}

impl CallTable {
    /// The longest wait for a thread. The engine takes the call for running meanwhile, which delays a deadline or a graceful stop.
    pub const THREAD_WAIT: Duration = Duration::from_secs(2);

    /// Adds a call. Returns whether its function starts. Each one that starts must [end](Self::end).
    #[must_use]
    pub fn submit(&mut self, call: &Call, now: Time, timeout: Duration) -> bool {
        let wait = if self.begun.contains(&key(call)) { timeout } else { timeout.min(Self::THREAD_WAIT) };
        let deadline = now.after(wait);
        let has_lock = self.locked.insert(key(call));
        self.open
            .insert(key(call), Open { call: call.clone(), timeout, deadline, waits_for_lock: !has_lock });
        has_lock
    }

    /// The function of `call` has a thread. Returns whether it may begin.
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

    /// The function of `call` has ended. It has no `result` if it never began, or was dropped.
    pub fn end(&mut self, call: &Call, result: Option<Returned>) -> AfterCall {
        self.begun.remove(&key(call));
        // If a later call waits, this one was answered already.
        if let Some(next) = self.open.get_mut(&key(call)).filter(|open| open.waits_for_lock) {
            next.waits_for_lock = false;
            return AfterCall::Start(next.call.clone());
        }
        self.locked.remove(&key(call));
        match (self.open.remove(&key(call)), result) {
            (None, _) => AfterCall::Nothing,
            (Some(_), Some(result)) => AfterCall::Answer(result),
            // A process that ends drops its runtime. Without an answer, the call counts as a restart and not as a failed attempt.
            (Some(_), None) if self.is_draining => AfterCall::Nothing,
            (Some(_), None) => {
                AfterCall::Answer(Returned::Failed("the runtime has stopped, or lacks a thread".into()))
            }
        }
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.open.values().map(|open| open.deadline).min()
    }

    /// Removes the calls whose timeout has passed, and returns their answers. Their steps stay locked.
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

    /// The engine is gone, so no call needs an answer. The steps stay locked against the calls of the next engine.
    pub fn cancel_all(&mut self) {
        self.open.clear();
    }

    pub const fn begin_drain(&mut self) {
        self.is_draining = true;
    }

    /// Whether no function runs.
    pub fn is_idle(&self) -> bool {
        self.locked.is_empty()
    }
}
