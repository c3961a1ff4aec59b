//! The events that [`Spec::observe`] sees.

use quorate::id::NodeId;
use quorate::ledger::OutputOf;
use quorate::machine::RecordOf;
use quorate::time::Delay;

use super::{MessageOf, RequestOf, Spec, TimerOf};
use crate::coverage::{CRASHED, FLUSHED, LOADED, START};
use crate::node::Frozen;
use crate::world::Mistake;

/// An event at one node.
pub enum Event<'a, S: Spec> {
    /// The machine received `Start`.
    Started,
    /// The machine received a message, possibly from its own node. A message that it does not
    /// [admit](quorate::machine::Machine::admit_message) causes no event.
    Received {
        /// The sender.
        from: NodeId,
        /// The message.
        message: &'a MessageOf<S>,
    },
    /// A timer expired.
    Expired(TimerOf<S>),
    /// The application made a request.
    Requested(&'a RequestOf<S>),
    /// The machine received the entries that it had asked to read back.
    Loaded,
    /// A record became durable.
    Flushed,
    /// The node crashed, after `outputs` had left it and `durable` had been persisted.
    Crashed,
    /// The node recovered from its disk. `Started` follows.
    Recovered,
    /// After a crash, an operator started the node by mistake with a wrong disk. `Recovered` follows: from that
    /// disk or, if recovery refused it, from the node's own.
    WrongStart {
        /// The mistake.
        mistake: Mistake,
        /// Whether recovery refused the wrong disk.
        refused: bool,
    },
}

impl<S: Spec> Event<'_, S> {
    /// The kind of this event, as named in [`coverage`](crate::coverage).
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Started => START,
            Self::Received { .. } => "a message",
            Self::Expired(_) => "a timer",
            Self::Requested(_) => "a request",
            Self::Loaded => LOADED,
            Self::Flushed => FLUSHED,
            Self::Crashed | Self::Recovered | Self::WrongStart { .. } => CRASHED,
        }
    }
}

/// An event and the changes that it caused.
pub struct Observation<'a, S: Spec> {
    /// The node of the event.
    pub node: NodeId,
    /// The event.
    pub event: Event<'a, S>,
    /// The machine before.
    pub before: &'a S::Machine,
    /// The machine after.
    pub after: &'a S::Machine,
    /// The index up to which the application had applied everything before.
    pub applied_before: u64,
    /// The messages and notices that left the node in this event.
    pub outputs: &'a [OutputOf<S::Machine>],
    /// The records that became durable in this event.
    pub durable: &'a [RecordOf<S::Machine>],
    /// The timers that the machine set, with the range of each delay.
    pub timers_set: &'a [(TimerOf<S>, Delay)],
    /// The whole node after the event. Comparisons between nodes belong into properties of worlds, not of
    /// events.
    pub node_after: &'a Frozen<S>,
}
