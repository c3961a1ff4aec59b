//! Builds the complete state graph of a small world.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::Instant;

use foldhash::fast::FixedState;

use super::Fairness;
use crate::engine::{POLL_STATES, Progress, RunOptions};
use crate::erased::{AnyAction, AnyClaim, AnyRules, AnyTrace, AnyWorld, Step};
use crate::replay::Trace;
use crate::world::Withheld;

/// Stands for "no state" or "no class".
pub(super) const NONE: u32 = u32::MAX;

/// A transition: its target state, and the class of its action.
#[derive(Clone, Copy, Debug)]
pub(super) struct Edge {
    pub(super) to: u32,
    /// The index of the action's fairness class in `Graph::classes`, or [`NONE`] if fairness never requires
    /// the action.
    pub(super) class: u32,
    /// A bit for each claim that allows the action to repeat forever (`LeadsTo::allowed_forever`).
    pub(super) allowed_by: u8,
    /// Marks an extra edge that records that the action resets the timer of `class`. For fairness, a reset
    /// counts as firing the timer, but it does not mean that the timer can fire in the source state. The
    /// action also has a normal edge with its own class.
    pub(super) is_reset: bool,
}

impl Edge {
    /// The fairness class that this edge shows to be possible in its source state. `None` for a reset, and
    /// for an action that fairness never requires.
    pub(super) fn possible_class(&self) -> Option<u32> {
        (self.class != NONE && !self.is_reset).then_some(self.class)
    }
}

/// A fairness class: the actions that count as one for fairness, such as all deliveries of one message, one
/// timer of one node, or all flushes of one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Class {
    pub(super) strong: bool,
}

/// The states, numbered in breadth-first order, with their edges.
#[derive(Debug, Default)]
pub(super) struct Graph {
    /// The edges of state `i` are `edges[first_edge[i]..first_edge[i + 1]]`.
    first_edge: Vec<u32>,
    edges: Vec<Edge>,
    pub(super) classes: Vec<Class>,
    /// The state from which each state was first reached.
    parents: Vec<u32>,
    /// For states without a parent, the index of the initial world.
    origins: Vec<u32>,
    /// For each state, the claims whose `from` and `to` hold, one bit for each claim.
    from: Vec<u8>,
    to: Vec<u8>,
    fingerprints: Vec<u64>,
    pub(super) generated: u64,
    pub(super) depth: u32,
    /// How many states have a shortest path of each length.
    pub(super) by_depth: Vec<u64>,
    pub(super) withheld: Withheld,
    /// For each bound, how many actions it withheld that are subject to fairness. Such a bound can change the
    /// verdict, so the report names it.
    pub(super) withheld_fair: Withheld,
    /// How many requests a bound withheld that some claim allows for ever.
    pub(super) endless_requests: u64,
    /// Whether every state was expanded.
    pub(super) complete: bool,
    /// A state that violates a safety property.
    pub(super) violating_state: Option<u32>,
}

impl Graph {
    /// Explores everything within the rules, breadth first.
    pub(super) fn build(
        rules: &dyn AnyRules,
        claims: &[Box<dyn AnyClaim>],
        options: &RunOptions,
        progress: &Progress,
    ) -> Self {
        let began = Instant::now();
        let mut builder = Builder {
            rules,
            claims,
            graph: Self::default(),
            states: HashMap::default(),
            classes: HashMap::default(),
        };
        let mut level = Vec::new();
        for (origin, world) in (0..).zip(rules.initial_worlds()) {
            if let Some(number) = builder.add_state(&world, NONE) {
                builder.graph.origins[number as usize] = origin;
                level.push(world);
            }
        }
        let mut expanded = 0;
        let mut next_poll = 0;
        while !level.is_empty() {
            let mut next = Vec::new();
            builder.graph.by_depth.push(level.len() as u64);
            for world in level.drain(..) {
                let graph = &builder.graph;
                let full = options.max_states.is_some_and(|most| graph.len() as u64 >= most);
                let is_due = graph.generated >= next_poll;
                if is_due {
                    next_poll = graph.generated + POLL_STATES;
                }
                let late = is_due && options.is_exceeded(began, graph.len() as u64);
                if full
                    || late
                    || progress.is_stopped()
                    || graph.violating_state.is_some()
                    || graph.len() >= NONE as usize
                {
                    return builder.graph;
                }
                builder.expand(&world, expanded, &mut next);
                expanded += 1;
                builder.report(progress, expanded);
            }
            builder.graph.depth += 1;
            level = next;
        }
        builder.graph.complete = builder.graph.violating_state.is_none();
        builder.graph
    }

    pub(super) fn len(&self) -> usize {
        self.fingerprints.len()
    }

    pub(super) fn edges(&self, state: u32) -> &[Edge] {
        let at = state as usize;
        let range = self.first_edge.get(at).zip(self.first_edge.get(at + 1));
        range.and_then(|(from, upto)| self.edges.get(*from as usize..*upto as usize)).unwrap_or(&[])
    }

    /// Whether the `from` of claim number `claim` holds in a state.
    pub(super) fn premise_holds(&self, claim: usize, state: u32) -> bool {
        self.from.get(state as usize).is_some_and(|bits| bits & bit(claim) != 0)
    }

    /// Whether the `to` of claim number `claim` holds in a state.
    pub(super) fn conclusion_holds(&self, claim: usize, state: u32) -> bool {
        self.to.get(state as usize).is_some_and(|bits| bits & bit(claim) != 0)
    }

    /// Whether there is a state in which the `from` of claim number `claim` holds and its `to` does not.
    pub(super) fn is_premise_met(&self, claim: usize) -> bool {
        self.from.iter().zip(&self.to).any(|(from, to)| from & bit(claim) != 0 && to & bit(claim) == 0)
    }

    /// A shortest path from an initial state to `state`, both included.
    pub(super) fn path_to(&self, mut state: u32) -> Vec<u32> {
        let mut way = vec![state];
        while let Some(parent) = self.parents.get(state as usize).copied().filter(|parent| *parent != NONE) {
            way.push(parent);
            state = parent;
        }
        way.reverse();
        way
    }

    /// Converts `way`, a list of states that begins with an initial one, into a trace. Several actions may
    /// lead from one state to the next. We pick one that `may` accepts at that position in the trace.
    pub(super) fn trace(
        &self,
        rules: &dyn AnyRules,
        way: &[u32],
        may: impl Fn(usize, &AnyAction) -> bool,
    ) -> AnyTrace {
        let origin = way.first().and_then(|first| self.origins.get(*first as usize)).copied().unwrap_or(0);
        let mut trace = Trace { origin: origin as usize, actions: Vec::new() };
        let Some(mut world) = rules.initial_world(trace.origin) else { return trace };
        for state in way.iter().skip(1) {
            let wanted = self.fingerprints.get(*state as usize).copied();
            let place = trace.actions.len();
            let steps = rules.steps(&world, &mut Withheld::new(), &mut Withheld::new()).into_iter();
            let fitting =
                steps.filter(|step| may(place, &step.action) && Some(step.next.fingerprint()) == wanted);
            // Prefer an action that is subject to fairness. For example, delivering a message that the
            // receiver ignores leads to the same state as dropping it, but a cycle that always drops it would
            // look unfair.
            let found = fitting.min_by_key(|step| step.fairness == Fairness::Unfair);
            let Some(Step { action, next, .. }) = found else { return trace };
            trace.actions.push(action);
            world = next;
        }
        trace
    }
}

pub(super) const fn bit(claim: usize) -> u8 {
    if claim < super::CLAIMS_MAX { 1 << claim } else { 0 }
}

struct Builder<'a> {
    rules: &'a dyn AnyRules,
    claims: &'a [Box<dyn AnyClaim>],
    graph: Graph,
    /// States by fingerprint.
    states: HashMap<u64, u32, FixedState>,
    /// Classes by the fingerprint of their representative action.
    classes: HashMap<u64, u32, FixedState>,
}

impl Builder<'_> {
    /// Adds a world and returns its number. `None` if it is known already.
    fn add_state(&mut self, world: &AnyWorld, parent: u32) -> Option<u32> {
        let (print, graph) = (world.fingerprint(), &mut self.graph);
        let number = u32::try_from(graph.fingerprints.len()).unwrap_or(NONE);
        if number == NONE || self.states.contains_key(&print) {
            return None;
        }
        self.states.insert(print, number);
        graph.fingerprints.push(print);
        graph.parents.push(parent);
        graph.origins.push(0);
        let claims = || self.claims.iter().enumerate();
        let bits = |bits: u8, (at, holds): (usize, bool)| if holds { bits | bit(at) } else { bits };
        graph.from.push(claims().map(|(at, claim)| (at, claim.premise_holds(world))).fold(0, bits));
        graph.to.push(claims().map(|(at, claim)| (at, claim.conclusion_holds(world))).fold(0, bits));
        if graph.violating_state.is_none() && self.rules.violated(world).is_some() {
            graph.violating_state = Some(number);
        }
        Some(number)
    }

    /// Adds all edges from `world`, which is state number `at`.
    fn expand(&mut self, world: &AnyWorld, at: usize, new: &mut Vec<AnyWorld>) {
        let at = u32::try_from(at).unwrap_or(NONE);
        self.graph.first_edge.resize(at as usize + 1, u32::try_from(self.graph.edges.len()).unwrap_or(NONE));
        let is_endless = |request: &&AnyAction| self.claims.iter().any(|claim| claim.allows_forever(request));
        self.graph.endless_requests +=
            self.rules.withheld_requests(world).iter().filter(is_endless).count() as u64;
        for step in self.rules.steps(world, &mut self.graph.withheld, &mut self.graph.withheld_fair) {
            let Step { action, next, fairness, class, resets } = step;
            self.graph.generated += 1;
            let number = self.add_state(&next, at);
            let to = number.or_else(|| self.states.get(&next.fingerprint()).copied()).unwrap_or(NONE);
            if number.is_some() {
                new.push(next);
            }
            let allowing = self.claims.iter().enumerate().filter(|(_, claim)| claim.allows_forever(&action));
            let allowed_by = allowing.fold(0, |bits, (claim, _)| bits | bit(claim));
            let class = self.class(class, fairness);
            self.graph.edges.push(Edge { to, class, allowed_by, is_reset: false });
            for (timer, fairness) in resets {
                let timer = self.class(timer, fairness);
                if timer != NONE && timer != class {
                    self.graph.edges.push(Edge { to, class: timer, allowed_by, is_reset: true });
                }
            }
        }
        self.graph.first_edge.push(u32::try_from(self.graph.edges.len()).unwrap_or(NONE));
    }

    /// The number of the fairness class with this fingerprint; a new one if needed.
    fn class(&mut self, print: u64, fairness: Fairness) -> u32 {
        let strong = match fairness {
            Fairness::Unfair => return NONE,
            Fairness::Weak => false,
            Fairness::Strong => true,
        };
        let classes = &mut self.graph.classes;
        *self.classes.entry(print).or_insert_with(|| {
            classes.push(Class { strong });
            u32::try_from(classes.len() - 1).unwrap_or(NONE)
        })
    }

    fn report(&self, progress: &Progress, expanded: usize) {
        progress.states.store(self.graph.generated, Ordering::Relaxed);
        progress.unique.store(self.graph.len() as u64, Ordering::Relaxed);
        progress.expanded.store(expanded as u64, Ordering::Relaxed);
        progress.depth.store(u64::from(self.graph.depth), Ordering::Relaxed);
    }
}

#[cfg(test)]
impl Graph {
    /// A graph of edges (from, to, class, whether it is a reset), for tests. Every claim allows every edge for ever. The premise of
    /// the first claim holds everywhere, its conclusion nowhere.
    pub(super) fn from_edges(states: u32, strong: &[bool], edges: &[(u32, u32, u32, bool)]) -> Self {
        let place = |graph: &Self| u32::try_from(graph.edges.len()).unwrap_or(NONE);
        let mut graph = Self { complete: true, ..Self::default() };
        graph.classes = strong.iter().map(|strong| Class { strong: *strong }).collect();
        for state in 0..states {
            graph.first_edge.push(place(&graph));
            let here = edges.iter().filter(|(from, ..)| *from == state);
            graph.edges.extend(here.map(|(_, to, class, is_reset)| Edge {
                to: *to,
                class: *class,
                allowed_by: u8::MAX,
                is_reset: *is_reset,
            }));
            graph.fingerprints.push(u64::from(state));
            graph.parents.push(NONE);
            graph.origins.push(0);
            graph.from.push(1);
            graph.to.push(0);
        }
        graph.first_edge.push(place(&graph));
        graph
    }
}
