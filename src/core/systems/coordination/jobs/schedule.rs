//! The times at which a job is due.

use alloc::string::String;
use core::time::Duration;

use serde::{Deserialize, Serialize};

#[cfg(feature = "cron")]
use super::dialect::Dialect;
use crate::config::{ConfigError, require};
use crate::coordination::UnixMillis;
use crate::coordination::wall::millis;

/// The occurrences of a job.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Schedule(pub(super) Rule);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Rule {
    Once(UnixMillis),
    Every { ms: u64 },
    Cron(String),
}

impl Schedule {
    /// One occurrence. It also runs if `at` has passed when the job is declared.
    #[must_use]
    pub const fn once(at: UnixMillis) -> Self {
        Self(Rule::Once(at))
    }

    /// Each multiple of `interval` since 1970: an hour means each full hour, and a day midnight in UTC.
    ///
    /// # Errors
    /// The interval is not a positive number of whole milliseconds.
    pub fn every(interval: Duration) -> Result<Self, ConfigError> {
        let ms = millis(interval);
        let is_whole = ms > 0 && Duration::from_millis(ms) == interval;
        require!(is_whole, "interval", "is {interval:?}: use whole milliseconds, at least one");
        Ok(Self(Rule::Every { ms }))
    }

    /// A cron expression in the syntax of [croner](https://docs.rs/croner): `"30 2 * * MON-FRI"`, optionally with seconds in front,
    /// or `"@daily"`. Its times are **UTC**, so daylight saving neither doubles nor skips one. Needs the feature `cron`.
    ///
    /// A step may begin at a number, as in `5/15`. Monday is 1. If both the day of the month and the weekday are restricted, either
    /// suffices. For an expression from another scheduler, use [`crontab`](Self::crontab) or [`quartz`](Self::quartz).
    ///
    /// # Errors
    /// The expression is invalid, or matches no date.
    #[cfg(feature = "cron")]
    pub fn cron(expression: &str) -> Result<Self, ConfigError> {
        Self::in_dialect(Dialect::Croner, expression)
    }

    /// As [`cron`](Self::cron), with the rule of Debian's cron: if the day of the month or the weekday begins with `*`, both must
    /// match. So `"0 0 */2 * MON"` means the Mondays with an odd date.
    ///
    /// # Errors
    /// The expression is invalid, or matches no date.
    #[cfg(feature = "cron")]
    pub fn crontab(expression: &str) -> Result<Self, ConfigError> {
        Self::in_dialect(Dialect::Crontab, expression)
    }

    /// As [`cron`](Self::cron), with the weekdays of Quartz: Sunday is 1, and Saturday 7. So `"0 0 12 ? * 2"` means Monday at noon.
    /// A step over all years counts from 1970.
    ///
    /// Two forms differ from Quartz 2.3. A step after a name, as in `JAN/3`, counts here, while Quartz ignores it. And `31W` matches
    /// only in months with 31 days.
    ///
    /// # Errors
    /// The expression is invalid, or matches no date. Write a range that wraps around, such as `FRI-MON`, as a list. An offset from
    /// the last day, such as `L-2`, is not supported.
    #[cfg(feature = "cron")]
    pub fn quartz(expression: &str) -> Result<Self, ConfigError> {
        Self::in_dialect(Dialect::Quartz, expression)
    }

    #[cfg(feature = "cron")]
    fn in_dialect(dialect: Dialect, expression: &str) -> Result<Self, ConfigError> {
        let stored = dialect.translate(expression)?;
        let fires = next_match(&stored, UnixMillis(0))?.is_some();
        require!(fires, "cron", "is {expression:?}, which matches no date: check the day and the month");
        Ok(Self(Rule::Cron(stored)))
    }
}

impl Rule {
    /// The first occurrence after `finished`. A recurring rule also skips all occurrences up to the time
    /// `missed`.
    pub(super) fn next(
        &self,
        finished: Option<UnixMillis>,
        missed: UnixMillis,
    ) -> Result<Option<UnixMillis>, ConfigError> {
        let after = missed.max(finished.unwrap_or_default());
        Ok(match self {
            Self::Once(at) => (Some(*at) > finished).then_some(*at),
            Self::Every { ms } => {
                after.0.checked_rem(*ms).and_then(|late| (after.0 - late).checked_add(*ms)).map(UnixMillis)
            }
            Self::Cron(expression) => next_match(expression, after)?,
        })
    }
}

#[cfg(feature = "cron")]
fn next_match(expression: &str, after: UnixMillis) -> Result<Option<UnixMillis>, ConfigError> {
    let invalid =
        |error| ConfigError { field: "cron", problem: alloc::format!("is {expression:?}: {error}") };
    let cron: croner::Cron = expression.parse().map_err(invalid)?;
    let second =
        i64::try_from(after.0 / 1000).ok().and_then(|second| chrono::DateTime::from_timestamp(second, 0));
    let next = second.and_then(|second| cron.find_next_occurrence(&second.naive_utc(), false).ok());
    Ok(next.and_then(|next| u64::try_from(next.and_utc().timestamp_millis()).ok()).map(UnixMillis))
}

/// Without the feature `cron`, we can still meet a cron schedule that another process has stored. We cannot
/// evaluate it, so we report an error.
#[cfg(not(feature = "cron"))]
fn next_match(expression: &str, _after: UnixMillis) -> Result<Option<UnixMillis>, ConfigError> {
    Err(ConfigError {
        field: "cron",
        problem: alloc::format!("is {expression:?}: enable the feature `cron`"),
    })
}
