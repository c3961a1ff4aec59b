//! Finds strongly connected components that contain a fair cycle.

use super::graph::{Edge, Graph, NONE};

/// A part of the state graph in which we look for a fair cycle: a sorted set of states, and those edges
/// between them whose actions the claim allows to repeat forever (`LeadsTo::allowed_forever`).
pub(super) struct Subgraph<'a> {
    graph: &'a Graph,
    claim: usize,
    states: Vec<u32>,
}

impl<'a> Subgraph<'a> {
    /// Creates the subgraph of `states` with the edges that claim number `claim` allows for ever.
    pub(super) fn new(graph: &'a Graph, claim: usize, mut states: Vec<u32>) -> Self {
        states.sort_unstable();
        Self { graph, claim, states }
    }

    /// The states.
    pub(super) fn states(&self) -> &[u32] {
        &self.states
    }

    /// The edges from `state` that the claim allows to repeat forever, including those that leave the
    /// subgraph.
    pub(super) fn allowed(&self, state: u32) -> impl Iterator<Item = &'a Edge> {
        let bit = super::graph::bit(self.claim);
        self.graph.edges(state).iter().filter(move |edge| edge.allowed_by & bit != 0)
    }

    /// Like `allowed`, but only the edges that stay in the subgraph.
    pub(super) fn within(&self, state: u32) -> impl Iterator<Item = &'a Edge> {
        self.allowed(state).filter(|edge| self.position(edge.to).is_some())
    }

    /// The fairness classes of the actions that are possible in `state`. May contain duplicates.
    pub(super) fn possible_classes(&self, state: u32) -> impl Iterator<Item = u32> {
        self.allowed(state).filter_map(Edge::possible_class)
    }

    fn position(&self, state: u32) -> Option<usize> {
        self.states.binary_search(&state).ok()
    }

    /// Finds a strongly connected component of this subgraph in which a fair run can stay forever.
    pub(super) fn find_fair_component(self) -> Option<Self> {
        let mut pending = vec![self];
        while let Some(part) = pending.pop() {
            for component in part.components() {
                match component.check_fairness() {
                    ComponentFairness::Fair => return Some(component),
                    ComponentFairness::Unfair => {}
                    ComponentFairness::FairWithin(states) => pending.push(Self { states, ..component }),
                }
            }
        }
        None
    }

    /// Checks whether a run that cycles through all states of this strongly connected component forever is
    /// fair.
    ///
    /// A class of actions is starved if it is possible in the component, but no edge within the component
    /// takes it. A starved weakly fair class that is possible in every state rules out the whole component. A
    /// starved strongly fair class only rules out the states in which it is possible.
    fn check_fairness(&self) -> ComponentFairness {
        let classes = self.graph.classes.len();
        let (mut taken, mut possible) = (vec![false; classes], vec![0_usize; classes]);
        let mut here: Vec<u32> = Vec::new();
        for state in &self.states {
            here.clear();
            for edge in self.allowed(*state).filter(|edge| edge.class != NONE) {
                here.extend(edge.possible_class());
                taken[edge.class as usize] |= self.position(edge.to).is_some();
            }
            here.sort_unstable();
            here.dedup();
            here.iter().for_each(|class| possible[*class as usize] += 1);
        }
        let starved = |class: &usize| possible[*class] > 0 && !taken[*class];
        let mut starved_strongly = vec![false; classes];
        for class in (0..classes).filter(starved) {
            if self.graph.classes[class].strong {
                starved_strongly[class] = true;
            } else if possible[class] == self.states.len() {
                return ComponentFairness::Unfair;
            }
        }
        if !starved_strongly.contains(&true) {
            return ComponentFairness::Fair;
        }
        let starves =
            |state: &u32| self.possible_classes(*state).any(|class| starved_strongly[class as usize]);
        ComponentFairness::FairWithin(self.states.iter().copied().filter(|state| !starves(state)).collect())
    }

    /// The strongly connected components (Tarjan, Depth-First Search and Linear Graph Algorithms, 1972), without
    /// recursion.
    fn components(&self) -> Vec<Self> {
        let count = self.states.len();
        let mut search = TarjanSearch {
            index: vec![NONE; count],
            low: vec![NONE; count],
            on_stack: vec![false; count],
            stack: Vec::new(),
            next: 0,
        };
        let mut found = Vec::new();
        for root in 0..count {
            if search.index[root] == NONE {
                self.search(root, &mut search, &mut found);
            }
        }
        found
    }

    fn search(&self, root: usize, search: &mut TarjanSearch, found: &mut Vec<Self>) {
        let inner = |at: usize| -> Vec<usize> {
            self.within(self.states[at]).filter_map(|edge| self.position(edge.to)).collect()
        };
        let mut path = vec![(root, inner(root), 0)];
        search.push(root);
        while let Some((at, targets, seen)) = path.last_mut() {
            let at = *at;
            if let Some(target) = targets.get(*seen).copied() {
                *seen += 1;
                if search.index[target] == NONE {
                    search.push(target);
                    path.push((target, inner(target), 0));
                } else if search.on_stack[target] {
                    search.low[at] = search.low[at].min(search.index[target]);
                }
                continue;
            }
            path.pop();
            if let Some((parent, ..)) = path.last() {
                search.low[*parent] = search.low[*parent].min(search.low[at]);
            }
            if search.low[at] == search.index[at] {
                let states = search.pop_component(at).into_iter().map(|place| self.states[place]).collect();
                found.push(Self::new(self.graph, self.claim, states));
            }
        }
    }
}

/// Whether a fair run can stay in a component.
enum ComponentFairness {
    /// A fair run can visit all its states again and again.
    Fair,
    /// No fair run can stay in it.
    Unfair,
    /// The component as a whole is not fair, but a fair cycle may still exist among these states.
    FairWithin(Vec<u32>),
}

/// The bookkeeping of Tarjan's algorithm, indexed by a state's position in `Subgraph::states`.
struct TarjanSearch {
    index: Vec<u32>,
    low: Vec<u32>,
    on_stack: Vec<bool>,
    stack: Vec<usize>,
    next: u32,
}

impl TarjanSearch {
    fn push(&mut self, at: usize) {
        self.index[at] = self.next;
        self.low[at] = self.next;
        self.next += 1;
        self.on_stack[at] = true;
        self.stack.push(at);
    }

    /// Pops the strongly connected component whose root is `at` off the stack.
    fn pop_component(&mut self, at: usize) -> Vec<usize> {
        let mut component = Vec::new();
        while let Some(top) = self.stack.pop() {
            self.on_stack[top] = false;
            component.push(top);
            if top == at {
                break;
            }
        }
        component
    }
}
