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
    /// Steps are not run repeatedly to detect nondeterminism, because other checks already do that.
    /// [`assert_all_hold`](crate::assert_all_hold) ignores this waiver.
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
    /// [Random walks](crate::assert_walks_hold) need not meet every premise and every `sometimes` property. A search
    /// still must.
    UnmetInWalks,
    /// A safety world may skip the spec's `LeadsTo` claims, and a liveness world its `sometimes` properties, although no
    /// other world of the same run judges them.
    SkippedClaims,
    /// A `LeadsTo` is judged although a bound withholds an action that fairness demands. That can make a false claim
    /// hold: if a bound ends the heartbeats that reset a timer, the timer expires in the world and never in a real node.
    BoundedFairness,
    /// A `LeadsTo` that allows requests for ever is judged although [`Limits::requests`](crate::world::Limits::requests)
    /// or a bound of the spec ends them. Starvation then goes unnoticed.
    EndingRequests,
    /// A bound withholds the first start of a node, some of its choices, or an action of the prologue.
    BoundedStart,
    /// The machine [adapts its messages](quorate::machine::Machine::for_peer) to older peers, but every node of a world
    /// has all capabilities.
    OlderPeers,
    /// The machine has a request for [free space](quorate::machine::Machine::space_request) or for
    /// [corruption](quorate::machine::Machine::damage_request), and [`requests`](super::Spec::requests) never offers it.
    DiskFaults,
    /// Messages arrive unchanged, without being encoded and decoded. This is for an event loop with its own encoding.
    Encoding,
    /// No crash separates the outputs of a step that wait for no record.
    WholeSteps,
    /// No crash separates the outputs of a `Start` step that wait for no record. [`WholeSteps`](Self::WholeSteps) includes this waiver.
    ///
    /// Without it, a crash can interrupt each restart, up to two in a row. A world begins after the first `Start` step of each node,
    /// so it is a gap if a crash could separate the outputs of that one.
    WholeStarts,
}
