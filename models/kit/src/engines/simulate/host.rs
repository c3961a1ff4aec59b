//! The simulated host of a node: whether it is up, its disk, its clock and its timers.

use quorate::time::Time;
use smallvec::SmallVec;

use super::faults::Clocks;
use super::rng::Rng;

/// The unit of clock rates: parts per million.
pub(super) const MILLION: u64 = 1_000_000;

/// Whether a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The node runs.
    Up,
    /// The node does nothing until this time. Messages that arrive wait.
    Paused(u64),
    /// The node does nothing until this time. Messages that arrive are lost.
    Down(u64),
}

/// The host of one node.
#[derive(Debug)]
pub(super) struct Host<T> {
    pub(super) state: State,
    /// Until this time, no message that the node sent arrives.
    pub(super) outgoing_cut_until: u64,
    /// Until this time, no message reaches the node.
    pub(super) incoming_cut_until: u64,
    pub(super) clock: Clock,
    /// The number of crashes and early restarts. Events scheduled for an earlier incarnation are ignored.
    pub(super) incarnation: u64,
    /// The number of records in the current write that are not durable yet.
    pub(super) writing: usize,
    /// Whether a read of the inbox is scheduled.
    pub(super) inbox_scheduled: bool,
    /// Until this time, the node waits for a slow read from its disk.
    pub(super) reading_until: u64,
    /// For each timer, the number of its most recent setting. Queue entries of earlier settings cannot be
    /// removed, so we recognise them by their old number and ignore them.
    timers: SmallVec<(T, u64), 2>,
    /// The number of the most recent setting of any timer. Each setting gets the next number.
    last_expiry: u64,
}

impl<T: PartialEq> Host<T> {
    /// A running host whose clock reads `read` at `now`.
    pub(super) fn new(read: Time, now: u64, clocks: &Clocks, rng: &mut Rng) -> Self {
        let off = rng.below(clocks.drift_ppm.saturating_mul(2).saturating_add(1));
        let rate = MILLION.saturating_sub(clocks.drift_ppm).saturating_add(off);
        Self {
            state: State::Up,
            outgoing_cut_until: 0,
            incoming_cut_until: 0,
            clock: Clock { rate, from: now, read: read.0 },
            incarnation: 0,
            writing: 0,
            inbox_scheduled: false,
            reading_until: 0,
            timers: SmallVec::new(),
            last_expiry: 0,
        }
    }

    /// Until when the node is paused or down; `None` if it runs now.
    pub(super) const fn stopped_until(&self, now: u64) -> Option<u64> {
        match self.state {
            State::Paused(until) | State::Down(until) if now < until => Some(until),
            _ => None,
        }
    }

    /// Whether the node is down at `now`, as opposed to running or paused. Messages that reach it are then
    /// lost.
    pub(super) const fn is_down(&self, now: u64) -> bool {
        matches!(self.state, State::Down(until) if now < until)
    }

    /// Whether the node stays down for good.
    pub(super) const fn is_lost(&self) -> bool {
        matches!(self.state, State::Down(u64::MAX))
    }

    /// The earliest time, `now` or later, at which the node runs.
    pub(super) fn next_running_time(&self, now: u64) -> u64 {
        self.stopped_until(now).unwrap_or(now)
    }

    /// Marks the node as down until `until`.
    pub(super) fn crash(&mut self, until: u64) {
        self.state = State::Down(until);
        self.reading_until = 0;
        self.incarnation += 1;
        self.writing = 0;
        self.inbox_scheduled = false;
        self.timers.clear();
    }

    /// Brings a paused or crashed node back early. Incrementing `incarnation` invalidates the events that
    /// were scheduled for the original end of the outage.
    pub(super) fn restart(&mut self) {
        self.state = State::Up;
        self.incarnation += 1;
        self.writing = 0;
        self.inbox_scheduled = false;
        self.timers.clear();
    }

    /// Sets a timer and returns a number that identifies this setting. It supersedes any earlier setting of
    /// the same timer.
    pub(super) fn set_timer(&mut self, timer: T) -> u64 {
        self.last_expiry += 1;
        match self.timers.iter_mut().find(|(name, _)| *name == timer) {
            Some((_, counts)) => *counts = self.last_expiry,
            None => self.timers.push((timer, self.last_expiry)),
        }
        self.last_expiry
    }

    /// Whether `expiry` was not replaced by a later setting of the timer.
    pub(super) fn is_current_expiry(&self, timer: &T, expiry: u64) -> bool {
        self.timers.iter().any(|(set, current)| *current == expiry && set == timer)
    }
}

/// The clock of a host, which runs on through a crash. It may be too fast or too slow, and may be set forward or back.
#[derive(Clone, Debug)]
pub(super) struct Clock {
    /// The microseconds that this clock counts per second of virtual time. An exact clock has `MILLION`.
    rate: u64,
    /// The virtual time at which the clock was last set, and its reading then.
    from: u64,
    read: u64,
}

impl Clock {
    /// The clock's reading at `now`.
    pub(super) fn read(&self, now: u64) -> u64 {
        self.read.saturating_add(scaled(now.saturating_sub(self.from), self.rate, MILLION))
    }

    /// Makes the clock jump by `by` nanoseconds. It never goes back past `started_at`, because the machine
    /// measures time from its last start and cannot see a negative value.
    pub(super) fn step(&mut self, now: u64, by: i64, started_at: Time) {
        self.read = self.read(now).saturating_add_signed(by).max(started_at.0);
        self.from = now;
    }

    /// The virtual time that passes while this clock counts `wait`.
    pub(super) fn real_duration(&self, wait: u64) -> u64 {
        scaled(wait, MILLION, self.rate.max(1))
    }
}

fn scaled(of: u64, by: u64, parts: u64) -> u64 {
    let scaled = u128::from(of) * u128::from(by) / u128::from(parts);
    u64::try_from(scaled).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fast_clock_shortens_waits() {
        let mut clock = Clock { rate: 2 * MILLION, from: 100, read: 7 };
        assert_eq!((clock.read(150), clock.real_duration(40)), (107, 20));
        clock.step(150, -1_000, Time(5));
        assert_eq!((clock.read(150), clock.read(160)), (5, 25));
    }

    #[test]
    fn a_reset_timer_expires_once_and_a_crash_clears_it() {
        let mut host: Host<char> = Host::new(Time(0), 0, &Clocks::default(), &mut Rng::new(0, "test"));
        let first = host.set_timer('a');
        let second = host.set_timer('a');
        assert!(!host.is_current_expiry(&'a', first) && host.is_current_expiry(&'a', second));
        host.crash(10);
        assert!(!host.is_current_expiry(&'a', second) && host.is_down(9) && !host.is_down(10));
    }
}
