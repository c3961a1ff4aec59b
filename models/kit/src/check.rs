//! Checks, their options, their progress, and their reports.
//!
//! These types are shared by the command line, the tests and the mutation tests. A [`Check`] is a world with
//! its bounds, for any kind of machine.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::counterexample::Counterexample;
use crate::coverage::Coverage;
use crate::cross_checked::CrossChecked;
use crate::explore::WorldCheck;
use crate::liveness::LivenessCheck;
use crate::simulate::{Rng, Seeds, Simulated, Simulation};
use crate::spec::{Spec, Waiver};
use crate::trace::Replayer;
use crate::verdict::Verdict;
use crate::world::Limits;

/// How large the bounds of a check are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// All checks together take minutes. For every change.
    #[default]
    Quick,
    /// The large worlds as well. For a nightly run.
    Standard,
    /// As large as the memory of a workstation allows.
    Deep,
}

/// Selects a bound by level.
pub const fn by_level<T: Copy>(level: Level, quick: T, standard: T, deep: T) -> T {
    match level {
        Level::Quick => quick,
        Level::Standard => standard,
        Level::Deep => deep,
    }
}

/// Bounds by name (`nodes`, `terms`, `requests`, `crashes`, `duplicates`, `in_flight`, ..). `None` means
/// unlimited.
pub type Bounds = BTreeMap<&'static str, Option<u64>>;

/// The kind of a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// Holds in every reachable state.
    Always,
    /// Holds in at least one reachable state: the check is not vacuous.
    Sometimes,
    /// Holds at some state of every path.
    Eventually,
}

/// The result for one property.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PropertyReport {
    /// Its name.
    pub name: &'static str,
    /// Its kind.
    pub kind: Kind,
    /// Whether the property held in the explored states. In an incomplete run, a `sometimes` property that was
    /// not reached does not hold *yet*.
    pub holds: bool,
    /// For an `always` property with a premise: whether the premise was ever met. If not, the property holds
    /// only vacuously.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub premise_met: Option<bool>,
}

/// A violated property with a trace that leads to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// The violated property.
    pub property: &'static str,
    /// The trace, one readable line for each action.
    pub steps: Vec<String>,
    /// Whether no trace has fewer actions. Losses are not counted, because they only happen when room is
    /// needed.
    #[serde(skip)]
    pub shortest: bool,
    /// The state that violates the property, readable.
    #[serde(skip)]
    pub state: String,
    /// The trace as a file that can be replayed ([`trace`](crate::trace)); `None` if it could not be written.
    #[serde(skip)]
    pub file: Option<String>,
}

/// The result of one check. All values were measured in this run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The protocol, as in `cargo verify check PROTOCOL`.
    pub protocol: &'static str,
    /// The world's name within the protocol.
    pub name: &'static str,
    /// The kind of search (`dfs`, `stateright`, `lasso`, `histories`).
    pub explorer: &'static str,
    /// The bounds.
    pub bounds: Bounds,
    /// How many actions each bound withheld.
    pub withheld: BTreeMap<&'static str, u64>,
    /// Whether every state found was expanded. Only then is the check exhaustive within its bounds.
    pub complete: bool,
    /// States generated, repetitions included.
    pub states: u64,
    /// Distinct states, up to symmetry.
    pub unique: u64,
    /// The length of the longest path.
    pub depth: u64,
    /// How many distinct states were first found by a path of each length, from length 0 on.
    pub by_depth: Vec<u64>,
    /// Wall-clock seconds.
    pub seconds: f64,
    /// CPU seconds of the process over this check; 0 where unknown.
    pub cpu_seconds: f64,
    /// Growth of resident memory over this check, in bytes; 0 where unknown.
    pub memory_bytes: u64,
    /// The properties.
    pub properties: Vec<PropertyReport>,
    /// What the exploration covered, and what it did not.
    #[serde(skip_serializing_if = "Coverage::has_no_vocabulary")]
    pub coverage: Coverage,
    /// The first violation found.
    pub violation: Option<Violation>,
    /// The property that this check must violate, if it is a [counterexample](crate::counterexample).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_violation: Option<&'static str>,
}

impl Report {
    /// The report of a check that found `violation` without a search. Its names are empty.
    pub(crate) fn of_violation(
        violation: Violation,
        explorer: &'static str,
        bounds: Bounds,
        spent: Duration,
    ) -> Self {
        Self {
            protocol: "",
            name: "",
            explorer,
            bounds,
            withheld: BTreeMap::new(),
            complete: false,
            states: 0,
            unique: 0,
            depth: 0,
            by_depth: Vec::new(),
            seconds: spent.as_secs_f64(),
            cpu_seconds: 0.0,
            memory_bytes: 0,
            properties: vec![crate::gaps::failed(violation.property, Kind::Always)],
            coverage: Coverage::default(),
            violation: Some(violation),
            expected_violation: None,
        }
    }

    /// Whether the search was complete, no property was violated, and every `sometimes` property was reached. A search that
    /// stopped early does not hold, and neither does a check without properties or without steps. For a
    /// [counterexample](crate::counterexample): whether exactly the expected property was violated.
    #[must_use]
    pub fn holds(&self) -> bool {
        matches!(Verdict::of(self), Verdict::Holds | Verdict::ExpectedViolation(..))
    }

    /// Whether no step leads from one state to another. A search of histories counts no states by depth.
    pub(crate) fn is_motionless(&self) -> bool {
        self.unique == 0 || self.by_depth.len() == 1 && (self.unique == 1 || self.states <= self.unique)
    }

    /// Fails a test unless the report [holds](Self::holds).
    ///
    /// # Panics
    /// With the verdict. For a violation, also with its trace in words and the state at its end.
    #[track_caller]
    pub fn assert_holds(&self) {
        crate::assertion::assert_holds(self, None);
    }

    /// The expected number of pairs of states that share a 64-bit fingerprint: n^2 / 2^65.
    #[must_use]
    pub fn expected_collisions(&self) -> f64 {
        let n = self.unique as f64;
        n * n / 2f64.powi(65)
    }
}

/// Counters that a running check updates, for others to watch.
#[derive(Debug, Default)]
pub struct Progress {
    /// States generated so far.
    pub states: AtomicU64,
    /// Distinct states so far.
    pub unique: AtomicU64,
    /// States expanded so far: `unique - expanded` is the frontier.
    pub expanded: AtomicU64,
    /// The longest path so far.
    pub depth: AtomicU64,
    /// Set this to stop the check early. Its report then says that it is incomplete.
    pub stop: AtomicBool,
}

impl Progress {
    /// Whether the check was asked to stop.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

/// Options of a run.
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    /// The number of worker threads.
    pub threads: usize,
    /// Stop after this time. The report is then incomplete.
    pub timeout: Option<Duration>,
    /// Stop at this number of distinct states. The report is then incomplete.
    pub max_states: Option<u64>,
    /// Stop once the process uses this much memory, or at once on a system that does not report memory. The report is
    /// then incomplete.
    pub max_memory_bytes: Option<u64>,
    /// Limits that replace those of the level, where set.
    pub limits: Limits,
    /// The state-space reductions to use.
    pub reductions: Reductions,
}

/// State-space reductions, which lose no violations. All are on by default. They can be switched off to measure
/// what each one saves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reductions {
    /// Symmetry: worlds that differ only by the names of their nodes count as one
    /// ([`symmetry`](crate::symmetry)).
    pub symmetry: bool,
    /// Messages without effect are removed from the network
    /// ([`ReductionClaims::is_without_effect`](crate::spec::ReductionClaims::is_without_effect)).
    pub messages_without_effect: bool,
    /// Messages are lost only when their place is needed. If places are unlimited, delivered messages stay in
    /// flight ([`ReductionClaims::faults_are_invisible`](crate::spec::ReductionClaims::faults_are_invisible)).
    pub late_losses: bool,
    /// A node whose last step sent nothing writes the records of that step at once
    /// ([`ReductionClaims::flushes_atomically`](crate::spec::ReductionClaims::flushes_atomically)).
    pub atomic_flushes: bool,
    /// Worlds are visited in the order of faults spent, and skipped if they were visited with less spent
    /// ([`ReductionClaims::faults_are_invisible`](crate::spec::ReductionClaims::faults_are_invisible)).
    pub layers: bool,
}

impl Reductions {
    /// All reductions.
    pub const ALL: Self = Self {
        symmetry: true,
        messages_without_effect: true,
        late_losses: true,
        atomic_flushes: true,
        layers: true,
    };
    /// No reductions.
    pub const NONE: Self = Self {
        symmetry: false,
        messages_without_effect: false,
        late_losses: false,
        atomic_flushes: false,
        layers: false,
    };
}

impl RunOptions {
    /// Whether a run that `began` then and has found `unique` states has reached one of its limits.
    pub(crate) fn is_exceeded(&self, began: Instant, unique: u64) -> bool {
        let is_heavy = |most| crate::usage::resident_bytes().is_none_or(|used| used >= most);
        self.timeout.is_some_and(|timeout| began.elapsed() >= timeout)
            || self.max_states.is_some_and(|most| unique >= most)
            || self.max_memory_bytes.is_some_and(is_heavy)
    }
}

impl Default for RunOptions {
    fn default() -> Self {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            threads,
            timeout: None,
            max_states: None,
            max_memory_bytes: None,
            limits: Limits::default(),
            reductions: Reductions::ALL,
        }
    }
}

/// A world with its bounds, ready to be explored.
pub trait Check: Send + Sync {
    /// The protocol that the check belongs to.
    fn protocol(&self) -> &'static str;

    /// The check's name, unique within the protocol.
    fn name(&self) -> &'static str;

    /// What varies in this world, in a few words.
    fn varies(&self) -> &'static str;

    /// The bounds at a level.
    fn bounds(&self, level: Level) -> Bounds;

    /// The lowest level at which the check runs unless it is selected by name. Large worlds are not for every
    /// change.
    fn min_level(&self) -> Level {
        Level::Quick
    }

    /// Whether [`Reductions`] have an effect on this check.
    fn supports_reductions(&self) -> bool {
        true
    }

    /// Whether the spec of this world has `waiver`.
    fn waives(&self, waiver: Waiver) -> bool {
        let _ = waiver;
        false
    }

    /// Explores the world until it is complete, a violation is found, or the run is stopped. Another world may meet a premise that
    /// this one does not, so the report only records that. The command line and `assert_holds` judge it.
    fn run(&self, level: Level, options: &RunOptions, progress: &Progress) -> Report;

    /// The same check with stateright as its engine, which ignores [`Reductions::layers`]. `None` unless this is a
    /// safety world.
    fn on_stateright(&self) -> Option<Box<dyn Check>> {
        None
    }

    /// Whether both engines explore this world by default ([`Protocol::cross_checked`]).
    fn is_cross_checked(&self) -> bool {
        false
    }

    /// Serves stateright's web explorer on a loopback port until the process ends.
    fn serve_explorer(&self, level: Level, port: u16);

    /// The rules of this check for replaying trace files, with `limits` replacing its own where set. `None` if
    /// the check supports no replay.
    fn replayer(&self, level: Level, limits: &Limits) -> Option<Box<dyn Replayer>> {
        let _ = (level, limits);
        None
    }
}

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
