//! `Rules` and liveness claims with the protocol's types erased (see `erased.rs`).

use quorate::id::{LogId, NodeId, Permutation, Permute as _};
use quorate::machine::Machine as _;

use super::{AnyAction, AnyEnvelope, AnyValue, AnyWorld};
use crate::basics::{Bounds, Kind, Remarks};
use crate::coverage::{Coverage, StepFacts};
use crate::fairness::{Fairness, LeadsTo, fairness_class};
use crate::node::CrashCut;
use crate::numbering::lacks_count;
use crate::replay::crash_effects;
use crate::spec::{Claim, MessageOf, PhaseLabel, RequestOf, Shown, Spec, TimerOf, Waiver};
use crate::symmetry::Renaming;
use crate::world::{
    Action, ActionOf, IsKnown, Limits, Refused, Rules, Script, Successor, Withheld, World, bounds,
    count_withheld,
};

/// A type-erased [`Rules`]. Undocumented methods forward to the `Rules` method of the same name. Properties
/// are identified by their index.
pub(crate) trait AnyRules: Send + Sync + 'static {
    fn limits(&self) -> &Limits;
    /// The limits, together with the protocol's own bounds, for reports.
    fn bounds(&self) -> Bounds;
    fn uses_layers(&self) -> bool;
    fn coverage(&self) -> Coverage;
    fn step_facts(&self) -> StepFacts;
    fn hash_collision(&self) -> Option<&'static str>;
    fn waives(&self, waiver: Waiver) -> bool;
    /// Whether the machine has a request for free space, and one for corruption.
    fn disk_requests(&self) -> (bool, bool);
    /// Whether no clock can ever move under these rules.
    fn has_fixed_clocks(&self) -> bool;
    /// See `numbering.rs`.
    fn lacks_request_count(&self) -> bool;
    fn with_empty_caches(&self) -> Box<dyn AnyRules>;
    fn without_crashes(&self) -> Box<dyn AnyRules>;
    /// A copy with empty caches, and without symmetry reduction.
    fn without_symmetry(&self) -> Box<dyn AnyRules>;
    fn is_lossless(&self) -> bool;
    fn merge_note(&self) -> Option<&'static str>;
    /// The lines that the scope summary must have about these rules (see `world/notes.rs`).
    fn notes(&self) -> Vec<String>;
    fn note(&self, line: String);

    fn renamings(&self) -> Vec<Renaming>;
    fn compares_only_swaps(&self) -> bool;
    fn renamed(&self, world: &AnyWorld, renaming: &Renaming) -> AnyWorld;
    fn for_each_step_key(&self, world: &AnyWorld, visit: &mut dyn FnMut(NodeId, u64));
    /// The worlds of [`Rules::for_each_outcome`].
    fn outcomes(&self, world: &AnyWorld, nodes: &[NodeId]) -> Vec<AnyWorld>;

    fn initial_worlds(&self) -> Vec<AnyWorld>;
    fn initial_world(&self, origin: usize) -> Option<AnyWorld>;
    fn apply_keeping_names(&self, world: &AnyWorld, action: &AnyAction) -> Result<AnyWorld, Refused>;
    /// Like `apply_keeping_names`, but ignores the limit on messages in flight. Used for actions read from a
    /// trace file.
    fn apply_recorded(&self, world: &AnyWorld, action: &AnyAction) -> Result<AnyWorld, Refused>;
    /// Appends the resulting world of each of [`Rules::successors`].
    fn successors(&self, world: &AnyWorld, successors: &mut Vec<AnyWorld>, withheld: &mut Withheld);
    /// As `successors`, but may append `None` for a world that `is_known`.
    fn new_successors(
        &self,
        world: &AnyWorld,
        is_known: IsKnown<'_>,
        successors: &mut Vec<Option<AnyWorld>>,
        withheld: &mut Withheld,
    );
    /// The actions that lead to each of the `successors`, in the same order.
    fn moves(&self, world: &AnyWorld) -> Vec<Move>;
    /// All possible actions with their results, without reductions, for the liveness check. Actions that a
    /// bound withholds are counted in `withheld`. Those that a fair run would have to take are counted in
    /// `fair`.
    fn steps(&self, world: &AnyWorld, withheld: &mut Withheld, fair: &mut Withheld) -> Vec<Step>;
    /// The actions that a fair run would have to take eventually, but that a bound withholds in `world`.
    fn withheld_steps(&self, world: &AnyWorld) -> Vec<WithheldStep>;
    /// The requests that the limit `requests`, or a bound of the spec, withholds in `world`.
    fn withheld_requests(&self, world: &AnyWorld) -> Vec<AnyAction>;
    /// False if `action` is a request that `Spec::requests` does not offer in `world`. Applying an action
    /// does not check this.
    fn is_offered(&self, world: &AnyWorld, action: &AnyAction) -> bool;
    fn canonicalize_with_renaming(&self, world: &AnyWorld) -> (AnyWorld, Option<Renaming>);
    /// The same action with its nodes renamed.
    fn renamed_action(&self, action: &AnyAction, by: &Permutation<'_>) -> AnyAction;

    /// The name and the kind of a property; `None` after the last one.
    fn property(&self, index: usize) -> Option<(&'static str, Kind)>;
    /// The value of a property's predicate; `None` if an observer checks the property.
    fn predicate(&self, index: usize, world: &AnyWorld) -> Option<bool>;
    fn violates(&self, index: usize, world: &AnyWorld) -> bool;
    fn violated(&self, world: &AnyWorld) -> Option<&'static str>;
    fn violates_named(&self, name: &str, world: &AnyWorld) -> bool;
    fn is_premise_met(&self, index: usize) -> Option<bool>;
    /// The liveness claims.
    fn claims(&self) -> Vec<Box<dyn AnyClaim>>;

    fn parse_message(&self, json: &str) -> serde_json::Result<AnyValue>;
    fn parse_timer(&self, json: &str) -> serde_json::Result<AnyValue>;
    fn parse_request(&self, json: &str) -> serde_json::Result<AnyValue>;

    fn message_text(&self, message: &AnyValue) -> String;
    fn action_text(&self, world: &AnyWorld, action: &AnyAction) -> String;
    /// The notices that an action delivers, in words.
    fn notice_texts(&self, world: &AnyWorld, action: &AnyAction) -> Vec<String>;
    fn loses_by_merge(&self, world: &AnyWorld, action: &AnyAction) -> bool;
    fn keeps_equal_messages(&self) -> bool;
    fn describe_world(&self, world: &AnyWorld) -> String;
    /// The spec's summary of a node's machine, which may be empty.
    fn summary(&self, world: &AnyWorld, id: NodeId) -> String;
    fn machine_text(&self, world: &AnyWorld, id: NodeId) -> String;
    fn phase_label(&self, world: &AnyWorld, id: NodeId) -> Option<PhaseLabel>;
    /// Describes the pending effects of node `id`: which of them take effect if it crashes at `cut`,
    /// and which are lost.
    fn crash_effects(&self, world: &AnyWorld, id: NodeId, cut: CrashCut) -> Vec<String>;
}

/// A liveness claim of any protocol: see [`LeadsTo`].
pub(crate) trait AnyClaim {
    fn name(&self) -> &'static str;
    fn premise_holds(&self, world: &AnyWorld) -> bool;
    fn conclusion_holds(&self, world: &AnyWorld) -> bool;
    fn allows_forever(&self, action: &AnyAction) -> bool;
}

/// A [`Successor`] without its resulting world: the messages to drop first, the action, and how often to
/// apply it.
pub(crate) struct Move {
    pub(crate) lost: Vec<AnyEnvelope>,
    pub(crate) action: AnyAction,
    pub(crate) times: usize,
}

impl Move {
    pub(crate) fn of<S: Spec>(successor: &Successor<S>) -> Self {
        let mut lost = Vec::new();
        for envelope in &successor.lost {
            lost.push(AnyEnvelope::of(envelope));
        }
        Self { lost, action: AnyAction::of::<S>(&successor.action), times: successor.times }
    }
}

/// A possible action, with the information that the liveness check needs about it.
pub(crate) struct Step {
    pub(crate) action: AnyAction,
    /// The world after the action. All nodes keep their names.
    pub(crate) next: AnyWorld,
    pub(crate) fairness: Fairness,
    /// The fairness class. Actions of the same class count as the same action when we decide whether a run is
    /// fair (see `fairness.rs`).
    pub(crate) class: u64,
    /// The fairness class and the fairness of each timer that this action sets. Resetting a timer postpones
    /// it, so a run that keeps resetting it is fair even though the timer never fires. A reset therefore
    /// counts as taking the timer's action.
    pub(crate) resets: Vec<(u64, Fairness)>,
}

/// An action that a bound withholds.
pub(crate) struct WithheldStep {
    pub(crate) action: AnyAction,
    /// As [`Step::class`].
    pub(crate) class: u64,
    pub(crate) bound: &'static str,
}

impl dyn AnyRules {
    /// The name and the kind of each property, in order.
    pub(crate) fn properties(&self) -> impl Iterator<Item = (&'static str, Kind)> {
        (0..).map_while(|index| self.property(index))
    }

    /// Like `properties`, followed by each `LeadsTo` with the kind `Eventually`.
    pub(crate) fn named_claims(&self) -> impl Iterator<Item = (&'static str, Kind)> {
        self.properties().chain(self.claims().into_iter().map(|claim| (claim.name(), Kind::Eventually)))
    }

    /// Those of the `named_claims` that have this kind.
    pub(crate) fn claims_of_kind(&self, wanted: Kind) -> Vec<(&'static str, Kind)> {
        self.named_claims().filter(|(_, kind)| *kind == wanted).collect()
    }

    /// The remarks on a search under these rules, which has not checked the claims of the kind `skipped`.
    pub(crate) fn remarks(&self, skipped: Kind) -> Remarks {
        Remarks {
            skipped: self.claims_of_kind(skipped),
            may_skip: self.waives(Waiver::SkippedClaims),
            may_miss_premises: self.waives(Waiver::UnmetPremises),
            notes: self.notes(),
            merge_note: self.merge_note(),
            is_up_to_symmetry: !self.renamings().is_empty(),
            ..Remarks::NONE
        }
    }
}

impl<S: Spec> Rules<S> {
    pub(crate) fn erased(&self) -> &dyn AnyRules {
        self
    }

    /// The fairness with which the check treats `action`.
    pub(crate) fn fairness(&self, action: &ActionOf<S>) -> Fairness {
        match (action, self.spec().fairness(action)) {
            // A spec names the inbox as a whole, and means its oldest input. No driver promises that a later input
            // ever overtakes that one.
            (Action::Inbox(_, pick, _), _) if pick.position > 0 => Fairness::Unfair,
            // Other messages can fill the network again and again, and `in_flight` then withholds the expiry, although a
            // real timer would expire. Strong fairness demands no more than that: a timer that is cancelled in between
            // must also be set again, which counts as an expiry (see `Step::resets`).
            (Action::Fire(..), Fairness::Weak) => Fairness::Strong,
            (_, fairness) => fairness,
        }
    }

    /// Computes [`Step::resets`] from the `timers` that `action` has set in `world`.
    fn resets(
        &self,
        world: &World<S>,
        action: &ActionOf<S>,
        timers: impl Iterator<Item = TimerOf<S>>,
    ) -> Vec<(u64, Fairness)> {
        let mut resets = Vec::new();
        let Some(id) = action.node() else { return resets };
        // `expires_despite_resets` is about a timer that keeps running. After a cancellation or a crash, its delay starts again.
        let is_running = |timer: TimerOf<S>| {
            !matches!(action, Action::Crash(..))
                && world.node(id).is_some_and(|node| node.ledger.timers().iter().any(|(it, _)| it == timer))
        };
        let keeps_deadline = |timer| self.spec().expires_despite_resets(id, &timer) && is_running(timer);
        for timer in timers.filter(|timer| !keeps_deadline(*timer)) {
            let expiry: ActionOf<S> = Action::Fire(id, timer, Script::new());
            resets.push((fairness_class(&expiry), self.fairness(&expiry)));
        }
        resets
    }
}

impl<S: Spec> AnyRules for Rules<S> {
    fn limits(&self) -> &Limits {
        self.limits()
    }

    fn bounds(&self) -> Bounds {
        bounds(self.spec(), self.limits())
    }

    fn uses_layers(&self) -> bool {
        self.uses_layers()
    }

    fn coverage(&self) -> Coverage {
        self.coverage()
    }

    fn step_facts(&self) -> StepFacts {
        self.step_facts()
    }

    fn hash_collision(&self) -> Option<&'static str> {
        self.hash_collision()
    }

    fn waives(&self, waiver: Waiver) -> bool {
        self.waives(waiver)
    }

    fn disk_requests(&self) -> (bool, bool) {
        (S::Machine::space_request(0, 0).is_some(), S::Machine::damage_request(LogId(0), 1).is_some())
    }

    fn has_fixed_clocks(&self) -> bool {
        let Limits { ticks, drift, .. } = *self.limits();
        let fits = |by: &i64| {
            *by > 0 && (self.spec().nodes() == 1 || drift.is_none_or(|most| by.unsigned_abs() <= most))
        };
        ticks == Some(0) || !self.spec().ticks().iter().any(fits)
    }

    fn lacks_request_count(&self) -> bool {
        lacks_count(self.spec(), *self.limits())
    }

    fn with_empty_caches(&self) -> Box<dyn AnyRules> {
        Box::new(self.with_empty_caches())
    }

    fn without_crashes(&self) -> Box<dyn AnyRules> {
        Box::new(self.without_crashes())
    }

    fn without_symmetry(&self) -> Box<dyn AnyRules> {
        Box::new(self.with_empty_caches().without_symmetry())
    }

    fn is_lossless(&self) -> bool {
        self.is_lossless()
    }

    fn merge_note(&self) -> Option<&'static str> {
        self.merge_note()
    }

    fn notes(&self) -> Vec<String> {
        self.notes.lines()
    }

    fn note(&self, line: String) {
        self.notes.add(line);
    }

    fn renamings(&self) -> Vec<Renaming> {
        self.renamings()
    }

    fn compares_only_swaps(&self) -> bool {
        self.compares_only_swaps()
    }

    fn renamed(&self, world: &AnyWorld, renaming: &Renaming) -> AnyWorld {
        AnyWorld::new(self.renamed(world.typed(), renaming))
    }

    fn for_each_step_key(&self, world: &AnyWorld, visit: &mut dyn FnMut(NodeId, u64)) {
        self.for_each_step_key(world.typed(), visit);
    }

    fn outcomes(&self, world: &AnyWorld, nodes: &[NodeId]) -> Vec<AnyWorld> {
        let mut outcomes = Vec::new();
        self.for_each_outcome(world.typed(), nodes, &mut |next| outcomes.push(AnyWorld::new(next)));
        outcomes
    }

    fn initial_worlds(&self) -> Vec<AnyWorld> {
        let mut worlds = Vec::new();
        for world in self.initial_worlds() {
            worlds.push(AnyWorld::new(world));
        }
        worlds
    }

    fn initial_world(&self, origin: usize) -> Option<AnyWorld> {
        self.initial_world(origin).map(AnyWorld::new)
    }

    fn apply_recorded(&self, world: &AnyWorld, action: &AnyAction) -> Result<AnyWorld, Refused> {
        self.apply_unbounded(world.typed(), &action.typed::<S>()).map(|applied| AnyWorld::new(applied.world))
    }

    fn apply_keeping_names(&self, world: &AnyWorld, action: &AnyAction) -> Result<AnyWorld, Refused> {
        self.apply_keeping_names(world.typed(), &action.typed::<S>()).map(AnyWorld::new)
    }

    fn successors(&self, world: &AnyWorld, successors: &mut Vec<AnyWorld>, withheld: &mut Withheld) {
        self.for_each_successor(world.typed(), withheld, &mut |found| {
            successors.push(AnyWorld::new(found.next));
        });
    }

    fn new_successors(
        &self,
        world: &AnyWorld,
        is_known: IsKnown<'_>,
        successors: &mut Vec<Option<AnyWorld>>,
        withheld: &mut Withheld,
    ) {
        self.for_each_new_successor(world.typed(), is_known, withheld, &mut |next| {
            successors.push(next.map(AnyWorld::new));
        });
    }

    fn moves(&self, world: &AnyWorld) -> Vec<Move> {
        let mut moves = Vec::new();
        self.for_each_successor(world.typed(), &mut Withheld::new(), &mut |found| {
            moves.push(Move::of(&found));
        });
        moves
    }

    fn steps(&self, world: &AnyWorld, withheld: &mut Withheld, fair: &mut Withheld) -> Vec<Step> {
        let world = world.typed();
        let mut actions = Vec::new();
        self.actions(world, &mut actions, withheld);
        let mut count_if_fair = |action: &ActionOf<S>, bound| {
            // Don't count a withheld `Duplicate`. Fairness requires that a message is eventually delivered,
            // not that it is duplicated.
            if !matches!(action, Action::Duplicate(..)) && self.fairness(action) != Fairness::Unfair {
                count_withheld(fair, bound);
            }
        };
        self.for_each_unoffered(world, &mut count_if_fair);
        let mut steps = Vec::with_capacity(actions.len());
        for action in &actions {
            match self.apply_bounded(world, action) {
                Ok(applied) => steps.push(Step {
                    resets: self.resets(world, action, applied.timers_set()),
                    next: AnyWorld::new(applied.world),
                    action: AnyAction::of::<S>(action),
                    fairness: self.fairness(action),
                    class: fairness_class(action),
                }),
                Err(Refused::Bound(bound)) => {
                    count_withheld(withheld, bound);
                    count_if_fair(action, bound);
                }
                Err(Refused::Impossible) => {}
            }
        }
        steps
    }

    fn withheld_steps(&self, world: &AnyWorld) -> Vec<WithheldStep> {
        let world = world.typed::<S>();
        let mut steps = Vec::new();
        let mut add = |action: &ActionOf<S>, bound| {
            if self.fairness(action) != Fairness::Unfair {
                steps.push(WithheldStep {
                    action: AnyAction::of::<S>(action),
                    class: fairness_class(action),
                    bound,
                });
            }
        };
        // `Rules::actions` leaves out every action whose budget is spent. To find those, list the actions
        // under rules without limits, and see which of them our own limits reject.
        let mut actions = Vec::new();
        Self::new(self.spec().clone(), Limits::default()).actions(world, &mut actions, &mut Withheld::new());
        for action in &actions {
            if let Err(Refused::Bound(bound)) = self.apply_bounded(world, action) {
                add(action, bound);
            }
        }
        for (id, node) in world.ids().zip(world.nodes()) {
            for (timer, _) in node.ledger.timers().iter() {
                if !self.spec().can_expire(id, &timer) {
                    add(&Action::Fire(id, timer, Script::new()), "can_expire");
                }
            }
        }
        steps
    }

    fn withheld_requests(&self, world: &AnyWorld) -> Vec<AnyAction> {
        let world = world.typed::<S>();
        let mut withheld = Vec::new();
        for id in world.ids() {
            let mut requests = Vec::new();
            self.spec().requests(world, id, &mut requests);
            for request in requests {
                let action = Action::Request(id, request, Script::new());
                if self.is_withheld_request(world, &action) {
                    withheld.push(AnyAction::of::<S>(&action));
                }
            }
        }
        withheld
    }

    fn is_offered(&self, world: &AnyWorld, action: &AnyAction) -> bool {
        let Action::Request(id, request, _) = action.typed::<S>() else { return true };
        let mut offered = Vec::new();
        self.spec().requests(world.typed(), id, &mut offered);
        offered.contains(&request)
    }

    fn canonicalize_with_renaming(&self, world: &AnyWorld) -> (AnyWorld, Option<Renaming>) {
        let (world, renaming) = self.canonicalize_with_renaming(world.typed::<S>().clone());
        (AnyWorld::new(world), renaming)
    }

    fn renamed_action(&self, action: &AnyAction, by: &Permutation<'_>) -> AnyAction {
        let mut action = action.typed::<S>();
        action.permute(by);
        AnyAction::of::<S>(&action)
    }

    fn property(&self, index: usize) -> Option<(&'static str, Kind)> {
        self.properties().get(index).map(|property| (property.name, property.kind))
    }

    fn predicate(&self, index: usize, world: &AnyWorld) -> Option<bool> {
        match self.properties().get(index)?.claim {
            Claim::State(holds) => Some(holds(world.typed())),
            Claim::Observed => None,
        }
    }

    fn violates(&self, index: usize, world: &AnyWorld) -> bool {
        self.properties().get(index).is_some_and(|property| self.violates(property, world.typed()))
    }

    fn violated(&self, world: &AnyWorld) -> Option<&'static str> {
        self.violated(world.typed())
    }

    fn violates_named(&self, name: &str, world: &AnyWorld) -> bool {
        self.violates_named(name, world.typed())
    }

    fn is_premise_met(&self, index: usize) -> Option<bool> {
        self.is_premise_met(index)
    }

    fn claims(&self) -> Vec<Box<dyn AnyClaim>> {
        let mut claims: Vec<Box<dyn AnyClaim>> = Vec::new();
        for claim in self.spec().liveness_properties() {
            claims.push(Box::new(claim));
        }
        claims
    }

    fn parse_message(&self, json: &str) -> serde_json::Result<AnyValue> {
        serde_json::from_str::<MessageOf<S>>(json).map(AnyValue::new)
    }

    fn parse_timer(&self, json: &str) -> serde_json::Result<AnyValue> {
        serde_json::from_str::<TimerOf<S>>(json).map(AnyValue::new)
    }

    fn parse_request(&self, json: &str) -> serde_json::Result<AnyValue> {
        serde_json::from_str::<RequestOf<S>>(json).map(AnyValue::new)
    }

    fn message_text(&self, message: &AnyValue) -> String {
        self.spec().show(&Shown::Message(message.typed()))
    }

    fn action_text(&self, world: &AnyWorld, action: &AnyAction) -> String {
        self.action_text(world.typed(), &action.typed::<S>())
    }

    fn notice_texts(&self, world: &AnyWorld, action: &AnyAction) -> Vec<String> {
        self.notice_texts(world.typed(), &action.typed::<S>())
    }

    fn loses_by_merge(&self, world: &AnyWorld, action: &AnyAction) -> bool {
        self.loses_by_merge(world.typed(), &action.typed::<S>())
    }

    fn keeps_equal_messages(&self) -> bool {
        self.keeps_equal_messages()
    }

    fn describe_world(&self, world: &AnyWorld) -> String {
        self.describe_world(world.typed())
    }

    fn summary(&self, world: &AnyWorld, id: NodeId) -> String {
        let Some(node) = world.typed::<S>().node(id) else { return String::new() };
        self.spec().summary(&node.machine)
    }

    fn machine_text(&self, world: &AnyWorld, id: NodeId) -> String {
        let Some(node) = world.typed::<S>().node(id) else { return String::new() };
        self.machine_text(&node.machine)
    }

    fn phase_label(&self, world: &AnyWorld, id: NodeId) -> Option<PhaseLabel> {
        self.spec().phase_label(&world.typed::<S>().node(id)?.machine)
    }

    fn crash_effects(&self, world: &AnyWorld, id: NodeId, cut: CrashCut) -> Vec<String> {
        let Some(node) = world.typed::<S>().node(id) else { return Vec::new() };
        crash_effects(self.spec(), node, cut)
    }
}

impl<S: Spec> AnyClaim for LeadsTo<S> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn premise_holds(&self, world: &AnyWorld) -> bool {
        (self.from)(world.typed())
    }

    fn conclusion_holds(&self, world: &AnyWorld) -> bool {
        (self.to)(world.typed())
    }

    fn allows_forever(&self, action: &AnyAction) -> bool {
        (self.allowed_forever)(&action.typed::<S>())
    }
}
