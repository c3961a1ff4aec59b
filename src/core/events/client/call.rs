//! What a machine asks of its node, and what it gets back.

use core::time::Duration;

use crate::Run;
use crate::events::broker::{BrokerCommand, BrokerError, BrokerQuery};
use crate::events::{Append, Appended, EventAnswer, EventCommand, EventError, EventQuery, EventResponse};
use crate::raft::Index;
use crate::replicated::client::{Attempts, RetryTiming};
use crate::replicated::{Cause, Error};

const PAUSE: Duration = Duration::from_millis(20);

/// The pauses and the deadline of each call.
pub const RETRY_TIMING: RetryTiming = RetryTiming::new(Duration::from_secs(10)).with_pauses(PAUSE, PAUSE);

/// The node accepts no further work.
pub const STOPPED: Error = Error::NotApplied(Cause::Stopped);

/// The outcome does not belong to the call.
const MISMATCH: Error = Error::Unknown(Cause::NotEncodable);

/// One request to a node, with its retries.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Call {
    /// Write the command, and repeat it as [`attempts_of`] allows.
    Write(EventCommand),
    /// Run an [`Appender`](super::Appender), as a write of its own that outlives the caller.
    Append(Append),
    /// A linearizable read.
    Read(EventQuery),
    /// A read of this node's state.
    ReadLocal(EventQuery),
    /// Load a page of the archive.
    Page(u64),
    /// Forget earlier wake-ups. Each later change that [concerns](super::Interest) the machine ends its next [`Wait`](Self::Wait).
    Watch,
    /// Wait for such a change. The wait may also end without one.
    Wait,
}

/// The end of a [`Call`].
#[derive(Clone, Debug)]
pub enum Outcome {
    /// There was no call yet.
    Begin,
    /// A write has run.
    Written {
        /// The command of the call.
        command: EventCommand,
        /// The response to its last attempt.
        response: EventResponse,
        /// Whether an earlier attempt may have run too.
        is_in_doubt: bool,
    },
    /// The result of [`Call::Append`].
    Appended(Result<Appended, EventError>),
    /// The answer to a read.
    Answered(EventAnswer),
    /// The bytes of a page.
    Page(Run<u8>),
    /// The watch has begun, and the node has applied this entry.
    Watching(Index),
    /// The wait has ended. No change since the watch began concerns the machine, up to this entry.
    Woken(Index),
    /// The retries have ended without a result.
    Failed(Error),
}

/// What follows a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next<T> {
    /// Make this call, and pass its outcome to the next step.
    Call(Call),
    /// The result.
    Done(T),
}

/// The result of a step. An error ends the machine.
pub type Stepped<T, E = EventError> = Result<Next<T>, E>;

impl Call {
    /// A write to the broker. An invalid command never reaches the log.
    pub fn broker(command: BrokerCommand) -> Result<Self, BrokerError> {
        command.validate()?;
        Ok(Self::Write(EventCommand::Broker(command)))
    }

    /// A linearizable read of the broker.
    pub const fn read_broker(query: BrokerQuery) -> Self {
        Self::Read(EventQuery::Broker(query))
    }
}

impl Outcome {
    /// The error of a machine that cannot continue with this outcome.
    pub(super) fn into_error<E: From<Error>>(self) -> E {
        if let Self::Failed(error) = self { error.into() } else { MISMATCH.into() }
    }

    /// Whether the call has failed for a reason that passes, such as an election. A subscription then begins again.
    pub(super) const fn may_pass(&self) -> bool {
        matches!(self, Self::Failed(error) if may_pass(*error))
    }

    pub(super) const fn is_in_doubt(&self) -> bool {
        matches!(self, Self::Written { is_in_doubt: true, .. })
    }
}

impl<T> Next<T> {
    /// Converts the result.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Next<U> {
        match self {
            Self::Call(call) => Next::Call(call),
            Self::Done(result) => Next::Done(convert(result)),
        }
    }
}

/// The error of a write.
pub trait WriteError: Send + 'static {
    /// Whether the write has no answer of the state machine. A clean stop reports such a write if its reply was dropped.
    fn is_unfinished(&self) -> bool;
}

impl WriteError for EventError {
    fn is_unfinished(&self) -> bool {
        matches!(self, Self::Request(_))
    }
}

impl WriteError for BrokerError {
    fn is_unfinished(&self) -> bool {
        matches!(self, Self::Request(_))
    }
}

/// Whether `command` may be repeated after an unknown outcome.
pub fn attempts_of(command: &EventCommand) -> Attempts {
    use BrokerCommand::{Declare, DeclareStrict, OpenProducer, Publish, Settle};
    match command {
        // Ids, sequences and receipts expose a repeat. A second producer or declaration only replaces the first.
        EventCommand::Append(_)
        | EventCommand::Broker(
            Declare { .. } | DeclareStrict { .. } | OpenProducer { .. } | Publish { .. } | Settle { .. },
        ) => Attempts::idempotent(),
        _ => Attempts::at_most_once(),
    }
}

/// Whether another call at the same node may succeed.
pub const fn may_pass(error: Error) -> bool {
    Attempts::idempotent().may_pass(error)
}

/// The results of single calls. Each function fails with the refusal, or with the error of the request.
pub mod answers {
    use alloc::vec::Vec;

    use super::{MISMATCH, Outcome};
    use crate::events::broker::{
        BrokerAnswer, BrokerError, BrokerResponse, BrokerStatus, DeadLetter, GroupStatus, ProducerId,
    };
    use crate::events::{EventAnswer, EventError, EventPosition, EventResponse, StreamVersion};

    pub(in super::super) fn of_store(outcome: Outcome) -> Result<EventAnswer, EventError> {
        match outcome {
            Outcome::Answered(EventAnswer::Refused(error)) => Err(error),
            Outcome::Answered(answer) => Ok(answer),
            other => Err(other.into_error()),
        }
    }

    pub(in super::super) fn of_broker(outcome: Outcome) -> Result<BrokerAnswer, BrokerError> {
        match outcome {
            Outcome::Answered(EventAnswer::Broker(BrokerAnswer::Refused(error))) => Err(error),
            Outcome::Answered(EventAnswer::Broker(answer)) => Ok(answer),
            other => Err(other.into_error()),
        }
    }

    pub(in super::super) fn response(outcome: Outcome) -> Result<BrokerResponse, BrokerError> {
        match outcome {
            Outcome::Written { response: EventResponse::Broker(BrokerResponse::Refused(error)), .. } => {
                Err(error)
            }
            Outcome::Written { response: EventResponse::Broker(response), .. } => Ok(response),
            other => Err(other.into_error()),
        }
    }

    pub(in super::super) fn mismatch<T, E: From<crate::replicated::Error>>() -> Result<T, E> {
        Err(MISMATCH.into())
    }

    /// The version of a stream.
    pub fn version(outcome: Outcome) -> Result<StreamVersion, EventError> {
        if let EventAnswer::Version(version) = of_store(outcome)? { Ok(version) } else { mismatch() }
    }

    /// The position of the last event.
    pub fn last(outcome: Outcome) -> Result<EventPosition, EventError> {
        if let EventAnswer::Last(last) = of_store(outcome)? { Ok(last) } else { mismatch() }
    }

    /// The store has its new limits.
    pub fn limits_set(outcome: Outcome) -> Result<(), EventError> {
        match outcome {
            Outcome::Written { response: EventResponse::Refused(error), .. } => Err(error),
            Outcome::Written { .. } => Ok(()),
            other => Err(other.into_error()),
        }
    }

    /// The state of the broker.
    pub fn broker_status(outcome: Outcome) -> Result<BrokerStatus, BrokerError> {
        if let BrokerAnswer::Status(status) = of_broker(outcome)? { Ok(status) } else { mismatch() }
    }

    /// The state of a group.
    pub fn group_status(outcome: Outcome) -> Result<GroupStatus, BrokerError> {
        if let BrokerAnswer::Group(status) = of_broker(outcome)? { Ok(status) } else { mismatch() }
    }

    /// The dead letters of a group.
    pub fn dead_letters(outcome: Outcome) -> Result<Vec<DeadLetter>, BrokerError> {
        if let BrokerAnswer::DeadLetters(letters) = of_broker(outcome)? { Ok(letters) } else { mismatch() }
    }

    /// A command of the broker has taken effect.
    pub fn done(outcome: Outcome) -> Result<(), BrokerError> {
        response(outcome).map(drop)
    }

    /// A new producer, and the number of messages that its name has stored.
    pub fn opened(outcome: Outcome) -> Result<(ProducerId, u64), BrokerError> {
        match response(outcome)? {
            BrokerResponse::Opened { producer, stored } => Ok((producer, stored)),
            _ => mismatch(),
        }
    }

    pub(in super::super) fn effects(outcome: Outcome) -> Result<Vec<bool>, BrokerError> {
        if let BrokerResponse::Settled(effects) = response(outcome)? { Ok(effects) } else { mismatch() }
    }

    /// The number of ids on which a command has taken effect.
    pub fn count(outcome: Outcome) -> Result<usize, BrokerError> {
        Ok(effects(outcome)?.into_iter().filter(|has_effect| *has_effect).count())
    }
}
