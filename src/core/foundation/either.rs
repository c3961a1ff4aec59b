//! Two kinds of machines in one type: for a driver, a simulation or a test whose nodes run different protocol roles.
//!
//! For example, a coordinator and its participants exchange the same messages but are different machines. [`Either`]
//! is a machine that is one of the two; nest it for three kinds. Both kinds share the message type. Timers, requests,
//! records and notices are separate.
//!
#![cfg_attr(feature = "commit", doc = "```")]
#![cfg_attr(not(feature = "commit"), doc = "```ignore")]
//! use std::sync::Arc;
//! use quorate::commit::{Config, Coordinator, Member, Mode, Participant, coordinator};
//! use quorate::either::{Either, Notice};
//! use quorate::id::{ClusterId, NodeId, RequestId};
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::time::Time;
//!
//! # fn main() -> Result<(), quorate::commit::ConfigError> {
//! let config = Arc::new(Config::new(ClusterId(1), [NodeId(1), NodeId(2)]));
//! let member = |me| Member { me: NodeId(me), config: config.clone() };
//! let nodes: [Either<Coordinator<u8>, Participant<u8>>; 2] =
//!     [Either::Left(Coordinator::new(member(1))?), Either::Right(Participant::new(member(2))?)];
//!
//! let begin = || coordinator::Request::Begin {
//!     id: RequestId(1),
//!     mode: Mode::PresumedAbort,
//!     branches: vec![(NodeId(2), 5)],
//! };
//! let told = nodes.map(|node| {
//!     let (_, effects) = node.stepped(Input::Request(Either::Left(begin())), Time::ZERO, &[]);
//!     effects.into_iter().find_map(|effect| match effect {
//!         Effect::Notify { notice, .. } => Some(notice),
//!         _ => None,
//!     })
//! });
//! assert!(matches!(told[0], Some(Notice::Left(coordinator::Notice::Begun { .. }))));
//! assert!(matches!(told[1], Some(Notice::Misdirected))); // no participant can begin anything
//! # Ok(())
//! # }
//! ```

mod image;

use crate::durable::{DurableState, Image, Record, Recover, RecoverError};
use crate::id::NodeId;
use crate::machine::{
    Capabilities, Context, Effect, EffectOf, InnerContext, Input, InputOf, Machine, Origin,
};

use image::StoredSide;

/// One of two kinds: of machines, or of their configurations, timers, requests and records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_enums, reason = "one of two")]
pub enum Either<A, B> {
    /// Of the first kind.
    Left(A),
    /// Of the second kind.
    Right(B),
}

/// A notice from a machine that is one of two kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_enums, reason = "two kinds, and the one possible mistake")]
pub enum Notice<A, B> {
    /// From a machine of the first kind.
    Left(A),
    /// From a machine of the second kind.
    Right(B),
    /// A request, a timer or loaded entries were for the other kind of machine. The input was ignored; the state is
    /// unchanged.
    Misdirected,
}

impl<A, B> Either<A, B> {
    /// The value, if it is of the first kind.
    pub const fn left(&self) -> Option<&A> {
        match self {
            Self::Left(it) => Some(it),
            Self::Right(_) => None,
        }
    }

    /// The value, if it is of the second kind.
    pub const fn right(&self) -> Option<&B> {
        match self {
            Self::Left(_) => None,
            Self::Right(it) => Some(it),
        }
    }

    /// The value, if it is of the first kind. Consumes `self`.
    pub fn into_left(self) -> Option<A> {
        match self {
            Self::Left(it) => Some(it),
            Self::Right(_) => None,
        }
    }

    /// The value, if it is of the second kind. Consumes `self`.
    pub fn into_right(self) -> Option<B> {
        match self {
            Self::Left(_) => None,
            Self::Right(it) => Some(it),
        }
    }
}

impl<A, B> Machine for Either<A, B>
where
    A: Machine<Entry: Clone>,
    B: Machine<Message = A::Message, Entry: Clone>,
{
    type Config = Either<A::Config, B::Config>;
    type Message = A::Message;
    type Timer = Either<A::Timer, B::Timer>;
    type Request = Either<A::Request, B::Request>;
    type Cell = Either<A::Cell, B::Cell>;
    type Entry = Either<A::Entry, B::Entry>;
    type Notice = Notice<A::Notice, B::Notice>;

    const CAPABILITIES: Capabilities = A::CAPABILITIES.union(B::CAPABILITIES);

    fn for_peer(message: Self::Message, peer: Capabilities) -> Option<Self::Message> {
        B::for_peer(A::for_peer(message, peer)?, peer)
    }

    fn configured_node(config: &Self::Config) -> Option<NodeId> {
        match config {
            Either::Left(config) => A::configured_node(config),
            Either::Right(config) => B::configured_node(config),
        }
    }

    fn seed_config(config: &mut Self::Config, seed: u64) {
        match config {
            Either::Left(config) => A::seed_config(config, seed),
            Either::Right(config) => B::seed_config(config, seed),
        }
    }

    fn fit_to_messages(
        config: &mut Self::Config,
        max_bytes: usize,
    ) -> Result<(), crate::config::ConfigError> {
        match config {
            Either::Left(config) => A::fit_to_messages(config, max_bytes),
            Either::Right(config) => B::fit_to_messages(config, max_bytes),
        }
    }

    fn member_address(&self, node: NodeId) -> Option<&[u8]> {
        match self {
            Self::Left(machine) => machine.member_address(node),
            Self::Right(machine) => machine.member_address(node),
        }
    }

    fn origin(&self) -> Option<Origin> {
        match self {
            Self::Left(machine) => machine.origin(),
            Self::Right(machine) => machine.origin(),
        }
    }

    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &Self::Message) -> bool {
        match self {
            Self::Left(machine) => machine.admit_message(from, origin, message),
            Self::Right(machine) => machine.admit_message(from, origin, message),
        }
    }

    fn is_urgent(message: &Self::Message) -> bool {
        A::is_urgent(message) || B::is_urgent(message)
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match self {
            Self::Left(machine) => {
                let input = input_of_side(input, Either::into_left, Either::into_left, Either::into_left);
                // `Misdirected` says nothing about durable state, so it need not wait for an fsync.
                let Some(input) = input else { return cx.notify_immediate(Notice::Misdirected) };
                let inner = InnerContext::new(cx, |it: EffectOf<A>, cx| {
                    cx.emit(effect_of_either(it, Either::Left, Either::Left, Either::Left, Notice::Left));
                });
                machine.step(input, &mut inner.with_encoding(|message| message));
            }
            Self::Right(machine) => {
                let input = input_of_side(input, Either::into_right, Either::into_right, Either::into_right);
                // As above, this notice need not wait for an fsync.
                let Some(input) = input else { return cx.notify_immediate(Notice::Misdirected) };
                let inner = InnerContext::new(cx, |it: EffectOf<B>, cx| {
                    cx.emit(effect_of_either(it, Either::Right, Either::Right, Either::Right, Notice::Right));
                });
                machine.step(input, &mut inner.with_encoding(|message| message));
            }
        }
    }
}

/// Converts an input to the type of one kind of machine. `None` if the input is for the other kind.
fn input_of_side<M, T, R, E, U, S, F>(
    input: Input<M, T, R, E>,
    timer: impl FnOnce(T) -> Option<U>,
    request: impl FnOnce(R) -> Option<S>,
    entry: impl Fn(E) -> Option<F>,
) -> Option<Input<M, U, S, F>> {
    Some(match input {
        Input::Start => Input::Start,
        Input::Message { from, message } => Input::Message { from, message },
        Input::Timer(it) => Input::Timer(timer(it)?),
        Input::Request(it) => Input::Request(request(it)?),
        Input::Loaded { log, from, entries } => {
            Input::Loaded { log, from, entries: entries.into_iter().map(entry).collect::<Option<_>>()? }
        }
    })
}

/// Converts an effect of one kind of machine to the type of [`Either`].
fn effect_of_either<M, T, V, E: Clone, N, U, W, F, O>(
    effect: Effect<M, T, V, E, N>,
    timer: impl FnOnce(T) -> U,
    cell: impl FnOnce(V) -> W,
    entry: impl Fn(E) -> F,
    notice: impl FnOnce(N) -> O,
) -> Effect<M, U, W, F, O> {
    match effect {
        Effect::Persist(record) => Effect::Persist(match record {
            Record::Put { cell: id, value } => Record::Put { cell: id, value: cell(value) },
            Record::Remove { cell } => Record::Remove { cell },
            Record::Append { log, index, entries } => {
                Record::Append { log, index, entries: entries.map(entry) }
            }
            Record::Truncate { log, from } => Record::Truncate { log, from },
            Record::Discard { log, upto } => Record::Discard { log, upto },
        }),
        Effect::Send { to, message, release } => Effect::Send { to, message, release },
        Effect::SetTimer { timer: it, after } => Effect::SetTimer { timer: timer(it), after },
        Effect::CancelTimer(it) => Effect::CancelTimer(timer(it)),
        Effect::Notify { notice: it, release } => Effect::Notify { notice: notice(it), release },
        Effect::Load { log, from, upto } => Effect::Load { log, from, upto },
    }
}

/// Recovery is refused if the disk holds records of the other kind.
impl<A, B> Recover for Either<A, B>
where
    A: Recover<Cell: Clone, Entry: Clone>,
    B: Recover<Message = A::Message, Cell: Clone, Entry: Clone>,
{
    fn recover(
        config: Self::Config,
        stored: &(impl DurableState<Self::Cell, Self::Entry> + ?Sized),
        applied: u64,
    ) -> Result<Self, RecoverError> {
        match config {
            Either::Left(config) => {
                A::recover(config, &StoredSide::new(stored, Either::into_left, Either::into_left), applied)
                    .map(Self::Left)
            }
            Either::Right(config) => {
                B::recover(config, &StoredSide::new(stored, Either::into_right, Either::into_right), applied)
                    .map(Self::Right)
            }
        }
    }

    fn check_durable_state(&self, image: &Image<Self::Cell, Self::Entry>) -> Result<(), &'static str> {
        const OTHER: &str = "the disk holds records of another kind of machine";
        match self {
            Self::Left(machine) => {
                let image = image.filter_map(|cell| cell.left().cloned(), |entry| entry.left().cloned());
                machine.check_durable_state(&image.ok_or(OTHER)?)
            }
            Self::Right(machine) => {
                let image = image.filter_map(|cell| cell.right().cloned(), |entry| entry.right().cloned());
                machine.check_durable_state(&image.ok_or(OTHER)?)
            }
        }
    }
}
