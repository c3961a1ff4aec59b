//! The client of a replicated service: retries with backoff and a deadline, sessions, and command numbers.
//!
//! The client does no I/O and reads no clock. Its parts combine freely:
//!
//! | type | one for each | decides |
//! |---|---|---|
//! | [`Attempts`] | request | whether a failed request may be repeated, and which error its caller gets |
//! | [`RetrySchedule`] | request | the pause before the next attempt, and the deadline |
//! | [`SessionClient`] | process | when a session is opened and ended, and the number of each write |
//! | [`CommandNumbers`] | session | numbers and acknowledgements, if you manage the session yourself |
//!
//! # The rule
//! **An unknown outcome never becomes "not applied".** Suppose that the first attempt of a write times out, and the second is
//! refused because a queue is full. The first attempt may still commit. So the caller gets [`Error::Unknown`](super::Error::Unknown),
//! although the last error was [`NotApplied`](super::Error::NotApplied). For the same reason, a command that is neither idempotent
//! nor numbered is not repeated after an unknown outcome.
//!
//! ```
//! use std::time::Duration;
//! use quorate::replicated::client::{Attempts, RetrySchedule, RetryTiming};
//! use quorate::replicated::{Cause, Error};
//! use quorate::time::Time;
//!
//! let timeout = Duration::from_secs(10);
//! let mut schedule = RetrySchedule::new(RetryTiming::new(timeout), Time::ZERO);
//! let mut attempts = Attempts::idempotent();
//!
//! let pause = schedule.on_failure(&mut attempts, Error::Unknown(Cause::TimedOut), Time::ZERO);
//! assert_eq!(pause, Ok(Duration::from_millis(2)));
//! let end = schedule.on_failure(&mut attempts, Error::NotApplied(Cause::Full), Time::ZERO.after(timeout));
//! assert_eq!(end, Err(Error::Unknown(Cause::Full)));
//! ```

mod attempts;
mod numbers;
mod schedule;
mod session;

pub use attempts::Attempts;
pub use numbers::{CommandNumbers, SessionEnd};
pub use schedule::{RetrySchedule, RetryTiming};
pub use session::{SessionClient, SessionWrite, WriteStep};
