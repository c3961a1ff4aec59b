//! The clean stop (graceful shutdown) that all adapters share. It rejects new work, finishes accepted work
//! within a deadline, and reports what is left.
//!
//! An adapter holds a [`Ticket`] for each piece of accepted work. Once a stop has begun, the node stops when
//! its last ticket is dropped, or after [`Limits::stop_timeout`](crate::driver::Limits::stop_timeout). Long
//! polls and watches have no ticket, so they do not delay a stop.
//!
//! An unfinished write is reported in one of two ways. If the caller still holds the reply, the reply gets
//! the error. Otherwise the ticket is *unwatched*, and the write is counted in
//! [`NodeError::Unfinished`](crate::driver::NodeError::Unfinished).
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

/// How long a stopping node keeps running after its last message, so that the message is actually sent.
const LINGER: Duration = Duration::from_millis(250);
/// Nothing acknowledges a node's last messages, and the kernel may discard the unsent bytes of a closed
/// socket. So a stop also waits for as long as a link of 1 MB/s would need to send them.
const TIME_FOR_A_BYTE: Duration = Duration::from_micros(1);

/// Tracks the accepted work of one node, and decides when a clean stop is over.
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
    /// Our estimate of when a slow link will have sent the last messages. A stopping node without tickets
    /// runs for [`LINGER`] beyond that.
    sent_at: Option<Time>,
    has_ended: bool,
    hooks: Vec<Box<dyn FnOnce() + Send>>,
}

impl State {
    /// When the node will stop if no tickets are issued or dropped. `None` until `begin` has set the
    /// deadline.
    fn end(&self) -> Option<Time> {
        let deadline = self.deadline?;
        let idle_end = self.sent_at.map_or(Time::ZERO, |sent_at| sent_at.after(LINGER));
        Some(if self.open == 0 { deadline.min(idle_end) } else { deadline })
    }
}

/// An `Inbox` without its type parameter, so that `Drain` is not generic.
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

/// The methods that adapters call.
impl Drain {
    /// Accepts new work. `None` once a stop has begun.
    pub(in crate::driver) fn accept(self: &Arc<Self>) -> Option<Ticket> {
        self.issue(|| !self.is_stopping())
    }

    /// Accepts work that is needed to complete earlier work, even during a clean stop. `None` once that stop
    /// is over.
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

    /// Delays a clean stop for as long as a slow link needs to send a message with a payload of `bytes`.
    pub(in crate::driver) fn linger(&self, bytes: usize) {
        let now = self.loop_handle.now();
        let transfer = TIME_FOR_A_BYTE.saturating_mul(u32::try_from(bytes).unwrap_or(u32::MAX));
        let mut state = lock(&self.state);
        let begins = state.sent_at.map_or(now, |sent_at| sent_at.max(now));
        // Cap the estimate at the stop timeout. If the link is faster than we assume, the estimate would
        // otherwise drift ever further into the future.
        state.sent_at = Some(begins.after(transfer).min(now.after(self.timeout)));
    }

    /// Delays a clean stop by `duration`, because a message may still have to be sent in that time.
    pub(in crate::driver) fn linger_for(&self, duration: Duration) {
        let end = self.loop_handle.now().after(duration.min(self.timeout));
        let mut state = lock(&self.state);
        state.sent_at = state.sent_at.max(Some(end));
    }

    /// Refuses new work. The node runs until [`begin`](Self::begin) is called as well.
    pub(in crate::driver) fn refuse(self: &Arc<Self>) {
        // Hold a ticket while the hooks run. Otherwise another thread could call `begin`, find no work, and
        // stop the node before a hook has accepted its follow-up work.
        let Some(_ticket) = self.accept() else { return };
        let mut state = lock(&self.state);
        self.is_stopping.store(true, Ordering::Release);
        let hooks = core::mem::take(&mut state.hooks);
        drop(state);
        hooks.into_iter().for_each(|hook| hook());
    }

    /// Begins a clean stop, and starts its deadline. If there is nothing to wait for, the node is told to
    /// stop before this returns.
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

/// The methods that the event loop calls.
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
        // Set this under the same lock as the check above. Otherwise `issue` could hand out a ticket after we
        // have decided that the node is idle.
        state.has_ended = true;
        drop(state);
        self.stop_now();
        None
    }

    /// Called when the end of the stop may have moved. Stops the node if the end has come, or else wakes the
    /// event loop so that it sets a new timer.
    fn reschedule(&self) {
        if self.check().is_some() {
            self.node.upgrade().inspect(|node| node.wake());
        }
    }

    /// Called once the node has stopped. Returns how many requests a clean stop has left unfinished without a
    /// caller to see it.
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
    /// Records that no caller will read the outcome. A clean stop then reports the work if it fails, or is
    /// still pending when the node stops.
    pub(in crate::driver) fn unwatch(&mut self) {
        if !core::mem::replace(&mut self.is_unwatched, true) {
            lock(&self.drain.state).unwatched += 1;
        }
    }

    /// Ends the work as failed: it has had no effect, or an unknown one.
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
