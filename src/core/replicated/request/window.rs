//! Congestion control and load shedding: once writes are slow, a node has no more under way than it has just finished.
//!
//! A write that has entered the log costs its full work, even after its caller has given up. Without a limit, an overloaded cluster
//! soon works only on such writes. A node cannot see the bottleneck, which may be any link, disk or state machine. But it sees its own
//! successes. If 100 writes have succeeded in the last 2 s, then 100 writes under way take about 2 s (Little's law). That is its *window*.
//! Further writes wait in a queue at the node, where they cost nothing.
//!
//! | rule | share of `request_timeout` | reason |
//! |---|---|---|
//! | the window applies while a write has taken | a third | an idle node has finished nothing, so a window would slow down each healthy batch |
//! | after a timeout, it applies for | the whole | callers repeat the writes that have timed out |
//! | it has the successes of the last | two fifths | a disk may take twice that time, since a write first waits for the batch before it |
//! | the queue retains the order for | a fifth | in strict order, each write would begin just before its deadline |
//!
//! The window also applies while writes that have timed out may still be in the log. Otherwise each batch after a pause would enter
//! whole, and the backlog would grow. An idle node remembers those writes without a timer.
//!
//! All times are counted in expiries of [`Timer::Retry`](crate::replicated::Timer::Retry), so a clock that jumps changes nothing.

use alloc::collections::VecDeque;
use core::mem::take;
use core::time::Duration;

use super::pending::{Key, Load, Pending, Task, Wait};
use super::probe::ProbeNumber;
use crate::replicated::application::Application;
use crate::replicated::{Cause, Config, Replica};

/// A window exceeds the successes by this much, so that an empty one can grow, and the shares of the nodes become equal.
const HEADROOM: Load = Load { writes: 16, bytes: 16 << 10 };
/// Bounds the memory of a window whose timeout is very many retry intervals.
const MAX_HISTORY_INTERVALS: u32 = 4096;

/// The limit on the writes that one node has under way.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::replicated) struct Window {
    /// For how many further retry intervals the limit applies.
    intervals_left: u32,
    /// The successes of the present interval.
    latest: Load,
    /// The successes of each interval before it, oldest first.
    history: VecDeque<Load>,
    /// The greatest sum of `history` since a write was last slow. A pause of the callers says nothing about the capacity.
    proven: Load,
    /// The writes that have timed out, but may still be under way, and the last probe before the latest one.
    abandoned: Option<(Load, ProbeNumber)>,
}

impl Window {
    pub(super) const fn is_limiting(&self) -> bool {
        self.intervals_left > 0
    }

    /// Whether writes that have timed out may still be under way. Only a probe shows when the log has passed them.
    pub(super) const fn has_abandoned(&self) -> bool {
        self.abandoned.is_some()
    }

    /// The retry timer stops, so the successes can no longer be dated.
    pub(super) fn suspend(&mut self) {
        *self = Self { abandoned: self.abandoned, ..Self::default() };
    }

    /// A request starts the retry timer.
    pub(super) fn resume(&mut self) {
        self.intervals_left = self.has_abandoned().into();
    }

    pub(super) const fn on_success(&mut self, write: Load) {
        self.latest = self.latest.plus(write);
    }

    /// A timeout ends the wait of the caller, but not the work. So the write retains its place.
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

    /// The log has passed all writes before `probe`.
    pub(super) fn on_probe_applied(&mut self, probe: ProbeNumber) {
        self.abandoned.take_if(|(_, after)| *after < probe);
    }

    fn has_room(&self, under_way: Load, config: &Config) -> bool {
        // A headroom as large as the table of requests would limit nothing.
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
    /// The place in the queue for a write of this age. The young writes go first, in their order. The others follow, the oldest last.
    pub(super) fn place_in_queue(&self, age: u32) -> Wait {
        Wait::Window(age.saturating_sub(intervals(self.config.request_timeout / 5, &self.config)))
    }

    /// The write of the queue that may begin now.
    pub(in crate::replicated) fn next_in_window(&self) -> Option<Key> {
        let has_room =
            self.window.is_limiting() && self.window.has_room(self.pending.under_way(), &self.config);
        if has_room { self.first_in_queue() } else { None }
    }

    fn first_in_queue(&self) -> Option<Key> {
        self.pending.first(Wait::Window(0), Wait::Window(u32::MAX)).map(|(_, key)| key)
    }

    /// The result of an unsent write, if this node's copy of its session has one. Such a write would waste a place in the window.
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

    /// A retry interval has ended. Waiting for an election or an upgrade is no sign of overload, so that time does not count.
    pub(super) fn advance_window(&mut self) {
        let has_requests = self.pending.len() > 0;
        if self.raft().leader().is_none() && has_requests {
            return;
        }
        let mut longest = 0;
        for key in self.pending.keys() {
            let is_sendable = self.pending.get(key).is_some_and(|request| self.is_sendable(request));
            if is_sendable && let Some(write) = self.pending.get_mut(key) {
                // The first expiry may come right after the request.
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
