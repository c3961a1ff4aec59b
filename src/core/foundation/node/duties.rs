//! The code that feeds inputs to a machine and routes the outputs of its ledger. `TypedNode` and
//! `testing::Node` share it. It borrows the machine and the ledger instead of owning them, because
//! `testing::Node` exposes both as public fields.

use crate::id::{LogId, NodeId};
use crate::ledger::{LedgerOf, Output, OutputOf};
use crate::machine::{Codec, Input, InputOf, Machine, Origin};
use crate::time::Time;

/// What a machine can find out about the driver's message encoding, through `Context::codec` and
/// `Context::can_encode`.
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
    /// A read of the log entries from the first index to the second, inclusive.
    Load(LogId, u64, u64),
}

/// Borrows a machine together with everything needed to step it.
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

    /// Whether a message from the network may be passed to the machine.
    pub(crate) fn admits(&mut self, from: NodeId, origin: Option<Origin>, message: &Mc::Message) -> bool {
        // Drop a network message that claims to come from ourselves. The machine would mistake it for a
        // loopback, which it takes as proof that its records are durable.
        from != self.me && self.machine.admit_message(from, origin, message)
    }

    /// If `output` is a loopback, feeds it to the machine and returns `None`. Any other output is returned
    /// for the caller to carry out.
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
