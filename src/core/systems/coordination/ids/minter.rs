//! Mints ids within a reserved range, and chooses the next range.

use core::time::Duration;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{IdError, IdLayout, Snowflake};
use crate::config::{ConfigError, require};
use crate::coordination::UnixMillis;
use crate::coordination::wall::millis;

/// The configuration of a [`Minter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct IdConfig {
    /// [`IdLayout::SNOWFLAKE`] by default.
    pub layout: IdLayout,
    /// 0 by default.
    pub datacenter: u64,
    /// The length of a range; 3 s by default. The next one is reserved when half of it is left.
    pub range: Duration,
    /// How far a range may end after the clock; 10 s by default. Use one value for all generators of an id space.
    pub max_ahead: Duration,
    /// How far the clocks of generators may be apart; 5 s by default. It matters only for a [restore](super#restored-backups).
    pub max_clock_error: Duration,
    /// How far the clock may be after the latest mark; 366 days by default. A clock beyond it counts as wrong.
    pub max_idle: Duration,
    /// Whether the sequence of each millisecond begins at a scattered number, and not at 0; off by default. Set it if `id % n` selects
    /// a table or a partition: otherwise all ids at a low rate end in the same bits. On average it halves the ids of a millisecond.
    /// Generators of one id space may differ in it.
    ///
    /// The ids still ascend.
    pub spread: bool,
}

impl Default for IdConfig {
    fn default() -> Self {
        Self {
            layout: IdLayout::SNOWFLAKE,
            datacenter: 0,
            range: Duration::from_secs(3),
            max_ahead: Duration::from_secs(10),
            max_clock_error: Duration::from_secs(5),
            max_idle: Duration::from_secs(366 * 86_400),
            spread: false,
        }
    }
}

impl IdConfig {
    fn validate(&self) -> Result<(), ConfigError> {
        let Self { layout, datacenter, range, max_ahead, .. } = self;
        layout.validate()?;
        let most = (1_u64 << layout.datacenter_bits) - 1;
        require!(*datacenter <= most, "datacenter", "is {datacenter}: the layout allows at most {most}");
        require!(millis(*range) > 0, "range", "is {range:?}: use at least 1 ms");
        require!(
            *max_ahead / 2 >= *range,
            "max_ahead",
            "is {max_ahead:?}: use at least twice the range, {range:?}"
        );
        Ok(())
    }

    pub(crate) fn validate_worker(&self, worker: u64) -> Result<(), ConfigError> {
        let most = (1_u64 << self.layout.worker_bits) - 1;
        require!(worker <= most, "worker", "is {worker}: the layout allows at most {most}");
        Ok(())
    }

    /// A time that no range has reached which was reserved before `now`. After a restore, raise every mark to it.
    #[must_use]
    pub fn floor_after_restore(&self, now: UnixMillis) -> UnixMillis {
        now.after(self.max_ahead).after(self.max_clock_error)
    }

    /// The longest that a generator waits for its clock to catch up with a mark before it reports an error.
    /// That is long enough to wait out `floor_after_restore`.
    pub(crate) const fn longest_wait(&self) -> Duration {
        self.max_ahead.saturating_add(self.max_clock_error)
    }

    /// Rejects a clock reading that is outside the layout, or implausibly far after the `latest` mark. Marks
    /// never go back, so one reservation with a clock in the future would block the worker until that time.
    pub(crate) fn check_clock(&self, latest: Option<UnixMillis>, now: UnixMillis) -> Result<(), IdError> {
        if now < self.layout.epoch || now >= self.layout.end() {
            return Err(IdError::OutsideLayout(now));
        }
        let idle = latest.map_or(Duration::ZERO, |latest| now.since(latest));
        if idle > self.max_idle { Err(IdError::ClockAhead(idle)) } else { Ok(()) }
    }
}

/// The right of one worker to use the milliseconds from `start` up to `end`, which is excluded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct IdRange {
    /// The worker.
    pub worker: u64,
    /// The first millisecond.
    pub start: UnixMillis,
    /// The worker's new mark.
    pub end: UnixMillis,
}

/// Mints ascending ids. See the [module](super). A clone mints the same ids, so use only one of the two.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Minter {
    pub(super) config: IdConfig,
    /// The latest range.
    pub(super) range: Option<IdRange>,
    /// The timestamp and the sequence number of the next id, packed into one number. When the sequence
    /// overflows, it carries into the next millisecond.
    cursor: u64,
    /// The value of `cursor` at which the current range is used up.
    limit: u64,
    /// The datacenter and worker fields, already shifted to their position in an id.
    origin: u64,
}

impl Minter {
    /// A minter without a range. Create a new one after each restart.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn new(config: IdConfig) -> Result<Self, ConfigError> {
        config.validate()?;
        Ok(Self { config, range: None, cursor: 0, limit: 0, origin: 0 })
    }

    /// The configuration.
    #[must_use]
    pub const fn config(&self) -> &IdConfig {
        &self.config
    }

    /// The next id, or `None` if it needs a new range.
    #[inline]
    pub fn mint(&mut self, now: UnixMillis) -> Option<Snowflake> {
        let cursor = self.cursor.max(self.cursor_at(now));
        if cursor >= self.limit {
            return None;
        }
        let cursor = if self.config.spread { self.scatter(cursor) } else { cursor };
        self.cursor = cursor + 1;
        let IdLayout { datacenter_bits, worker_bits, sequence_bits, .. } = self.config.layout;
        let sequence = cursor & ((1 << sequence_bits) - 1);
        Some(Snowflake((cursor - sequence) << (datacenter_bits + worker_bits) | self.origin | sequence))
    }

    /// For `spread`: if `cursor` is at sequence 0, moves it to a pseudo-random sequence in the same
    /// millisecond. We use a hash instead of a counter, so that this also works for processes that mint only
    /// one id.
    fn scatter(&self, cursor: u64) -> u64 {
        let sequence_mask = (1 << self.config.layout.sequence_bits) - 1;
        if cursor & sequence_mask != 0 {
            return cursor;
        }
        cursor | (xxh3_64_with_seed(&cursor.to_le_bytes(), self.origin) & sequence_mask)
    }

    /// The cursor for sequence 0 of the millisecond `time`, clamped to the times that the layout can
    /// represent.
    #[inline]
    fn cursor_at(&self, time: UnixMillis) -> u64 {
        let layout = &self.config.layout;
        time.0.saturating_sub(layout.epoch.0).min(1 << layout.time_bits) << layout.sequence_bits
    }

    /// Whether at most half a range is left, so that the next one should be reserved.
    #[must_use]
    pub fn wants_range(&self, now: UnixMillis) -> bool {
        let left = self.limit.saturating_sub(self.cursor.max(self.cursor_at(now)));
        left >> self.config.layout.sequence_bits <= millis(self.config.range) / 2
    }

    /// The range to reserve next for `worker`, whose stored mark is `mark`.
    ///
    /// # Errors
    /// The worker does not fit the layout, or the clock does not fit the mark. After [`IdError::ClockBehind`], try again later.
    pub fn next_range(
        &self,
        worker: u64,
        mark: Option<UnixMillis>,
        now: UnixMillis,
    ) -> Result<IdRange, IdError> {
        self.config.validate_worker(worker)?;
        self.config.check_clock(mark, now)?;
        let start = self.earliest(now).max(mark.unwrap_or_default());
        let end = start.after(self.config.range).min(self.config.layout.end());
        match end.since(now.after(self.config.max_ahead)) {
            _ if start >= end => Err(IdError::OutsideLayout(start)),
            Duration::ZERO => Ok(IdRange { worker, start, end }),
            wait => Err(IdError::ClockBehind(wait)),
        }
    }

    /// The earliest start for a new range. It is never before the end of the current range, so that ids keep
    /// ascending.
    pub(super) fn earliest(&self, now: UnixMillis) -> UnixMillis {
        self.range.map_or(now, |range| range.end.max(now))
    }

    /// Continues in `range`. Call it only after the reservation was reported as durable, never after an unknown outcome. A late or
    /// repeated range is ignored.
    pub fn install(&mut self, range: IdRange) {
        if self.range.is_some_and(|last| range.start < last.end)
            || self.config.validate_worker(range.worker).is_err()
        {
            return;
        }
        let is_extension =
            self.range.is_some_and(|last| (last.worker, last.end) == (range.worker, range.start));
        if !is_extension {
            self.cursor = self.cursor_at(range.start);
        }
        let IdConfig { layout, datacenter, .. } = self.config;
        self.origin = (datacenter << layout.worker_bits | range.worker) << layout.sequence_bits;
        (self.limit, self.range) = (self.cursor_at(range.end), Some(range));
    }
}
