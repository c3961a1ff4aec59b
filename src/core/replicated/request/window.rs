//! Congestion control and load shedding: once writes are slow, a node limits its writes in flight to the
//! number that have recently succeeded.
//!
//! A write that has entered the log costs its full work, even after its caller has given up. Without a limit,
//! an overloaded cluster soon works only on such writes. A node cannot see the bottleneck, which may be any
//! link, disk or state machine, but it sees its own successes. If 100 writes have succeeded in the last 2 s,
//! then 100 writes in flight take about 2 s (Little's law). That limit is the node's *window*. Further writes
//! wait in a queue at the node, where they cost nothing.
//!
//! The thresholds are fractions of `request_timeout`:
//!
//! - The window starts to apply when some write has waited for a third of the timeout. An idle node has no
//!   recent successes, so a permanent window would throttle every healthy burst.
//! - After a write has timed out, the window applies for a whole further timeout, because callers will retry.
//! - The window counts the successes of the last two fifths, so an admitted write takes about that long. The
//!   rest is a margin: at a slow disk, a write first waits for the batch before it, and may take twice as
//!   long.
//! - The queue is first in, first out only for writes younger than a fifth. Older ones go last, because in
//!   strict order every write would be sent just before its deadline.
//!
//! A write that has timed out but may still be in the log is *abandoned*. The window also applies while there
//! are abandoned writes. Otherwise each burst after a pause would be admitted whole, and the backlog would
//! grow. An idle node remembers them without running a timer.
//!
//! All times are counted in expiries of [`Timer::Retry`](crate::replicated::Timer::Retry), so a clock that
//! jumps changes nothing.

use alloc::collections::VecDeque;
use core::mem::take;
use core::time::Duration;

use super::pending::{Key, Load, Pending, Task, Wait};
use super::probe::ProbeNumber;
use crate::replicated::application::Application;
use crate::replicated::{Cause, Config, Replica};

/// Added to the recent successes to get the window. It lets an empty window grow, and over time evens out the
/// shares of the nodes.
const HEADROOM: Load = Load { writes: 16, bytes: 16 << 10 };
/// Caps the length of `history`, in case `request_timeout` is a very large multiple of `retry_interval`.
const MAX_HISTORY_INTERVALS: u32 = 4096;

/// The limit on the writes that one node has in flight.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::replicated) struct Window {
    /// For how many further retry intervals the limit applies.
    intervals_left: u32,
    /// The successes of the present interval.
    latest: Load,
    /// The successes of each interval before it, oldest first.
    history: VecDeque<Load>,
    /// The throughput that the cluster has shown: the greatest sum of `history` since a write was last slow.
    /// We keep the maximum, because fewer successes while callers pause do not mean less capacity.
    proven: Load,
    /// The writes that have timed out but may still be in flight, and the last probe that was sent before the
    /// latest of them.
    abandoned: Option<(Load, ProbeNumber)>,
}

impl Window {
    pub(super) const fn is_limiting(&self) -> bool {
        self.intervals_left > 0
    }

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
        self.intervals_left = self.has_abandoned().into();
    }

    pub(super) const fn on_success(&mut self, write: Load) {
        self.latest = self.latest.plus(write);
    }

    /// Called when `request` times out. Its caller stops waiting, but the cluster still has to do the work,
    /// so a write that was sent keeps counting against the window.
    pub(super) fn on_timeout<Q>(&mut self, request: &Pending<Q>, config: &Config) {
        let is_queued = matches!(request.wait(), Wait::Window(_));
        if !self.is_limiting() || !(is_queued || request.is_under_way()) {
            return;
        }
        self.intervals_left = intervals(config.request_timeout, config);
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

    fn has_room(&self, under_way: Load, config: &Config) -> bool {
        // Cap the headroom at half of `max_pending_requests`. Otherwise, with a small limit, every pending
        // write would fit into it.
        let writes = HEADROOM.writes.min(config.max_pending_requests.div_ceil(2));
        let limit = Load { writes, ..HEADROOM }.plus(self.proven).plus(self.latest);
        let used = self.abandoned.map_or(under_way, |(load, _)| under_way.plus(load));
        used.writes < limit.writes && used.bytes < limit.bytes
    }

    fn end_interval(&mut self, is_slow: bool, has_requests: bool, config: &Config) {
        self.history.push_back(take(&mut self.latest));
        let retained = intervals((config.request_timeout / 5).saturating_mul(2), config);
        if self.history.len() > retained.clamp(1, MAX_HISTORY_INTERVALS) as usize {
            self.history.pop_front();
        }
        let successes = self.history.iter().copied().fold(Load::NONE, Load::plus);
        let must_limit = is_slow || (has_requests && self.has_abandoned());
        self.intervals_left = self.intervals_left.saturating_sub(1).max(must_limit.into());
        if is_slow {
            self.proven = successes;
        } else if self.is_limiting() {
            self.proven = self.proven.max(successes);
        } else {
            self.proven = Load::NONE;
        }
    }
}

impl<S: Application> Replica<S> {
    /// The queue rank for a write of this age. Young writes all have rank 0, and go first in order of
    /// arrival. Among the others, the oldest goes last.
    pub(super) fn place_in_queue(&self, age: u32) -> Wait {
        Wait::Window(age.saturating_sub(intervals(self.config.request_timeout / 5, &self.config)))
    }

    /// The next queued write, if the window has capacity for it.
    pub(in crate::replicated) fn next_in_window(&self) -> Option<Key> {
        let has_room =
            self.window.is_limiting() && self.window.has_room(self.pending.under_way(), &self.config);
        if has_room { self.first_in_queue() } else { None }
    }

    fn first_in_queue(&self) -> Option<Key> {
        self.pending.first(Wait::Window(0), Wait::Window(u32::MAX)).map(|(_, key)| key)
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
        let is_slow = longest > intervals(self.config.request_timeout / 3, &self.config);
        self.window.end_interval(is_slow, has_requests, &self.config);
    }
}

/// The whole retry intervals in `time`.
fn intervals(time: Duration, config: &Config) -> u32 {
    let count = time.as_nanos().checked_div(config.retry_interval.as_nanos());
    count.and_then(|count| u32::try_from(count).ok()).unwrap_or(u32::MAX)
}
