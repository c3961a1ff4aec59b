//! A world as a [`stateright`] model.
//!
//! To compile stateright only once for all protocols, the model accesses worlds of any protocol through
//! [`AnyRules`].

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use stateright::{Model, Property};

use super::counts::Counts;
use super::guard::{SymmetryGuard, verified_in_advance};
use crate::basics::Kind;
use crate::erased::{AnyRules, AnyWorld, Move};
use crate::per_thread::PerThread;
use crate::scope_summary::ScopeSummary;
use crate::spec::Spec;
use crate::world::{Rules, Withheld};

/// The name of a catch-all stateright property. It fails if any safety property is violated that is not
/// registered with stateright under its own name.
pub(super) const SAFE: &str = "safe";

/// A world of any protocol. Worlds with equal fingerprints count as equal.
#[derive(Clone)]
pub struct FoundWorld {
    pub(super) fingerprint: u64,
    /// The length of the path by which the world was found.
    depth: u32,
    pub(super) world: Arc<AnyWorld>,
}

impl FoundWorld {
    fn new(world: AnyWorld, depth: u32) -> Self {
        Self { fingerprint: world.fingerprint(), depth, world: Arc::new(world) }
    }
}

impl PartialEq for FoundWorld {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
    }
}

impl Hash for FoundWorld {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.fingerprint);
    }
}

impl fmt::Debug for FoundWorld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.world.fmt(f)
    }
}

/// One of the successors of a world.
#[derive(Clone)]
pub struct AnySuccessor {
    /// Its index among the successors.
    pub(super) index: u32,
    /// The rules and the predecessor world. `Debug` uses them to recompute the action, so that we need not
    /// store it.
    origin: Arc<(Arc<dyn AnyRules>, FoundWorld)>,
    next: FoundWorld,
}

impl PartialEq for AnySuccessor {
    fn eq(&self, other: &Self) -> bool {
        (self.index, &self.next) == (other.index, &other.next)
    }
}

/// Prints the action in the same words as a trace, because stateright shows the actions of a path with
/// `Debug`.
impl fmt::Debug for AnySuccessor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (rules, before) = &*self.origin;
        let moves = rules.moves(&before.world);
        let Some(Move { lost, action, times }) = moves.get(self.index as usize) else { return Ok(()) };
        f.write_str(&rules.action_text(&before.world, action))?;
        if *times > 1 {
            write!(f, ", {times} times")?;
        }
        if !lost.is_empty() {
            let fate = if rules.is_lossless() { "delay" } else { "loss" };
            write!(f, ", after the {fate} of {lost:?}")?;
        }
        Ok(())
    }
}

/// State shared with a stateright run that this crate started, so that we can count its progress and stop it.
/// A model that a user runs directly has no `Watch`.
#[derive(Default)]
pub(super) struct Watch {
    /// While this is set, the model offers no actions, so the search runs dry. Stateright has no other way to
    /// stop a single-threaded run.
    pub(super) stop: AtomicBool,
    /// Whether a violation has been reported to stateright. We report only the first, because stateright
    /// keeps going for a while and would overwrite its path with a later one.
    violation_found: AtomicBool,
    pub(super) counts: Counts,
    guard: Option<Arc<SymmetryGuard>>,
    /// Set after the search. Stateright then reconstructs its paths, and `guard` must not withhold their actions.
    pub(super) is_finished: AtomicBool,
}

impl Watch {
    pub(super) fn guarded_by(guard: Option<Arc<SymmetryGuard>>) -> Self {
        Self { guard, ..Self::default() }
    }

    /// Whether the search may expand `world`. Stops it if the guard finds a difference.
    fn admits(&self, world: &AnyWorld) -> bool {
        let guard = self.guard.as_ref().filter(|_| !self.is_finished.load(Ordering::Relaxed));
        if guard.is_some_and(|guard| !guard.admits(world)) {
            self.stop.store(true, Ordering::Relaxed);
        }
        !self.stop.load(Ordering::Relaxed)
    }
}

/// The scope summary of a model that the user runs directly. We don't learn when that run ends, so we print each
/// finding when it first occurs.
#[derive(Default)]
struct Findings {
    printed: Mutex<ScopeSummary>,
    seen: PerThread<Seen>,
}

/// What one worker has found.
#[derive(Default)]
struct Seen {
    withheld: Withheld,
    /// The number of bounds in `withheld`, and whether messages had merged, when this worker last printed.
    printed: Option<(usize, bool)>,
}

/// The rules of a world as a [`stateright::Model`].
///
/// ```
/// # use quorate_check::{explore::StaterightModel, spec::Spec, world::{Limits, Rules}};
/// use quorate_check::stateright::{Checker, Model};
///
/// # fn test(spec: impl Spec) {
/// let model = StaterightModel::new(Rules::new(spec, Limits::faults(3, 1, 1))).with_named_properties();
/// model.checker().spawn_bfs().join().assert_properties();
/// # }
/// ```
///
/// Bound the search by the limits of the rules: `assert_properties` accepts a run that stateright's own timeout or
/// depth limit cut short. Under symmetry, nodes may change their names from one action of a path to the next.
///
/// The model prints the claims that it checks or skips, and each bound when it first withholds an action.
#[derive(Clone)]
pub struct StaterightModel {
    rules: Arc<dyn AnyRules>,
    /// The properties that are registered with stateright under their own names: at most the first 128. All
    /// others are folded into `SAFE`. With a `watch`, so are the invariants among these.
    named: Vec<(&'static str, Kind)>,
    /// If set, only violations of this property count.
    target: Option<&'static str>,
    watch: Option<Arc<Watch>>,
    findings: Arc<Findings>,
    /// The shortest violation so far of `"safe"` (at index 0), and then of each property in `named`.
    shortest: Vec<Shortest>,
}

/// The length of the shortest path to a violation that the current run has reported for one property.
///
/// As long as some other property has no discovery, stateright keeps searching and overwrites a discovery
/// with each later one. To keep the shortest path, we hide longer ones from it.
struct Shortest(AtomicU32);

impl Shortest {
    const fn none() -> Self {
        Self(AtomicU32::new(u32::MAX))
    }

    /// Records a violation at `depth`, and returns whether it is at least as short as all earlier ones.
    fn admits(&self, depth: u32) -> bool {
        depth <= self.0.fetch_min(depth, Ordering::Relaxed)
    }
}

/// A cloned model is used for a new run, so it starts with no violation recorded.
impl Clone for Shortest {
    fn clone(&self) -> Self {
        Self::none()
    }
}

/// The condition of a stateright property. It must be a plain function pointer and cannot capture the
/// property's index, so `CONDITIONS` has one instance of `condition` for each index.
type Condition = fn(&StaterightModel, &FoundWorld) -> bool;

macro_rules! conditions {
    ($($row:literal)*) => { [$(conditions!($row: 0 1 2 3 4 5 6 7)),*] };
    ($row:literal: $($column:literal)*) => { [$(condition::<$row, $column>),*] };
}

const CONDITIONS: [[Condition; 8]; 16] = conditions!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15);

fn condition<const ROW: usize, const COLUMN: usize>(model: &StaterightModel, world: &FoundWorld) -> bool {
    model.holds(ROW * 8 + COLUMN, world)
}

impl StaterightModel {
    /// A model that is explored up to the first violation. Its one property, `"safe"`, stands for all safety
    /// properties of the rules.
    ///
    /// If the spec [claims symmetry](crate::spec::Spec::is_symmetric), this function explores the world once to
    /// verify that claim. The model does not use symmetry if the claim is false, or if the world has over 100,000 states.
    /// A [`WorldCheck`](super::WorldCheck) [on stateright](crate::check::Check::on_stateright) has no such limit.
    #[must_use]
    pub fn new<S: Spec>(rules: Rules<S>) -> Self {
        Self::of(verified_in_advance(Arc::new(rules)))
    }

    /// Makes each property of the rules a property of stateright under its own name, `sometimes` properties included.
    /// `"safe"` then stands for safety properties that the spec does not list, or lists after the first 128.
    /// If the name of a `sometimes` property is taken, stateright knows it as `NAME (2)`, `NAME (3)` and so on.
    ///
    /// A state that violates a property has no successors, but stateright explores all other states unless its
    /// checker is set to `finish_when(HasDiscoveries::AnyFailures)`.
    ///
    /// # Panics
    /// If a `sometimes` property is listed after the first 128: stateright could not track it.
    #[must_use]
    pub fn with_named_properties(self) -> Self {
        let most = CONDITIONS.as_flattened().len();
        if let Some((name, _)) = self.rules.properties().skip(most).find(|(_, kind)| *kind == Kind::Sometimes)
        {
            panic!(
                "stateright tracks {most} properties, and \"{name}\" is not among them: list each `sometimes` before the others"
            );
        }
        let named = with_distinct_names(self.rules.properties().take(most).collect());
        Self { shortest: vec![Shortest::none(); named.len() + 1], named, ..self }
    }

    pub(super) fn of(rules: Arc<dyn AnyRules>) -> Self {
        Self {
            rules,
            named: Vec::new(),
            target: None,
            watch: None,
            findings: Arc::default(),
            shortest: vec![Shortest::none()],
        }
    }

    pub(super) fn targeting(self, property: &'static str) -> Self {
        Self { target: Some(property), ..self }
    }

    pub(super) fn watched(self, watch: &Arc<Watch>) -> Self {
        Self { watch: Some(Arc::clone(watch)), ..self }
    }

    /// The name under which stateright knows the property at this index, if it is a `sometimes` property.
    pub(super) fn sometimes_name(&self, index: usize) -> Option<&'static str> {
        self.named.get(index).filter(|(_, kind)| *kind == Kind::Sometimes).map(|(name, _)| *name)
    }

    /// Generates the successors in a run that the user has started, and prints any new finding.
    fn expand_unwatched(&self, world: &AnyWorld, successors: &mut Vec<AnyWorld>) {
        let mut seen = self.findings.seen.local();
        self.rules.successors(world, successors, &mut seen.withheld);
        let findings = Some((seen.withheld.len(), self.rules.merge_note().is_some()));
        if std::mem::replace(&mut seen.printed, findings) != findings {
            self.print_findings(&seen.withheld);
        }
    }

    fn print_findings(&self, withheld: &Withheld) {
        let checked: &[Kind] =
            if self.named.is_empty() { &[Kind::Always] } else { &[Kind::Always, Kind::Sometimes] };
        let mut printed = self.findings.printed.lock().unwrap_or_else(PoisonError::into_inner);
        let summary = ScopeSummary::of_rules(&*self.rules, checked, withheld);
        summary.print_new(&mut printed, &|| "the scope of a `StaterightModel`".to_owned());
    }

    #[inline(never)]
    fn holds(&self, index: usize, world: &FoundWorld) -> bool {
        if self.named[index].1 == Kind::Sometimes {
            return self.rules.predicate(index, &world.world) == Some(true);
        }
        !(self.rules.violates(index, &world.world) && self.note_violation(&self.shortest[index + 1], world))
    }

    /// Whether `world` violates a property that stateright does not know by name.
    fn violates_unnamed(&self, world: &AnyWorld) -> bool {
        // `Spec::observe` can return a property name that `Spec::properties` does not list, so check that
        // too.
        let is_unnamed = |name| !self.named.contains(&(name, Kind::Always));
        let mut others = (self.named.len()..).take_while(|index| self.rules.property(*index).is_some());
        world.violated_property().is_some_and(is_unnamed)
            || others.any(|index| self.rules.violates(index, world))
    }

    fn is_safe(&self, world: &FoundWorld) -> bool {
        let violated = match self.target {
            Some(property) => self.rules.violates_named(property, &world.world),
            None if self.watch.is_some() => self.rules.violated(&world.world).is_some(),
            None => self.violates_unnamed(&world.world),
        };
        !(violated && self.note_violation(&self.shortest[0], world))
    }

    /// Called for a violating `world`. Returns whether to report it to stateright. If this crate started the
    /// run, we report only the first violation and stop the run. Otherwise we report it unless a shorter one
    /// is known.
    fn note_violation(&self, shortest: &Shortest, world: &FoundWorld) -> bool {
        let Some(watch) = &self.watch else { return shortest.admits(world.depth) };
        watch.stop.store(true, Ordering::Relaxed);
        !watch.violation_found.swap(true, Ordering::Relaxed)
    }
}

/// Renames each `sometimes` property whose name is taken. Stateright keeps one discovery for each name, so it would
/// mistake the example of such a property for the example or the violation of the other one.
fn with_distinct_names(mut named: Vec<(&'static str, Kind)>) -> Vec<(&'static str, Kind)> {
    let invariants = named.iter().filter(|(_, kind)| *kind != Kind::Sometimes).map(|(name, _)| *name);
    let mut taken: BTreeSet<_> = invariants.chain([SAFE]).collect();
    for (name, _) in named.iter_mut().filter(|(_, kind)| *kind == Kind::Sometimes) {
        let own = *name;
        let mut number = 1;
        while !taken.insert(*name) {
            number += 1;
            // Stateright needs a `&'static str`, so we leak a few bytes.
            *name = format!("{own} ({number})").leak();
        }
    }
    named
}

impl Model for StaterightModel {
    type State = FoundWorld;
    type Action = AnySuccessor;

    fn init_states(&self) -> Vec<FoundWorld> {
        // Forget the violations seen so far. Stateright calls this method at the start of each run, and also
        // when it replays a path to verify it. In both cases a violation must not be hidden because of an
        // earlier, shorter one.
        for shortest in &self.shortest {
            shortest.0.store(u32::MAX, Ordering::Relaxed);
        }
        // After symmetry reduction, several initial states can be the same world. Remove the duplicates.
        let mut seen = BTreeSet::new();
        let worlds = self.rules.initial_worlds().into_iter().map(|world| FoundWorld::new(world, 0));
        worlds.filter(|world| seen.insert(world.fingerprint)).collect()
    }

    fn actions(&self, world: &FoundWorld, moves: &mut Vec<AnySuccessor>) {
        let mut successors = Vec::new();
        match &self.watch {
            Some(watch) if !watch.admits(&world.world) => return,
            Some(watch) => {
                let mut count = watch.counts.local();
                count.count_expanded(world.depth);
                self.rules.successors(&world.world, &mut successors, &mut count.withheld);
            }
            None if !self.named.is_empty() && self.rules.violated(&world.world).is_some() => return,
            None => self.expand_unwatched(&world.world, &mut successors),
        }
        let origin = Arc::new((Arc::clone(&self.rules), world.clone()));
        let successor = |(index, next)| {
            let next = FoundWorld::new(next, world.depth.saturating_add(1));
            AnySuccessor { index, origin: Arc::clone(&origin), next }
        };
        moves.extend((0..).zip(successors).map(successor));
    }

    fn next_state(&self, _world: &FoundWorld, action: AnySuccessor) -> Option<FoundWorld> {
        Some(action.next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        // A run with a `watch` is part of one of our checks, which prints its own summary.
        if self.watch.is_none() {
            self.print_findings(&Withheld::new());
        }
        let named = self.named.iter().zip(CONDITIONS.as_flattened());
        let named = named.filter_map(|((name, kind), condition)| match kind {
            Kind::Sometimes => Some(Property::sometimes(name, *condition)),
            // Stateright looks up each name in each state, which takes time. Our own checks learn the name of
            // a violated property from a replay, so `SAFE` is enough for them.
            _ if self.watch.is_some() => None,
            Kind::Always | Kind::Eventually => Some(Property::always(name, *condition)),
        });
        named.chain([Property::always(SAFE, Self::is_safe)]).collect()
    }
}
