//! Tracks the wall-clock time that requests carry, and copes with a clock that is set back.
//!
//! Sleeps, deadlines and retention periods are stored as wall-clock times. If a sleep begins while the clock
//! is a year ahead and the clock is then corrected, the sleep would end a year late. We cannot know which of
//! the two readings was wrong, so we change no record. Instead, a period that appears to begin in the future
//! is counted from the moment at which the clock was set back. It really began before that moment, so it does
//! not end early.

use core::time::Duration;

use super::WallTime;

/// We ignore a step back of the clock up to this length, which merely delays waits by as much. Small steps
/// back are normal, because requests overtake each other and the clocks of replicas differ.
pub(super) const TOLERANCE: Duration = Duration::from_secs(60);
/// We treat a gap of more than this between two requests as a forward jump of the clock, not as time that has
/// passed. While anything is waiting, the engine asks for the time every second.
const JUMP: Duration = Duration::from_secs(60 * 60);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Clock {
    /// The time of the current request.
    pub(super) now: WallTime,
    /// The highest reading since the clock was last set back. We compare new readings with this and not with
    /// `now`, so that many small steps back are detected once they add up to more than `TOLERANCE`.
    latest: WallTime,
    set_back: Option<SetBack>,
}

/// Remembers that the clock was set back, until it has almost caught up with the old reading `from`. Periods
/// that appear to begin in the future are counted from `to`, the first reading after the latest jump.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct SetBack {
    from: WallTime,
    to: WallTime,
}

impl Clock {
    /// Takes `now` from a request as the current time. Returns whether the clock was set back by more than
    /// `TOLERANCE`.
    pub(super) fn read(&mut self, now: WallTime) -> bool {
        let before = self.now.max(self.latest);
        self.now = now;
        let is_set_back = self.is_ahead(before, Duration::ZERO);
        self.latest = if is_set_back { now } else { before.max(now) };
        // If the clock jumps forward after it was set back, move `to` along with it. Otherwise the jump would
        // count as time that has passed, and the periods that we count from `to` would end early.
        if is_set_back || now > before.after(JUMP) {
            let from = self.set_back.map_or(before, |earlier| earlier.from.max(before));
            self.set_back = Some(SetBack { from, to: now });
        }
        self.set_back = self.set_back.filter(|set_back| self.is_ahead(set_back.from, Duration::ZERO));
        is_set_back
    }

    /// Whether a period of `length` that ends at `end` would begin more than `TOLERANCE` in the future. That
    /// means that it was recorded while the clock was ahead of its current reading.
    pub(super) fn is_ahead(self, end: WallTime, length: Duration) -> bool {
        end > self.now.after(length).after(TOLERANCE)
    }

    /// When a period of `length` really ends, given its recorded `end`. If it was recorded before the clock
    /// was set back and now appears to begin in the future, we count it from the moment of the step back.
    pub(super) fn corrected(self, end: WallTime, length: Duration) -> WallTime {
        match self.set_back {
            Some(SetBack { to, .. }) if self.is_ahead(end, length) => to.after(length),
            _ => end,
        }
    }

    /// Like `corrected`, for a period of `length` whose `start` was recorded.
    pub(super) fn end_of(self, start: WallTime, length: Duration) -> WallTime {
        self.corrected(start.after(length), length)
    }
}
