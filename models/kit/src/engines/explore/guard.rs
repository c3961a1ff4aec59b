//! Verifies a spec's claim of symmetry while a search relies on it.
//!
//! Symmetry reduction is sound if renaming the nodes of a world also renames its successors, and changes no
//! property. Testing that in every state would cost more than the reduction saves. But a step depends only on
//! its node, its input and the history, and a search takes the same few steps in very many states. So we
//! compare a world with its renamed *twins* only if it has a step that we have not seen before.
//!
//! A difference does not show that the spec is wrong. For example, a machine may keep its peers in a `Vec`,
//! whose order a renaming changes. So a difference never fails a check. The search is repeated without the
//! reduction instead.
//!
//! Predicates, `Spec::requests` and `Spec::check_transition` read the whole world, so comparing them in these
//! states is only a sample.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use quorate::id::{NodeId, Permutation};

use crate::basics::Kind;
use crate::erased::{AnyRules, AnyTrace, AnyWorld};
use crate::gaps::REPEATABLE;
use crate::hash::Set;
use crate::panics::{catch_panic, take_property_panic};
use crate::per_thread::PerThread;
use crate::report::{PropertyReport, Report, Violation};
use crate::spec::Waiver;
use crate::symmetry::Renaming;
use crate::world::{Action, COMMON_PROPERTIES, SEARCH_LIMITS, UNRENAMED_ORIGINS, Withheld, node_index};

/// A worker forgets the steps that it has seen when there are this many. `SymmetryGuard::known` still has them.
const RECENT_STEPS_MAX: usize = 1 << 16;
/// [`verified_in_advance`] gives up after this many states, because the world may be infinite.
const STATES_IN_ADVANCE_MAX: usize = 100_000;

pub(super) struct SymmetryGuard {
    /// A copy of the rules of the search. The steps of twins must not count towards its coverage or its gaps.
    rules: Box<dyn AnyRules>,
    renamings: Vec<Renaming>,
    /// The keys of all steps that some worker has compared, or is comparing.
    known: Mutex<Set<u64>>,
    /// A part of `known` for each worker, so that most states need no shared lock.
    recent: PerThread<Set<u64>>,
    difference: OnceLock<String>,
}

impl SymmetryGuard {
    /// The guard for a search under `rules`. `None` if they use no symmetry, or the spec waives the guard.
    pub(super) fn of(rules: &dyn AnyRules) -> Option<Self> {
        let renamings = rules.renamings();
        if !renamings.is_empty() && rules.waives(Waiver::TrustedSymmetry) {
            rules.note("the claim of symmetry was trusted: see `Waiver::TrustedSymmetry`".to_owned());
            return None;
        }
        (!renamings.is_empty()).then(|| Self {
            rules: rules.with_empty_caches(),
            renamings,
            known: Mutex::default(),
            recent: PerThread::default(),
            difference: OnceLock::new(),
        })
    }

    /// Compares the new steps of `world` under renaming. Returns whether the search may keep the reduction.
    pub(super) fn admits(&self, world: &AnyWorld) -> bool {
        let nodes = self.nodes_with_new_steps(world);
        if !nodes.is_empty() {
            self.compare(world, &nodes);
        }
        self.difference.get().is_none()
    }

    /// Tests that the violation which the reduced search has found also exists without the reduction.
    pub(super) fn confirm(&self, violation: &Violation) {
        // These violations are about the search itself, and no replay shows them.
        let needs_trace = violation.property != REPEATABLE && !SEARCH_LIMITS.contains(&violation.property);
        if needs_trace && catch_panic(|| self.is_real(violation)) != Some(true) {
            self.record(format!("a trace to \"{}\" did not replay without it", violation.property));
        }
    }

    /// Drops the reduction if the complete `report` would fail for a state that the search did not reach. The
    /// property may single out a node, and hold only under names that the search has skipped.
    ///
    /// An unmet premise counts only if the world `is_alone`, because another world may meet it. A spec with
    /// `Waiver::UnmetPremises` is never searched again for either reason.
    pub(super) fn confirm_misses(&self, report: &Report, is_alone: bool) {
        if !report.complete || self.rules.waives(Waiver::UnmetPremises) {
            return;
        }
        let is_missed = |property: &&PropertyReport| match property.kind {
            // A report also lists some gaps as `Sometimes` (see `gaps.rs`), and names don't matter to those.
            Kind::Sometimes => {
                !property.holds && self.rules.properties().any(|(name, _)| name == property.name)
            }
            Kind::Always | Kind::Eventually => {
                is_alone && property.premise_met == Some(false) && !COMMON_PROPERTIES.contains(&property.name)
            }
        };
        if let Some(missed) = report.properties.iter().find(is_missed) {
            self.record(format!("a search with it did not reach \"{}\"", missed.name));
        }
    }

    /// Why the reduction must be dropped, as a line of the scope summary.
    pub(super) fn objection(&self) -> Option<String> {
        self.difference.get().map(|difference| format!("symmetry was not used, because {difference}"))
    }

    /// What the guard has left unverified, as a line of the scope summary of a search that kept the reduction.
    pub(super) fn caveat(&self) -> String {
        let sampled = if self.rules.compares_only_swaps() {
            "properties and, with this many nodes, steps"
        } else {
            "properties"
        };
        format!("{sampled} were only sampled for symmetry")
    }

    fn record(&self, difference: String) {
        // A predicate may have panicked in a twin. Forget that, or a later failure would show it as its cause.
        take_property_panic();
        self.difference.get_or_init(|| difference);
    }

    fn nodes_with_new_steps(&self, world: &AnyWorld) -> Vec<NodeId> {
        let mut recent = self.recent.local();
        if recent.len() >= RECENT_STEPS_MAX {
            recent.clear();
        }
        let mut nodes = Vec::new();
        self.rules.for_each_step_key(world, &mut |node, key| {
            let is_new =
                recent.insert(key) && self.known.lock().unwrap_or_else(PoisonError::into_inner).insert(key);
            if is_new && !nodes.contains(&node) {
                nodes.push(node);
            }
        });
        nodes
    }

    fn compare(&self, world: &AnyWorld, nodes: &[NodeId]) {
        // A twin may be a world that cannot occur, so the spec's code may panic in it.
        match catch_panic(|| self.difference_from_twins(world, nodes)) {
            Some(None) => {}
            Some(Some(difference)) => self.record(difference),
            None => self.record("the spec panics in a world with renamed nodes".to_owned()),
        }
    }

    fn difference_from_twins(&self, world: &AnyWorld, nodes: &[NodeId]) -> Option<String> {
        let rules = &*self.rules;
        let outcomes = rules.outcomes(world, nodes);
        let values: Vec<_> = (0..rules.properties().count()).map(|at| rules.predicate(at, world)).collect();
        self.renamings.iter().find_map(|renaming| {
            let twin = rules.renamed(world, renaming);
            let mut properties = rules.properties().enumerate();
            if let Some((_, (name, _))) =
                properties.find(|(at, _)| rules.predicate(*at, &twin) != values[*at])
            {
                return Some(format!("renaming the nodes to {renaming:?} changes the property \"{name}\""));
            }
            let twin_nodes: Vec<_> =
                nodes.iter().map(|id| NodeId(renaming[node_index(*id)].into())).collect();
            self.mark_known(&twin, &twin_nodes);
            // Compare sets of results and not single actions. A choice among peers, for example, may need
            // another number to pick the same peer.
            let expected: BTreeSet<_> =
                outcomes.iter().map(|next| rules.renamed(next, renaming).fingerprint()).collect();
            let found: BTreeSet<_> =
                rules.outcomes(&twin, &twin_nodes).iter().map(|next| next.fingerprint()).collect();
            (found != expected)
                .then(|| format!("renaming the nodes to {renaming:?} changes a step or a request"))
        })
    }

    /// Marks the steps of these `nodes` of a twin as known. They are the steps that we are comparing under other
    /// names, so the search need not compare them again when it meets them.
    fn mark_known(&self, twin: &AnyWorld, nodes: &[NodeId]) {
        self.rules.for_each_step_key(twin, &mut |node, key| {
            if nodes.contains(&node) {
                self.known.lock().unwrap_or_else(PoisonError::into_inner).insert(key);
            }
        });
    }

    /// Whether the trace of `violation` is a run of the spec. The search may have renamed the nodes of its
    /// initial world, so we accept the trace under any names that a real initial world has.
    fn is_real(&self, violation: &Violation) -> bool {
        let Some(Ok(recorded)) = violation.file.as_ref().map(|file| self.rules.read(file)) else {
            return false;
        };
        let Some(start) = self.rules.initial_world(recorded.trace.origin) else { return false };
        let whole = self.rules.without_symmetry();
        let real_starts = whole.initial_worlds();
        let same_names: Renaming = (0..=u8::MAX).take(start.node_count()).collect();
        let violates =
            |start, renaming| violates(&*whole, start, &recorded.trace, renaming, violation.property);
        self.rules
            .last_world(&recorded.trace)
            .is_some_and(|end| whole.violates_named(violation.property, &end))
            && [&same_names].into_iter().chain(&self.renamings).any(|renaming| {
                let wanted = self.rules.renamed(&start, renaming).fingerprint();
                let real = real_starts.iter().find(|world| world.fingerprint() == wanted);
                real.is_some_and(|start| violates(start, renaming))
            })
    }
}

/// Whether `rules` offer each action of the renamed `trace` in turn, and its end violates `property`.
fn violates(
    rules: &dyn AnyRules,
    start: &AnyWorld,
    trace: &AnyTrace,
    renaming: &Renaming,
    property: &str,
) -> bool {
    let end = trace.actions.iter().try_fold(start.clone(), |world, action| {
        let action = rules.renamed_action(action, &Permutation::new(renaming));
        // A search with late losses also drops messages on a network that never offers a loss.
        if matches!(action, Action::Drop(_)) {
            return rules.apply_keeping_names(&world, &action).ok();
        }
        let steps = rules.steps(&world, &mut Withheld::new(), &mut Withheld::new());
        steps.into_iter().find(|step| step.action == action).map(|step| step.next)
    });
    end.is_some_and(|end| rules.violates_named(property, &end))
}

/// Adapts the trace file of a search under `whole`, which has dropped the symmetry of `reduced`.
///
/// A replay uses the spec's usual rules, whose initial worlds are renamed and therefore numbered differently.
pub(super) fn adapt_origin(violation: &mut Violation, reduced: &dyn AnyRules, whole: &dyn AnyRules) {
    let Some(Ok(mut recorded)) = violation.file.as_ref().map(|file| whole.read(file)) else { return };
    let start = |rules: &dyn AnyRules| rules.initial_world(recorded.trace.origin).map(|it| it.fingerprint());
    if start(reduced) != start(whole) {
        recorded.trace.origin += UNRENAMED_ORIGINS;
        violation.file = whole.write(&recorded).ok();
    }
}

/// For a search that we cannot restart, because the user runs it. Explores the world with a guard first, and
/// returns the rules with symmetry only if that finds no difference.
pub(super) fn verified_in_advance(rules: Arc<dyn AnyRules>) -> Arc<dyn AnyRules> {
    let Some(guard) = SymmetryGuard::of(&*rules) else { return rules };
    let explorer = rules.with_empty_caches();
    let mut seen = Set::default();
    let mut queue = VecDeque::new();
    let mut found = explorer.initial_worlds();
    while guard.difference.get().is_none() {
        queue.extend(found.drain(..).filter(|world| seen.insert(world.fingerprint())));
        let Some(world) = queue.pop_front() else { break };
        if seen.len() > STATES_IN_ADVANCE_MAX {
            guard
                .record(format!("a `StaterightModel` verifies it in at most {STATES_IN_ADVANCE_MAX} states"));
        } else if explorer.violated(&world).is_some() {
            // The property may depend on the names of the nodes, so always compare it where it is violated.
            guard.compare(&world, &[]);
        } else if guard.admits(&world) {
            explorer.successors(&world, &mut found, &mut Withheld::new());
        }
    }
    let Some(objection) = guard.objection() else {
        rules.note(guard.caveat());
        return rules;
    };
    let whole = rules.without_symmetry();
    whole.note(objection);
    whole.into()
}
