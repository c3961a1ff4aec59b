//! The user's listeners for retries and for state changes of a circuit breaker. They are never called while a
//! lock is held.

use core::fmt;
use core::panic::AssertUnwindSafe;
use std::collections::VecDeque;
use std::sync::Arc;

use super::{Mutex, lock};
use crate::driver::runtime::catch_unwind;
use crate::resilience::breaker::{Change, State};
use crate::resilience::retry::{Attempt, Class};

/// The most transitions that are queued while a slow listener is running. Beyond this, each new one
/// overwrites the last, so that the final state is still delivered.
const MAX_PENDING: usize = 1024;

/// A change of a breaker's state, by itself or by a new mode.
///
/// Listeners receive transitions one at a time and in order, on the thread of some caller, which waits until none is left.
/// There is no timer, so a breaker half-opens at its first use after the open time. A listener may use the breaker, and its
/// panic does not reach the caller. If it blocks for 1,024 transitions, further ones are merged, so that the last `to` is
/// still the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transition {
    /// The state before.
    pub from: State,
    /// The state after.
    pub to: State,
}

/// A retry or a hedge that was admitted, and is about to begin.
///
/// Its listeners run while it holds its permit, so they must not wait for another one. If they outlast the deadline of the
/// call, the attempt does not begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Retry {
    /// Whether it is a retry or a hedge.
    pub attempt: Attempt,
    /// 1 for the second attempt of a call.
    pub number: u32,
    /// The class of the call's latest result. A hedge may have none.
    pub after: Option<Class>,
}

type Listener<E> = Arc<dyn Fn(E) + Send + Sync>;

pub(super) struct Listeners<E>(Mutex<Vec<Listener<E>>>);

impl<E: Copy> Listeners<E> {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Vec::new()))
    }

    pub(super) fn add(&self, listener: Listener<E>) {
        lock(&self.0).push(listener);
    }

    pub(super) fn notify(&self, event: E) {
        let listeners = lock(&self.0).clone();
        for listener in listeners {
            // Swallow a listener's panic, which the panic hook has already reported. We may be in the
            // destructor of a permit that is dropped by another panic, and a second one would then abort the
            // process.
            _ = catch_unwind(AssertUnwindSafe(|| listener(event)));
        }
    }
}

impl<E> fmt::Debug for Listeners<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Listeners")
    }
}

/// Delivers a breaker's state changes to its listeners in order. They are queued while the breaker is locked,
/// which fixes the order, and delivered afterwards by one thread at a time.
#[derive(Debug)]
pub(super) struct Transitions {
    pub(super) listeners: Listeners<Transition>,
    queue: Mutex<Queue>,
}

#[derive(Debug)]
struct Queue {
    pending: VecDeque<State>,
    delivered: State,
    is_delivering: bool,
}

impl Transitions {
    pub(super) fn new() -> Self {
        let queue = Queue { pending: VecDeque::new(), delivered: State::Closed, is_delivering: false };
        Self { listeners: Listeners::new(), queue: Mutex::new(queue) }
    }

    /// Queues a transition to `state`. Call this while holding the breaker's lock, and call
    /// [`deliver`](Self::deliver) after releasing it.
    pub(super) fn push(&self, state: State) {
        let pending = &mut lock(&self.queue).pending;
        pending.truncate(MAX_PENDING - 1);
        pending.push_back(state);
    }

    pub(super) fn deliver(&self) {
        let mut queue = lock(&self.queue);
        if queue.is_delivering {
            return;
        }
        while let Some(to) = queue.pending.pop_front() {
            let from = core::mem::replace(&mut queue.delivered, to);
            queue.is_delivering = true;
            drop(queue);
            if from != to {
                self.listeners.notify(Transition { from, to });
            }
            queue = lock(&self.queue);
        }
        queue.is_delivering = false;
    }
}

pub(super) const fn state_after(change: Change) -> State {
    match change {
        Change::Opened { .. } => State::Open,
        Change::HalfOpened => State::HalfOpen,
        Change::Closed => State::Closed,
    }
}
