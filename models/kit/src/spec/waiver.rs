//! What a spec leaves out on purpose.

/// Exempts a spec from one of the sanity checks that every world must otherwise pass. List it in
/// [`Spec::waivers`](super::Spec::waivers).
///
/// These checks catch a world whose properties hold only because it leaves out some behaviour of its
/// machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Waiver {
    /// Steps read the clock, but it never moves: the world has no [`ticks`](super::Spec::ticks), or its limits allow none. Nothing that depends on the time is explored.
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
    /// The spec is shared by several worlds, so a test of a single world need not meet every
    /// [premise](super::Property::with_premise). The command line still requires that some world of the
    /// protocol meets it.
    UnmetPremises,
    /// A [`Check`](crate::check::Check) does not run steps repeatedly to detect nondeterminism, because other
    /// checks already do. The function [`assert_holds`](crate::assert_holds) ignores this waiver.
    Repetition,
    /// Worlds and simulations call neither [`origin`](quorate::machine::Machine::origin) nor
    /// [`admit_message`](quorate::machine::Machine::admit_message): each message that arrives is stepped.
    ///
    /// This is for a machine whose `admit_message` remembers the senders, which multiplies the number of
    /// states. Raft does that, and so does every machine built on Raft. Such a world cannot show that the
    /// right messages are admitted.
    Admission,
    /// A search relies on the [claim of symmetry](super::Spec::is_symmetric) without verifying it. That saves time,
    /// but a false claim can then hide a bug or report one that does not exist. Use it only if another run verifies the claim.
    TrustedSymmetry,
}
