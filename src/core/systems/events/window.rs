//! Tumbling windows over event time, with a watermark and a rule for late events.
//!
//! Times are durations since an epoch of your choice, and come from the events. No clock is read, so a rebuilt projection
//! gets the same windows. Store the [`Tumbling`] value in the view, in the transaction of its checkpoint.
//!
//! # Late events
//! The *watermark* is the highest time that [several events in a row](Tumbling::confirmed_by) have reached, minus the
//! allowed lateness. A window closes when the watermark reaches its end, and is returned exactly once. An event of a closed
//! window is *late*: it changes nothing, and its caller gets [`WindowError::Late`].
//!
//! ```
//! use core::time::Duration;
//! use quorate::events::window::{Tumbling, WindowError};
//!
//! let s = Duration::from_secs;
//! let mut sums = Tumbling::<u64>::new(s(60), s(10))?.confirmed_by(1);
//! sums.add(s(65), |sum| *sum += 1)?;
//! sums.add(s(59), |sum| *sum += 2)?; // out of order, but within the lateness
//! let closed = sums.add(s(70), |sum| *sum += 4)?;
//! assert_eq!((closed[0].start, closed[0].end, closed[0].value), (s(0), s(60), 2));
//! assert!(matches!(sums.add(s(59), |sum| *sum += 8), Err(WindowError::Late { .. })));
//! # Ok::<(), WindowError>(())
//! ```

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

/// The most windows that may be open at the same time.
const MAX_OPEN: usize = 4096;
const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// Adjacent windows of one width, each with a value `V`. For windows by key, let `V` be a map.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Tumbling<V> {
    width: Duration,
    lateness: Duration,
    confirmations: u16,
    /// The times of the last `confirmations` accepted events. The watermark follows their minimum, so that
    /// fewer events than that with a wrong future date cannot advance it.
    recent: VecDeque<Duration>,
    watermark: Duration,
    /// The windows that can still change, sorted by time. Each ends after the watermark.
    open: Vec<Window<V>>,
}

/// The value of the events with `start <= time < end`. A window without events does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Window<V> {
    /// A multiple of the width.
    pub start: Duration,
    /// The start of the next window.
    pub end: Duration,
    /// The default, changed by each event.
    pub value: V,
}

impl<V: Default> Tumbling<V> {
    /// Windows of this `width`, which stay open for `lateness` after their end.
    ///
    /// # Errors
    /// [`WindowError::ZeroWidth`].
    pub fn new(width: Duration, lateness: Duration) -> Result<Self, WindowError> {
        if width.is_zero() {
            return Err(WindowError::ZeroWidth);
        }
        let (recent, open) = (VecDeque::new(), Vec::new());
        Ok(Self { width, lateness, confirmations: 3, recent, watermark: Duration::ZERO, open })
    }

    /// How many events in a row must reach a time before the watermark follows: 3 by default, and at least 1. Fewer events
    /// with a wrong date in the future cannot make all others late.
    #[must_use]
    pub fn confirmed_by(self, events: u16) -> Self {
        Self { confirmations: events.max(1), ..self }
    }

    /// Applies `update` to the window of `time`. Returns the windows that close, the oldest first.
    ///
    /// # Errors
    /// The event is late, or its window cannot be opened. Nothing has changed.
    pub fn add(
        &mut self,
        time: Duration,
        update: impl FnOnce(&mut V),
    ) -> Result<Vec<Window<V>>, WindowError> {
        let offset = time.as_nanos().checked_rem(self.width.as_nanos()).ok_or(WindowError::ZeroWidth)?;
        // These conversions cannot fail: `offset` is at most `time`, so its seconds fit a `u64`, and the
        // nanoseconds are below one billion.
        let seconds = u64::try_from(offset / NANOS_PER_SECOND).unwrap_or_default();
        let nanos = u32::try_from(offset % NANOS_PER_SECOND).unwrap_or_default();
        let start = time.saturating_sub(Duration::new(seconds, nanos));
        let end = start.checked_add(self.width).ok_or(WindowError::TooFarAhead { time })?;
        if end <= self.watermark {
            return Err(WindowError::Late { time, watermark: self.watermark });
        }
        let at = self.open.partition_point(|window| window.start < start);
        if self.open.get(at).is_none_or(|window| window.start != start) {
            if self.open.len() >= MAX_OPEN {
                return Err(WindowError::Full { time });
            }
            self.open.insert(at, Window { start, end, value: V::default() });
        }
        if let Some(window) = self.open.get_mut(at) {
            update(&mut window.value);
        }
        self.recent.push_back(time);
        let Some(excess) = self.recent.len().checked_sub(self.confirmations.into()) else {
            return Ok(Vec::new());
        };
        self.recent.drain(..excess);
        Ok(self.advance(self.recent.iter().copied().min().unwrap_or_default()))
    }

    /// Declares that event time has reached `time`, for example at a periodic event of a quiet source. Returns the windows
    /// that close.
    pub fn advance(&mut self, time: Duration) -> Vec<Window<V>> {
        self.watermark = self.watermark.max(time.saturating_sub(self.lateness));
        let closed = self.open.partition_point(|window| window.end <= self.watermark);
        self.open.drain(..closed).collect()
    }

    /// The windows that can still change, the oldest first.
    #[must_use]
    pub fn open(&self) -> &[Window<V>] {
        &self.open
    }
}

/// Why an event is in no window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum WindowError {
    /// Its window is closed.
    #[error("the time {time:?} is late for the watermark {watermark:?}: allow more lateness")]
    Late {
        /// The time of the event.
        time: Duration,
        /// All windows that end at or before this time are closed.
        watermark: Duration,
    },
    /// It needs a new window, and 4,096 are open.
    #[error("the time {time:?} needs more than {MAX_OPEN} open windows: allow less lateness, or advance")]
    Full {
        /// The time of the event.
        time: Duration,
    },
    /// Its window would end after the highest `Duration`.
    #[error("the window of the time {time:?} has no end: check the unit")]
    TooFarAhead {
        /// The time of the event.
        time: Duration,
    },
    /// The width is 0.
    #[error("the width is 0: no window could contain an event")]
    ZeroWidth,
}
