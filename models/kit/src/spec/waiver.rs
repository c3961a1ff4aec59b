//! What a spec leaves out on purpose.

/// A demand that a check makes of each world, unless [`Spec::waivers`](super::Spec::waivers) names it.
///
/// Each demand guards against a world that holds only because it lacks some behaviour of its machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Waiver {
    /// Steps read the clock, but it never moves: the world has no [`ticks`](super::Environment::ticks), or its limits allow none. Nothing that depends on the time is explored.
    FrozenClock,
    /// Steps send messages to ids that the world lacks, such as clients. Those messages are lost.
    UnknownReceivers,
    /// Some steps send more messages than [`in_flight`](crate::world::Limits::in_flight) allows, so they never happen.
    OversizedSteps,
    /// A world begins only after the first start of each node, with its records durable, and with 0 for each choice.
    ///
    /// Without this waiver the first start is explored too, which adds states: with each combination of choices, up to 4,096, and with
    /// a crash before its records are durable. A world with a `prologue` begins after the first start.
    FirstStart,
    /// The spec serves several worlds, so a test of one need not meet each [premise](super::Property::with_premise). The command line
    /// still demands that some world of the protocol meets it.
    UnmetPremises,
    /// Other checks show that the steps are pure, so a [`Check`](crate::check::Check) repeats none. The function
    /// [`assert_holds`](crate::assert_holds) repeats them in any case.
    Repetition,
    /// Worlds and simulations call neither [`origin`](quorate::machine::Machine::origin) nor
    /// [`admit_message`](quorate::machine::Machine::admit_message): each message that arrives is stepped.
    ///
    /// This is for a machine whose admission records its senders, which multiplies the states. Raft does that, and so does each
    /// machine on Raft. Such a world cannot show that the right messages are admitted.
    Admission,
}
