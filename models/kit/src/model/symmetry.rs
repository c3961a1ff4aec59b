//! Symmetry reduction: worlds that differ only by the names of interchangeable nodes count as one.
//!
//! For each set of such worlds, one representative is explored. To find it, we sort the nodes of each kind by
//! a *summary*, a hash of the node that does not depend on any node ids. Among nodes with equal summaries, we
//! try every order and take the one whose world has the smallest fingerprint. The result is exact whatever
//! the summaries are; coarse summaries only cost time. (The exception is two worlds of one set with the same
//! 64-bit fingerprint, which the set of visited states cannot distinguish either.)
//!
//! A search does not trust the spec's [claim](crate::spec::Spec::is_symmetric) that nodes are
//! interchangeable. It compares its steps under renaming, and drops the reduction if they differ.

use std::sync::Arc;

use quorate::id::{NodeId, Permutation, Permute};
use smallvec::SmallVec;

use crate::cache::{Cache, Shared, typed};
use crate::ghost_state::GhostState;
use crate::hash::{fingerprint, mix};
use crate::spec::Spec;
use crate::world::{Action, Rules, Withheld, World, node_index};

/// A renaming: node `i` becomes node `to[i]`.
pub type Renaming = SmallVec<u8, 8>;

/// The sort keys of the nodes: their kinds, and summaries that do not contain names.
type Summaries = SmallVec<(u8, u64), 8>;

/// The number of entries in each of the two generations of a worker's caches (see `cache.rs`).
const CACHE_CAPACITY: usize = 1 << 14;

/// If nodes can be renamed in more ways than this, the guard (see `explore/guard.rs`) only swaps pairs of them.
const COMPARED_RENAMINGS_MAX: usize = 720;

/// Caches renamed nodes, messages and histories, keyed by fingerprint and renaming. The hit rate is high,
/// because many worlds share the same nodes and messages.
#[derive(Default)]
pub(crate) struct RenameCache {
    nodes: Cache<(u64, u64), Shared>,
    messages: Cache<(u64, u64), Shared>,
    ghost_states: Cache<(u64, u64), Shared>,
}

/// The node indices, sorted by their summaries. This is a separate, non-generic function so that the sort is
/// compiled only once for all protocols.
fn sorted_nodes(summaries: &Summaries) -> SmallVec<u8, 8> {
    let mut order: SmallVec<u8, 8> = (0..=u8::MAX).take(summaries.len()).collect();
    order.sort_by_key(|at| summaries[usize::from(*at)]);
    order
}

impl<S: Spec> Rules<S> {
    /// The representative of all worlds that differ from `world` only by names.
    #[must_use]
    pub fn canonicalize(&self, world: World<S>) -> World<S> {
        self.canonicalize_with_renaming(world).0
    }

    /// The representative, and the renaming that leads to it unless it is `world` itself.
    #[must_use]
    pub fn canonicalize_with_renaming(&self, world: World<S>) -> (World<S>, Option<Renaming>) {
        if !self.is_symmetric() || world.nodes().len() < 2 {
            return (world, None);
        }
        let kinds = self.kinds(&world);
        let mut summaries = self.summaries(&world);
        if has_ties(&kinds, &summaries) {
            self.refine(&world, &mut summaries);
        }
        let summaries: Summaries = kinds.into_iter().zip(summaries).collect();
        let mut order = sorted_nodes(&summaries);
        let mut best: Option<(u64, World<S>, Renaming)> = None;
        let ties =
            order.windows(2).any(|pair| summaries[usize::from(pair[0])] == summaries[usize::from(pair[1])]);
        for_each_order(&mut order, &summaries, 0, &mut |order| {
            let renaming = renaming(order);
            if !ties && is_identity(&renaming) {
                return;
            }
            let renamed = self.renamed(&world, &renaming);
            // Break ties by the fingerprint without the fault counters. Worlds that differ only in those
            // counters then get the same renaming, so that the search can recognise them as the same state.
            let fingerprint = if ties { renamed.fingerprint_without_faults() } else { 0 };
            if best.as_ref().is_none_or(|(least, ..)| fingerprint < *least) {
                best = Some((fingerprint, renamed, renaming));
            }
        });
        match best {
            Some((_, renamed, renaming)) if !is_identity(&renaming) => (renamed, Some(renaming)),
            _ => (world, None),
        }
    }

    /// Like [`renamed`], but with a cache.
    pub(crate) fn renamed(&self, world: &World<S>, renaming: &Renaming) -> World<S> {
        rename(world, renaming, &mut self.rename_cache.local())
    }

    /// The kind of each node. Only nodes of one kind are interchangeable.
    fn kinds(&self, world: &World<S>) -> SmallVec<u8, 8> {
        world.ids().map(|id| self.spec().kind(id)).collect()
    }

    /// A hash of each node and of the messages in flight to and from it. It does not depend on node ids, so
    /// we can sort by it.
    fn summaries(&self, world: &World<S>) -> SmallVec<u64, 8> {
        let own: SmallVec<u64, 8> = world.nodes().iter().map(|node| node.signature(self.spec())).collect();
        let mut summaries = own.clone();
        for flying in world.network().messages() {
            let (from, to) = (node_index(flying.envelope().from), node_index(flying.envelope().to));
            let message = flying.signature();
            // Combine the messages by addition, which is commutative, because their order in the network
            // depends on node ids.
            if let (Some(&sender), Some(&receiver)) = (own.get(from), own.get(to)) {
                summaries[from] = summaries[from].wrapping_add(mix(mix(1, message), receiver));
                summaries[to] = summaries[to].wrapping_add(mix(mix(2, message), sender));
            }
        }
        summaries
    }

    /// Breaks ties between summaries by mixing in `Spec::relation`: what each node knows about the
    /// others, and what they know about it.
    fn refine(&self, world: &World<S>, summaries: &mut SmallVec<u64, 8>) {
        let own = summaries.clone();
        for (from, holder) in world.nodes().iter().enumerate() {
            for (to, about) in world.ids().enumerate() {
                let relation = self.spec().relation(&holder.machine, about);
                let itself = u64::from(from == to);
                summaries[from] = summaries[from].wrapping_add(mix(mix(relation, own[to]), 3 + itself));
                summaries[to] = summaries[to].wrapping_add(mix(mix(relation, own[from]), 5 + itself));
            }
        }
    }

    /// Checks that the protocol treats `world` alike under every renaming within kinds: the same
    /// representative, the same number of actions, and the same representatives of their results. For tests of
    /// a protocol's [`Spec`].
    ///
    /// # Errors
    /// The difference, and the renaming that shows it.
    pub fn check_symmetry(&self, world: &World<S>) -> Result<(), String> {
        let expected = self.canonicalize(world.clone());
        let after = |world: &World<S>| {
            let (mut actions, mut withheld) = (Vec::new(), Default::default());
            self.actions(world, &mut actions, &mut withheld);
            let next = actions.iter().filter_map(|action| self.apply(world, action).ok());
            let mut prints: Vec<_> = next.map(|next| next.fingerprint()).collect();
            prints.sort_unstable();
            (prints, actions.len(), withheld, self.violated(world))
        };
        let expected_after = after(world);
        let mut order: SmallVec<u8, 8> = (0..=u8::MAX).take(world.nodes().len()).collect();
        let all_tied: Summaries = self.kinds(world).into_iter().map(|kind| (kind, 0)).collect();
        let mut outcome = Ok(());
        for_each_order(&mut order, &all_tied, 0, &mut |order| {
            let renaming = renaming(order);
            let renamed = renamed(world, &renaming);
            if self.canonicalize(renamed.clone()) != expected {
                outcome = Err(format!("another representative under {renaming:?}: {world:#?}"));
            } else if after(&renamed) != expected_after {
                outcome = Err(format!("other actions, or other successors, under {renaming:?}: {world:#?}"));
            }
        });
        outcome
    }
}

/// What `explore/guard.rs` needs to know about a spec.
impl<S: Spec> Rules<S> {
    /// The renamings under which the guard compares steps. Empty without symmetry reduction.
    pub(crate) fn renamings(&self) -> Vec<Renaming> {
        compared_renamings(&self.interchangeable_kinds())
    }

    /// Whether `renamings` has only the swaps of two nodes, because there are too many renamings.
    pub(crate) fn compares_only_swaps(&self) -> bool {
        has_many_renamings(&self.interchangeable_kinds())
    }

    fn interchangeable_kinds(&self) -> Summaries {
        let mut kinds = Summaries::new();
        for id in (0..self.spec().nodes()).filter(|_| self.is_symmetric()) {
            kinds.push((self.spec().kind(NodeId(id as u64)), 0));
        }
        kinds
    }

    /// Calls `visit` with a node and a key for each group of steps that this node can take in `world`. Steps with
    /// equal keys have equal results, whatever the rest of the world is.
    pub(crate) fn for_each_step_key(&self, world: &World<S>, visit: &mut dyn FnMut(NodeId, u64)) {
        let (limits, spent) = (self.limits(), world.spent);
        let may_crash = limits.crashes.is_none_or(|most| spent.crashes < most);
        let may_start_wrongly = spent.wrong_starts < limits.wrong_starts_max();
        let may_request = limits.requests.is_none_or(|most| spent.requests < most);
        let context = fingerprint(&(world.ghost_state.fingerprint(), may_crash, may_start_wrongly));
        let mut requests = Vec::new();
        for (id, node) in world.ids().zip(world.nodes()) {
            // The node's own key stands for its timers, its fsyncs, its inbox and its crashes.
            let own = mix(context, node.fingerprint());
            visit(id, own);
            for flying in world.network.messages() {
                if flying.envelope().to == id {
                    visit(id, mix(own, flying.fingerprint_with_origin()));
                }
            }
            // Whether the spec allows a mistake can depend on the other nodes, so `own` cannot stand for it.
            if may_start_wrongly {
                for mistake in self.possible_mistakes(world, id) {
                    visit(id, mix(!own, fingerprint(&mistake)));
                }
            }
            if may_request {
                self.spec().requests(world, id, &mut requests);
            }
            while let Some(request) = requests.pop() {
                visit(id, mix(own, fingerprint(&request)));
            }
        }
    }

    /// Calls `visit` with the result of each action of these `nodes`, and of each request at any node.
    ///
    /// A step is compared in only one world, so nothing outside its key may hide what it does. We therefore ignore
    /// the limit on messages in flight, and the result has an extra copy of each message that the step sends.
    /// Otherwise we would miss a message that merges with an equal one, or has no effect on its receiver here.
    pub(crate) fn for_each_outcome(
        &self,
        world: &World<S>,
        nodes: &[NodeId],
        visit: &mut dyn FnMut(World<S>),
    ) {
        let mut actions = Vec::new();
        self.actions(world, &mut actions, &mut Withheld::new());
        for action in &actions {
            let is_wanted = match action {
                Action::Request(..) => true,
                Action::Duplicate(..) => false,
                _ => action.node().is_some_and(|id| nodes.contains(&id)),
            };
            let mut next = if is_wanted { self.apply_unbounded(world, action).ok() } else { None };
            while let Some(applied) = next.take() {
                // With atomic flushes, a search never visits the worlds between the fsyncs of one step. So
                // follow those to the last record.
                if let Action::Flush(_) = action {
                    next = self.apply_unbounded(&applied.world, action).ok();
                }
                let sends = applied.sends().to_vec();
                let mut outcome = applied.world;
                for flying in sends {
                    outcome.network.insert_copy(flying);
                }
                visit(outcome);
            }
        }
    }
}

/// The renamings within these sorted `kinds`, without the identity: all of them if they are few, or else each swap.
fn compared_renamings(kinds: &Summaries) -> Vec<Renaming> {
    let identity: Renaming = (0..=u8::MAX).take(kinds.len()).collect();
    let mut renamings = Vec::new();
    if !has_many_renamings(kinds) {
        for_each_order(&mut identity.clone(), kinds, 0, &mut |order| renamings.push(renaming(order)));
        renamings.retain(|renaming| *renaming != identity);
        return renamings;
    }
    for at in 0..identity.len() {
        for other in earlier_alike(kinds, at) {
            let mut swapped = identity.clone();
            swapped.swap(at, other);
            renamings.push(swapped);
        }
    }
    renamings
}

fn has_many_renamings(kinds: &Summaries) -> bool {
    let factors = (0..kinds.len()).map(|at| earlier_alike(kinds, at).count() + 1);
    factors.fold(1, usize::saturating_mul) > COMPARED_RENAMINGS_MAX
}

/// The nodes before `at` that have the same kind.
fn earlier_alike(kinds: &Summaries, at: usize) -> impl Iterator<Item = usize> {
    (0..at).filter(move |other| kinds[*other] == kinds[at])
}

/// The world with every node renamed.
#[must_use]
pub fn renamed<S: Spec>(world: &World<S>, renaming: &Renaming) -> World<S> {
    rename(world, renaming, &mut RenameCache::default())
}

fn rename<S: Spec>(world: &World<S>, renaming: &Renaming, memory: &mut RenameCache) -> World<S> {
    let (by, word) = (Permutation::new(renaming), pack(renaming));
    let mut nodes = world.nodes.clone();
    for (node, to) in world.nodes.iter().zip(renaming) {
        if let Some(place) = nodes.get_mut(usize::from(*to)) {
            let key = (node.fingerprint(), word);
            *place =
                typed(memory.nodes.get_or_insert_with(key, CACHE_CAPACITY, || Arc::new(node.renamed(&by))));
        }
    }
    let network = world.network.map(|flying| {
        let key = (flying.fingerprint_with_origin(), word);
        typed(memory.messages.get_or_insert_with(key, CACHE_CAPACITY, || Arc::new(flying.renamed(&by))))
    });
    let ghost_state = memory.ghost_states.get_or_insert_with(
        (world.ghost_state.fingerprint(), word),
        CACHE_CAPACITY,
        || {
            let mut history = (**world.ghost_state).clone();
            history.permute(&by);
            Arc::new(GhostState::new(history))
        },
    );
    let silent_node = world.silent_node.map(|mut id| {
        id.permute(&by);
        id
    });
    World {
        nodes,
        network,
        spent: world.spent,
        counted: world.counted.clone(),
        ghost_state: typed(ghost_state),
        violated_property: world.violated_property,
        reason: world.reason.clone(),
        silent_node,
    }
}

/// The renaming that moves node `order[i]` to position `i`.
fn renaming(order: &[u8]) -> Renaming {
    let mut to: Renaming = order.into();
    for (place, at) in (0..=u8::MAX).zip(order) {
        to[usize::from(*at)] = place;
    }
    to
}

fn pack(renaming: &Renaming) -> u64 {
    if renaming.len() > 16 {
        return fingerprint(renaming);
    }
    renaming.iter().fold(0, |word, to| (word << 4) | u64::from(*to))
}

/// The inverse of `renaming`.
#[must_use]
pub fn inverse(renaming: &Renaming) -> Renaming {
    self::renaming(renaming)
}

/// Applies `first`, then `second`.
#[must_use]
pub fn compose(first: &Renaming, second: &Renaming) -> Renaming {
    first.iter().map(|to| second[usize::from(*to)]).collect()
}

fn is_identity(renaming: &Renaming) -> bool {
    (0..=u8::MAX).zip(renaming).all(|(at, to)| at == *to)
}

fn has_ties(kinds: &[u8], summaries: &[u64]) -> bool {
    let both = || kinds.iter().zip(summaries);
    both().enumerate().any(|(at, one)| both().skip(at + 1).any(|other| one == other))
}

/// Calls `visit` with every permutation of `order[from..]` that only swaps nodes with equal summaries, so
/// that it stays sorted.
fn for_each_order(
    order: &mut SmallVec<u8, 8>,
    summaries: &[(u8, u64)],
    from: usize,
    visit: &mut dyn FnMut(&[u8]),
) {
    if from + 1 >= order.len() {
        return visit(order);
    }
    let summary = summaries[usize::from(order[from])];
    for other in from..order.len() {
        if summaries[usize::from(order[other])] == summary {
            order.swap(from, other);
            for_each_order(order, summaries, from + 1, visit);
            order.swap(from, other);
        }
    }
}
