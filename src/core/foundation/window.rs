//! Congestion control: once its requests are slow, a node limits the requests that it has in flight to the
//! number that have recently succeeded.
//!
//! A request that has been sent costs its full work, even after its caller has given up. Without a limit, an
//! overloaded cluster soon works only on such requests. A node cannot see the bottleneck, which may be any
//! link, disk or state machine, but it sees its own successes. If 100 requests have succeeded in the last
//! 2 s, then 100 requests in flight take about 2 s (Little's law). That limit is the node's *window*. Further
//! requests wait in a queue at the node, where they cost nothing.
//!
//! The thresholds are fractions of the timeout of a request:
//!
//! - The window starts to apply when some request has waited for a third of the timeout. An idle node has no
//!   recent successes, so a permanent window would throttle every healthy burst.
//! - After a request has timed out, the window applies for a whole further timeout, because callers will
//!   retry.
//! - The window counts the successes of the last two fifths, so an admitted request takes about that long.
//!   The rest is a margin: at a slow disk, a write first waits for the batch before it, and may take twice as
//!   long.
//! - The queue is first in, first out as long as no request times out. For one timeout after that, requests
//!   older than a fifth go last, because in strict order each would be sent just before its deadline.
//!   Reordering any earlier would starve requests that can still finish in time, unless more are open than
//!   one timeout can serve. The service reorders in that case too, and the router of shards once a request
//!   has spent half of its time.
//!
//! This module has only the arithmetic. Each protocol keeps its own queue, and counts what it has in flight.
//! It also runs a periodic timer, and calls [`Window::end_interval`] at each expiry. All times are counted in
//! those intervals, so a clock that jumps changes nothing. When the timer stops, the protocol must reset the
//! window, because nothing would age the successes any more.

use alloc::collections::VecDeque;
use core::mem::take;
use core::time::Duration;

/// Added to the recent successes to get the window. It lets an empty window grow, and over time evens out the
/// shares of the nodes.
const HEADROOM: Load = Load { requests: 16, bytes: 16 << 10 };
/// Caps the length of `history`, in case the timeout is a very large multiple of the interval.
const MAX_HISTORY_INTERVALS: u32 = 4096;

/// The limit on the requests that one node has in flight.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(crate) struct Window {
    /// For how many further intervals the limit applies.
    intervals_left: u32,
    /// The successes of the present interval.
    latest: Load,
    /// The successes of each interval before it, oldest first.
    history: VecDeque<Load>,
    /// The throughput that the cluster has shown: the greatest sum of `history` since a request was last
    /// slow. We keep the maximum, because fewer successes while callers pause do not mean less capacity.
    proven: Load,
}

impl Window {
    /// Whether new requests must queue, and be sent only while the window [has room](Self::has_room).
    pub(crate) const fn is_limiting(&self) -> bool {
        self.intervals_left > 0
    }

    /// Whether a request has timed out within the last timeout. Nothing else extends the limit beyond the
    /// present interval.
    pub(crate) const fn has_timed_out(&self) -> bool {
        self.intervals_left > 1
    }

    /// Whether the present interval has at most a quarter of the successes of a recent one.
    #[cfg(feature = "commit")]
    pub(crate) fn has_paused(&self) -> bool {
        self.latest.requests <= self.history.iter().map(|it| it.requests / 4).max().unwrap_or(0)
    }

    /// Makes the limit apply at least until the end of the present interval.
    #[cfg(all(feature = "raft", feature = "wire"))]
    pub(crate) fn start_limiting(&mut self) {
        self.intervals_left = self.intervals_left.max(1);
    }

    pub(crate) const fn on_success(&mut self, request: Load) {
        self.latest = self.latest.plus(request);
    }

    /// Called when a request that was queued or in flight times out. It prolongs a limit that applies, but
    /// does not start one.
    pub(crate) fn on_timeout(&mut self, timing: Timing) {
        if self.is_limiting() {
            self.intervals_left = timing.intervals(timing.timeout);
        }
    }

    /// Whether one more request, of any size, may join those `in_flight`. `max_requests` is the protocol's
    /// limit on its open requests, queued ones included.
    pub(crate) fn has_room(&self, in_flight: Load, max_requests: usize) -> bool {
        // Cap the headroom at half of `max_requests`. Otherwise, with a small limit, every open request would
        // fit into it.
        let requests = HEADROOM.requests.min(max_requests.div_ceil(2));
        let limit = Load { requests, ..HEADROOM }.plus(self.proven).plus(self.latest);
        in_flight.requests < limit.requests && in_flight.bytes < limit.bytes
    }

    /// The rank in the queue for a request that is `age` intervals old. Lower ranks go first, and equal ones
    /// in order of arrival. All requests have rank 0, except for old ones after a recent timeout.
    pub(crate) fn rank(&self, age: u32, timing: Timing) -> u32 {
        if self.has_timed_out() { timing.rank_by_age(age) } else { 0 }
    }

    /// Whether the `open` requests are more than a whole timeout can serve at the recent throughput, so that
    /// some of them will time out in any order.
    #[cfg(all(feature = "raft", feature = "wire"))]
    pub(crate) const fn is_swamped(&self, open: Load) -> bool {
        // `proven` covers two fifths of the timeout.
        open.requests > self.proven.requests.saturating_mul(5) / 2
            && open.bytes >= self.proven.bytes.saturating_mul(5) / 2
    }

    /// Called at each expiry of the timer. `longest_wait` is the number of whole intervals that the oldest
    /// open request has waited, queued or in flight. With `must_limit`, the limit applies in the next
    /// interval even if no request is slow.
    pub(crate) fn end_interval(&mut self, longest_wait: u32, must_limit: bool, timing: Timing) {
        self.history.push_back(take(&mut self.latest));
        let retained = timing.intervals((timing.timeout / 5).saturating_mul(2));
        if self.history.len() > retained.clamp(1, MAX_HISTORY_INTERVALS) as usize {
            self.history.pop_front();
        }
        let successes = self.history.iter().copied().fold(Load::NONE, Load::plus);
        let is_slow = longest_wait > timing.intervals(timing.timeout / 3);
        self.intervals_left = self.intervals_left.saturating_sub(1).max((is_slow || must_limit).into());
        if is_slow {
            self.proven = successes;
        } else if self.is_limiting() {
            self.proven = self.proven.max(successes);
        } else {
            self.proven = Load::NONE;
        }
    }
}

/// The two settings of a protocol that its window depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Timing {
    /// How long a request may take before it fails.
    pub(crate) timeout: Duration,
    /// The period of the timer that calls [`Window::end_interval`].
    pub(crate) interval: Duration,
}

impl Timing {
    /// The rank in a queue that is reordered. Young requests have rank 0, and the oldest goes last.
    pub(crate) fn rank_by_age(self, age: u32) -> u32 {
        age.saturating_sub(self.intervals(self.young_for()))
    }

    /// For how long a request keeps rank 0 in a queue that is reordered.
    pub(crate) fn young_for(self) -> Duration {
        self.timeout / 5
    }

    /// The whole intervals in `time`.
    pub(crate) fn intervals(self, time: Duration) -> u32 {
        let count = time.as_nanos().checked_div(self.interval.as_nanos());
        count.and_then(|count| u32::try_from(count).ok()).unwrap_or(u32::MAX)
    }
}

/// A number of requests, and their total size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(crate) struct Load {
    pub(crate) requests: usize,
    pub(crate) bytes: usize,
}

impl Load {
    pub(crate) const NONE: Self = Self { requests: 0, bytes: 0 };

    /// One request of this size.
    pub(crate) const fn one(bytes: usize) -> Self {
        Self { requests: 1, bytes }
    }

    pub(crate) const fn plus(self, other: Self) -> Self {
        Self {
            requests: self.requests.saturating_add(other.requests),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }

    pub(crate) const fn minus(self, other: Self) -> Self {
        Self {
            requests: self.requests.saturating_sub(other.requests),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }

    fn max(self, other: Self) -> Self {
        Self { requests: self.requests.max(other.requests), bytes: self.bytes.max(other.bytes) }
    }
}
