//! The world that the checker explores: nodes with their ledgers and disks, a network, and injected faults.
//!
//! A `World` is one state of the whole system, and an `Action` leads from one world to the next. `Rules`
//! decides which actions are possible and applies them. The rest of the checker uses these terms:
//! - A *budget* is the number of faults or requests of one kind that `Limits` allows on a path.
//! - An action is *withheld* if it is possible but is not explored, because it would exceed a bound.
//! - A *script* lists the results of the calls to `cx.choose` that one step makes.
//! - A *fingerprint* is a 64-bit hash that stands in for a value, for example in the set of visited states.
//! - A *walk* is a single random path through the states, as opposed to an exhaustive *search*.

mod action;
mod apply;
mod breach;
mod choices;
mod enabled;
mod interner;
mod interruptions;
mod limits;
mod mistake;
mod notes;
mod outline;
mod preview;
mod runner;
mod start;
mod successors;
mod transition;

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use quorate::id::NodeId;
use smallvec::SmallVec;

use crate::basics::{Kind, Reductions};
use crate::coverage::{Coverage, StepFacts};
use crate::ghost_state::GhostState;
use crate::network::Network;
use crate::node::{Frozen, RECORDS_APPLY, RECOVERY_RESTORES_STATE};
use crate::panics::catch_property_panic;
use crate::per_thread::PerThread;
use crate::spec::{Claim, Event, MessageOf, Premise, Property, Spec, Waiver};
use crate::symmetry::RenameCache;

pub use action::{Action, ActionOf, CrashPoint, Script};
pub(crate) use apply::NETWORK_IS_BOUNDED;
use breach::Reason;
pub(crate) use breach::{Breach, MESSAGES_DECODE};
pub(crate) use choices::{
    CHOICES_ARE_FEW, SEARCH_LIMITS, STARTS_ARE_FEW, TOO_WIDE, WALK_SCRIPTS_MAX, draws_from,
};
pub use enabled::Withheld;
pub(crate) use enabled::count_withheld;
use interner::Interner;
pub(crate) use interner::{HISTORIES_HASH, INPUTS_HASH, NODES_HASH};
pub(crate) use limits::bounds;
pub use limits::{Limits, Spent};
pub use mistake::{FoundState, Mistake, disk_of};
use notes::Notes;
pub(crate) use outline::Outline;
pub(crate) use preview::IsKnown;
pub(crate) use start::UNRENAMED_ORIGINS;
pub use successors::{Lost, Successor};
use transition::StepCache;
pub(crate) use transition::Transition;

/// How many nodes are stored without allocation.
const INLINE_NODES: usize = 5;

/// See `Rules::thorough_steps`.
const THOROUGH_STEPS: usize = 4096;

/// The property that no step panics.
pub const STEPS_NEVER_PANIC: &str = "no step panics";
/// The property that [`Spec::observe`] does not panic. Reports list it only when it is violated.
const OBSERVERS_NEVER_PANIC: &str = "no observer or invariant panics";
/// The property that only machines that declare it make choices.
pub const CHOICES_DECLARED: &str = "steps make no undeclared choices";
/// The properties that are checked in every world, whatever the protocol.
pub const COMMON_PROPERTIES: [&str; 4] =
    [STEPS_NEVER_PANIC, CHOICES_DECLARED, RECOVERY_RESTORES_STATE, RECORDS_APPLY];

/// [`COMMON_PROPERTIES`] as `Property` values. Each gets a premise, which matches the events that really
/// exercise it, so that a report can tell whether it held vacuously.
fn common_properties<S: Spec>() -> Vec<Property<S>> {
    let premises: [Premise<S>; 4] = [
        |_, _| true,
        |_, _| true,
        |seen, _| matches!(seen.event, Event::Recovered) && !seen.node_after.disk().is_empty(),
        |seen, _| !seen.durable.is_empty(),
    ];
    COMMON_PROPERTIES
        .iter()
        .zip(premises)
        .map(|(name, premise)| Property::observed(name).with_premise(premise))
        .collect()
}

/// A state of the whole system: everything that the next action and the properties depend on, and nothing else.
#[doc(alias = "state space")]
#[doc(alias = "model checking")]
pub struct World<S: Spec> {
    pub(crate) nodes: SmallVec<Arc<Frozen<S>>, INLINE_NODES>,
    pub(crate) network: Network<MessageOf<S>>,
    pub(crate) spent: Spent,
    /// Set only in random walks and in replays of their traces. Unlike `spent`, it also counts the requests
    /// and faults that have no limit. Comparisons and hashes ignore it. It is boxed to keep `World` small in
    /// searches, where it is `None`.
    pub(crate) counted: Option<Box<Spent>>,
    pub(crate) ghost_state: Arc<GhostState<S::History>>,
    pub(crate) violated_property: Option<&'static str>,
    /// The explanation of `violated_property`, if that is one of `COMMON_PROPERTIES`. Comparisons and hashes
    /// ignore it.
    pub(crate) reason: Option<Arc<Reason>>,
    /// The node, if any, whose last step sent nothing and is still waiting for an fsync. The search lets no
    /// other node act meanwhile (see "Atomic flushes" in `successors.rs`).
    pub(crate) silent_node: Option<NodeId>,
}

impl<S: Spec> World<S> {
    /// The nodes. `NodeId(i)` is at index `i`.
    #[must_use]
    pub fn nodes(&self) -> &[Arc<Frozen<S>>] {
        &self.nodes
    }

    /// The node with this id.
    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&Frozen<S>> {
        self.nodes.get(node_index(id)).map(|node| &**node)
    }

    /// The machines, in the order of their names.
    pub fn machines(&self) -> impl ExactSizeIterator<Item = &S::Machine> {
        self.nodes.iter().map(|node| &node.machine)
    }

    /// The messages in flight.
    #[must_use]
    pub const fn network(&self) -> &Network<MessageOf<S>> {
        &self.network
    }

    /// How much of each budget was spent.
    #[must_use]
    pub const fn spent(&self) -> &Spent {
        match &self.counted {
            Some(counted) => counted,
            None => &self.spent,
        }
    }

    /// Makes this world count all further requests and faults, including those without a limit (see
    /// `counted`).
    pub(crate) fn counting(self) -> Self {
        Self { counted: Some(Box::new(*self.spent())), ..self }
    }

    /// The ghost state of the properties.
    #[must_use]
    pub fn history(&self) -> &S::History {
        &self.ghost_state
    }

    /// The property that was violated by an event on the path to this world.
    #[must_use]
    pub const fn violated_property(&self) -> Option<&'static str> {
        self.violated_property
    }

    /// The details of the violation, such as a panic message or a recovery error, if there are any.
    pub(crate) fn violation_reason(&self) -> Option<&str> {
        self.reason.as_ref().map(|reason| reason.0.as_str())
    }

    /// Records a violation, unless there is an earlier one.
    fn note_breach(&mut self, breach: &Breach) {
        if self.violated_property.is_none() {
            self.violated_property = Some(breach.property);
            self.reason.clone_from(&breach.reason);
        }
    }

    /// The number of messages in flight, including those that a ledger still holds back.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.network.len() + self.nodes.iter().map(|node| node.held_sends()).sum::<usize>()
    }

    /// The 64-bit fingerprint of the whole world.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        self.with_outline(|outline| outline.fingerprint())
    }

    /// The 64-bit fingerprint without the numbers of faults spent.
    #[must_use]
    pub fn fingerprint_without_faults(&self) -> u64 {
        self.with_outline(|outline| outline.fingerprint_without_faults())
    }

    /// The ids of all nodes.
    pub fn ids(&self) -> impl ExactSizeIterator<Item = NodeId> + use<S> {
        (0..u32::try_from(self.nodes.len()).unwrap_or(u32::MAX)).map(|id| NodeId(u64::from(id)))
    }
}

/// The position of node `id` in `World::nodes`.
pub(crate) fn node_index(id: NodeId) -> usize {
    usize::try_from(id.0).unwrap_or(usize::MAX)
}

impl<S: Spec> Clone for World<S> {
    fn clone(&self) -> Self {
        Self {
            nodes: self.nodes.clone(),
            network: self.network.clone(),
            spent: self.spent,
            counted: self.counted.clone(),
            ghost_state: Arc::clone(&self.ghost_state),
            violated_property: self.violated_property,
            reason: self.reason.clone(),
            silent_node: self.silent_node,
        }
    }
}

impl<S: Spec> PartialEq for World<S> {
    fn eq(&self, other: &Self) -> bool {
        self.nodes == other.nodes
            && self.network == other.network
            && self.spent == other.spent
            && self.ghost_state == other.ghost_state
            && self.violated_property == other.violated_property
            && self.silent_node == other.silent_node
    }
}

impl<S: Spec> Eq for World<S> {}

impl<S: Spec> Hash for World<S> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.with_outline(|outline| outline.hash(state));
    }
}

impl<S: Spec> fmt::Debug for World<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = f.debug_struct("World");
        for (id, node) in self.ids().zip(&self.nodes) {
            out.field(&id.to_string(), &**node);
        }
        out.field("network", &self.network.iter().collect::<Vec<_>>());
        out.field("spent", &self.spent).field("history", &self.ghost_state);
        out.field("broken", &self.violated_property).finish()
    }
}

/// Why an action was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refused {
    /// The bound with this name withholds the action.
    Bound(&'static str),
    /// The action is impossible in this world: for example, the message is not in flight or the timer is not
    /// set.
    Impossible,
}

/// A protocol with limits: which actions are possible, what they result in, and which properties must hold.
pub struct Rules<S: Spec> {
    spec: S,
    limits: Limits,
    properties: Vec<Property<S>>,
    symmetric: bool,
    removes_without_effect: bool,
    late_losses: bool,
    atomic_flushes: bool,
    layers: bool,
    is_simulation: bool,
    /// Whether a message stays in flight beside an equal one. Otherwise the two merge.
    keeps_equal_messages: bool,
    /// Whether each step is run again, to test that it is deterministic.
    repeats_steps: bool,
    /// How many of the first distinct steps of each worker are run several times instead of twice.
    thorough_steps: usize,
    /// Whether messages carry the sender's `origin` and go through the receiver's `admit_message`. False if
    /// the spec has `Waiver::Admission`.
    has_admission: bool,
    /// Set to replay the trace of a random walk. Initial worlds then count all requests and faults, as the
    /// walk did, and not only those with a limit (see [`Spent`]).
    replays_walks: bool,
    /// Whether `successors` includes crashes and wrong starts. It is cleared to look for a trace without
    /// crashes. A crash limit of 0 would not do, because it would also apply to `Spec::prologue`, and
    /// so could change the initial worlds.
    explores_crashes: bool,
    /// Whether a crash can interrupt the `Start` step of a restart.
    interrupts_restarts: bool,
    pub(crate) rename_cache: PerThread<RenameCache>,
    step_cache: PerThread<StepCache>,
    pub(crate) notes: Notes,
}

impl<S: Spec> Rules<S> {
    /// The rules of `spec` within `limits`.
    #[must_use]
    pub fn new(spec: S, limits: Limits) -> Self {
        let mut properties = common_properties();
        properties.extend(spec.properties());
        // Symmetry reduction renames the nodes after sorting them by kind. If the kinds are not already in
        // ascending order, a node could get the id of a node of another kind, so we turn it off.
        let kinds = (0..spec.nodes()).map(|at| spec.kind(NodeId(at as u64)));
        let symmetric = spec.is_symmetric() && kinds.is_sorted();
        let layers = spec.faults_are_invisible();
        let is_ordered = spec.has_ordered_channels();
        // If the network can lose and duplicate any number of messages, a merged message can arrive as often as
        // both could. So merging hides nothing then, and keeps a world with retransmissions finite.
        let can_tell_copies = limits.duplicates.is_some() || !spec.loses_messages();
        let keeps_equal_messages = is_ordered || can_tell_copies && !spec.merges_equal_messages();
        // The argument for late losses (see `successors.rs`) needs a network in which no message blocks another.
        let late_losses = layers && !is_ordered;
        let repeats_steps = !spec.waivers().contains(&Waiver::Repetition);
        // A wrong start can roll back or erase a disk. The reductions `removes_without_effect` and
        // `atomic_flushes` rely on disks that keep their content, so both are off if wrong starts are allowed
        // (see "Wrong starts" in `successors.rs`).
        let disks_last = limits.wrong_starts_max() == 0;
        let has_admission = !spec.waivers().contains(&Waiver::Admission);
        let interrupts_restarts = !spec.waivers().contains(&Waiver::WholeStarts);
        Self {
            spec,
            limits,
            properties,
            symmetric,
            removes_without_effect: disks_last,
            late_losses,
            atomic_flushes: disks_last,
            layers,
            is_simulation: false,
            keeps_equal_messages,
            repeats_steps,
            thorough_steps: 0,
            has_admission,
            replays_walks: false,
            explores_crashes: true,
            interrupts_restarts,
            rename_cache: PerThread::default(),
            step_cache: PerThread::default(),
            notes: Notes::default(),
        }
    }

    /// Disables symmetry reduction: worlds that differ only by the names of their nodes count as different.
    #[must_use]
    pub fn without_symmetry(self) -> Self {
        Self { symmetric: false, ..self }
    }

    /// Keeps messages without effect in flight
    /// ([`Spec::is_without_effect`]).
    #[must_use]
    pub fn keeping_messages_without_effect(self) -> Self {
        Self { removes_without_effect: false, ..self }
    }

    /// Explores every message loss at every moment
    /// ([`Spec::faults_are_invisible`]).
    #[must_use]
    pub fn with_early_losses(self) -> Self {
        Self { late_losses: false, ..self }
    }

    /// Lets other nodes act while a silent node waits for its disk
    /// ([`Spec::flushes_atomically`]).
    #[must_use]
    pub fn without_atomic_flushes(self) -> Self {
        Self { atomic_flushes: false, ..self }
    }

    /// Visits a world again for every combination of spent budgets
    /// ([`Spec::faults_are_invisible`]).
    #[must_use]
    pub fn without_layers(self) -> Self {
        Self { layers: false, ..self }
    }

    /// Lets crashes interrupt restarts even if the spec has [`Waiver::WholeStarts`]. One small world can then check what the larger
    /// worlds of that spec leave out.
    #[must_use]
    pub fn with_interrupted_restarts(self) -> Self {
        Self { interrupts_restarts: true, ..self }
    }

    /// Whether the search may skip a world if it has already visited one that differs only in having spent
    /// fewer faults. See `explore/search.rs` for the layers that make this work.
    pub(crate) const fn uses_layers(&self) -> bool {
        self.layers
    }

    /// Disables all reductions that `reductions` does not enable.
    #[must_use]
    pub fn with_reductions(self, reductions: Reductions) -> Self {
        let rules = if reductions.symmetry { self } else { self.without_symmetry() };
        let rules =
            if reductions.messages_without_effect { rules } else { rules.keeping_messages_without_effect() };
        let rules = if reductions.late_losses { rules } else { rules.with_early_losses() };
        let rules = if reductions.atomic_flushes { rules } else { rules.without_atomic_flushes() };
        if reductions.layers { rules } else { rules.without_layers() }
    }

    /// Adapts the rules to one long simulated run. All reductions, canonical forms and caches are off, because
    /// no world occurs twice. Clocks may move by any number of nanoseconds.
    #[must_use]
    pub fn for_simulation(self) -> Self {
        Self {
            symmetric: false,
            removes_without_effect: false,
            late_losses: false,
            atomic_flushes: false,
            layers: false,
            is_simulation: true,
            repeats_steps: false,
            ..self
        }
    }

    /// Repeats the first steps several times, if steps are repeated at all. A search can afford that, because it
    /// computes each step once for many states.
    pub(crate) fn for_search(self) -> Self {
        Self { thorough_steps: THOROUGH_STEPS, ..self }
    }

    /// Repeats steps even if the spec has [`Waiver::Repetition`].
    pub(crate) fn repeating_steps(self) -> Self {
        Self { repeats_steps: true, ..self }
    }

    /// Whether a message stays in flight beside an equal one.
    pub(crate) const fn keeps_equal_messages(&self) -> bool {
        self.keeps_equal_messages
    }

    /// The protocol.
    #[must_use]
    pub const fn spec(&self) -> &S {
        &self.spec
    }

    /// The limits.
    #[must_use]
    pub const fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Whether worlds that differ only by the names of their nodes count as one.
    #[must_use]
    pub const fn is_symmetric(&self) -> bool {
        self.symmetric
    }

    /// All properties: the common ones, then the protocol's own.
    #[must_use]
    pub fn properties(&self) -> &[Property<S>] {
        &self.properties
    }

    pub(crate) fn waives(&self, waiver: Waiver) -> bool {
        self.spec.waivers().contains(&waiver)
    }

    /// A copy of these rules with empty caches, coverage counters and notes.
    pub(crate) fn with_empty_caches(&self) -> Self {
        let Self { spec, limits, properties, rename_cache, step_cache, notes, .. } =
            Self::new(self.spec.clone(), self.limits);
        Self { spec, limits, properties, rename_cache, step_cache, notes, thorough_steps: 0, ..*self }
    }

    /// A copy of these rules for replaying the trace of a random walk. It counts [`Spent`] as the walk did,
    /// including the requests and faults that have no limit.
    pub(crate) fn for_traces_of_walks(&self) -> Self {
        Self { replays_walks: true, ..self.with_empty_caches() }
    }

    /// A copy of these rules under which a search explores neither crashes nor wrong starts.
    pub(crate) fn without_crashes(&self) -> Self {
        Self { explores_crashes: false, ..self.with_empty_caches() }
    }

    /// What the steps computed so far have done (read the clock, made progress and so on), merged over all
    /// worker threads. `gaps.rs` uses it to find behaviour that the world leaves out.
    pub(crate) fn step_facts(&self) -> StepFacts {
        let mut facts = StepFacts { is_impure: self.notes.is_impure(), ..StepFacts::default() };
        self.step_cache.all().for_each(|memory| facts.add(memory.tally.step_facts));
        facts
    }

    /// If two unequal values with the same fingerprint have been seen so far, returns the name of the
    /// property to report as violated (see `interner.rs`).
    pub(crate) fn hash_collision(&self) -> Option<&'static str> {
        let caches: Vec<_> = self.step_cache.all().collect();
        let workers: Vec<_> = caches.iter().map(|cache| &cache.interner).collect();
        Interner::collision::<S>(&workers)
    }

    /// The coverage of everything that these rules were applied to so far.
    #[must_use]
    pub fn coverage(&self) -> Coverage {
        let mut coverage = Coverage::new(self.spec.vocabulary());
        if coverage.has_vocabulary() {
            self.step_cache.all().for_each(|memory| memory.tally.add_to(&mut coverage));
        }
        coverage
    }

    /// Whether the premise of the property at this index was met so far. `None` if the property has no premise.
    #[must_use]
    pub fn is_premise_met(&self, place: usize) -> Option<bool> {
        self.properties.get(place)?.premise?;
        Some(self.step_cache.all().any(|memory| memory.tally.premises_met.get(place) == Some(&true)))
    }

    /// Whether `world` violates this property. A predicate that panics is violated.
    #[must_use]
    pub fn violates(&self, property: &Property<S>, world: &World<S>) -> bool {
        match property.claim {
            _ if property.kind != Kind::Always => false,
            Claim::Observed => world.violated_property == Some(property.name),
            Claim::State(holds) => {
                catch_property_panic(|| holds(world)) != Some(true)
                    || world.violated_property == Some(property.name)
            }
        }
    }

    /// The first property that `world` violates.
    #[must_use]
    pub fn violated(&self, world: &World<S>) -> Option<&'static str> {
        if let Some(broken) = world.violated_property {
            return Some(broken);
        }
        self.properties.iter().find(|property| self.violates(property, world)).map(|property| property.name)
    }
}
