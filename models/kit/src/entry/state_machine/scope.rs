//! The bounds of a model's world.

use std::time::Duration;

use quorate::time::Time;

use crate::check::Bounds;

/// The clients of a world, and the faults that it explores. Every fault is off until its bound is set.
///
/// In simulations and under fuzzing, time and failures are unlimited, and so is every fault whose bound is not 0.
#[derive(Clone, Debug)]
#[must_use]
pub struct Scope {
    pub(super) clients: usize,
    pub(super) tick: Duration,
    pub(super) ticks: u32,
    pub(super) drift: u32,
    pub(super) lag: u32,
    pub(super) in_flight: u32,
    pub(super) faults: Faults,
    pub(super) goals: Option<Vec<&'static str>>,
    /// Whether a restored snapshot must have the same hash as the original. `check_commands` sets this,
    /// because without queries, a field that the snapshot leaves out might not show in any other way.
    pub(super) restores_exactly: bool,
}

/// How many faults of each kind may still happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Faults {
    pub(super) failures: u32,
    pub(super) duplicates: u32,
    pub(super) crashes: u32,
    pub(super) restores: u32,
}

impl Scope {
    /// A scope with clients numbered from 0, in which no time passes and nothing fails.
    pub fn new(clients: usize) -> Self {
        let (tick, faults) = (Duration::from_secs(1), Faults::default());
        let (goals, restores_exactly) = (None, false);
        Self { clients, tick, ticks: 0, drift: 0, lag: 0, in_flight: 4, faults, goals, restores_exactly }
    }

    /// The step of a clock; 1 s by default. In a simulation, a leader election takes about as long.
    pub fn tick(self, tick: Duration) -> Self {
        Self { tick, ..self }
    }

    /// Each clock runs up to this many ticks. Log time follows the service's clock with any delay, so one advance may contain
    /// several ticks, and time from before the previous command.
    ///
    /// While [`next_deadline`](quorate::replicated::StateMachine::next_deadline) is zero, a world also advances by zero. That
    /// stands for the millisecond which a leader would wait.
    pub fn ticks(self, ticks: u32) -> Self {
        Self { ticks, ..self }
    }

    /// The clocks of the service and of the clients are at most this many ticks apart. No clock goes back.
    pub fn drift(self, drift: u32) -> Self {
        Self { drift, ..self }
    }

    /// The number of calls that [fail](super::Reply::Failed), since the request or the reply is lost or late.
    pub const fn failures(mut self, failures: u32) -> Self {
        self.faults.failures = failures;
        self
    }

    /// The number of writes that run twice, as they can without a session.
    pub const fn duplicates(mut self, duplicates: u32) -> Self {
        self.faults.duplicates = duplicates;
        self
    }

    /// The number of [crashes](super::Model::crash) of clients.
    pub const fn crashes(mut self, crashes: u32) -> Self {
        self.faults.crashes = crashes;
        self
    }

    /// How often a backup, taken at any moment, later replaces the state.
    pub const fn restores(mut self, restores: u32) -> Self {
        self.faults.restores = restores;
        self
    }

    /// Each [local read](super::Client::read_local) may miss up to this many changes of the state. In a simulation it may miss
    /// any number.
    pub fn lag(self, lag: u32) -> Self {
        Self { lag, ..self }
    }

    /// The most calls in flight; 4 by default. A step that would exceed it is withheld.
    pub fn in_flight(self, in_flight: u32) -> Self {
        Self { in_flight, ..self }
    }

    /// The `sometimes` properties that must be reached; all by default.
    pub fn goals(self, goals: &[&'static str]) -> Self {
        Self { goals: Some(goals.to_vec()), ..self }
    }

    /// Adapts the scope to a simulation or a fuzzer: ticks and failures become unlimited, and so does every
    /// other fault that was allowed at all.
    pub(super) fn lift_bounds(&mut self) {
        let Faults { failures, duplicates, crashes, restores } = &mut self.faults;
        (self.ticks, *failures, self.in_flight) = (u32::MAX, u32::MAX, self.in_flight.max(16));
        for bound in [duplicates, crashes, restores] {
            *bound = bound.saturating_mul(u32::MAX);
        }
    }

    pub(super) fn time(&self, ticks: u32) -> Time {
        Time::ZERO.after(self.tick.saturating_mul(ticks))
    }

    /// The bounds that are not 0, for reports.
    pub(super) fn bounds(&self) -> Bounds {
        let bounds = [
            ("clock_ticks", self.ticks),
            ("clock_drift", self.drift),
            ("lag", self.lag),
            ("in_flight", self.in_flight),
            ("failures", self.faults.failures),
            ("duplicates", self.faults.duplicates),
            ("crashes", self.faults.crashes),
            ("restores", self.faults.restores),
        ];
        let bounds = bounds.into_iter().filter(|(_, most)| *most > 0).map(|(name, most)| (name, most.into()));
        bounds.chain([("clients", self.clients as u64)]).map(|(name, most)| (name, Some(most))).collect()
    }
}
