//! The interface through which a replica calls a state machine: type erasure without a second implementation.
//!
//! Every [`StateMachine`] is an [`Application`]. So is the driver's type-erased state machine, which has
//! methods in place of associated constants, and encoded bytes in place of associated types. `Replica` is
//! written against this trait alone. So the driver compiles it once for all state machines, and runs the same
//! code as the model checker.
#![allow(missing_docs, reason = "the methods without a comment are those of `StateMachine`")]

use alloc::vec::Vec;
use core::any::type_name;
use core::time::Duration;

use super::codec::{PartSource, measure};
use super::digest::ResponseHash;
use super::parts::{ApplicationParts, decode_application_part};
use super::{ActiveLevel, Data, Encoded, Halt, PartOf, StateMachine};
use crate::raft::Index;
use crate::wire::Encoding;

/// The constants of a [`StateMachine`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Constants {
    pub version: u32,
    pub min_version: u32,
    pub encoding: Encoding,
    pub name: &'static str,
    /// The names of the types of commands and of snapshot parts, for errors.
    pub command_type: &'static str,
    pub part_type: &'static str,
}

/// An encoded command, with the properties that a replica needs in order to admit it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PreparedCommand {
    /// `None` if the command does not read back as written.
    pub(super) encoded: Option<Encoded>,
    pub(super) version: u32,
    pub(super) may_grow: bool,
    pub(super) is_keep_alive: bool,
}

impl PreparedCommand {
    /// Prepares a command for a state on disk, which has no `StateMachine` to ask for its properties.
    #[must_use]
    pub fn new<C: Data>(command: &C, encoding: Encoding, version: u32, may_grow: bool) -> Self {
        Self { encoded: Encoded::with(encoding, command), version, may_grow, is_keep_alive: false }
    }

    /// Marks the command as one that does not grow the state, so that the disk quota admits it like a
    /// deletion. The caller must have checked that it fits into the disk's reserve.
    #[must_use]
    pub fn within_reserve(self) -> Self {
        Self { may_grow: false, ..self }
    }
}

/// What a command requires of its replica. The command of a shard's group may contain encoded values of another
/// group, with a version of their own, which the replica cannot check itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Sequel {
    /// The state lacks values that the other replicas have, so it must answer nothing more.
    Halt(Halt),
    /// The command had values of an older version, so it must leave the log soon (see `retirement.rs`).
    Retire,
}

/// The methods of a [`StateMachine`] whose signatures use none of its associated types.
pub trait Hooks {
    fn constants(&self) -> Constants;
    fn advance(&mut self, index: Index, elapsed: Duration);
    fn next_deadline(&self) -> Option<Duration>;
    fn take_page(&mut self) -> Option<Vec<u8>>;
    fn set_version(&mut self, version: u32);
    fn set_level(&mut self, active: ActiveLevel);
    fn index_jumped(&mut self, from: Index, to: Index);
    fn digest(&self) -> Option<u64>;
    fn is_copying_snapshot(&self) -> bool;
    fn take_sequel(&mut self) -> Option<Sequel>;

    /// Decodes a part of a snapshot, and restores it. Returns false if `part` cannot be decoded as a part of
    /// the application's state, for example because it describes a session.
    fn restore_part(&mut self, part: &[u8]) -> bool;
}

/// What a replica runs: any [`StateMachine`].
pub trait Application: Hooks + Sized {
    type Command;
    type Response: Retainable + Clone;
    type Query;
    type Answer;
    type Parts: PartSource;

    fn prepare(command: Self::Command) -> PreparedCommand;

    /// Decodes a command, and applies it. `None` if it cannot be decoded.
    fn apply(&mut self, index: Index, command: &Encoded) -> Option<Self::Response>;

    fn query(&self, query: Self::Query) -> Self::Answer;

    fn snapshot(&self) -> Self::Parts;

    #[must_use]
    fn empty(&self) -> Self;

    /// Decodes what [`Retainable::encode`] has returned.
    fn decode_response(&self, response: &Encoded) -> Option<Self::Response>;

    /// Decodes the response at the start of the postcard `bytes`, and returns the rest.
    fn take_response<'a>(&self, bytes: &'a [u8]) -> Option<(Self::Response, &'a [u8])>;
}

/// A response that a session can keep, in order to answer retries of its command.
pub trait Retainable {
    /// The size that counts against the limits of sessions.
    fn measure(&self, encoding: Encoding) -> u32;

    /// `None` if the response does not read back as written.
    fn encode(&self, encoding: Encoding) -> Option<Encoded>;

    fn outline(&self) -> ResponseHash;
}

impl<R: Data> Retainable for R {
    fn measure(&self, encoding: Encoding) -> u32 {
        measure(encoding, self)
    }

    fn encode(&self, encoding: Encoding) -> Option<Encoded> {
        Encoded::with(encoding, self)
    }

    fn outline(&self) -> ResponseHash {
        ResponseHash::of(self)
    }
}

impl<S: StateMachine> Hooks for S {
    fn constants(&self) -> Constants {
        Constants {
            version: S::VERSION,
            min_version: S::MIN_VERSION,
            encoding: S::ENCODING,
            name: S::APPLICATION,
            command_type: type_name::<S::Command>(),
            part_type: type_name::<PartOf<S>>(),
        }
    }

    fn advance(&mut self, index: Index, elapsed: Duration) {
        StateMachine::advance(self, index, elapsed);
    }

    fn next_deadline(&self) -> Option<Duration> {
        StateMachine::next_deadline(self)
    }

    fn take_page(&mut self) -> Option<Vec<u8>> {
        StateMachine::take_page(self)
    }

    fn set_version(&mut self, version: u32) {
        StateMachine::set_version(self, version);
    }

    fn set_level(&mut self, active: ActiveLevel) {
        StateMachine::set_level(self, active);
    }

    fn index_jumped(&mut self, from: Index, to: Index) {
        StateMachine::index_jumped(self, from, to);
    }

    fn digest(&self) -> Option<u64> {
        StateMachine::digest(self)
    }

    fn is_copying_snapshot(&self) -> bool {
        StateMachine::is_copying_snapshot(self)
    }

    fn take_sequel(&mut self) -> Option<Sequel> {
        StateMachine::take_sequel(self)
    }

    fn restore_part(&mut self, part: &[u8]) -> bool {
        decode_application_part(part).map(|part| self.restore(part)).is_some()
    }
}

impl<S: StateMachine> Application for S {
    type Command = S::Command;
    type Response = S::Response;
    type Query = S::Query;
    type Answer = S::Answer;
    type Parts = ApplicationParts<<S::Snapshot as IntoIterator>::IntoIter>;

    fn prepare(command: S::Command) -> PreparedCommand {
        PreparedCommand {
            version: S::version_of(&command).max(S::MIN_VERSION),
            may_grow: S::may_grow(&command),
            is_keep_alive: S::is_keep_alive(&command),
            encoded: Encoded::with(S::ENCODING, &command),
        }
    }

    fn apply(&mut self, index: Index, command: &Encoded) -> Option<S::Response> {
        Some(StateMachine::apply(self, index, command.decode()?))
    }

    fn query(&self, query: S::Query) -> S::Answer {
        StateMachine::query(self, query)
    }

    fn snapshot(&self) -> Self::Parts {
        ApplicationParts(StateMachine::snapshot(self).into_iter())
    }

    fn empty(&self) -> Self {
        StateMachine::empty(self)
    }

    fn decode_response(&self, response: &Encoded) -> Option<S::Response> {
        response.decode()
    }

    fn take_response<'a>(&self, bytes: &'a [u8]) -> Option<(S::Response, &'a [u8])> {
        postcard::take_from_bytes(bytes).ok()
    }
}
