//! The client side of one append. It makes sure that retries never store the events twice.

use super::{Call, Next, Outcome, Stepped, answers};
use crate::events::{Append, Appended, EventCommand, EventError, EventResponse};
use crate::raft::Index;
use crate::replicated::{Cause, Error};

/// The state machine of one append. The first step moves the events into the `Call`, and `Outcome::Written`
/// hands them back in case they must be sent again.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Appender(Option<Append>);

impl Appender {
    /// `applied` must be a log entry that was committed before this call. It becomes `Append::since`, which
    /// lets the store reject a retry that is too late to be deduplicated.
    pub fn new(append: Append, applied: Index) -> Self {
        Self(Some(Append { since: Some(applied), ..append }))
    }

    /// See the [module](super).
    pub fn step(&mut self, outcome: Outcome) -> Stepped<Appended> {
        if let Some(append) = self.0.take() {
            append.validate()?;
            return Ok(Next::Call(Call::Write(EventCommand::Append(append))));
        }
        let Outcome::Written { command: EventCommand::Append(append), response, is_in_doubt } = outcome
        else {
            return Err(outcome.into_error());
        };
        match response {
            EventResponse::Appended(appended) => Ok(Next::Done(appended)),
            // The last attempt was refused, but an earlier one has an unknown outcome: it may have stored the
            // events, or may still do so. Unless the error rules that out too, we must not report a definite
            // failure.
            EventResponse::Refused(error) if is_in_doubt && !error.refuses_all_attempts() => {
                Err(Error::Unknown(Cause::TimedOut).into())
            }
            // `since` is older than the ids that the store remembers, so the store cannot tell whether this
            // is a retry. We know that no attempt has taken effect (the arm above handles doubt), so send the
            // append again with a fresh `since`.
            EventResponse::Refused(EventError::WindowPassed { index }) => {
                Ok(Next::Call(Call::Write(EventCommand::Append(Append { since: Some(index), ..append }))))
            }
            EventResponse::Refused(error) => Err(error),
            _ => answers::mismatch(),
        }
    }
}
