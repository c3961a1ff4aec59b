//! The token ring of `token_ring.rs`, continued: bounds of its own, a liveness property, deterministic simulation, and
//! a planted bug. `docs/check/checking.md` explains it.
//!
//! ```text
//! cargo run --profile checks -p quorate-models --example token_ring_extended -- check
//! BUG=hasty cargo run --profile checks -p quorate-models --example token_ring_extended -- check --draw ring.svg
//! ```
//!
//! The bug: a station passes the token on before the new round is durable.

use std::process::ExitCode;
use std::time::Duration;

use quorate::durable::{Record, RecoverError};
use quorate::id::{CellId, NodeId, Permute};
use quorate::machine::{Context, Effect, Input, InputOf, Machine, Never, Release};
use quorate::time::Delay;
use quorate_check::check::{Bounds, Level, Protocol};
use quorate_check::cli::{self, Registry};
use quorate_check::liveness::LeadsTo;
use quorate_check::node::ImageOf;
use quorate_check::simulate::{Rng, Simulated};
use quorate_check::spec::{Property, Spec, Waiver};
use quorate_check::world::{Action, ActionOf, Limits, World};
use serde::{Deserialize, Serialize};

/// The safety and the liveness property.
pub(crate) const ONE_WORKS: &str = "at most one station works";
pub(crate) const COMES_ROUND: &str = "the token completes a round despite lost messages";

const ROUND: CellId = CellId(0);
const EVERY: Duration = Duration::from_millis(50);

/// A station: the last round in which it passed the token on, and the round in which it works, if it does.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
struct Station {
    me: NodeId,
    next: NodeId,
    passing: Release,
    passed: u64,
    works: Option<u64>,
}

impl Machine for Station {
    type Config = ();
    type Message = u64;
    type Timer = ();
    type Request = Never;
    type Cell = u64;
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            // The first station accepts the round that it sent, and begins the next one; the others accept any new
            // round.
            Input::Message { message: round, .. } => match self.me {
                NodeId(0) if round == self.passed => self.works = Some(round.saturating_add(1)),
                NodeId(1..) if round > self.passed => self.works = Some(round),
                _ => {}
            },
            Input::Start | Input::Timer(()) => {
                if let Some(round) = self.works.take() {
                    self.passed = round;
                    cx.persist(Record::Put { cell: ROUND, value: round });
                }
                cx.emit(Effect::Send { to: self.next, message: self.passed, release: self.passing });
                cx.set_timer((), Delay::exactly(EVERY));
            }
            Input::Request(_) | Input::Loaded { .. } => {}
        }
    }
}

/// A ring of three stations.
#[derive(Clone, Serialize, Deserialize)]
struct Ring {
    /// The checker explores this many rounds.
    rounds: u64,
    /// Bug: passes the token on before the round is durable.
    hasty: bool,
}

impl Spec for Ring {
    type Machine = Station;
    type History = ();

    fn nodes(&self) -> usize {
        3
    }

    fn recover(&self, me: NodeId, disk: &ImageOf<Self>, _applied: u64) -> Result<Station, RecoverError> {
        let (next, passed) = (NodeId((me.0 + 1) % 3), disk.get(ROUND).copied().unwrap_or(0));
        let passing = if self.hasty { Release::Immediate } else { Release::AfterPersist };
        Ok(Station { me, next, passing, passed, works: None })
    }

    fn check_durable_state(&self, station: &Station, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        (disk.get(ROUND).copied().unwrap_or(0) == station.passed).then_some(()).ok_or("the round")
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_WORKS, |world| world.machines().filter(|s| s.works.is_some()).count() <= 1),
            Property::sometimes("the token completes a round", came_round),
        ]
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        let from = |world: &World<Self>| world.machines().any(|station| station.passed > 0);
        let tail = |action: &ActionOf<Self>| !matches!(action, Action::Crash(..));
        vec![LeadsTo { name: COMES_ROUND, from, to: came_round, allowed_forever: tail }]
    }

    fn exceeded_bound(&self, station: &Station) -> Option<&'static str> {
        (station.passed > self.rounds).then_some("rounds")
    }

    /// The bound on rounds stops a timer that fairness would let expire, which could make a false `LeadsTo`
    /// hold. Ours is only about the first round, and that round is complete before any station reaches the
    /// bound.
    fn waivers(&self) -> &[Waiver] {
        &[Waiver::BoundedFairness]
    }

    fn bounds(&self) -> Bounds {
        Bounds::from([("rounds", Some(self.rounds))])
    }

    fn summary(&self, station: &Station) -> String {
        station.works.map_or("idle".to_owned(), |round| format!("works, round {round}"))
    }
}

fn came_round(world: &World<Ring>) -> bool {
    world.machines().all(|station| station.passed > 0)
}

/// Deterministic simulation of the ring, with no bound on its rounds.
impl Simulated for Ring {
    fn detection_time(&self) -> Duration {
        EVERY
    }

    fn next_request(&self, _: &World<Self>, _: u64, _: &mut Rng) -> Option<(NodeId, Never)> {
        None
    }

    fn timer_delay(&self, (): ()) -> Delay {
        Delay::exactly(EVERY)
    }

    fn probe(&self, _: &World<Self>, _: u64) -> Option<(NodeId, Never)> {
        None
    }

    /// A station has the token.
    fn is_settled(&self, world: &World<Self>) -> bool {
        world.machines().any(|station| station.works.is_some())
    }

    fn heals_within(&self) -> Duration {
        EVERY * 10
    }
}

/// The checks and the simulation of the ring, for the command line.
pub(crate) fn registry<const HASTY: bool>() -> Registry {
    let ring = |level| {
        let rounds = match level {
            Level::Quick => 2,
            Level::Standard => 3,
            Level::Deep => 4,
        };
        let (in_flight, duplicates, crashes) = (Some(3), Some(1), Some(2));
        (Ring { rounds, hasty: HASTY }, Limits { in_flight, duplicates, crashes, ..Limits::default() })
    };
    let source = "Dijkstra, Self-stabilizing Systems in Spite of Distributed Control, 1974";
    let token_ring = Protocol::new("token-ring", source)
        .world("ring", "lost messages and crashes", ring)
        .liveness("comes-round", "progress despite lost messages", ring)
        .simulated(|_| Ring { rounds: u64::MAX, hasty: HASTY });
    Registry::new("cargo run -p quorate-models --example token_ring_extended --", vec![token_ring])
}

fn main() -> ExitCode {
    let is_hasty = std::env::var("BUG").is_ok_and(|bug| bug == "hasty");
    cli::main(&if is_hasty { registry::<true>() } else { registry::<false>() })
}
