//! Checks, their options, their progress, and their reports.
//!
//! These types are shared by the command line, the tests and the mutation tests. A [`Check`] is a world with
//! its bounds, for any kind of machine.

use crate::counterexample::Counterexample;
use crate::cross_checked::CrossChecked;
use crate::explore::WorldCheck;
use crate::liveness::LivenessCheck;
use crate::simulate::{Rng, Seeds, Simulated, Simulation};
use crate::spec::Spec;
use crate::world::Limits;

pub use crate::basics::{Bounds, Kind, Level, Reductions, by_level};
pub use crate::engine::{Check, Progress, RunOptions};
pub use crate::report::{PropertyReport, Report, Violation};

/// A protocol with its checks and its simulation.
///
/// ```
/// # use quorate_check::check::{Level, Protocol};
/// # use quorate_check::{simulate::{Rng, Simulated}, world::Limits};
/// # fn protocol<S: Simulated>(small: fn(Level) -> (S, Limits), sampled: fn(&mut Rng) -> S) -> Protocol {
/// Protocol::new("mine", "our design document, 3.2")
///     .world("small", "lost messages and crashes", small)
///     .liveness("settles", "the same, once faults have ended", small)
///     .simulated(sampled)
/// # }
/// ```
pub struct Protocol {
    /// Its name on the command line.
    pub name: &'static str,
    /// The source of the protocol: paper and section.
    pub source: &'static str,
    /// Its checks.
    pub checks: Vec<Box<dyn Check>>,
    /// The deterministic simulation, if the protocol supports it.
    pub simulation: Option<Box<dyn Simulation>>,
}

impl Protocol {
    /// A protocol without checks and without a simulation.
    #[must_use]
    pub const fn new(name: &'static str, source: &'static str) -> Self {
        Self { name, source, checks: Vec::new(), simulation: None }
    }

    /// Adds a world that is explored exhaustively. `varies` describes what this world varies; `setup` sets its
    /// bounds at each level.
    #[must_use]
    pub fn world<S: Spec>(
        self,
        name: &'static str,
        varies: &'static str,
        setup: impl Fn(Level) -> (S, Limits) + Send + Sync + 'static,
    ) -> Self {
        let check = WorldCheck::new(self.name, name, varies, setup);
        self.check(check)
    }

    /// Adds a world that is explored from [`Level::Standard`] on: at quick bounds, cheaper worlds cover all that it
    /// covers.
    #[must_use]
    pub fn standard<S: Spec>(
        self,
        name: &'static str,
        varies: &'static str,
        setup: impl Fn(Level) -> (S, Limits) + Send + Sync + 'static,
    ) -> Self {
        let check = WorldCheck::new(self.name, name, varies, setup).from_level(Level::Standard);
        self.check(check)
    }

    /// Adds a world in which the liveness properties are checked.
    #[must_use]
    pub fn liveness<S: Spec>(
        self,
        name: &'static str,
        varies: &'static str,
        setup: impl Fn(Level) -> (S, Limits) + Send + Sync + 'static,
    ) -> Self {
        let check = LivenessCheck::new(self.name, name, varies, setup);
        self.check(check)
    }

    /// Adds a [`Counterexample`]: a world that must violate the property `violates`.
    #[must_use]
    pub fn counterexample<S: Spec>(
        self,
        name: &'static str,
        varies: &'static str,
        violates: &'static str,
        setup: impl Fn(Level) -> (S, Limits) + Send + Sync + 'static,
    ) -> Self {
        let check = WorldCheck::new(self.name, name, varies, setup);
        self.check(Counterexample::new(Box::new(check), violates))
    }

    /// Makes the command `check` explore `world` with stateright as well, at quick bounds. The command fails if the
    /// engines disagree on the verdict or on the number of states.
    ///
    /// # Panics
    /// If no safety world of this name was added before.
    #[must_use]
    pub fn cross_checked(mut self, world: &str) -> Self {
        let found =
            self.checks.iter().position(|check| check.name() == world && check.on_stateright().is_some());
        let Some(index) = found else {
            panic!("`{}` has no safety world `{world}`: add it first", self.name)
        };
        let check = CrossChecked(self.checks.remove(index));
        self.checks.insert(index, Box::new(check));
        self
    }

    /// Adds any check.
    #[must_use]
    pub fn check(mut self, check: impl Check + 'static) -> Self {
        self.checks.push(Box::new(check));
        self
    }

    /// Adds the deterministic simulation. For each seed, `sample` draws the parameters of the protocol.
    #[must_use]
    pub fn simulated<S: Simulated>(self, sample: fn(&mut Rng) -> S) -> Self {
        let simulation: Box<dyn Simulation> = Box::new(Seeds::new(self.name, sample));
        Self { simulation: Some(simulation), ..self }
    }
}
