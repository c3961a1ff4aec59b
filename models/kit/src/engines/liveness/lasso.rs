//! Constructs a *lasso*, the counterexample to a liveness claim: a path to a fair cycle in which the claim's
//! conclusion never holds.

use std::collections::BTreeMap;

use super::fair::Subgraph;
use super::graph::{Edge, Graph, NONE};

/// A path to a cycle, and the cycle.
#[derive(Debug)]
pub(super) struct Lasso {
    /// From an initial state to the first state of the cycle.
    pub(super) stem: Vec<u32>,
    /// The states of the cycle, with the first one repeated at the end. A single state if the run simply
    /// stops there.
    pub(super) cycle: Vec<u32>,
}

/// A fair run that violates claim number `claim`, if there is one.
pub(super) fn find(graph: &Graph, claim: usize) -> Option<Lasso> {
    let waiting = PendingStates::of(graph, claim);
    let component = Subgraph::new(graph, claim, waiting.states()).find_fair_component()?;
    // Enter the cycle at the component's lowest state number. States are numbered breadth first, so that is
    // the one closest to an initial state.
    let entry = *component.states().first()?;
    Some(Lasso { stem: waiting.path_to(graph, entry), cycle: cycle(graph, &component, entry) })
}

/// The states in which a claim is still waiting: its premise (`from`) has held on some path to them, and its
/// conclusion (`to`) has not held since.
struct PendingStates {
    /// Maps each such state to its predecessor on that path. A state in which the premise itself holds maps
    /// to itself.
    reached_from: BTreeMap<u32, u32>,
}

impl PendingStates {
    fn of(graph: &Graph, claim: usize) -> Self {
        let states = 0..u32::try_from(graph.len()).unwrap_or(NONE);
        let begins =
            |state: &u32| graph.premise_holds(claim, *state) && !graph.conclusion_holds(claim, *state);
        let mut pending: Vec<u32> = states.filter(begins).collect();
        let mut reached_from: BTreeMap<u32, u32> = pending.iter().map(|state| (*state, *state)).collect();
        while !pending.is_empty() {
            let mut next = Vec::new();
            for state in pending {
                for edge in graph.edges(state).iter().filter(|edge| !graph.conclusion_holds(claim, edge.to)) {
                    reached_from.entry(edge.to).or_insert_with(|| {
                        next.push(edge.to);
                        state
                    });
                }
            }
            pending = next;
        }
        Self { reached_from }
    }

    fn states(&self) -> Vec<u32> {
        self.reached_from.keys().copied().collect()
    }

    /// A path from an initial state to `state` on which the claim's premise holds at some point, and its
    /// conclusion does not hold from there on.
    fn path_to(&self, graph: &Graph, state: u32) -> Vec<u32> {
        let mut waiting = vec![state];
        let mut at = state;
        while let Some(from) = self.reached_from.get(&at).copied().filter(|from| *from != at) {
            waiting.push(from);
            at = from;
        }
        waiting.reverse();
        let mut way = graph.path_to(at);
        way.extend(waiting.into_iter().skip(1));
        way
    }
}

/// What a fair cycle must do for one class of actions.
#[derive(Clone, Copy)]
enum Obligation {
    /// It takes an action of this class.
    Taken(u32),
    /// It visits a state in which no action of this class is possible.
    Impossible(u32),
}

/// Builds a fair cycle through `entry`, by extending a path within `component` until it meets the
/// `Obligation` of every fairness class, and then returning to `entry`.
fn cycle(graph: &Graph, component: &Subgraph<'_>, entry: u32) -> Vec<u32> {
    let mut cycle = vec![entry];
    for due in obligations(graph, component) {
        let met = cycle.windows(2).any(|pair| takes(component, pair, due))
            || cycle.iter().any(|state| lacks(component, *state, due));
        if met {
            continue;
        }
        let at = cycle.last().copied().unwrap_or(entry);
        cycle.extend(match due {
            Obligation::Taken(class) => {
                route(component, at, |_, edge| edge.is_some_and(|edge| edge.class == class))
            }
            Obligation::Impossible(_) => route(component, at, |state, _| lacks(component, state, due)),
        });
    }
    let at = cycle.last().copied().unwrap_or(entry);
    if component.states().len() > 1 || component.within(entry).next().is_some() {
        // Close the cycle by returning to `entry`. If the path has not moved yet, take at least one edge.
        if at != entry || cycle.len() == 1 {
            cycle.extend(route(component, at, |state, edge| state == entry && edge.is_some()));
        }
    }
    cycle
}

fn takes(component: &Subgraph<'_>, pair: &[u32], due: Obligation) -> bool {
    let (Obligation::Taken(class), [from, to]) = (due, pair) else { return false };
    component.within(*from).any(|edge| edge.to == *to && edge.class == class)
}

fn lacks(component: &Subgraph<'_>, state: u32, due: Obligation) -> bool {
    match due {
        Obligation::Taken(_) => false,
        Obligation::Impossible(class) => component.possible_classes(state).all(|it| it != class),
    }
}

/// What a cycle in this component must do to be fair to each class that is possible in it. It must take every
/// strongly fair class, and every weakly fair one that is possible in all states. For any other class, it is
/// enough to visit a state in which the class is impossible.
fn obligations(graph: &Graph, component: &Subgraph<'_>) -> Vec<Obligation> {
    let (mut possible, mut taken) = (BTreeMap::new(), BTreeMap::new());
    for state in component.states() {
        for class in component.possible_classes(*state) {
            possible.insert(class, ());
        }
        for edge in component.within(*state).filter(|edge| edge.class != NONE) {
            taken.insert(edge.class, ());
        }
    }
    let everywhere = |class: u32| {
        component.states().iter().all(|state| component.possible_classes(*state).any(|it| it == class))
    };
    let due = |class: u32| {
        let strong = graph.classes.get(class as usize).is_some_and(|class| class.strong);
        let must_be_taken = strong || everywhere(class);
        if must_be_taken && taken.contains_key(&class) {
            Obligation::Taken(class)
        } else {
            Obligation::Impossible(class)
        }
    };
    possible.into_keys().map(due).collect()
}

/// The states of a shortest path within the component, without `from` itself, to the first state that `done`
/// accepts. `done` receives a state and the edge that reached it. Empty if `from` is accepted.
fn route(component: &Subgraph<'_>, from: u32, done: impl Fn(u32, Option<&Edge>) -> bool) -> Vec<u32> {
    if done(from, None) {
        return Vec::new();
    }
    let mut reached_from: BTreeMap<u32, u32> = BTreeMap::new();
    let mut pending = vec![from];
    let way = |reached_from: &BTreeMap<u32, u32>, state: u32, last: u32| {
        let mut way = vec![last];
        let mut at = state;
        while at != from {
            way.push(at);
            at = reached_from.get(&at).copied().unwrap_or(from);
        }
        way.reverse();
        way
    };
    while !pending.is_empty() {
        let mut next = Vec::new();
        for state in pending {
            for edge in component.within(state) {
                if done(edge.to, Some(edge)) {
                    return way(&reached_from, state, edge.to);
                }
                if edge.to != from && !reached_from.contains_key(&edge.to) {
                    reached_from.insert(edge.to, state);
                    next.push(edge.to);
                }
            }
        }
        pending = next;
    }
    Vec::new()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const STATES: u32 = 5;
    const CLASSES: u32 = 4;

    /// Whether a fair run can visit exactly these states for ever, computed directly from the definitions.
    fn may_stay(graph: &Graph, states: &[u32]) -> bool {
        let within = |state: u32| graph.edges(state).iter().filter(|edge| states.contains(&edge.to));
        let mut reached = vec![states[0]];
        let mut at = 0;
        while let Some(state) = reached.get(at).copied() {
            at += 1;
            for edge in within(state) {
                if !reached.contains(&edge.to) {
                    reached.push(edge.to);
                }
            }
        }
        let back = states.iter().all(|state| {
            let (mut known, mut at) = (vec![*state], 0);
            while let Some(state) = known.get(at).copied() {
                at += 1;
                known.extend(
                    within(state).map(|edge| edge.to).filter(|to| !known.contains(to)).collect::<Vec<_>>(),
                );
            }
            known.contains(&states[0])
        });
        let connected = reached.len() == states.len() && back;
        connected
            && (0..CLASSES).all(|class| {
                let possible = |state: &&u32| {
                    graph.edges(**state).iter().any(|edge| edge.class == class && !edge.is_reset)
                };
                let taken = states.iter().any(|state| within(*state).any(|edge| edge.class == class));
                let often = states.iter().filter(possible).count();
                taken || if graph.classes[class as usize].strong { often == 0 } else { often < states.len() }
            })
    }

    fn some_graph() -> impl Strategy<Value = Graph> {
        let class = prop_oneof![2 => Just(NONE), 5 => 0..CLASSES];
        let edges = prop::collection::vec((0..STATES, 0..STATES, class, prop::bool::weighted(0.2)), 0..12);
        (prop::collection::vec(any::<bool>(), CLASSES as usize), edges)
            .prop_map(|(strong, edges)| Graph::from_edges(STATES, &strong, &edges))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(3_000))]

        #[test]
        fn a_lasso_is_found_exactly_where_a_fair_cycle_exists(graph in some_graph()) {
            let sets = (1_u32..1 << STATES).map(|set| (0..STATES).filter(|state| set & (1 << state) != 0).collect());
            let exists = sets.into_iter().any(|set: Vec<u32>| may_stay(&graph, &set));
            let lasso = find(&graph, 0);
            prop_assert_eq!(lasso.is_some(), exists);
            if let Some(Lasso { stem, cycle }) = lasso {
                prop_assert_eq!(stem.last(), cycle.first());
                prop_assert_eq!(cycle.first(), cycle.last());
                for pair in cycle.windows(2) {
                    prop_assert!(graph.edges(pair[0]).iter().any(|edge| edge.to == pair[1]));
                }
                let mut states = cycle;
                states.sort_unstable();
                states.dedup();
                prop_assert!(may_stay(&graph, &states), "a cycle through {states:?} is not fair");
            }
        }
    }

    #[test]
    fn known_graphs_have_the_expected_lassos() {
        let lone = Graph::from_edges(1, &[false], &[(0, 0, 0, false)]);
        assert!(find(&lone, 0).is_some_and(|lasso| lasso.cycle == [0, 0]));
        let leaves = Graph::from_edges(2, &[true], &[(0, 1, 0, false), (1, 0, NONE, false)]);
        assert_eq!(find(&leaves, 0).map(|lasso| lasso.cycle.len()), Some(3));
        let stops = Graph::from_edges(1, &[false], &[]);
        assert_eq!(find(&stops, 0).map(|lasso| lasso.cycle), Some(vec![0]));
    }
}
