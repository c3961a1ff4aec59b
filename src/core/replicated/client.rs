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
//!
//! # A write in a session
//! ```
//! use quorate::replicated::client::{
//!     Attempts, RetrySchedule, RetryTiming, SessionClient, SessionWrite, WriteStep,
//! };
//! use quorate::replicated::{Cause, Error, SessionId};
//! use quorate::time::Time;
//! use std::time::Duration;
//!
//! fn main() -> Result<(), Error> {
//!     let now = Time::ZERO;
//!     let mut client = SessionClient::new(Duration::from_secs(15)); // one for the process
//!     let mut write = SessionWrite::new(now); // these three for each command
//!     let mut attempts = Attempts::numbered().at_any_node();
//!     let mut schedule = RetrySchedule::new(RetryTiming::new(Duration::from_secs(10)), now);
//!
//!     assert_eq!(client.next(&mut write)?, WriteStep::OpenSession); // send Request::OpenSession
//!     client.on_opened(Ok(SessionId(7)), now);
//!     let first = client.next(&mut write)?; // send Request::Write with this number
//!
//!     let result = match schedule.on_failure(&mut attempts, Error::Unknown(Cause::TimedOut), now) {
//!         Ok(pause) => {
//!             assert_eq!(pause, Duration::from_millis(2)); // wait, then try any node
//!             assert_eq!(client.next(&mut write), Ok(first)); // the same number, so it runs once
//!             Ok(())
//!         }
//!         Err(error) => Err(error), // give up
//!     };
//!     client.finish(write, result);
//!     assert_eq!(client.take_ended(), None); // otherwise send that request
//!     Ok(())
//! }
//! ```
//!
//! **Finish every write, whatever its result.** Then call `take_ended`, which names a session that is no longer needed. An unfinished write
//! keeps the replicas from forgetting later responses. If you have changed `sessions.max_responses`, pass it to `with_max_responses`.
//!
//! Without a session, use `Attempts::idempotent()` or `Attempts::at_most_once()`. The latter repeats a command only while no attempt may have run.

mod attempts;
mod numbers;
mod schedule;
mod session;

pub use attempts::Attempts;
pub use numbers::{CommandNumbers, SessionEnd};
pub use schedule::{RetrySchedule, RetryTiming};
pub use session::{SessionClient, SessionWrite, WriteStep};
