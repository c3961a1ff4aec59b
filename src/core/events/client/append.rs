//! One append, whose retries never store its events twice.

use super::{Call, Next, Outcome, Stepped, answers};
use crate::events::{Append, Appended, EventCommand, EventError, EventResponse};
use crate::raft::Index;
use crate::replicated::{Cause, Error};

/// The machine of one append. It holds the events until its first step; then the call holds them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Appender(Option<Append>);

impl Appender {
    /// `applied` is an entry that was committed before this call.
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
            // The earlier attempt may have stored the events, or may still do so.
            EventResponse::Refused(error) if is_in_doubt && !error.refuses_all_attempts() => {
                Err(Error::Unknown(Cause::TimedOut).into())
            }
            // No attempt has run, so the append may count as new from this entry on.
            EventResponse::Refused(EventError::WindowPassed { index }) => {
                Ok(Next::Call(Call::Write(EventCommand::Append(Append { since: Some(index), ..append }))))
            }
            EventResponse::Refused(error) => Err(error),
            _ => answers::mismatch(),
        }
    }
}
