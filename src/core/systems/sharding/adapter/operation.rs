//! Wraps the application's reads and writes for a group, encodes them for other nodes, and unwraps the
//! responses.
//!
//! These values never enter a log, because the receiver decodes them. So they have their checksum at every
//! level: the driver of each earlier release can read it.

use alloc::vec::Vec;

use super::{Answer, Failure, GroupCall, Outcome, Setback};
use crate::replicated::{Cause, CommandNumber, Data, Encoded, StateMachine};
use crate::sharding::{GroupAnswer, GroupCommand, GroupQuery, GroupResponse, Key, Keyed, Step};
use crate::wire::{self, Encoding};

/// Abstracts over writes and reads, so that one routing loop serves both.
pub trait Operation {
    const IS_WRITE: bool;
    const ENCODING: Encoding;
    type Request: Data;
    type Response: Data;
    type Output;

    fn keys(&self) -> Vec<Key>;
    /// The approximate size of a write, for the congestion window of its group. `None` for a read.
    fn write_bytes(&self) -> Option<usize>;
    /// Builds the request for one attempt.
    fn request(&self, number: Option<CommandNumber>) -> Self::Request;
    /// Extracts the application's result from the group's response, or returns why there is none.
    fn output(response: Self::Response) -> Result<Self::Output, Setback>;

    /// Encodes an attempt for another node.
    fn call(request: Self::Request) -> Result<GroupCall, Failure> {
        let encoded = Encoded::with(Self::ENCODING, &request).ok_or(NOT_ENCODABLE)?;
        Ok(if Self::IS_WRITE { GroupCall::Write(encoded) } else { GroupCall::Read(encoded) })
    }

    /// Like `output`, for the outcome of a [`call`](Self::call) to another node.
    fn output_of_call(outcome: Outcome) -> Result<Self::Output, Setback> {
        let Answer::Encoded(response) = outcome? else { return Err(Failure::AnswerNotSent.into()) };
        Self::output(response.decode().ok_or(Failure::AnswerNotSent)?)
    }
}

const NOT_ENCODABLE: Failure = Failure::not_applied(Cause::NotEncodable);

pub struct Write<S: StateMachine>(pub S::Command);

/// A read. It is linearizable, unless `IS_LOCAL` is set: then the local replica answers from its own state.
pub struct Read<S: StateMachine, const IS_LOCAL: bool = false>(pub S::Query);

impl<S: Keyed<Command: Clone>> Operation for Write<S> {
    const IS_WRITE: bool = true;
    const ENCODING: Encoding = S::ENCODING;
    type Request = GroupCommand<S::Command>;
    type Response = GroupResponse<S::Response>;
    type Output = S::Response;

    fn keys(&self) -> Vec<Key> {
        S::command_keys(&self.0)
    }

    fn write_bytes(&self) -> Option<usize> {
        // Some commands have only a self-describing encoding. The window then limits just their number.
        Some(Some(wire::encoded_bytes(&self.0)).filter(|bytes| *bytes < usize::MAX).unwrap_or(0))
    }

    fn request(&self, number: Option<CommandNumber>) -> Self::Request {
        GroupCommand::Write { command: self.0.clone(), number }
    }

    fn output(response: Self::Response) -> Result<S::Response, Setback> {
        match response {
            GroupResponse::Written(response) => Ok(response),
            GroupResponse::Refused(refusal) => Err(Setback::Refused(refusal)),
            GroupResponse::Step(_) | GroupResponse::LimitsSet => Err(Failure::AnswerNotSent.into()),
        }
    }
}

impl<S: Keyed<Query: Data + Clone, Answer: Data>, const IS_LOCAL: bool> Operation for Read<S, IS_LOCAL> {
    const IS_WRITE: bool = false;
    const ENCODING: Encoding = S::ENCODING;
    type Request = GroupQuery<S::Query>;
    type Response = GroupAnswer<S::Answer>;
    type Output = S::Answer;

    fn keys(&self) -> Vec<Key> {
        S::query_keys(&self.0)
    }

    fn write_bytes(&self) -> Option<usize> {
        None
    }

    fn request(&self, _: Option<CommandNumber>) -> Self::Request {
        GroupQuery::Read(self.0.clone())
    }

    fn output(answer: Self::Response) -> Result<S::Answer, Setback> {
        match answer {
            GroupAnswer::Read(answer) => Ok(answer),
            GroupAnswer::Refused(refusal) => Err(Setback::Refused(refusal)),
            GroupAnswer::Step(_)
            | GroupAnswer::Measured(_)
            | GroupAnswer::Obstacle(_)
            | GroupAnswer::Offer(_) => Err(Failure::AnswerNotSent.into()),
        }
    }
}

/// A decoded [`GroupCall`], which the receiving node submits to its replica.
pub enum Submission<S: StateMachine> {
    Write(GroupCommand<S::Command>),
    Read(GroupQuery<S::Query>),
    /// A step of a move. It may [need a conversion](crate::sharding::arrival::needs_conversion).
    Step(Step),
}

impl<S: Keyed<Query: Data, Answer: Data>> Submission<S> {
    pub fn of(call: GroupCall) -> Result<Self, Failure> {
        match call {
            GroupCall::Write(command) => command.decode().map(Self::Write).ok_or(NOT_ENCODABLE),
            GroupCall::Read(query) => query.decode().map(Self::Read).ok_or(NOT_ENCODABLE),
            GroupCall::Step(step) => Ok(Self::Step(step)),
            GroupCall::Export(export) => Ok(Self::Read(GroupQuery::Export(export))),
        }
    }

    /// A linearizable read that asks for nothing. An answer shows that the replica has applied everything
    /// that was committed before the read.
    pub fn empty_read() -> Option<GroupCall> {
        Encoded::with(S::ENCODING, &GroupQuery::<S::Query>::Measure(Vec::new())).map(GroupCall::Read)
    }

    /// Converts the group's response to a write into the outcome for the calling node.
    pub fn written(response: GroupResponse<S::Response>) -> Outcome {
        match response {
            GroupResponse::Step(reply) => Ok(Answer::Step(reply)),
            response => Self::encoded(&response),
        }
    }

    /// Converts the group's answer to a read into the outcome for the calling node.
    pub fn answered(answer: GroupAnswer<S::Answer>) -> Outcome {
        match answer {
            GroupAnswer::Step(reply) => Ok(Answer::Step(reply)),
            answer => Self::encoded(&answer),
        }
    }

    fn encoded(value: &impl Data) -> Outcome {
        Encoded::with(S::ENCODING, value).map(Answer::Encoded).ok_or(Failure::AnswerNotSent)
    }
}
