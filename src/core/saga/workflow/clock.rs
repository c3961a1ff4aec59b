//! The wall clock of an engine, which may be set back.
//!
//! A sleep that began while the clock was a year ahead would end a year late. The engine cannot know which of the two times is
//! wrong, so it changes no record. Instead, a period that seems to begin in the future counts from the moment at which the clock was
//! set back. The period began before that moment, so it never ends early.

use core::time::Duration;

use super::WallTime;

/// Requests overtake each other, and the clocks of replicas differ. A step back by less than this only delays.
pub(super) const TOLERANCE: Duration = Duration::from_secs(60);
/// A waiting engine asks for the time each second. So a gap of this length is a jump of the clock, and no time that has passed.
const JUMP: Duration = Duration::from_secs(60 * 60);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Clock {
    /// The time of the current request.
    pub(super) now: WallTime,
    /// The latest time since the clock was last set back. Small steps back are measured from it, so they add up.
    latest: WallTime,
    set_back: Option<SetBack>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct SetBack {
    from: WallTime,
    to: WallTime,
}

impl Clock {
    /// Reads the time of a request. Returns whether the clock was set back since the last one.
    pub(super) fn read(&mut self, now: WallTime) -> bool {
        let before = self.now.max(self.latest);
        self.now = now;
        let is_set_back = self.is_ahead(before, Duration::ZERO);
        self.latest = if is_set_back { now } else { before.max(now) };
        if is_set_back || now > before.after(JUMP) {
            let from = self.set_back.map_or(before, |earlier| earlier.from.max(before));
            self.set_back = Some(SetBack { from, to: now });
        }
        self.set_back = self.set_back.filter(|set_back| self.is_ahead(set_back.from, Duration::ZERO));
        is_set_back
    }

    /// Whether a period of `length` that ends at `end` begins in the future.
    pub(super) fn is_ahead(self, end: WallTime, length: Duration) -> bool {
        end > self.now.after(length).after(TOLERANCE)
    }

    /// The end of a period of `length` that was recorded to end at `end`.
    pub(super) fn corrected(self, end: WallTime, length: Duration) -> WallTime {
        match self.set_back {
            Some(SetBack { to, .. }) if self.is_ahead(end, length) => to.after(length),
            _ => end,
        }
    }

    /// The end of a period of `length` that was recorded to begin at `start`.
    pub(super) fn end_of(self, start: WallTime, length: Duration) -> WallTime {
        self.corrected(start.after(length), length)
    }
}
