//! Defines a saga: its steps as a directed acyclic graph (DAG) of dependencies. Every [`Definition`] has been
//! validated.

#[cfg(feature = "serde")]
mod serial;

use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use super::{DefinitionId, StepId, TaskId, Version};
use crate::id::NodeId;
use crate::time::Delay;

/// The most steps of a saga, subsagas included: a [`StepSet`] has one bit for each.
pub const MAX_STEPS: usize = 64;

/// A set of steps of one saga, as a bit mask.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct StepSet(u64);

impl StepSet {
    /// The empty set.
    pub const EMPTY: Self = Self(0);

    /// The set of one step. Empty if the step's number is [`MAX_STEPS`] or higher.
    #[must_use]
    pub const fn of(step: StepId) -> Self {
        if (step.0 as usize) < MAX_STEPS { Self(1 << step.0) } else { Self(0) }
    }

    /// The first `steps` steps.
    #[must_use]
    pub const fn first(steps: usize) -> Self {
        if steps >= MAX_STEPS { Self(u64::MAX) } else { Self((1 << steps) - 1) }
    }

    /// Adds `step`.
    pub const fn insert(&mut self, step: StepId) {
        self.0 |= Self::of(step).0;
    }

    /// Removes `step`.
    pub const fn remove(&mut self, step: StepId) {
        self.0 &= !Self::of(step).0;
    }

    /// Whether `step` is in the set.
    #[must_use]
    pub const fn contains(self, step: StepId) -> bool {
        self.0 & Self::of(step).0 != 0
    }

    /// Whether every step of `other` is in the set.
    #[must_use]
    pub const fn is_superset(self, other: Self) -> bool {
        other.0 & !self.0 == 0
    }

    /// The steps in either.
    #[must_use]
    pub const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// The steps in both.
    #[must_use]
    pub const fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// The steps that are not in `other`.
    #[must_use]
    pub const fn difference(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Whether no step is in the set.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// How many steps are in the set.
    #[must_use]
    pub const fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// The steps in the set, ascending.
    pub fn iter(self) -> impl Iterator<Item = StepId> {
        let mut rest = self.0;
        core::iter::from_fn(move || {
            let step = u8::try_from(rest.trailing_zeros()).ok().filter(|_| rest != 0)?;
            rest &= rest - 1;
            Some(StepId(step))
        })
    }
}

impl FromIterator<StepId> for StepSet {
    fn from_iter<I: IntoIterator<Item = StepId>>(steps: I) -> Self {
        steps.into_iter().fold(Self::EMPTY, |set, step| set.union(Self::of(step)))
    }
}

/// What can happen to a step once it has begun (Garcia-Molina and Salem 1987; the three kinds are Richardson's,
/// *Microservices Patterns*, 2018, 4.3.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "the three kinds of the literature")]
pub enum Kind {
    /// Can be undone: its service has a compensation. Comes before the pivot, if there is one.
    Compensatable,
    /// Decides the saga: if the pivot is done, the saga runs forward to its end; if it is refused, the saga is
    /// compensated. Never undone.
    Pivot,
    /// Comes after the pivot and is retried until it succeeds. Never undone.
    Retriable,
}

/// What to do about a step whose outcome is unknown, such as after a timeout. The outcome is never guessed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "probe or retry: there is no third way")]
pub enum OnUnknownOutcome {
    /// First ask the service about the key. Call the step again only if the service has not seen the key.
    Probe,
    /// Call the step again under the same key.
    Retry,
}

/// Timeout and retry policy of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(deny_unknown_fields))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "made by the embedder")]
pub struct Policy {
    /// How long an attempt may take before its outcome counts as unknown.
    pub timeout: Delay,
    /// The longest wait before the second attempt. The wait doubles with each further attempt, up to
    /// [`Self::max_backoff`]. The driver draws a value from the upper half, so that many sagas do not retry at once.
    pub backoff: Duration,
    /// The longest wait between two attempts.
    pub max_backoff: Duration,
    /// The most attempts to do the step, the first included. When they are used up, a compensatable step starts the
    /// compensation of the saga; any other step becomes stuck.
    pub max_attempts: u16,
    /// The most attempts to undo the step. When they are used up, the step becomes stuck.
    pub max_undo_attempts: u16,
    /// What to do when the outcome is unknown.
    pub on_unknown_outcome: OnUnknownOutcome,
}

impl Default for Policy {
    /// Times out after 10 s; 5 attempts to do and 10 to undo, 100 ms to 30 s apart; retries when the outcome is
    /// unknown.
    fn default() -> Self {
        Self {
            timeout: Delay::exactly(Duration::from_secs(10)),
            backoff: Duration::from_millis(100),
            max_backoff: Duration::from_secs(30),
            max_attempts: 5,
            max_undo_attempts: 10,
            on_unknown_outcome: OnUnknownOutcome::Retry,
        }
    }
}

impl Policy {
    /// The wait after `failed_attempts` (at least one) failed attempts.
    #[must_use]
    pub fn backoff_after(&self, failed_attempts: u16) -> Delay {
        let doublings = u32::from(failed_attempts.saturating_sub(1)).min(31);
        let longest = self.backoff.saturating_mul(1 << doublings).min(self.max_backoff);
        Delay::between(longest / 2, longest)
    }
}

/// A step of a saga.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "made by the embedder")]
pub struct Step {
    /// What to do, in terms that the service understands.
    pub task: TaskId,
    /// The node that carries the step out. The orchestrator's own node stands for the application around it.
    pub service: NodeId,
    /// Whether the step can be undone, decides the saga, or is retried until it succeeds.
    pub kind: Kind,
    /// The steps that must be done before this one.
    pub after: Vec<StepId>,
    /// Timeouts and retries.
    pub policy: Policy,
}

/// Builder for the steps of a saga, not yet validated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct StepGraph {
    steps: Vec<Step>,
}

impl StepGraph {
    /// A graph without steps.
    #[must_use]
    pub const fn new() -> Self {
        Self { steps: Vec::new() }
    }

    /// Adds a step and returns its id.
    pub fn add_step(&mut self, step: Step) -> StepId {
        let id = step_id(self.steps.len());
        self.steps.push(step);
        id
    }

    /// Adds the steps of another saga. Its first steps depend on `after`. Returns its last steps: those that no other
    /// step of `sub` depends on.
    ///
    /// A subsaga is expanded: its steps become steps of this saga, so whatever holds for a saga holds for one with
    /// subsagas.
    pub fn add_subsaga(&mut self, sub: &Self, after: &[StepId]) -> Vec<StepId> {
        if sub.steps.is_empty() {
            return after.to_vec();
        }
        let offset = self.steps.len();
        let moved = |step: &StepId| step_id(offset.saturating_add(usize::from(step.0)));
        for step in &sub.steps {
            let inner = step.after.iter().map(moved);
            let after = if step.after.is_empty() { after.to_vec() } else { inner.collect() };
            self.steps.push(Step { after, ..step.clone() });
        }
        let steps = (0..sub.steps.len()).map(step_id);
        let last = steps.filter(|id| !sub.steps.iter().any(|step| step.after.contains(id)));
        last.map(|id| moved(&id)).collect()
    }
}

/// The id of the step at position `at`. A position that does not fit into a `u8` saturates. That is harmless,
/// because `Definition::new` rejects a graph with so many steps.
fn step_id(at: usize) -> StepId {
    StepId(u8::try_from(at).unwrap_or(u8::MAX))
}

/// A validated saga. To change it, add a new [`Version`], and keep the old one in the [configuration](super::Config)
/// until no saga runs under it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Definition {
    id: DefinitionId,
    version: Version,
    deadline: Option<Duration>,
    steps: Vec<Step>,
    /// For each step, its direct dependencies.
    dependencies: Vec<StepSet>,
    /// For each step, those that directly depend on it.
    dependents: Vec<StepSet>,
    pivot: Option<StepId>,
    fingerprint: u64,
}

impl Definition {
    /// Validates the steps of `graph`: no cycles, at most one pivot, all compensatable steps before the pivot and all
    /// retriable steps after it. So it is always clear whether a saga continues or is compensated.
    ///
    /// # Errors
    /// The first [`DefinitionError`] found.
    pub fn new(id: DefinitionId, version: Version, graph: StepGraph) -> Result<Self, DefinitionError> {
        let steps = graph.steps;
        if steps.is_empty() {
            return Err(DefinitionError::Empty);
        }
        if steps.len() > MAX_STEPS {
            return Err(DefinitionError::TooManySteps);
        }
        let mut dependencies = Vec::with_capacity(steps.len());
        for (at, step) in steps.iter().enumerate() {
            dependencies.push(checked_dependencies(step_id(at), step, steps.len())?);
        }
        let ancestors = ancestors(&dependencies)?;
        let pivot = pivot(&steps, &ancestors)?;
        let dependents = (0..steps.len()).map(|at| dependents(&dependencies, step_id(at))).collect();
        let fingerprint = fingerprint(&steps);
        Ok(Self { id, version, deadline: None, steps, dependencies, dependents, pivot, fingerprint })
    }

    /// The same definition with a deadline. A saga is compensated if its pivot has not begun by then (or, without a
    /// pivot, if it is not completed). The deadline starts again when the orchestrator restarts, because the clocks of
    /// two runs cannot be compared. For a deadline in wall-clock time, send
    /// [`Request::Cancel`](super::Request::Cancel).
    #[must_use]
    pub const fn with_deadline(mut self, deadline: Duration) -> Self {
        self.deadline = Some(deadline);
        self
    }

    /// The id of the definition.
    #[must_use]
    pub const fn id(&self) -> DefinitionId {
        self.id
    }

    /// The version of the definition.
    #[must_use]
    pub const fn version(&self) -> Version {
        self.version
    }

    /// The time until the pivot must have begun.
    #[must_use]
    pub const fn deadline(&self) -> Option<Duration> {
        self.deadline
    }

    /// The steps, in the order of their ids.
    #[must_use]
    pub fn steps(&self) -> &[Step] {
        &self.steps
    }

    /// The step with this id.
    #[must_use]
    pub fn step(&self, id: StepId) -> Option<&Step> {
        self.steps.get(usize::from(id.0))
    }

    /// The steps that must be done before `id`: its direct dependencies.
    #[must_use]
    pub fn dependencies(&self, id: StepId) -> StepSet {
        self.dependencies.get(usize::from(id.0)).copied().unwrap_or_default()
    }

    /// The steps that directly depend on `id`.
    #[must_use]
    pub fn dependents(&self, id: StepId) -> StepSet {
        self.dependents.get(usize::from(id.0)).copied().unwrap_or_default()
    }

    /// Every step.
    #[must_use]
    pub const fn all_steps(&self) -> StepSet {
        StepSet::first(self.steps.len())
    }

    /// The pivot, if there is one.
    #[must_use]
    pub const fn pivot(&self) -> Option<StepId> {
        self.pivot
    }

    /// A fingerprint of tasks, kinds and dependencies, the same on every platform. A running saga continues only under
    /// the fingerprint with which it began. Policies may change, and so may services, if the new service takes over
    /// what the old one knows of idempotency keys.
    #[must_use]
    pub const fn fingerprint(&self) -> u64 {
        self.fingerprint
    }
}

fn checked_dependencies(id: StepId, step: &Step, steps: usize) -> Result<StepSet, DefinitionError> {
    if step.policy.max_attempts == 0 || step.policy.max_undo_attempts == 0 {
        return Err(DefinitionError::NoAttempts(id));
    }
    if let Some(on) = step.after.iter().copied().find(|on| usize::from(on.0) >= steps) {
        return Err(DefinitionError::UnknownDependency { step: id, on });
    }
    Ok(step.after.iter().copied().collect())
}

fn dependents(after: &[StepSet], id: StepId) -> StepSet {
    let waiting = after.iter().enumerate().filter(|(_, after)| after.contains(id));
    waiting.map(|(at, _)| step_id(at)).collect()
}

/// For each step, all steps that must be done before it, directly or not (topological sort after Kahn 1962, with sets
/// instead of queues).
fn ancestors(after: &[StepSet]) -> Result<Vec<StepSet>, DefinitionError> {
    let mut ancestors: Vec<StepSet> = after.to_vec();
    let mut sorted = StepSet::EMPTY;
    while sorted.len() < after.len() {
        let before = sorted;
        for (at, direct) in after.iter().enumerate() {
            if sorted.contains(step_id(at)) || !before.is_superset(*direct) {
                continue;
            }
            let all = direct.iter().filter_map(|on| ancestors.get(usize::from(on.0)));
            let all = all.fold(*direct, |all, more| all.union(*more));
            if let Some(place) = ancestors.get_mut(at) {
                *place = all;
            }
            sorted.insert(step_id(at));
        }
        if sorted == before {
            let first = StepSet::first(after.len()).difference(sorted).iter().next();
            return Err(DefinitionError::Cycle(first.unwrap_or_default()));
        }
    }
    Ok(ancestors)
}

/// Finds the pivot, and checks that every other step is on the correct side of it.
fn pivot(steps: &[Step], ancestors: &[StepSet]) -> Result<Option<StepId>, DefinitionError> {
    let named = || steps.iter().enumerate().map(|(at, step)| (step_id(at), step.kind));
    let mut pivots = named().filter(|(_, kind)| *kind == Kind::Pivot).map(|(id, _)| id);
    let pivot = pivots.next();
    if let (Some(first), Some(second)) = (pivot, pivots.next()) {
        return Err(DefinitionError::TwoPivots(first, second));
    }
    let of = |id: StepId| ancestors.get(usize::from(id.0)).copied().unwrap_or_default();
    for (id, kind) in named() {
        match kind {
            Kind::Compensatable if pivot.is_some_and(|pivot| !of(pivot).contains(id)) => {
                return Err(DefinitionError::NotBeforePivot(id));
            }
            Kind::Retriable if !pivot.is_some_and(|pivot| of(id).contains(pivot)) => {
                return Err(DefinitionError::NotAfterPivot(id));
            }
            _ => {}
        }
    }
    Ok(pivot)
}

/// Hashes the task, kind and dependencies of each step with FNV-1a. This detects accidental changes to a
/// definition, but is no protection against an attacker.
fn fingerprint(steps: &[Step]) -> u64 {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    let mut take = |bytes: &[u8]| {
        for byte in bytes {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    };
    for (at, step) in steps.iter().enumerate() {
        let kind = match step.kind {
            Kind::Compensatable => 0,
            Kind::Pivot => 1,
            Kind::Retriable => 2,
        };
        let after: StepSet = step.after.iter().copied().collect();
        take(&[step_id(at).0, kind]);
        take(&step.task.0.to_le_bytes());
        take(&after.0.to_le_bytes());
    }
    hash
}

/// Why a definition is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DefinitionError {
    /// The saga has no steps.
    Empty,
    /// The saga has more than [`MAX_STEPS`] steps.
    TooManySteps,
    /// A step depends on a step that does not exist.
    UnknownDependency {
        /// The step.
        step: StepId,
        /// The missing dependency.
        on: StepId,
    },
    /// A step depends on itself, directly or through others.
    Cycle(StepId),
    /// Two steps are pivots.
    TwoPivots(StepId, StepId),
    /// A compensatable step does not precede the pivot. It could still run after the pivot is done, when it may neither
    /// fail nor be undone.
    NotBeforePivot(StepId),
    /// A retriable step does not follow the pivot. It could run before the pivot is done, and could not be undone if
    /// the pivot is refused.
    NotAfterPivot(StepId),
    /// A step has 0 attempts to do it, or 0 to undo it.
    NoAttempts(StepId),
}

impl fmt::Display for DefinitionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("the saga has no steps: add at least one"),
            Self::TooManySteps => write!(f, "the saga has more than {MAX_STEPS} steps"),
            Self::UnknownDependency { step, on } => {
                write!(f, "{step} depends on {on}, which does not exist")
            }
            Self::Cycle(step) => write!(f, "{step} depends on itself, directly or through other steps"),
            Self::TwoPivots(first, second) => write!(f, "{first} and {second} are both pivots: keep one"),
            Self::NotBeforePivot(step) => {
                write!(f, "{step} is compensatable and must come before the pivot")
            }
            Self::NotAfterPivot(step) => write!(f, "{step} is retriable and must come after the pivot"),
            Self::NoAttempts(step) => {
                write!(f, "{step} has 0 attempts: set max_attempts and max_undo_attempts to at least 1")
            }
        }
    }
}

impl core::error::Error for DefinitionError {}
