//! The clean stop (graceful shutdown) of every adapter: it refuses new work, finishes accepted work within a deadline, and reports
//! the rest.
//!
//! An adapter holds a [`Ticket`] for each piece of accepted work. Once a stop has begun, the node stops with its last ticket, or after
//! [`Limits::stop_timeout`](crate::driver::Limits::stop_timeout). Long polls and watches have no ticket, so they delay no stop.
//!
//! Unfinished work is reported once. If a caller holds its reply, the reply has the error. Otherwise the ticket is *unwatched*, and
//! counts in [`NodeError::Unfinished`](crate::driver::NodeError::Unfinished).
#![allow(dead_code, reason = "each adapter uses a part, and each is a feature")]

use core::fmt;
use core::panic::RefUnwindSafe;
use core::time::Duration;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use super::inbox::{Inbox, Stop};
use super::{Driven, LoopHandle};
use crate::driver::runtime::lock;
use crate::time::Time;

/// How long a stopping node runs after its last message, so that the message can leave.
const LINGER: Duration = Duration::from_millis(250);
/// No reply confirms a last message, and the kernel may discard the unsent bytes of a closed socket. So a stop also waits as long as a
/// slow link needs for them: one of 1 MB a second.
const TIME_FOR_A_BYTE: Duration = Duration::from_micros(1);

/// The accepted work of one node.
pub(in crate::driver) struct Drain {
    state: Mutex<State>,
    /// Whether a clean stop has begun. It changes only under the lock of `state`.
    is_stopping: AtomicBool,
    timeout: Duration,
    loop_handle: Arc<LoopHandle>,
    node: Weak<dyn Stoppable>,
}

#[derive(Default)]
struct State {
    /// The number of tickets.
    open: usize,
    /// The tickets whose outcome no caller will read.
    unwatched: usize,
    /// The unwatched work that has failed during the stop.
    failed: usize,
    deadline: Option<Time>,
    /// When a slow link has carried the last messages. An idle node runs for [`LINGER`] longer.
    sent_at: Option<Time>,
    has_ended: bool,
    hooks: Vec<Box<dyn FnOnce() + Send>>,
}

impl State {
    /// When the node stops, unless its work changes.
    fn end(&self) -> Option<Time> {
        let deadline = self.deadline?;
        let idle_end = self.sent_at.map_or(Time::ZERO, |sent_at| sent_at.after(LINGER));
        Some(if self.open == 0 { deadline.min(idle_end) } else { deadline })
    }
}

/// An inbox, whatever its machine is.
trait Stoppable: Send + Sync + RefUnwindSafe {
    fn stop(&self);
    fn wake(&self);
}

impl<Mc: Driven> Stoppable for Inbox<Mc> {
    fn stop(&self) {
        self.stop(Stop::Requested);
    }

    fn wake(&self) {
        self.wake();
    }
}

/// For adapters.
impl Drain {
    /// Accepts new work. `None` once a stop has begun.
    pub(in crate::driver) fn accept(self: &Arc<Self>) -> Option<Ticket> {
        self.issue(|| !self.is_stopping())
    }

    /// Accepts work that completes earlier work, also during a clean stop. `None` once the node stops.
    pub(in crate::driver) fn accept_follow_up(self: &Arc<Self>) -> Option<Ticket> {
        self.issue(|| true)
    }

    fn issue(self: &Arc<Self>, is_allowed: impl FnOnce() -> bool) -> Option<Ticket> {
        let mut state = lock(&self.state);
        if state.has_ended || !is_allowed() {
            return None;
        }
        state.open += 1;
        Some(Ticket { drain: Arc::clone(self), is_unwatched: false })
    }

    /// Whether a clean stop has begun.
    pub(in crate::driver) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Calls `hook` when a clean stop begins, on the thread that begins it. The hook may accept follow-up work.
    pub(in crate::driver) fn on_stop(&self, hook: impl FnOnce() + Send + 'static) {
        lock(&self.state).hooks.push(Box::new(hook));
    }

    /// Delays a clean stop, so that a message with a payload of `bytes` can leave.
    pub(in crate::driver) fn linger(&self, bytes: usize) {
        let now = self.loop_handle.now();
        let transfer = TIME_FOR_A_BYTE.saturating_mul(u32::try_from(bytes).unwrap_or(u32::MAX));
        let mut state = lock(&self.state);
        let begins = state.sent_at.map_or(now, |sent_at| sent_at.max(now));
        // On a faster link, the estimate would run ever further ahead.
        state.sent_at = Some(begins.after(transfer).min(now.after(self.timeout)));
    }

    /// Delays a clean stop, because a message may have to leave within `duration`.
    pub(in crate::driver) fn linger_for(&self, duration: Duration) {
        let end = self.loop_handle.now().after(duration.min(self.timeout));
        let mut state = lock(&self.state);
        state.sent_at = state.sent_at.max(Some(end));
    }

    /// Refuses new work. The node runs until [`begin`](Self::begin) is called as well.
    pub(in crate::driver) fn refuse(self: &Arc<Self>) {
        // This ticket keeps the node running for the hooks, if another thread calls `begin`.
        let Some(_ticket) = self.accept() else { return };
        let mut state = lock(&self.state);
        self.is_stopping.store(true, Ordering::Release);
        let hooks = core::mem::take(&mut state.hooks);
        drop(state);
        hooks.into_iter().for_each(|hook| hook());
    }

    /// Begins a clean stop. A node without tickets is stopping when this returns.
    pub(in crate::driver) fn begin(self: &Arc<Self>) {
        self.refuse();
        let deadline = self.loop_handle.now().after(self.timeout);
        let mut state = lock(&self.state);
        if state.deadline.is_none() {
            state.deadline = Some(deadline);
            drop(state);
            self.reschedule();
        }
    }

    /// Stops the node, whatever work it has.
    pub(in crate::driver) fn stop_now(&self) {
        lock(&self.state).has_ended = true;
        self.node.upgrade().inspect(|node| node.stop());
    }
}

/// For the node.
impl Drain {
    pub(in crate::driver) fn new<Mc: Driven>(inbox: &Arc<Inbox<Mc>>, timeout: Duration) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            is_stopping: AtomicBool::new(false),
            timeout,
            loop_handle: Arc::clone(&inbox.loop_handle),
            node: Arc::<Inbox<Mc>>::downgrade(inbox),
        })
    }

    /// Stops the node if its clean stop is over. Otherwise returns when to call again.
    pub(in crate::driver) fn check(&self) -> Option<Time> {
        if !self.is_stopping() {
            return None;
        }
        let mut state = lock(&self.state);
        let end = state.end().filter(|_| !state.has_ended)?;
        if self.loop_handle.now() < end {
            return Some(end);
        }
        // Under the same lock, so no ticket is issued to a node that was found idle.
        state.has_ended = true;
        drop(state);
        self.stop_now();
        None
    }

    /// The end of the stop has changed, so the event loop needs another timer.
    fn reschedule(&self) {
        if self.check().is_some() {
            self.node.upgrade().inspect(|node| node.wake());
        }
    }

    /// The node has stopped. Returns how much unwatched work a clean stop has left.
    pub(in crate::driver) fn finish(&self) -> usize {
        let mut state = lock(&self.state);
        state.has_ended = true;
        if self.is_stopping() { state.failed + state.unwatched } else { 0 }
    }
}

/// One piece of accepted work. A clean stop waits until it is dropped.
#[must_use = "the work counts as finished when its ticket is dropped"]
pub(in crate::driver) struct Ticket {
    drain: Arc<Drain>,
    is_unwatched: bool,
}

impl Ticket {
    /// No caller will read the outcome. So a clean stop reports the work if it fails, or outlasts the node.
    pub(in crate::driver) fn unwatch(&mut self) {
        if !core::mem::replace(&mut self.is_unwatched, true) {
            lock(&self.drain.state).unwatched += 1;
        }
    }

    /// The work has ended without its effect, or with an unknown one.
    pub(in crate::driver) fn fail(mut self) {
        if self.is_unwatched && self.drain.is_stopping() {
            let mut state = lock(&self.drain.state);
            state.failed += 1;
            state.unwatched -= 1;
            self.is_unwatched = false;
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut state = lock(&self.drain.state);
        state.open -= 1;
        state.unwatched -= usize::from(self.is_unwatched);
        let was_last = state.open == 0;
        drop(state);
        if was_last {
            self.drain.reschedule();
        }
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticket").field("is_unwatched", &self.is_unwatched).finish_non_exhaustive()
    }
}
