//! How a machine is stepped behind its ledger. The functions borrow both, because a node of `testing` has them as public fields.

use crate::id::{LogId, NodeId};
use crate::ledger::{LedgerOf, Output, OutputOf};
use crate::machine::{Codec, Input, InputOf, Machine, Origin};
use crate::time::Time;

/// The encoding of messages, as a machine sees it.
pub(crate) struct Format<M> {
    pub(super) codec: Codec<M>,
    /// Whether a message reads back as written.
    pub(super) check: fn(&M) -> bool,
}

/// An output that leaves the node.
#[allow(missing_debug_implementations, clippy::exhaustive_enums, reason = "only for the driver")]
pub enum Departure<M, N> {
    /// A message to another node, with the origin that must accompany it.
    Send(NodeId, Option<Origin>, M),
    /// A notice to the application.
    Notify(N),
    /// A read of a log, from the first index up to the second.
    Load(LogId, u64, u64),
}

/// A machine, and what its steps need.
pub(crate) struct Duties<'a, Mc: Machine, D> {
    pub(crate) me: NodeId,
    pub(crate) machine: &'a mut Mc,
    pub(crate) ledger: &'a mut LedgerOf<Mc>,
    pub(crate) format: Option<&'a Format<Mc::Message>>,
    pub(crate) draw: D,
}

impl<Mc: Machine, D: FnMut() -> u32> Duties<'_, Mc, D> {
    pub(crate) fn step(&mut self, input: InputOf<Mc>, now: Time) {
        let mut cx = self.ledger.context(now, &mut self.draw);
        if let Some(format) = self.format {
            cx = cx.with_codec(format.codec).with_encoding_check(format.check);
        }
        self.machine.step(input, &mut cx);
    }

    /// Whether a message from the network may be stepped.
    pub(crate) fn admits(&mut self, from: NodeId, origin: Option<Origin>, message: &Mc::Message) -> bool {
        // A machine takes a message from itself as proof that its records are durable.
        from != self.me && self.machine.admit_message(from, origin, message)
    }

    /// Steps a loopback, and returns any other output.
    #[inline]
    pub(crate) fn route(
        &mut self,
        output: OutputOf<Mc>,
        now: impl FnOnce() -> Time,
    ) -> Option<Departure<Mc::Message, Mc::Notice>> {
        match output {
            Output::Send { to, message } => Some(Departure::Send(to, self.machine.origin(), message)),
            Output::Notify(notice) => Some(Departure::Notify(notice)),
            Output::Load { log, from, upto } => Some(Departure::Load(log, from, upto)),
            Output::Loopback(message) => {
                self.step(Input::Message { from: self.me, message }, now());
                None
            }
        }
    }
}
