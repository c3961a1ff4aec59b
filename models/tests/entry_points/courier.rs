//! A fixture: node 0 stores each numbered request, and sends it once to node 1. One claim or one step can be wrong.

use std::time::Duration;

use quorate::durable::{DurableState, Image, Recover};
use quorate::machine::Origin;
use quorate_check::liveness::{CLAIMS_MAX, LeadsTo};
use quorate_check::prelude::*;
use quorate_check::simulate::{Rng, Simulated};
use quorate_check::spec::{Event, ensure};
use serde::{Deserialize, Serialize};

pub(super) const CLAIM: &str = "the claim";
const PAUSE: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Flaw {
    None,
    FalseAlways,
    FalseObserved,
    FalseTransition,
    FalseSometimes,
    FalseLeadsTo,
    /// It claims that numbers arrive in order.
    TrustsOrder,
    /// A bound ends the steps of a timer.
    BoundsTimer,
    /// The spec lets no timer expire.
    WithholdsTimer,
    ReadsClock,
    DrawsNonce,
    DrawsAtStart,
    PanicsAtChoice,
    /// Each start draws one of 100 delays. Sometimes one is long.
    HasJitter,
    /// It stores nothing, so its world is finite without a limit of requests.
    IsDiskless,
    /// Each node has 512 requests. Sometimes node 1 writes.
    HasManyRequests,
    /// Sometimes node 0 restarts after 30 requests.
    RestartsLate,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(super) struct Courier {
    #[permute(skip)]
    flaw: Flaw,
    last: Option<u64>,
    is_reordered: bool,
    beats: u8,
    nonce: u32,
}

impl Machine for Courier {
    type Config = ();
    type Message = u64;
    type Timer = ();
    type Request = u64;
    type Cell = u64;
    type Entry = Never;
    type Notice = u64;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match (input, self.flaw) {
            (Input::Request(_), Flaw::DrawsNonce) | (Input::Start, Flaw::DrawsAtStart) => {
                self.nonce = cx.choose(u32::MAX);
            }
            (Input::Start, Flaw::ReadsClock) => _ = cx.now(),
            (Input::Start, Flaw::HasJitter) => self.nonce = cx.choose(100),
            (Input::Request(_), Flaw::RestartsLate) => self.nonce += 1,
            (Input::Request(_), Flaw::PanicsAtChoice) => assert_ne!(cx.choose(3), 1),
            (Input::Start | Input::Timer(()), Flaw::BoundsTimer | Flaw::WithholdsTimer) => {
                self.beats += 1;
                cx.set_timer((), Delay::exactly(PAUSE));
            }
            (Input::Request(value), Flaw::IsDiskless) => cx.send(NodeId(1), value),
            (Input::Request(value), _) => {
                cx.persist(Record::Put { cell: CellId(0), value });
                cx.persist(Record::Put { cell: CellId(1), value });
                cx.send(NodeId(1), value);
            }
            (Input::Message { message, .. }, _) => {
                self.is_reordered = Some(message) < self.last;
                self.last = Some(message);
                cx.notify(message);
            }
            _ => {}
        }
    }
}

fn has_arrived(world: &World<Flaw>) -> bool {
    world.machines().any(|it| it.last.is_some())
}

fn is_writing(world: &World<Flaw>) -> bool {
    world.nodes()[0].ledger.has_pending()
}

impl Spec for Flaw {
    type Machine = Courier;
    type History = ();

    fn nodes(&self) -> usize {
        2
    }

    fn recover(&self, _: NodeId, _: &ImageOf<Self>, _: u64) -> Result<Courier, RecoverError> {
        Ok(Courier { flaw: *self, last: None, is_reordered: false, beats: 0, nonce: 0 })
    }

    fn check_durable_state(&self, _: &Courier, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, world: &World<Self>, me: NodeId, requests: &mut Vec<u64>) {
        requests.extend((me == NodeId(0)).then_some(world.spent().requests));
        if *self == Self::HasManyRequests {
            requests.extend(0..512);
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, (): &mut ()) -> Result<(), &'static str> {
        ensure(*self != Self::FalseObserved || !matches!(seen.event, Event::Received { .. }), CLAIM)
    }

    fn check_transition(&self, _: &World<Self>, after: &World<Self>) -> Result<(), &'static str> {
        ensure(*self != Self::FalseTransition || !has_arrived(after), CLAIM)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![match self {
            Self::FalseAlways => Property::always(CLAIM, |world| !has_arrived(world)),
            Self::FalseObserved | Self::FalseTransition => Property::observed(CLAIM),
            Self::FalseSometimes => Property::sometimes(CLAIM, |_| false),
            Self::TrustsOrder => {
                Property::<Self>::always(CLAIM, |world| world.machines().all(|it| !it.is_reordered))
            }
            Self::DrawsNonce | Self::DrawsAtStart => {
                Property::<Self>::sometimes(CLAIM, |world| world.machines().any(|it| it.nonce > 1 << 20))
            }
            Self::HasJitter => {
                Property::<Self>::sometimes(CLAIM, |world| world.machines().any(|it| it.nonce > 80))
            }
            Self::HasManyRequests => {
                Property::<Self>::sometimes(CLAIM, |world| world.nodes()[1].ledger.has_pending())
            }
            Self::RestartsLate => Property::<Self>::sometimes(CLAIM, |world| {
                world.spent().requests >= 30 && world.nodes()[0].machine.nonce == 0
            }),
            _ => Property::sometimes("a number arrives", has_arrived),
        }]
    }

    /// The requests are numbered, so they need a limit. The matrix shows each entry point's summary of what it skips.
    fn waivers(&self) -> &[Waiver] {
        &[Waiver::BoundedFairness, Waiver::EndingRequests, Waiver::SkippedClaims, Waiver::UnmetInWalks]
    }

    fn makes_choices(&self) -> bool {
        matches!(self, Self::DrawsNonce | Self::DrawsAtStart | Self::PanicsAtChoice | Self::HasJitter)
    }

    fn can_expire(&self, _: NodeId, (): &()) -> bool {
        *self != Self::WithholdsTimer
    }

    fn exceeded_bound(&self, courier: &Courier) -> Option<&'static str> {
        (courier.beats > 1).then_some("beats")
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        let ends = || LeadsTo {
            name: "a write ends",
            from: is_writing,
            to: |world| !is_writing(world),
            allowed_forever: |_| true,
        };
        if *self != Self::FalseLeadsTo {
            return vec![ends()];
        }
        // The false claim does not fit into the first search.
        std::iter::repeat_with(ends)
            .take(CLAIMS_MAX)
            .chain([LeadsTo { name: CLAIM, to: has_arrived, ..ends() }])
            .collect()
    }
}

impl Simulated for Flaw {
    fn detection_time(&self) -> Duration {
        PAUSE
    }

    fn next_request(&self, _: &World<Self>, serial: u64, _: &mut Rng) -> Option<(NodeId, u64)> {
        Some((NodeId(0), serial))
    }

    fn timer_delay(&self, (): ()) -> Delay {
        Delay::exactly(PAUSE)
    }

    fn probe(&self, _: &World<Self>, _: u64) -> Option<(NodeId, u64)> {
        None
    }

    fn is_settled(&self, _: &World<Self>) -> bool {
        true
    }

    fn heals_within(&self) -> Duration {
        1000 * PAUSE
    }
}

/// A lone machine that panics at an origin (`'o'`), a late time (`'t'`) or a choice (`'c'`), and at each message that it has refused.
#[derive(Debug)]
pub(super) struct Touchy<const CAUSE: char>;

impl<const CAUSE: char> Machine for Touchy<CAUSE> {
    type Config = ();
    type Message = bool;
    type Timer = ();
    type Request = ();
    type Cell = Never;
    type Entry = Never;
    type Notice = Never;

    fn admit_message(&mut self, _: NodeId, origin: Option<Origin>, message: &bool) -> bool {
        assert!(CAUSE != 'o' || origin.is_none());
        *message
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        assert!(!matches!(input, Input::Message { from, message: false } if from != NodeId(1)));
        assert!(CAUSE != 't' || cx.now().0 < 1 << 40);
        assert!(CAUSE != 'c' || cx.choose(2) == 0);
    }
}

impl<const CAUSE: char> Recover for Touchy<CAUSE> {
    fn recover((): (), _: &(impl DurableState<Never, Never> + ?Sized), _: u64) -> Result<Self, RecoverError> {
        Ok(Self)
    }

    fn check_durable_state(&self, _: &Image<Never, Never>) -> Result<(), &'static str> {
        Ok(())
    }
}

pub(super) fn limits() -> Limits {
    Limits { requests: Some(2), ..Limits::faults(2, 0, 0) }
}
