//! The interface between a client state machine and the node that runs it: the machine issues a `Call`, and
//! the node answers with an `Outcome`.

use core::time::Duration;

use crate::Run;
use crate::events::broker::{BrokerCommand, BrokerError, BrokerQuery};
use crate::events::{Append, Appended, EventAnswer, EventCommand, EventError, EventQuery, EventResponse};
use crate::raft::Index;
use crate::replicated::client::attempts::Attempts;
use crate::replicated::client::schedule::RetryTiming;
use crate::replicated::{Cause, Error};

const PAUSE: Duration = Duration::from_millis(20);

/// The retry schedule of every call: pauses of 20 ms between attempts, for up to 10 s.
pub const RETRY_TIMING: RetryTiming = RetryTiming::new(Duration::from_secs(10)).with_pauses(PAUSE, PAUSE);

/// How long a write that a full node has refused waits for another write to finish, if `ahead` refused writes
/// are already waiting. The timeout is a fallback, for example if the node is full of reads. It grows with the
/// queue, so that the retries of a long queue cost little more than those of a short one.
pub fn queue_timeout(ahead: usize) -> Duration {
    const WRITES_PER_PAUSE: usize = 64;
    const MAX_PAUSES: u32 = 50;

    let pauses = u32::try_from(ahead / WRITES_PER_PAUSE).unwrap_or(u32::MAX);
    PAUSE.saturating_mul(pauses.min(MAX_PAUSES))
}

/// The error for work that was rejected because the node is stopping or has stopped.
pub const STOPPED: Error = Error::NotApplied(Cause::Stopped);

/// The error for an outcome of the wrong kind for its call, such as a query's answer to a write.
const MISMATCH: Error = Error::Unknown(Cause::NotEncodable);

/// One request to a node, with its retries.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Call {
    /// Write the command to the log, retrying as [`attempts_of`] allows.
    Write(EventCommand),
    /// Run an [`Appender`](super::Appender) as a separate write, whose retries continue even if the calling
    /// machine is dropped.
    Append(Append),
    /// A linearizable read.
    Read(EventQuery),
    /// A read of this node's own replica, which may be stale.
    ReadLocal(EventQuery),
    /// Load a page of the archive.
    Page(u64),
    /// Clear any pending wake-up and start watching. From now on, any change that [concerns](super::Interest)
    /// the machine makes its next [`Wait`](Self::Wait) return.
    Watch,
    /// Wait until a relevant change has happened since the last `Watch`. Spurious wake-ups are possible.
    Wait,
}

/// The result of a [`Call`], which is the input of the machine's next step.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// The input of a step that answers no call: the first step, or the one that asks a subscription for its
    /// next items.
    Begin,
    /// The state machine has applied the command of a `Call::Write`, and has responded.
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
    /// The result of `Call::Watch`, with the last log entry that the node has applied.
    Watching(Index),
    /// The result of `Call::Wait`. Between the start of the watch and this log index, no change concerned the
    /// machine.
    Woken(Index),
    /// The call has failed, and will not be retried any further.
    Failed(Error),
}

/// What a machine's `step` returns: another call to make, or the final result.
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
    /// A write of `command` to the broker. It is validated here, so that an invalid command never reaches the
    /// log.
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
    /// Converts an outcome that the machine did not expect into the error to fail with: the call's own error
    /// if it failed, and `MISMATCH` otherwise.
    pub(super) fn into_error<E: From<Error>>(self) -> E {
        if let Self::Failed(error) = self { error.into() } else { MISMATCH.into() }
    }

    /// Whether the call failed with a transient error, for example during an election. A subscription then
    /// starts its read again instead of failing.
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
    /// Whether the write failed without any response from the state machine, rather than being refused by it.
    /// If the caller has dropped the reply, a clean stop reports such a write as unfinished.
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
        // These commands are safe to retry. The state machine recognises a duplicate append by its event ids,
        // a publish by its sequence number, and a verdict by its receipt. Declaring a group or opening a
        // producer twice only supersedes the first attempt.
        EventCommand::Append(_)
        | EventCommand::Broker(
            Declare { .. } | DeclareStrict { .. } | OpenProducer { .. } | Publish { .. } | Settle { .. },
        ) => Attempts::idempotent(),
        _ => Attempts::at_most_once(),
    }
}

/// Whether `error` is transient, so that a later call to the same node may succeed.
pub const fn may_pass(error: Error) -> bool {
    Attempts::idempotent().may_pass(error)
}

/// Functions that extract the typed result from the `Outcome` of a single call. Each returns an error if the
/// state machine refused the call, or if the request failed.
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

    /// The result of `SetLimits`: `Ok` if the event store has accepted the new limits.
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

    /// The result of a broker command that returns no data: `Ok` if it has taken effect.
    pub fn done(outcome: Outcome) -> Result<(), BrokerError> {
        response(outcome).map(drop)
    }

    /// The id of a newly opened producer, and how many messages earlier producers with the same name have
    /// stored.
    pub fn opened(outcome: Outcome) -> Result<(ProducerId, u64), BrokerError> {
        match response(outcome)? {
            BrokerResponse::Opened { producer, stored } => Ok((producer, stored)),
            _ => mismatch(),
        }
    }

    pub(in super::super) fn effects(outcome: Outcome) -> Result<Vec<bool>, BrokerError> {
        if let BrokerResponse::Settled(effects) = response(outcome)? { Ok(effects) } else { mismatch() }
    }

    /// The result of `Redrive` or `Discard`: how many of the ids it has affected.
    pub fn count(outcome: Outcome) -> Result<usize, BrokerError> {
        Ok(effects(outcome)?.into_iter().filter(|has_effect| *has_effect).count())
    }
}
