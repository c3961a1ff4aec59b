//! Applies the congestion [window](crate::window) to the writes of a replica. Its timeout is
//! `request_timeout`, and its intervals are those of [`Timer::Retry`](crate::replicated::Timer::Retry).
//!
//! A write that has timed out but may still be in the log is *abandoned*. The window also applies while there
//! are abandoned writes. Otherwise each burst after a pause would be admitted whole, and the backlog would
//! grow. An idle node remembers them without running a timer.
//!
//! Callers may give up long before `request_timeout`, and retry. If each admitted write takes longer than they
//! wait, those retries sustain the overload after its cause has gone. So once writes have kept timing out
//! for a whole timeout, the node *hurries* for two timeouts: it shrinks the window, and sends the newest writes
//! first. That lets callers succeed, and stop retrying. Hurrying starves the older writes of patient callers,
//! whose timeouts would keep it going, so the count begins again afterwards.

use core::iter::repeat_n;

use super::pending::{Key, Pending, Task, Wait};
use super::probe::ProbeNumber;
use crate::raft::Index;
use crate::replicated::application::Application;
use crate::replicated::{Cause, Config, Replica};
use crate::window::{self, Load, Timing};

/// The limit on the writes that one node has in flight.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::replicated) struct Window {
    pub(super) limit: window::Window,
    /// The writes that have timed out but may still be in flight, and the last probe that was sent before the
    /// latest of them.
    abandoned: Option<(Load, ProbeNumber)>,
    /// For how many intervals writes have kept timing out, without us hurrying.
    overloaded_for: u32,
    /// For how many further intervals we hurry.
    hurry_left: u32,
    /// After a recent timeout: the applied index at the end of the last interval, and in how many intervals in
    /// a row it has risen.
    progress: (Index, u32),
}

impl Window {
    /// Whether writes that have timed out may still be in flight. Only a later probe (see `probe.rs`) shows
    /// when the log has passed them.
    pub(super) const fn has_abandoned(&self) -> bool {
        self.abandoned.is_some()
    }

    /// Called when the retry timer stops. Without it we cannot tell how old the successes are, so we forget
    /// everything but the abandoned writes.
    pub(super) fn suspend(&mut self) {
        *self = Self { abandoned: self.abandoned, ..Self::default() };
    }

    /// Called when a request restarts the retry timer. If abandoned writes remain, the limit applies from the
    /// start.
    pub(super) fn resume(&mut self) {
        if self.has_abandoned() {
            self.limit.start_limiting();
        }
    }

    /// Called when `request` times out. Its caller stops waiting, but the cluster still has to do the work,
    /// so a write that was sent keeps counting against the window.
    pub(super) fn on_timeout<Q>(&mut self, request: &Pending<Q>, config: &Config) {
        let is_queued = matches!(request.wait(), Wait::Window(_));
        if !self.limit.is_limiting() || !(is_queued || request.is_under_way()) {
            return;
        }
        // A very short deadline passes in any queue, so it shows no overload. If it counted, one impatient caller
        // would make us hurry, and starve the patient ones.
        if request.age < timing(config).intervals(timing(config).young_for()) {
            return;
        }
        self.limit.on_timeout(timing(config));
        let timeout = timing(config).intervals(config.request_timeout);
        if self.overloaded_for >= timeout {
            self.hurry_left = timeout.saturating_mul(2);
        }
        if !is_queued {
            let (load, after) = self.abandoned.get_or_insert_default();
            *load = load.plus(request.load());
            *after = request.departure.after.max(*after);
        }
    }

    /// Forgets the abandoned writes if they were all sent before `probe`, because they have then been applied
    /// or lost.
    pub(super) fn on_probe_applied(&mut self, probe: ProbeNumber) {
        self.abandoned.take_if(|(_, after)| *after < probe);
    }

    const fn is_hurrying(&self) -> bool {
        self.hurry_left > 0
    }

    /// Advances the counters that decide whether we hurry. `applied` is the replica's applied index.
    fn count_interval(&mut self, applied: Index) {
        let counts = self.limit.has_timed_out() && !self.is_hurrying();
        self.overloaded_for = if counts { self.overloaded_for.saturating_add(1) } else { 0 };
        self.hurry_left = self.hurry_left.saturating_sub(1);
        let (before, steady_for) = self.progress;
        let steady_for = if applied > before { steady_for.saturating_add(1) } else { 0 };
        self.progress = if self.limit.has_timed_out() { (applied, steady_for) } else { (Index(0), 0) };
    }

    /// Whether a write fits into the window, after that is divided by `divisor`.
    fn has_room(&self, under_way: Load, divisor: usize, config: &Config) -> bool {
        let in_flight = self.abandoned.map_or(under_way, |(load, _)| under_way.plus(load));
        self.limit
            .has_room(repeat_n(in_flight, divisor).fold(Load::NONE, Load::plus), config.max_pending_requests)
    }
}

impl<S: Application> Replica<S> {
    /// What a queued write of this age waits for.
    pub(super) fn place_in_queue(&self, age: u32) -> Wait {
        if self.window.is_hurrying() {
            return Wait::Window(age);
        }
        let timing = timing(&self.config);
        let open = Load { requests: self.pending.len(), bytes: self.pending.bytes() };
        // If timeouts are unavoidable, don't wait for the first one. By then every write in flight would be
        // close to its deadline, and would time out too.
        let is_swamped = self.window.limit.is_swamped(open);
        Wait::Window(if is_swamped { timing.rank_by_age(age) } else { self.window.limit.rank(age, timing) })
    }

    /// The next queued write, if the window has capacity for it.
    pub(in crate::replicated) fn next_in_window(&self) -> Option<Key> {
        if !self.window.limit.is_limiting() {
            return None;
        }
        let (wait, key) = self.pending.first(Wait::Window(0), Wait::Window(u32::MAX))?;
        self.window.has_room(self.pending.under_way(), self.window_divisor(wait), &self.config).then_some(key)
    }

    /// By how much the window shrinks for a write that has this place in the queue.
    fn window_divisor(&self, wait: Wait) -> usize {
        // Old writes stay limited when we stop hurrying. Their callers may have gone, and a full window of them
        // would make the new writes slow again.
        let is_old = self.window.limit.has_timed_out() && wait != Wait::Window(0);
        // If the log advances only in occasional batches, as with slow fsyncs, a smaller window would not make
        // writes faster, but only fewer. In contrast, committed entries that wait to be applied prove that the
        // window is larger than the state machine needs.
        let timing = timing(&self.config);
        let is_steady = self.window.progress.1 > timing.intervals(timing.young_for());
        if !is_steady || !(is_old || self.window.is_hurrying()) {
            1
        } else if self.raft().commit() > self.applied() {
            4
        } else {
            2
        }
    }

    /// The result of an unsent write, if our copy of its session already determines it: the write has run
    /// before, or the session is full. Sending it would waste a slot in the window.
    pub(super) fn result_in_session(&self, key: Key) -> Option<Result<S::Response, Cause>> {
        let write = self.pending.get(key).filter(|write| write.wait().is_unsent())?;
        let Task::Write { number: Some(attempt), .. } = write.task else { return None };
        let session = self.applier.state.open.get(&attempt.session)?;
        let ahead = attempt.number.checked_sub(session.acknowledged.max(attempt.acknowledged))?;
        match session.responses.get(&attempt.number) {
            // The state has only committed entries, so this response is final.
            Some(Some((response, _))) => Some(Ok(response.clone())),
            None if ahead >= u64::from(session.limits.max_responses) => Some(Err(Cause::SessionFull)),
            _ => None,
        }
    }

    /// Updates the window at the end of a retry interval. Waiting for an election or an upgrade is no sign of
    /// overload, so that time does not count as delay.
    pub(super) fn advance_window(&mut self) {
        let has_requests = self.pending.len() > 0;
        if self.raft().leader().is_none() && has_requests {
            return;
        }
        let mut longest = 0;
        for key in self.pending.keys() {
            let is_sendable = self.pending.get(key).is_some_and(|request| self.is_sendable(request));
            if is_sendable && let Some(write) = self.pending.get_mut(key) {
                // Use the delay before this expiry, because the timer may have fired right after the write
                // arrived.
                longest = longest.max(write.delay);
                write.delay = write.delay.saturating_add(1);
            }
        }
        self.window.count_interval(self.applied());
        let must_limit = has_requests && self.window.has_abandoned();
        self.window.limit.end_interval(longest, must_limit, timing(&self.config));
    }
}

const fn timing(config: &Config) -> Timing {
    Timing { timeout: config.request_timeout, interval: config.retry_interval }
}
